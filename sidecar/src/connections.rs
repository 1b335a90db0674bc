//! The HTTP/2 connections to the nodes.
//!
//! Requests on one TCP connection hold each other up, so each node gets a connection for each
//! [`Lane`]. Requests take a lane's *present* connection first. Spare ones are opened on demand, in
//! case it is dead or leads through a balancer to a node that hangs.

use super::nodes::Server;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error};
use consigner_net::tls::{ALPN_API, ClientConfig, LoadedClient, TlsHandle};
use consigner_net::{ChannelError, ClientTls, PeerChannel, Response};
use http::{HeaderName, HeaderValue, Method};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The largest response that is read. A list of 100,000 keys takes 15 MB, and their slashing
/// protection history twice as much.
pub(super) const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Beyond this many servers, those without a connection are forgotten.
const SERVERS_MAX: usize = 64;

/// How many connections a lane may have to one server: the present one and the spare ones.
///
/// They stay open until their node closes them. A balancer gives a new connection to the node with
/// the fewest, so closing one and opening another would reach the same node each time.
pub(crate) const CONNECTIONS_PER_LANE: usize = 5;

/// A node, and one of a lane's connections to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) node: usize,
    pub(crate) connection: usize,
}

impl Route {
    /// Another connection to the same node.
    pub(crate) const fn later_by(self, steps: usize) -> Self {
        Self {
            connection: (self.connection + steps) % CONNECTIONS_PER_LANE,
            ..self
        }
    }
}

/// A kind of traffic that has connections of its own, so that a block does not wait for the bytes
/// of a burst, or for its lost packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Proposals, health checks and probes.
    Express,
    Votes,
    /// Requests that come in thousands, such as registrations, and large bodies.
    Bulk,
}

/// The connections to all servers.
pub(super) struct Connections {
    tls: watch::Receiver<Arc<ClientConfig>>,
    by_server: Mutex<HashMap<Server, [Slot; 3]>>,
}

/// The connections of one lane to one server.
#[derive(Default)]
struct Slot {
    /// The index in `channels` of the connection that requests take first.
    present: usize,
    /// Each connection, with the TLS configuration that it was opened with. After a reload of the
    /// certificate, it is replaced.
    channels: [Option<(Arc<ClientConfig>, Arc<PeerChannel>)>; CONNECTIONS_PER_LANE],
}

impl Slot {
    fn is_connected(&self) -> bool {
        let mut channels = self.channels.iter().flatten();
        channels.any(|(_, channel)| channel.is_connected())
    }
}

impl Connections {
    /// Loads the client certificate. The returned handle watches its files, and after a reload, requests use
    /// new connections.
    pub(super) fn new(files: ClientTls) -> Result<(Self, TlsHandle), Error> {
        let paths = vec![files.cert.clone(), files.key.clone(), files.ca.clone()];
        let (handle, tls) = TlsHandle::follow(paths, move || {
            let loaded = LoadedClient::with_certificate(&files, ALPN_API)
                .context("cannot use the client certificate")?;
            Ok::<_, Error>((loaded.config, loaded.expiries))
        })?;
        let by_server = Mutex::default();
        Ok((Self { tls, by_server }, handle))
    }

    /// The number of the connection that requests take first.
    pub(super) fn present(&self, server: &Server, lane: Lane) -> usize {
        let by_server = self.by_server.lock();
        let slots = by_server.get(server);
        slots.map_or(0, |slots| slots[lane as usize].present)
    }

    pub(super) fn set_present(&self, server: &Server, lane: Lane, number: usize) {
        if let Some(slots) = self.by_server.lock().get_mut(server) {
            slots[lane as usize].present = number;
        }
    }

    pub(super) fn get_present(
        &self,
        server: &Server,
        lane: Lane,
    ) -> Result<Arc<PeerChannel>, ChannelError> {
        self.get(server, lane, self.present(server, lane))
    }

    pub(super) fn get(
        &self,
        server: &Server,
        lane: Lane,
        number: usize,
    ) -> Result<Arc<PeerChannel>, ChannelError> {
        let tls = self.tls.borrow().clone();
        let mut by_server = self.by_server.lock();
        if let Some(slots) = by_server.get(server)
            && let Some((shown, channel)) = &slots[lane as usize].channels[number]
            && Arc::ptr_eq(shown, &tls)
        {
            return Ok(channel.clone());
        }

        if by_server.len() > SERVERS_MAX {
            by_server.retain(|_, slots| slots.iter().any(Slot::is_connected));
        }
        let address = server.to_string();
        let host = consigner_base::host::of(&address).to_owned();
        let channel = Arc::new(PeerChannel::new(address, host, tls.clone())?);

        let slot = &mut by_server.entry(server.clone()).or_default()[lane as usize];
        slot.channels[number] = Some((tls, channel.clone()));
        Ok(channel)
    }
}

/// Sends a request, and reads the whole response. Dropping the future ends only this request.
pub(super) async fn send(
    channel: Result<Arc<PeerChannel>, ChannelError>,
    method: Method,
    path: &str,
    headers: &[(HeaderName, HeaderValue)],
    body: Bytes,
    deadline: Duration,
) -> Result<Response, ChannelError> {
    let channel = channel?;
    let sent = channel.send(method, path, headers, body, deadline, ANSWER_BYTES_MAX);
    let (head, body) = sent.await?.0.into_parts();
    Ok(Response {
        status: head.status,
        headers: head.headers,
        body,
    })
}
