//! Ways to a node that cannot be connected to: by a tunnel that it lent, or through a member that reaches it.
//!
//! So two members can call each other as long as either can open a connection to the other, or others stand between them
//! that can. The two ends prove themselves to each other inside the tunnel; who passes bytes on cannot read them.

use consigner_net::{Tunnel, TunnelAcceptor};
use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};

/// What a node knows of tunnels.
#[derive(Default)]
pub struct Tunnels {
    /// Through which members want to be called.
    lent: Mutex<BTreeMap<u64, Tunnel>>,
    /// Where calls from tunnels come in; absent in a node that serves no peers.
    pub tunnel_acceptor: OnceLock<TunnelAcceptor>,
}

impl Tunnels {
    /// The node serves its peers.
    pub fn open(&self, tunnel_acceptor: TunnelAcceptor) {
        // There is one listener for peers in the life of a process.
        drop(self.tunnel_acceptor.set(tunnel_acceptor));
    }

    /// Keeps a tunnel that `node` lent.
    pub fn keep(&self, node: u64, tunnel: Tunnel) {
        self.lent.lock().unwrap_or_else(PoisonError::into_inner).insert(node, tunnel);
    }

    pub fn take(&self, node: u64) -> Option<Tunnel> {
        self.lent.lock().unwrap_or_else(PoisonError::into_inner).remove(&node)
    }
}
