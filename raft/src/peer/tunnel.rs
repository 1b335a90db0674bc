//! Routes to a node that cannot be connected to: through a tunnel that it lent, or through a member
//! that reaches it.
//!
//! Two members can call each other as long as either can connect to the other, directly or through
//! other members. The two ends authenticate each other inside the tunnel, and a relay cannot read
//! the traffic.

use consigner_net::{Tunnel, TunnelAcceptor};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// A node's tunnels.
#[derive(Default)]
pub struct Tunnels {
    /// The tunnels through which members want to be called.
    lent: Mutex<BTreeMap<u64, Tunnel>>,
    /// Where calls from tunnels come in; absent in a node that serves no peers.
    pub tunnel_acceptor: OnceLock<TunnelAcceptor>,
}

impl Tunnels {
    /// Sets the acceptor for incoming tunnels, once the peer listener is running.
    pub fn set_acceptor(&self, tunnel_acceptor: TunnelAcceptor) {
        // A process has only one peer listener.
        drop(self.tunnel_acceptor.set(tunnel_acceptor));
    }

    /// Keeps a tunnel that `node` lent.
    pub fn store_lent(&self, node: u64, tunnel: Tunnel) {
        self.lent.lock().insert(node, tunnel);
    }

    pub fn take_lent(&self, node: u64) -> Option<Tunnel> {
        self.lent.lock().remove(&node)
    }
}
