//! The configured nodes: which cluster they belong to, and which ones seem to be down.
//!
//! A node that is marked down is tried last but never skipped, so a wrong mark costs an extra
//! attempt but never a missed duty. Only [`InstancePin`] excludes nodes.

use super::pin::{ForeignEndpoint, InstancePin, SeenInstance};
use http::Uri;
use std::sync::atomic::{AtomicBool, Ordering};

/// The default port of HTTPS (RFC 9110, 4.2.2).
const HTTPS_PORT: u16 = 443;

/// All nodes, by position.
#[derive(Debug)]
pub(crate) struct Nodes {
    all: Vec<Node>,
    pin: InstancePin,
}

#[derive(Debug)]
struct Node {
    url: String,
    server: Server,
    down: AtomicBool,
}

/// A host in lower case and a port, so that two spellings of one server compare equal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Server(String, u16);

impl Server {
    /// The server of `https://HOST[:PORT]`, or `None` if the URL has a path or a query.
    fn of_base_url(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        if uri.path() != "/" || uri.query().is_some() {
            return None;
        }
        Self::of(&uri)
    }

    /// The server of an `https://` URL.
    pub(crate) fn of(uri: &Uri) -> Option<Self> {
        let authority = uri
            .authority()
            .filter(|_| uri.scheme_str() == Some("https"))?;
        let is_bare_host = !authority.host().is_empty() && !authority.as_str().contains('@');
        is_bare_host.then(|| {
            Self(
                authority.host().to_ascii_lowercase(),
                authority.port_u16().unwrap_or(HTTPS_PORT),
            )
        })
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

impl Nodes {
    /// Each URL is `https://HOST[:PORT]`; a server named twice counts once. `Err` holds the invalid
    /// URL.
    pub(crate) fn new(urls: &[String]) -> Result<Self, String> {
        if urls.is_empty() {
            return Err(String::new());
        }

        let mut all: Vec<Node> = Vec::with_capacity(urls.len());
        for url in urls {
            let server = Server::of_base_url(url).ok_or_else(|| url.clone())?;
            if !all.iter().any(|node| node.server == server) {
                let url = url.trim_end_matches('/').to_owned();
                all.push(Node {
                    url,
                    server,
                    down: AtomicBool::new(false),
                });
            }
        }

        let pin = InstancePin::new(all.len());
        Ok(Self { all, pin })
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has_same_servers(&self, other: &Self) -> bool {
        let is_in_other = |node: &Node| other.index_of(&node.server).is_some();
        self.len() == other.len() && self.all.iter().all(is_in_other)
    }

    pub(crate) const fn pin(&self) -> &InstancePin {
        &self.pin
    }

    /// Records the cluster instance id that a node reported, and logs each endpoint that is newly
    /// found to belong to another cluster.
    pub(crate) fn record_instance(&self, node: usize, seen: SeenInstance) {
        for ForeignEndpoint {
            node,
            instance,
            other,
            pinned,
        } in self.pin.record_instance(node, seen)
        {
            let node = self.url(node);
            let has_no_other_endpoint = other.is_none();
            let other = other.map_or("none of the endpoints", |other| self.url(other));

            match pinned {
                Some(pinned) => tracing::error!(
                    node, %instance, other, other_instance = %pinned,
                    "this endpoint belongs to another cluster and receives no requests: remove \
                     it from --endpoint. If a restore replaced the cluster, restart this sidecar"
                ),
                None if has_no_other_endpoint => tracing::warn!(
                    node, %instance,
                    "fewer than half of the endpoints have reported which cluster they belong \
                     to: no requests are forwarded until more answer"
                ),
                None => tracing::error!(
                    node, %instance, other,
                    "the endpoints belong to different clusters: no requests are forwarded; list \
                     the nodes of one cluster in --endpoint, and restart this sidecar"
                ),
            }
        }
    }

    /// `https://HOST[:PORT]` as configured.
    pub(crate) fn url(&self, node: usize) -> &str {
        self.all.get(node).map_or("", |node| &node.url)
    }

    /// `HOST:PORT`, for metrics.
    pub(crate) fn host_and_port(&self, node: usize) -> String {
        self.all
            .get(node)
            .map(|node| node.server.to_string())
            .unwrap_or_default()
    }

    /// The index of the node at this server, if it is configured.
    pub(crate) fn index_of(&self, server: &Server) -> Option<usize> {
        self.all.iter().position(|node| node.server == *server)
    }

    pub(crate) fn server(&self, node: usize) -> &Server {
        &self.all[node].server
    }

    /// The order of the list, with nodes that are down last.
    pub(crate) fn ranked(&self) -> Vec<usize> {
        let mut order: Vec<_> = (0..self.len()).collect();
        order.sort_by_key(|node| self.is_down(*node));
        order
    }

    pub(crate) fn is_down(&self, node: usize) -> bool {
        self.all
            .get(node)
            .is_some_and(|node| node.down.load(Ordering::Relaxed))
    }

    pub(crate) fn is_usable(&self, node: usize) -> bool {
        !self.is_down(node) && !self.pin().is_foreign(node)
    }

    /// Fails if no node of the cluster answers. This is the sidecar's own readiness.
    pub(crate) fn check_any_up(&self) -> Result<(), String> {
        if (0..self.len()).any(|node| self.is_usable(node)) {
            Ok(())
        } else {
            Err("no node of the cluster answers".to_owned())
        }
    }

    /// Marks a node as down or up. Returns whether its status changed.
    pub(crate) fn set_down(&self, node: usize, down: bool) -> bool {
        self.all
            .get(node)
            .is_some_and(|node| node.down.swap(down, Ordering::Relaxed) != down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(urls: &[&str]) -> Result<Nodes, String> {
        Nodes::new(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn the_absent_are_last_but_never_left_out() {
        let nodes = nodes(&["https://a:1", "https://b:1", "https://c:1"]).unwrap();
        assert!(nodes.set_down(1, true) && !nodes.set_down(1, true));
        assert_eq!(nodes.ranked(), [0, 2, 1]);

        assert!(nodes.set_down(2, true) && nodes.set_down(0, true));
        assert_eq!(nodes.ranked(), [0, 1, 2]);
    }

    #[test]
    fn the_sidecar_is_ready_while_any_node_answers() {
        let nodes = nodes(&["https://a:9000", "https://b:9000"]).unwrap();
        nodes.set_down(0, true);
        assert_eq!(nodes.check_any_up(), Ok(()));
        nodes.set_down(1, true);
        assert!(nodes.check_any_up().is_err());
    }

    #[test]
    fn one_server_in_two_spellings_is_one_node() {
        let nodes = nodes(&[
            "https://Signer.example/",
            "https://signer.example:443",
            "https://[::1]:9000",
        ])
        .unwrap();
        assert_eq!((nodes.len(), nodes.url(0)), (2, "https://Signer.example"));
        let server = Server::of(&"https://SIGNER.example:443/api".parse().unwrap()).unwrap();
        assert_eq!(nodes.index_of(&server), Some(0));
        assert_eq!(nodes.host_and_port(1), "[::1]:9000");
    }

    #[test]
    fn what_is_no_base_url_is_named() {
        for url in [
            "http://a:1",
            "https://a:1/base",
            "https://u:p@a:1",
            "a:1",
            "",
            "https://a:1/?q",
        ] {
            assert_eq!(nodes(&["https://ok:1", url]).unwrap_err(), url);
        }
    }
}
