//! A cluster in one process: real log, real disks, real mutual TLS over loopback.

#![allow(
    dead_code,
    reason = "every test binary uses its own part of this module"
)]

pub mod mirror;
mod outgoing;
pub mod rights;
mod road;

use consigner_net::tls::ALPN_PEER;
use consigner_net::{
    ClientTls, HttpListener, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls,
};
use consigner_raft::{
    AddMember, AuthorizeError, Cluster, ClusterOptions, Committer, DiskOptions, InitialiseError,
    Leadership, OutboxOptions, Routing, TimeSettings, Timing, join_token_hash,
};
use consigner_rules::command::{ClusterIdentity, DataKey};
use consigner_rules::message::SignPath;
use consigner_rules::primitives::ClusterId;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{
    Command, Outcome, PublicKey, RequestDetails, Root, SealedKey, SignRequest, SigningType,
};
use consigner_status::Member;
use consigner_storage::DiskSpace;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::pki::{Authority, Subject};
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::until;
use mirror::Mirror;
use outgoing::Outgoing;
use rights::Rights;
use road::Road;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub const CLUSTER: ClusterId = ClusterId([7; 16]);
pub const KEY: PublicKey = PublicKey([1; 48]);
pub const GENESIS: Root = Root([9; 32]);
/// How long anything may take on a machine that is loaded and slow.
pub const DEADLINE: Duration = Duration::from_secs(60);

pub struct Lab {
    pub dir: TempDir,
    ca: Authority,
    pub nodes: BTreeMap<u64, Node>,
    members: BTreeMap<u64, Member>,
    snapshot_every: u64,
    pub timing: Timing,
    pub time: TimeSettings,
    /// The newest rules version of the nodes that start from now on.
    pub rules_max: u32,
    /// Other than a disk with room, by node; taken at its next start.
    pub disks: BTreeMap<u64, DiskOptions>,
    /// Other than the default, by node; taken at its next start.
    pub outboxes: BTreeMap<u64, OutboxOptions>,
    /// The simulated links in front of some nodes' listeners, and the addresses behind them.
    roads: BTreeMap<u64, (Road, SocketAddr)>,
    /// Hashes of join tokens, by node; taken at its next start.
    tokens: BTreeMap<u64, [u8; 32]>,
}

pub struct Node {
    pub cluster: Committer,
    stop: CancellationToken,
    listener: JoinHandle<usize>,
    outgoing: Outgoing,
    pub fatal: Arc<Mutex<Vec<String>>>,
    pub mirror: Arc<Mirror>,
    pub rights: Arc<Rights>,
}

impl Node {
    /// Why it had to stop; empty as long as it need not.
    pub fn fatal(&self) -> String {
        self.fatal.lock().unwrap().join("; ")
    }

    pub async fn stop(self) {
        self.stop.cancel();
        // Deafened before, it has ended already.
        if !self.listener.is_finished() {
            self.listener.await.unwrap();
        }
        self.cluster.shutdown(Duration::from_millis(1)).await;
        self.outgoing.cut_off();
    }
}

impl Lab {
    pub fn new(nodes: u64, snapshot_every: u64) -> Self {
        wait_for_room();

        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::new("peers");
        ca.write(dir.path(), "ca");

        let members = (1..=nodes)
            .map(|id| {
                let peer_addr = format!("127.0.0.1:{}", reserve_port());
                let (name, api_url) = (format!("node{id}"), format!("https://127.0.0.1:{id}"));
                (
                    id,
                    Member {
                        name,
                        peer_addr,
                        api_url,
                        ..Member::default()
                    },
                )
            })
            .collect();

        let lab = Self {
            dir,
            ca,
            nodes: BTreeMap::new(),
            members,
            snapshot_every,
            rules_max: consigner_rules::RULES_VERSION,
            disks: BTreeMap::new(),
            outboxes: BTreeMap::new(),
            roads: BTreeMap::new(),
            tokens: BTreeMap::new(),
            timing: Timing::default(),
            time: TimeSettings::default(),
        };

        for id in 1..=nodes {
            lab.issue(id);
        }
        lab
    }

    fn issue(&self, id: u64) {
        self.issue_as(id, &format!("node{id}"));
    }

    /// Another address, and perhaps another name, for the next start of a node.
    pub fn move_to(&mut self, id: u64, name: &str) -> String {
        let peer_addr = format!("127.0.0.1:{}", reserve_port());
        let member = self.members.get_mut(&id).unwrap();
        (member.peer_addr, member.name) = (peer_addr.clone(), name.to_owned());
        self.issue_as(id, name);
        peer_addr
    }

    /// A certificate for the next start of a node, of this common name.
    pub fn issue_as(&self, id: u64, name: &str) {
        self.ca
            .issue(&Subject::node(name))
            .write(self.dir.path(), &format!("node{id}"));
    }

    fn file(&self, id: u64, suffix: &str) -> PathBuf {
        self.dir.path().join(format!("node{id}{suffix}.pem"))
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node{id}"))
    }

    pub async fn start(&mut self, id: u64) {
        let node = self.try_start(id).await.unwrap();
        self.nodes.insert(id, node);
    }

    pub async fn try_start(&self, id: u64) -> consigner_base::error::Result<Node> {
        self.try_start_with(self.members[&id].clone(), id, self.data_dir(id))
            .await
    }

    /// A second node of one id, with a copy of its disk, somewhere else.
    pub async fn start_elsewhere(&self, id: u64, data_dir: PathBuf) -> Node {
        let peer_addr = format!("127.0.0.1:{}", reserve_port());
        let member = Member {
            peer_addr,
            ..self.members[&id].clone()
        };
        self.try_start_with(member, id, data_dir).await.unwrap()
    }

    async fn try_start_with(
        &self,
        member: Member,
        id: u64,
        data_dir: PathBuf,
    ) -> consigner_base::error::Result<Node> {
        let token = self.tokens.get(&id).copied();
        let ca = self.dir.path().join("ca.pem");
        let (cert, key) = (self.file(id, ""), self.file(id, "-key"));
        let outgoing = Outgoing::new(ClientTls {
            cert: cert.clone(),
            key: key.clone(),
            ca: ca.clone(),
        });

        let fatal: Arc<Mutex<Vec<String>>> = Arc::default();
        let fatal_reasons = Arc::clone(&fatal);
        let mirror: Arc<Mirror> = Arc::default();
        let rights: Arc<Rights> = Arc::default();
        let rights_feed = Arc::clone(&rights);
        let (mirror_feed, settling) = (Arc::clone(&mirror), Arc::clone(&mirror));

        let options = ClusterOptions {
            node_id: id,
            cluster_id: CLUSTER,
            network: None,
            member: member.clone(),
            data_dir,
            peer_tls: outgoing.config(),
            peer_tls_settings: None,
            timing: self.timing.clone(),
            snapshot_every: self.snapshot_every,
            disk: self
                .disks
                .get(&id)
                .cloned()
                .unwrap_or_else(|| disk_at(Arc::new(AtomicU64::new(10)))),
            outbox: self.outboxes.get(&id).cloned().unwrap_or_default(),
            on_keys: Arc::new(move |feed| mirror_feed.take(feed)),
            on_keyholder_call: None,
            on_settle: Arc::new(move || Box::pin(Arc::clone(&settling).settled())),
            on_policy: Arc::new(move |state| rights_feed.take(state)),
            describe: Arc::new(consigner_status::Description::default),
            join_token: Arc::new(move || token),
            rules_max: self.rules_max,
            accept_digest: None,
            version: env!("CARGO_PKG_VERSION"),
            time: self.time,
            on_fatal: Arc::new(move |reason| fatal_reasons.lock().unwrap().push(reason.to_owned())),
        };
        let (cluster, service) = Cluster::open(options).await?;

        let behind = self
            .roads
            .get(&id)
            .filter(|_| member == self.members[&id])
            .map(|(_, listener)| *listener);
        let addr = behind.unwrap_or_else(|| member.peer_addr.parse().unwrap());
        let server = ReloadableTls::load(
            ServerTls {
                cert,
                key,
                client_ca: ca,
            },
            ALPN_PEER,
        )
        .unwrap();
        let config = ListenerOptions {
            name: "peer".to_owned(),
            addr,
            tls: Some(server),
            limits: ListenerLimits {
                drain_timeout: Duration::from_millis(10),
                ..ListenerLimits::peer()
            },
        };

        let stop = CancellationToken::new();
        let listener = HttpListener::bind(config).await.unwrap();
        let service = service.with_tunnel_acceptor(listener.tunnel_acceptor());
        let listener = tokio::spawn(listener.serve(service, stop.clone()));

        Ok(Node {
            cluster,
            stop,
            listener,
            outgoing,
            fatal,
            mirror,
            rights,
        })
    }

    /// Puts a road before each node that has none, before it starts.
    pub async fn build_roads(&mut self) {
        for (id, member) in &self.members {
            if self.roads.contains_key(id) {
                continue;
            }
            let listener = format!("127.0.0.1:{}", reserve_port()).parse().unwrap();
            let road = Road::open(member.peer_addr.parse().unwrap(), listener).await;
            self.roads.insert(*id, (road, listener));
        }
    }

    pub fn road(&self, id: u64) -> &Road {
        &self.roads[&id].0
    }

    /// Stops a node. Its listener closes first, so that it is cut off before it can say goodbye.
    pub async fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().stop().await;
    }

    /// Starts a new node with a join token, and says how it is to be added.
    pub async fn newcomer(&mut self, id: u64, promote: bool) -> AddMember {
        let cluster = self.nodes.values().next().unwrap().cluster.clone();
        // The first rules have no tokens.
        until_newest_rules(&cluster).await;
        let token = cluster
            .join_token_create(id, Duration::from_secs(600))
            .await;
        let hash = join_token_hash(&token.unwrap().text);
        AddMember {
            promote,
            ..self.stranger(id, Some(hash)).await
        }
    }

    /// Gives the next start of `new` the addresses, name and certificate of `old`.
    pub fn hand_down(&mut self, old: u64, new: u64) {
        self.members.insert(new, self.members[&old].clone());
        for suffix in ["", "-key"] {
            std::fs::copy(self.file(old, suffix), self.file(new, suffix)).unwrap();
        }
    }

    /// Starts a new node, or the same again, that shows the join token of this hash.
    pub async fn stranger(&mut self, id: u64, token: Option<[u8; 32]>) -> AddMember {
        if self.nodes.contains_key(&id) {
            self.stop(id).await;
        }

        self.tokens.remove(&id);
        self.tokens.extend(token.map(|token| (id, token)));
        #[allow(
            clippy::map_entry,
            reason = "the entry would borrow what the certificate is made of"
        )]
        if !self.members.contains_key(&id) {
            let peer_addr = format!("127.0.0.1:{}", reserve_port());
            let (name, api_url) = (format!("node{id}"), format!("https://127.0.0.1:{id}"));
            self.members.insert(
                id,
                Member {
                    name,
                    peer_addr,
                    api_url,
                    ..Member::default()
                },
            );
            self.issue(id);
        }
        if !self.roads.is_empty() {
            self.build_roads().await;
        }

        self.start(id).await;
        let Member {
            peer_addr, api_url, ..
        } = self.members[&id].clone();
        AddMember {
            node: id,
            peer_addr,
            api_url,
            catch_up: DEADLINE,
            promote: true,
        }
    }

    /// Cuts a node off: it hears nobody any more, and goes on.
    pub async fn deafen(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.stop.cancel();
        (&mut node.listener).await.unwrap();
    }

    /// Starts all nodes, makes the cluster, imports [`KEY`], and waits for the newest rules.
    pub async fn up(nodes: u64, snapshot_every: u64) -> Self {
        let mut lab = Self::new(nodes, snapshot_every);
        lab.found().await;
        lab.until_rules_are_raised().await;
        lab
    }

    /// As [`Lab::up`], for tests in which the leader must not change by itself: see [`steady`].
    pub async fn steady(nodes: u64, snapshot_every: u64) -> Self {
        let mut lab = Self::new(nodes, snapshot_every);
        lab.timing = steady();
        lab.found().await;
        lab.until_rules_are_raised().await;
        lab
    }

    /// The rules rise only while every member answers, so a test must not stop one earlier.
    pub async fn until_rules_are_raised(&self) {
        for node in self.nodes.values() {
            until_newest_rules(&node.cluster).await;
        }
    }

    /// As [`Lab::up`], of a lab that was made already. Does not wait for the newest rules.
    pub async fn found(&mut self) {
        self.found_without_key().await;
        self.import_key().await;
    }

    pub async fn found_without_key(&mut self) {
        let members: Vec<u64> = self.members.keys().copied().collect();
        for id in &members {
            self.start(*id).await;
        }
        self.form(&members).await;
    }

    /// Makes a cluster of these nodes, the first of which is 1, and imports [`KEY`].
    pub async fn initialise(&self, members: &[u64]) {
        self.form(members).await;
        self.import_key().await;
    }

    /// A node's entry in a list of founders.
    pub fn member(&self, id: u64) -> Member {
        self.members[&id].clone()
    }

    async fn form(&self, members: &[u64]) {
        let members: BTreeMap<_, _> = members.iter().map(|id| (*id, self.member(*id))).collect();

        let (began, mut is_repeated) = (Instant::now(), false);
        loop {
            match self.nodes[&1]
                .cluster
                .initialise(members.clone(), cluster_identity())
                .await
            {
                Ok(()) => break,
                // The answer to the first call was lost.
                Err(InitialiseError::AlreadyInitialised) if is_repeated => break,
                Err(InitialiseError::Unavailable(_)) if began.elapsed() < DEADLINE => {
                    is_repeated = true
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    pub async fn import_key(&self) {
        let data_key = DataKey {
            id: [3; 16],
            sealer: "test".to_owned(),
            wrapped: vec![1, 2, 3],
        };
        let commands = vec![Command::AddDataKey(data_key), import(KEY)];
        let outcomes = self.nodes[&1]
            .cluster
            .propose(commands, DEADLINE)
            .await
            .unwrap();

        // A duplicate of itself: an answer may be lost and the command agreed twice.
        assert!(
            matches!(
                outcomes[1],
                Outcome::KeyImported {
                    public_key: KEY,
                    ..
                }
            ),
            "{outcomes:?}"
        );
    }

    pub async fn leader(&self) -> u64 {
        let mut leader = None;
        until("a leader", async || {
            leader = self
                .nodes
                .iter()
                .find(|(_, node)| node.cluster.leadership() == Leadership::This)
                .map(|(id, _)| *id);
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    pub fn cluster(&self, id: u64) -> &Committer {
        &self.nodes[&id].cluster
    }

    pub fn mirror(&self, id: u64) -> &Mirror {
        &self.nodes[&id].mirror
    }

    pub fn rights(&self, id: u64) -> &Rights {
        &self.nodes[&id].rights
    }

    /// Waits until all these nodes have settled, none of them left out because it was late with an
    /// answer.
    pub async fn all_settled(&self, via: u64, nodes: &[u64]) {
        let began = Instant::now();
        while self.cluster(via).settle(DEADLINE).await.unwrap().settled != nodes {
            assert!(began.elapsed() < DEADLINE, "not all nodes settle");
        }
    }

    /// A node that does not lead.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.nodes.keys().find(|id| **id != leader).unwrap()
    }
}

/// The instance id is the last entry that a leader writes when it raises the rules.
async fn until_newest_rules(cluster: &Committer) {
    until("the newest rules", async || {
        cluster.read(|state| state.instance().is_some())
    })
    .await;
}

/// What every lab's cluster is formed with.
pub fn cluster_identity() -> ClusterIdentity {
    ClusterIdentity {
        cluster_id: CLUSTER,
        network: "test".to_owned(),
        genesis_validators_root: GENESIS,
    }
}

/// Timers under which a leader stays leader although a loaded machine keeps it silent for seconds,
/// for tests that rely on one leader. A dead leader is still replaced at once.
pub fn steady() -> Timing {
    Timing {
        lease: Duration::from_secs(5),
        ..Timing::default()
    }
}

/// Copies a directory as it is now. A node may run in it: temporary files come and go below it.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), &target) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
        }
    }
}

/// A disk of 100 GiB whose use a test sets, percent: how full the disk below it really is must not
/// decide a test.
pub fn disk_at(percent: Arc<AtomicU64>) -> DiskOptions {
    const GIB: u64 = 1 << 30;
    let probe = move |_: &Path| {
        let used = percent.load(Ordering::Relaxed) * GIB;
        Ok(DiskSpace {
            total: 100 * GIB,
            used,
            free: 100 * GIB - used,
        })
    };
    DiskOptions {
        probe: Arc::new(probe),
        ..DiskOptions::default()
    }
}

pub fn sealed(public_key: PublicKey, data_key: u8) -> SealedKey {
    SealedKey {
        format: 1,
        public_key,
        data_key: [data_key; 16],
        nonce: [0; 12],
        ciphertext: vec![0; 48],
    }
}

/// Imports a key without history.
pub fn import(public_key: PublicKey) -> Command {
    Command::ImportKey {
        sealed: sealed(public_key, 3),
        history: None,
        deletions_seen: u64::MAX,
    }
}

pub fn attestation(source_epoch: u64, target_epoch: u64, root: u8) -> SignRequest {
    request(
        SignPath::Agreed(AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        }),
        SigningType::Attestation,
        root,
    )
}

pub fn block(slot: u64, root: u8) -> SignRequest {
    request(
        SignPath::Agreed(AgreedDuty::Block { slot }),
        SigningType::BlockV2,
        root,
    )
}

pub fn request(path: SignPath, signing_type: SigningType, root: u8) -> SignRequest {
    SignRequest {
        public_key: KEY,
        signing_type,
        signing_root: Root([root; 32]),
        signable: consigner_rules::Signable {
            object: [root; 32].into(),
            domain: Root([0; 32]),
        },
        genesis_validators_root: Some(GENESIS),
        path,
        particulars: RequestDetails::default(),
    }
}

/// Signs, or is refused for a reason: "unavailable" is asked again until the deadline, because an
/// election on a busy machine may take longer than a request waits.
pub async fn sign(cluster: &Committer, request: &SignRequest) -> Result<Root, AuthorizeError> {
    let began = Instant::now();
    loop {
        match try_sign(cluster, request).await {
            Err(AuthorizeError::Unavailable { .. }) if began.elapsed() < DEADLINE => {}
            answer => return answer,
        }
    }
}

/// One attempt to sign; returns the permit's root.
pub async fn try_sign(cluster: &Committer, request: &SignRequest) -> Result<Root, AuthorizeError> {
    let permit = cluster
        .authorize(
            std::slice::from_ref(request),
            "client",
            Routing::Forward,
            &|_, _| Ok(()),
        )
        .await
        .remove(0)?;
    assert_eq!(permit.public_key(), &request.public_key);
    Ok(*permit.signing_root())
}
