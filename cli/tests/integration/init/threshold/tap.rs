//! Records what the nodes send each other. A tap listens at each node's peer address with that
//! node's certificate, and passes each call on with the caller's.

use super::cluster::Cluster;
use crate::common::START;
use bytes::Bytes;
use consigner_net::tls::{ALPN_PEER, client_config};
use consigner_net::{
    ClientTls, HttpListener, ListenerLimits, ListenerOptions, Peer, PeerChannel, ReloadableTls,
    ServerTls,
};
use consigner_testkit::ports::reserve_port;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

const ANSWER_BYTES_MAX: usize = 16 << 20;

/// The bodies of all calls and answers.
pub type PeerTraffic = Arc<Mutex<Vec<u8>>>;

struct Tap {
    /// To the tapped node, by the name of the caller.
    channels: BTreeMap<String, PeerChannel>,
    traffic: PeerTraffic,
}

/// Taps a cluster whose nodes have not started yet, until the runtime ends.
pub async fn tap_peers(cluster: &mut Cluster) -> PeerTraffic {
    let traffic = PeerTraffic::default();
    for (place, node) in (1..).zip(cluster.nodes()) {
        let hidden = format!("127.0.0.1:{}", reserve_port());
        let connect = |caller: String| {
            let tls = client_config(&tls_of(cluster, &caller), ALPN_PEER).unwrap();
            let channel = PeerChannel::new(hidden.clone(), "127.0.0.1".to_owned(), tls);
            (caller, channel.unwrap())
        };
        let tap = Arc::new(Tap {
            channels: cluster.nodes().into_iter().map(connect).collect(),
            traffic: Arc::clone(&traffic),
        });

        let api: SocketAddr = cluster.site.host(place).parse().unwrap();
        let ClientTls { cert, key, ca } = tls_of(cluster, &node);
        let tls = ServerTls {
            cert,
            key,
            client_ca: ca,
        };
        let options = ListenerOptions {
            name: "tap".into(),
            addr: SocketAddr::new(api.ip(), api.port() + 1),
            tls: Some(ReloadableTls::load(tls, ALPN_PEER).unwrap()),
            limits: ListenerLimits::default(),
        };
        let listener = HttpListener::bind(options).await.unwrap();
        let service = tower::service_fn(move |request| Arc::clone(&tap).answer(request));
        tokio::spawn(listener.serve(service, CancellationToken::new()));

        cluster.peer_listeners.insert(node, hidden);
    }
    traffic
}

fn tls_of(cluster: &Cluster, node: &str) -> ClientTls {
    let folder = cluster.site.path(&format!("cluster/{node}/tls"));
    ClientTls {
        cert: folder.join(format!("{node}-peer.pem")),
        key: folder.join(format!("{node}-peer.key")),
        ca: folder.join("nodes-ca.pem"),
    }
}

impl Tap {
    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, !> {
        let response = self.forward(request).await.unwrap_or_else(|| {
            let failure = Response::builder().status(StatusCode::SERVICE_UNAVAILABLE);
            failure.body(Bytes::new()).unwrap()
        });
        Ok(response.map(Full::new))
    }

    async fn forward(&self, request: Request<Incoming>) -> Option<Response<Bytes>> {
        let (mut head, body) = request.into_parts();
        // This refuses tunnels, whose bytes the tap could not read.
        let path = head.uri.path_and_query()?.as_str();
        let caller = head.extensions.get::<Peer>()?.certificate.as_ref()?;
        let channel = &self.channels[caller.common_name.as_ref()?];

        head.headers.remove(http::header::CONTENT_LENGTH);
        let headers: Vec<_> = head
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let body = body.collect().await.ok()?.to_bytes();
        self.traffic.lock().unwrap().extend_from_slice(&body);

        let call = channel.send(head.method, path, &headers, body, START, ANSWER_BYTES_MAX);
        let (response, _) = call.await.ok()?;
        self.traffic
            .lock()
            .unwrap()
            .extend_from_slice(response.body());
        Some(response)
    }
}
