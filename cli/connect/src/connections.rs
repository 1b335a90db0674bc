//! The HTTP/2 connections to the nodes: one to each for each [`Lane`].

use super::nodes::Server;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error};
use consigner_net::tls::{ALPN_API, ClientConfig, LoadedClient, TlsHandle};
use consigner_net::{ChannelError, ClientTls, PeerChannel, Response};
use http::{HeaderName, HeaderValue, Method};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A list of 100,000 keys takes 15 MB, and their slashing protection history twice as much.
pub(super) const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Beyond this many servers, those without a connection are forgotten.
const SERVERS_MAX: usize = 64;

/// How many replaced connections stay open until their node closes them. A balancer gives a new connection
/// to the node with the fewest, which would otherwise be the same each time.
const FORMER_MAX: usize = 8;

/// What shares a connection. A block must not wait for the bytes of a burst, or for its lost packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Proposals, health checks and probes.
    Express,
    Votes,
    Bulk,
}

/// The connections to all servers.
pub(super) struct Connections {
    tls: watch::Receiver<Arc<ClientConfig>>,
    by_server: Mutex<HashMap<Server, [Option<Slot>; 3]>>,
}

struct Slot {
    /// Rises whenever the channel changes for a request.
    number: u64,
    tls: Arc<ClientConfig>,
    channel: Arc<PeerChannel>,
    /// The newest first.
    former: VecDeque<Arc<PeerChannel>>,
}

impl Connections {
    /// The returned handle watches the certificate files. After a reload, requests use new connections.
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

    /// The number of the present connection.
    pub(super) fn number(&self, server: &Server, lane: Lane) -> u64 {
        let by_server = self.by_server.lock();
        let slot = by_server
            .get(server)
            .and_then(|it| it[lane as usize].as_ref());
        slot.map_or(0, |it| it.number)
    }

    /// The connection with this number, or a later one. A new one replaces the present one for all
    /// further requests, so a burst makes one handshake.
    pub(super) fn get(
        &self,
        server: &Server,
        lane: Lane,
        number: u64,
    ) -> Result<Arc<PeerChannel>, ChannelError> {
        let tls = self.tls.borrow().clone();
        let mut by_server = self.by_server.lock();
        let present = by_server
            .get(server)
            .and_then(|it| it[lane as usize].as_ref());
        if let Some(slot) = present.filter(|it| it.number >= number && Arc::ptr_eq(&it.tls, &tls)) {
            return Ok(slot.channel.clone());
        }

        let number = present.map_or(number, |it| it.number.max(number));
        if by_server.len() > SERVERS_MAX {
            by_server.retain(|_, slots| slots.iter().flatten().any(|it| it.channel.is_connected()));
        }

        let address = server.to_string();
        let host = consigner_base::host::of(&address).to_owned();
        let channel = Arc::new(PeerChannel::new(address, host, tls.clone())?);

        let slot = &mut by_server.entry(server.clone()).or_default()[lane as usize];
        let mut former = VecDeque::new();
        if let Some(replaced) = slot.take().filter(|it| Arc::ptr_eq(&it.tls, &tls)) {
            former = replaced.former;
            former.truncate(FORMER_MAX - 1);
            former.push_front(replaced.channel);
        }
        *slot = Some(Slot {
            number,
            tls,
            channel: channel.clone(),
            former,
        });
        Ok(channel)
    }

    /// Goes back to a replaced connection that has answered after all. The newer one may lead to a frozen node.
    pub(super) fn return_to(&self, server: &Server, lane: Lane, channel: &Arc<PeerChannel>) {
        let mut by_server = self.by_server.lock();
        if let Some(slot) = by_server
            .get_mut(server)
            .and_then(|it| it[lane as usize].as_mut())
            && let Some(former) = slot.former.iter_mut().find(|it| Arc::ptr_eq(it, channel))
        {
            std::mem::swap(former, &mut slot.channel);
            slot.number += 1;
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::pki::Pki;

    #[tokio::test]
    async fn a_burst_replaces_a_connection_once_and_returns_to_one_that_answers() {
        let pki = Pki::new();
        let (connections, _handle) = Connections::new(pki.client_files("dev-client")).unwrap();
        let server = Server::of(&"https://node1:9000".parse().unwrap()).unwrap();
        let get = |number| connections.get(&server, Lane::Votes, number).unwrap();

        let [first, second, shared] = [0, 1, 1].map(get);
        assert!(!Arc::ptr_eq(&first, &second) && Arc::ptr_eq(&second, &shared));
        assert!(Arc::ptr_eq(&get(0), &second));

        for _answer in 0..3 {
            connections.return_to(&server, Lane::Votes, &first);
        }
        assert_eq!(connections.number(&server, Lane::Votes), 2);
        assert!(Arc::ptr_eq(&get(2), &first));
        assert_eq!(connections.number(&server, Lane::Express), 0);
    }
}
