//! Support for tests over a real cluster: nodes, their certificates, and requests to them.
#![allow(dead_code, reason = "each test file uses its part")]

pub mod keystores;
pub mod log;
pub mod messages;
pub mod openapi;
#[path = "../../../common/net/tests/support/pki.rs"]
pub mod pki;
pub mod policy;

use axum::body::{Body, HttpBody as _};
use axum::routing::MethodRouter;
use consigner_api::audit::Auditor;
use consigner_api::{App, ClientPolicy, FollowerRequests, Limits, router};
use consigner_keys::{DecryptPool, LocalSealer, Sealer, Sealers, SecretKey, seal};
use consigner_net::tls::ALPN_PEER;
use consigner_net::{
    HostAllowlist, HttpListener, ListenerLimits, ListenerOptions, Peer, PeerCertificate,
    ReloadableTls,
};
use consigner_raft::{Cluster, ClusterOptions, Committer, DiskOptions, OnSettle, Timing};
use consigner_rules::command::{ClusterIdentity, DataKey};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Command, Network, Outcome, PublicKey, Root, SealedKey};
use consigner_signer::{KeyFloor, NodeKeys, Signer};
use consigner_status::Member;
use consigner_testkit::wait::{Deadline, until};
use http::{HeaderMap, Method, Request, header};
use http_body_util::BodyExt as _;
use pki::Pki;
use serde_json::Value;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt as _;

/// Long enough never to matter.
pub const LONG: Duration = Duration::from_secs(60);

/// Outlasts the stalls of a loaded machine: nodes stay ready, the leader stays in office, and
/// followers go on redirecting, which takes a renewal within the last half of it.
pub const LONG_LEASE: Duration = Duration::from_secs(30);

/// For a test that waits for a lease to run out.
pub const SHORT_LEASE: Duration = Duration::from_secs(3);

/// Requests wait out a stall, for less than the ten seconds after which a sign request times out.
fn timing(lease: Duration) -> Timing {
    Timing {
        lease,
        leader_wait: Duration::from_secs(8),
        ..Timing::default()
    }
}

/// A test must not depend on how full the disk is.
fn any_disk() -> DiskOptions {
    DiskOptions {
        warn_percent: 101,
        stop_percent: 101,
        ..DiskOptions::default()
    }
}

pub const CLUSTER_ID: ClusterId = ClusterId([0xc1; 16]);
pub const NODE: u64 = 1;

/// What the nodes of a cluster have in common.
pub struct Site {
    pub pki: Pki,
    network: Arc<Network>,
    root: Root,
    /// Wraps the data keys of [`Node::import`].
    sealer: Arc<LocalSealer>,
    /// The nodes' sealers: the same, unless the site is rotating its key file.
    sealers: Sealers,
    dir: TempDir,
}

/// One node behind its router.
pub struct Node {
    pub app: Arc<App>,
    /// For changes that no handler can make.
    pub committer: Committer,
    keys: NodeKeys,
    /// While this is locked, the node does not confirm that its keyring has followed a change.
    pub keyring_delay: Arc<tokio::sync::Mutex<()>>,
    pub router: MethodRouter,
    pub member: Member,
    pub site: Arc<Site>,
    _peer_listener: DropGuard,
}

/// A complete response.
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|why| panic!("{why}: {}", self.body))
    }

    pub fn error(&self) -> String {
        assert_eq!(
            self.headers[header::CONTENT_TYPE],
            "application/json; charset=utf-8"
        );
        self.json()["error"]
            .as_str()
            .expect("every error has a sentence")
            .to_owned()
    }

    /// The status of each result of a batch.
    pub fn statuses(&self) -> Vec<u64> {
        assert_eq!(self.status, 200, "{}", self.body);

        let status = |result: &Value| {
            assert_eq!(
                result.as_object().unwrap().len(),
                2,
                "the identifier and one more field: {result}"
            );
            if result["signature"].is_string() {
                200
            } else {
                result["error"]["code"].as_u64().unwrap()
            }
        };
        self.json().as_array().unwrap().iter().map(status).collect()
    }

    pub fn content_type(&self) -> &str {
        self.headers[header::CONTENT_TYPE].to_str().unwrap()
    }
}

/// A request under construction, from the certificate `client` and to `localhost` unless said
/// otherwise.
pub struct Ask {
    request: http::request::Builder,
    body: Body,
    certificate: Option<PeerCertificate>,
    addr: SocketAddr,
}

/// A certificate with a common name and nothing else.
pub fn certificate(name: &str) -> PeerCertificate {
    PeerCertificate {
        common_name: Some(name.to_owned()),
        dns_names: Vec::new(),
        uris: Vec::new(),
        fingerprint_sha256: [7; 32],
        not_after_unix: i64::MAX,
        from_admin_ca: false,
    }
}

pub fn get(path: &str) -> Ask {
    ask(Method::GET, path)
}

pub fn post(path: &str, body: impl Into<Body>) -> Ask {
    Ask {
        body: body.into(),
        ..ask(Method::POST, path)
    }
}

pub fn ask(method: Method, path: &str) -> Ask {
    let mut parts = http::uri::Parts::default();
    parts.path_and_query = Some(path.parse().unwrap());
    let uri = http::Uri::from_parts(parts).unwrap();
    let request = Request::builder().method(method).uri(uri);
    Ask {
        request,
        body: Body::empty(),
        certificate: Some(certificate("client")),
        addr: "127.0.0.1:5555".parse().unwrap(),
    }
}

impl Ask {
    pub fn header(mut self, name: header::HeaderName, value: &str) -> Self {
        self.request = self.request.header(name, value);
        self
    }

    pub fn accept_json(self) -> Self {
        self.header(header::ACCEPT, "application/json")
    }

    pub fn with(mut self, body: String) -> Self {
        self.body = body.into();
        self
    }

    /// The common name of the client's certificate.
    pub fn by(self, name: &str) -> Self {
        self.with_certificate(certificate(name))
    }

    pub fn with_certificate(mut self, certificate: PeerCertificate) -> Self {
        self.certificate = Some(certificate);
        self
    }

    pub fn without_certificate(mut self) -> Self {
        self.certificate = None;
        self
    }

    /// The address of the caller.
    pub fn from(mut self, address: &str) -> Self {
        self.addr = SocketAddr::new(address.parse().unwrap(), 5555);
        self
    }

    pub fn raw_header(mut self, name: header::HeaderName, value: &[u8]) -> Self {
        self.request = self
            .request
            .header(name, http::HeaderValue::from_bytes(value).unwrap());
        self
    }

    /// Like a balancer's own request, from an address that is not on the allowlists.
    pub fn health_only(mut self) -> Self {
        self.request = self.request.extension(consigner_net::HealthOnly);
        self
    }

    pub fn bearer(self, token: &str) -> Self {
        self.header(header::AUTHORIZATION, &format!("Bearer {token}"))
    }

    pub async fn of(self, node: &Node) -> Answer {
        self.through(&node.router).await
    }

    pub async fn through(mut self, router: &MethodRouter) -> Answer {
        if !self
            .request
            .headers_ref()
            .unwrap()
            .contains_key(header::HOST)
        {
            self.request = self.request.header(header::HOST, "localhost:9000");
        }
        let peer = Peer {
            addr: self.addr,
            certificate: self.certificate.map(Arc::new),
        };

        // A body that is streamed stays as it is, and is not compared with the document.
        let mut sent = bytes::Bytes::new();
        if self
            .body
            .size_hint()
            .exact()
            .is_some_and(|length| length > 0)
            && self
                .request
                .uri_ref()
                .unwrap()
                .path()
                .starts_with("/admin/")
        {
            sent = self.body.collect().await.unwrap().to_bytes();
            self.body = sent.clone().into();
        }

        let request = self.request.extension(peer).body(self.body).unwrap();
        let method = request.method().clone();
        let uri = request.uri().clone();
        let (parts, body) = router.clone().oneshot(request).await.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let answer = Answer {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: String::from_utf8(body.to_vec()).unwrap(),
        };

        openapi::check_admin_call(method.as_str(), uri.path(), &sent, &answer);
        answer
    }
}

fn delayed(on_settle: OnSettle, delay: Arc<tokio::sync::Mutex<()>>) -> OnSettle {
    Arc::new(move || {
        let delay = delay.clone();
        let settled = on_settle();
        Box::pin(async move {
            drop(delay.lock().await);
            settled.await;
        })
    })
}

impl Site {
    pub fn new(network: Network, root: Root) -> Arc<Self> {
        Self::with_sealers(network, root, |local| Sealers::new(local, Vec::new()))
    }

    /// A site whose nodes have a new key file, and the one under which [`Node::import`] seals as
    /// the previous one.
    pub fn rotating(network: Network, root: Root) -> Arc<Self> {
        let dir = tempfile::tempdir().unwrap();
        let sealer = Arc::new(local_sealer(&dir, "old.key"));
        let old = LocalSealer::from_key_file(&dir.path().join("old.key")).unwrap();
        let sealers = Sealers::new(
            Arc::new(local_sealer(&dir, "new.key").with_previous(old)),
            Vec::new(),
        );
        Arc::new(Self {
            pki: Pki::new(),
            network: Arc::new(network),
            root,
            sealer,
            sealers,
            dir,
        })
    }

    /// A site whose nodes have another sealer beside the one in use.
    pub fn with_other_sealer(network: Network, root: Root, other: Arc<dyn Sealer>) -> Arc<Self> {
        Self::with_sealers(network, root, |local| Sealers::new(local, vec![other]))
    }

    /// A site whose nodes seal new keys with this sealer.
    pub fn with_sealer_in_use(network: Network, root: Root, in_use: Arc<dyn Sealer>) -> Arc<Self> {
        Self::with_sealers(network, root, |_| Sealers::new(in_use, Vec::new()))
    }

    fn with_sealers(
        network: Network,
        root: Root,
        around_local: impl FnOnce(Arc<dyn Sealer>) -> Sealers,
    ) -> Arc<Self> {
        let dir = tempfile::tempdir().unwrap();
        let sealer = Arc::new(local_sealer(&dir, "sealing.key"));
        let sealers = around_local(sealer.clone());
        Arc::new(Self {
            pki: Pki::new(),
            network: Arc::new(network),
            root,
            sealer,
            sealers,
            dir,
        })
    }

    /// Starts a node that belongs to no cluster yet.
    pub async fn node(self: &Arc<Self>, id: u64) -> Node {
        self.node_with_lease(id, LONG_LEASE).await
    }

    /// Starts three nodes, and makes a cluster of them.
    pub async fn three_nodes(self: &Arc<Self>, lease: Duration) -> Vec<Node> {
        let mut nodes = Vec::new();
        for id in 1..=3 {
            nodes.push(self.node_with_lease(id, lease).await);
        }
        nodes[0].initialise(&nodes.iter().collect::<Vec<_>>()).await;
        nodes
    }

    async fn node_with_lease(self: &Arc<Self>, id: u64, lease: Duration) -> Node {
        let name = format!("node{id}");
        let config = ListenerOptions {
            name: format!("peer of {name}"),
            addr: "127.0.0.1:0".parse().unwrap(),
            tls: Some(
                ReloadableTls::load(self.pki.as_server(self.pki.issue(&name)), ALPN_PEER).unwrap(),
            ),
            limits: ListenerLimits::peer(),
        };
        let listener = HttpListener::bind(config).await.unwrap();
        let api_url = format!("https://127.0.0.1:{}", 9000 + 10 * (id - 1));
        let member = Member {
            name: name.clone(),
            peer_addr: listener.local_addr().to_string(),
            api_url,
            ..Member::default()
        };

        let keys = NodeKeys::new(None, self.sealers.clone(), CLUSTER_ID).unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(
            stop.clone()
                .run_until_cancelled_owned(keys.clone().keep_opening()),
        );

        let keyring_delay = Arc::new(tokio::sync::Mutex::new(()));
        let described = keys.clone();
        let options = ClusterOptions {
            node_id: id,
            cluster_id: CLUSTER_ID,
            network: None,
            member: member.clone(),
            data_dir: self.dir.path().join(&name),
            peer_tls: self.pki.client_tls(&name),
            peer_tls_settings: None,
            timing: timing(lease),
            snapshot_every: 10_000,
            disk: any_disk(),
            outbox: consigner_raft::OutboxOptions::default(),
            on_keys: keys.on_keys(),
            on_keyholder_call: None,
            on_settle: delayed(keys.on_settle(), keyring_delay.clone()),
            on_policy: Arc::new(|_| {}),
            describe: Arc::new(move || described.describe()),
            join_token: Arc::new(|| None),
            rules_max: consigner_rules::RULES_VERSION,
            accept_digest: None,
            version: env!("CARGO_PKG_VERSION"),
            time: consigner_raft::TimeSettings {
                clock: self.network.clock(),
                ..Default::default()
            },
            on_fatal: Arc::new(|why| panic!("the node must stop: {why}")),
        };

        let (committer, peers) = Cluster::open(options).await.unwrap();
        tokio::spawn(listener.serve(peers, stop.clone()));
        // The keys of these tests sign epochs of the past.
        let floor = KeyFloor {
            clock: None,
            is_development: true,
            archive: None,
        };
        let signer = Signer::new(committer.clone(), keys.clone(), floor, self.network.clone());
        let app = Arc::new(self.app(Arc::new(signer)));
        Node {
            committer,
            keys,
            keyring_delay,
            router: router(app.clone()),
            app,
            member,
            site: self.clone(),
            _peer_listener: stop.drop_guard(),
        }
    }

    fn app(&self, signer: Arc<Signer>) -> App {
        let cluster = signer.cluster().clone();
        let identity = ClusterIdentity {
            cluster_id: CLUSTER_ID,
            network: self.network.name().to_owned(),
            genesis_validators_root: self.root,
        };
        App {
            unsigned_duties: consigner_api::UnsignedDuties::new(cluster.clone()),
            cluster,
            signer,
            decrypt: Arc::new(DecryptPool::new(NonZeroUsize::MIN, 512 << 20)),
            network: self.network.clone(),
            identity,
            hosts: HostAllowlist::parse(&["localhost", "127.0.0.1"]).unwrap(),
            balancers: None,
            recent_callers: consigner_api::RecentCallers::default(),
            observed: Arc::default(),
            preferred_client: None,
            has_clock_protection: true,
            follower_requests: FollowerRequests::Auto,
            admins: vec!["admin".to_owned()],
            clients: ClientPolicy::Named(vec!["client".to_owned()]),
            admin_ca_required: false,
            admin_on_api: true,
            oauth: None,
            limits: Limits::default(),
            keymanager: None,
            audit: Auditor::to_log_only(),
            reload: None,
            archive: None,
        }
    }
}

impl Node {
    /// A node that belongs to no cluster yet.
    pub async fn lonely(network: Network, root: Root) -> Self {
        Site::new(network, root).node(NODE).await
    }

    /// A cluster of one node that holds these keys.
    pub async fn with_keys(network: Network, root: Root, secrets: &[SecretKey]) -> Self {
        let node = Self::lonely(network, root).await;
        node.initialise(&[&node]).await;
        node.import(secrets).await;
        node.until_ready().await;
        node
    }

    pub async fn initialise(&self, members: &[&Self]) {
        let members: Vec<Value> = members.iter().map(|node| node.member_json()).collect();
        let init = serde_json::json!({ "members": members }).to_string();

        // Like `cluster init --wait`: nothing is changed until every founder answers.
        let deadline = Deadline::default();
        let answer = loop {
            let request = post("/admin/v1/cluster/init", init.clone());
            let answer = request.by("admin").of(self).await;
            if !answer.body.contains("does not answer at") {
                break answer;
            }
            deadline.pause(answer.body).await;
        };
        assert_eq!(answer.status, 200, "{}", answer.body);

        // The leader raises the rules in the background, and writes the instance id last.
        until("the newest rules", async || {
            self.app.cluster.read(|state| state.instance().is_some())
        })
        .await;
    }

    pub fn member_json(&self) -> Value {
        let Member {
            name,
            peer_addr,
            api_url,
            ..
        } = &self.member;
        let id = self.app.cluster.node_id();
        serde_json::json!({"id": id, "name": name, "peer_addr": peer_addr, "api_url": api_url})
    }

    /// Another router over the same node.
    pub fn router_with(&self, follower_requests: FollowerRequests) -> MethodRouter {
        router(self.app_with(|app| app.follower_requests = follower_requests))
    }

    /// The same node, otherwise configured.
    pub fn app_with(&self, change: impl FnOnce(&mut App)) -> Arc<App> {
        let mut app = self.site.app(self.app.signer.clone());
        change(&mut app);
        Arc::new(app)
    }

    /// The same node's signer, with another floor for new keys.
    pub fn signer_with(&self, floor: KeyFloor) -> Arc<Signer> {
        let network = self.site.network.clone();
        Arc::new(Signer::new(
            self.committer.clone(),
            self.keys.clone(),
            floor,
            network,
        ))
    }

    pub async fn import(&self, secrets: &[SecretKey]) {
        let (data_key, plain) = self.site.sealer.new_data_key(&CLUSTER_ID).unwrap();
        let sealed = secrets
            .iter()
            .map(|secret| seal(&plain, &CLUSTER_ID, secret).unwrap())
            .collect();
        self.propose_keys(data_key, sealed).await;
    }

    /// Imports a key whose record does not open on any node.
    pub async fn import_damaged(&self, secret: &SecretKey) {
        let (data_key, plain) = self.site.sealer.new_data_key(&CLUSTER_ID).unwrap();
        let mut sealed = seal(&plain, &CLUSTER_ID, secret).unwrap();
        sealed.ciphertext[0] ^= 1;
        self.propose_keys(data_key, vec![sealed]).await;
    }

    async fn propose_keys(&self, data_key: DataKey, sealed: Vec<SealedKey>) {
        let imports = sealed.into_iter().map(|sealed| Command::ImportKey {
            sealed,
            history: None,
            deletions_seen: 0,
        });
        let commands = std::iter::once(Command::AddDataKey(data_key))
            .chain(imports)
            .collect();
        let outcomes = self.committer.propose(commands, LONG).await.unwrap();

        let refused: Vec<_> = outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Outcome::Rejected(_)))
            .collect();
        assert!(refused.is_empty(), "{refused:?}");
        self.app.cluster.settle(LONG).await.unwrap();
    }

    pub async fn until_ready(&self) {
        let deadline = Deadline::default();
        while get("/ready").of(self).await.status != 200 {
            deadline.pause("the node never got ready").await;
        }
    }
}

fn local_sealer(dir: &TempDir, name: &str) -> LocalSealer {
    let key_file = dir.path().join(name);
    LocalSealer::create_key_file(&key_file).unwrap();
    LocalSealer::from_key_file(&key_file).unwrap()
}

pub fn secret(hexadecimal: &str) -> SecretKey {
    let bytes: [u8; 32] = hex::decode(hexadecimal.trim_start_matches("0x"))
        .unwrap()
        .try_into()
        .unwrap();
    SecretKey::from_bytes(&bytes).unwrap()
}

pub fn sign_path(key: &PublicKey) -> String {
    format!("/api/v1/eth2/sign/{key}")
}

/// One message for many keys.
pub fn batch(identifiers: &[impl serde::Serialize], message: &Value) -> Ask {
    post(
        "/api/v1/eth2/sign",
        serde_json::json!({"identifiers": identifiers, "signing_request": message}).to_string(),
    )
}
