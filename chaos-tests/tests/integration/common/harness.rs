//! The one harness of these tests: a fleet with its clients, whose failures fail the test.
//!
//! Its nodes are what `consigner init` writes, unless the test's [`Setup`] says otherwise and why.

use consigner_chaos::binary;
use consigner_chaos::cli::CommandOutput;
use consigner_chaos::fleet::{DEADLINE, Fleet, Node, NodeConfig, Setup};
use consigner_chaos::oracle::recorder::Agent;
use consigner_chaos::oracle::{Content, Evidence, Fault, Phase, Reply, RequestRecorder, Watch};
use consigner_chaos::perimeter::credentials;
use consigner_chaos::storm::{Chain, Duties, Duty, Steady, Targets, vote_for};
use consigner_keys::development::interop_secret;
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::wait::{Deadline, until};
use http::Method;
use rustix::process::Signal;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The nodes of the usual cluster.
pub const NODES: [u64; 3] = [1, 2, 3];

/// For tests that allow no elections but those that they cause. With the default lease, nodes on a
/// busy machine may suspect a leader that merely was not scheduled.
pub const LONG_LEASE: &str = "raft: {lease: 3s}\n";

/// Enough duties to show that a cluster keeps signing.
const SOME_DUTIES: usize = 20;

/// Interop validators that a storm attacks; the last one gives its pulse.
pub const ATTACKED: u64 = 4;

/// Interop validators after these, whose duties are performed all the time.
pub const PERFORMING: u64 = 4;

/// The interop validator used for requests to nodes that must not sign.
pub const BAIT: u64 = ATTACKED + PERFORMING;

/// The timeout of an admin call; a key change waits for every member.
const CALL_DEADLINE: Duration = Duration::from_secs(120);

/// A cluster of so many nodes, with the validators above.
pub const fn nodes(count: u16) -> Setup {
    Setup::new(count, BAIT + 1)
}

/// A cluster with its clients and its recorded history.
pub struct Harness {
    /// Files, ports, certificates and processes.
    pub fleet: Fleet,
    /// Sends requests to every node.
    pub recorder: Arc<RequestRecorder>,
    /// The chain.
    pub chain: Chain,
    /// The nodes that clients use.
    pub targets: Targets,
    /// The injected faults.
    faults: Vec<Fault>,
    watch: Option<Watch>,
    /// That of the last vote or block that was handed out.
    last_epoch: AtomicU64,
}

impl Harness {
    /// Starts a cluster, and waits until its keys can sign.
    pub async fn found(setup: Setup) -> Self {
        let harness = Self::idle(setup).await;
        harness.form(|config| config).await;
        harness.until_floors_pass(1).await;
        harness
    }

    /// Writes the cluster's files, and starts nothing.
    pub async fn idle(setup: Setup) -> Self {
        Self::idle_with(&binary::under_test().unwrap(), setup).await
    }

    /// The same with another program than the one under test.
    pub async fn idle_with(binary: &Path, setup: Setup) -> Self {
        let fleet = Fleet::new(binary, setup).await.unwrap();
        Self {
            recorder: fleet.recorder().clone(),
            chain: fleet.chain().clone(),
            targets: Targets::to(&fleet.founders()),
            fleet,
            faults: Vec::new(),
            watch: None,
            last_epoch: AtomicU64::new(0),
        }
    }

    /// Starts the founders, each with its changed configuration, and [forms](Fleet::form) the
    /// cluster.
    pub async fn form(&self, change: impl Fn(NodeConfig) -> NodeConfig) {
        for id in self.fleet.founders() {
            self.start_at(&change(self.node_config(id)));
        }
        self.fleet.form().await.unwrap();
    }

    /// Samples every node from now on, for [`Self::evidence`]. The samples appear in the audit logs.
    pub fn watched(mut self) -> Self {
        self.watch = Some(Watch::start(self.recorder.clone()));
        self
    }

    pub fn watch(&self) -> &Watch {
        self.watch.as_ref().expect("the harness is not watched")
    }

    /// A node as `init` has configured it.
    pub fn node_config(&self, id: u64) -> NodeConfig {
        self.fleet.node_config(id)
    }

    /// Starts a node as `init` has configured it.
    pub fn start(&self, id: u64) {
        self.start_at(&self.node_config(id));
    }

    pub fn start_at(&self, node_config: &NodeConfig) {
        self.fleet.start(node_config).unwrap();
    }

    /// The process that a node started last.
    pub fn node(&self, id: u64) -> Arc<Node> {
        self.fleet.node(id).unwrap()
    }

    pub fn signal(&self, id: u64, signal: Signal) {
        self.fleet.signal(id, signal).unwrap();
    }

    /// Sends SIGTERM; the node must exit successfully.
    pub async fn stop(&self, id: u64) {
        self.node(id).stop(DEADLINE).await.unwrap();
    }

    /// `kill -9`.
    pub async fn kill(&self, id: u64) {
        self.node(id).kill().await.unwrap();
    }

    /// `kill -9`, recorded as a fault that leaves a quorum.
    pub async fn kill_noted(&mut self, id: u64) {
        let (at, pids) = (self.now(), vec![self.node(id).pid()]);
        self.faults.push(Fault {
            name: "kill".to_owned(),
            nodes: vec![id],
            pids,
            at,
            quorum_at: at,
            healed_at: None,
        });
        self.kill(id).await;
    }

    /// Kills these nodes at once, starts them again, and waits until they can sign.
    pub async fn restart(&self, ids: &[u64]) {
        for id in ids {
            self.signal(*id, Signal::KILL);
        }
        self.fleet.restart(ids).await.unwrap();

        // On a starved machine the outage may have lasted long enough for a floor.
        self.until_ready(ids).await;
        self.until_floors_pass(ids[0]).await;
    }

    /// Waits until these nodes are ready.
    pub async fn until_ready(&self, ids: &[u64]) {
        self.fleet.until_ready(ids).await.unwrap();
    }

    /// Waits until no floor that this node knows refuses a current duty.
    pub async fn until_floors_pass(&self, id: u64) {
        self.fleet.until_floors_pass(id).await.unwrap();
    }

    /// The leader among these nodes.
    pub async fn leader(&self, ids: &[u64]) -> u64 {
        self.fleet.leader(ids).await.unwrap()
    }

    /// A follower among these nodes.
    pub async fn follower(&self, ids: &[u64]) -> u64 {
        let leader = self.leader(ids).await;
        ids.iter().copied().find(|id| *id != leader).unwrap()
    }

    /// The value of a series; 0 if there is none.
    pub async fn metric(&self, id: u64, series: &str) -> u64 {
        self.fleet.metric(id, series).await.unwrap()
    }

    /// Where a node's disk is.
    pub fn disk(&self, id: u64) -> PathBuf {
        self.node_config(id).data()
    }

    /// A path beside the nodes' folders.
    pub fn shelf(&self, name: &str) -> PathBuf {
        self.fleet.dir().join(name)
    }

    /// Atomically writes a private file beside the nodes' folders, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> String {
        credentials::lay(self.fleet.dir(), &[(name.to_owned(), content.to_owned())]).unwrap();
        self.shelf(name).display().to_string()
    }

    /// Time on the clock of the history.
    pub fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }

    /// The current epoch, or a later one if this has been handed out before.
    pub fn next_epoch(&self) -> Epoch {
        let epoch = self
            .chain
            .epoch_after(self.last_epoch.load(Ordering::Relaxed));
        self.last_epoch.store(epoch, Ordering::Relaxed);
        epoch
    }

    /// A current vote, above all earlier ones.
    pub fn next_vote(&self) -> Content {
        vote_for(self.next_epoch())
    }

    /// A current block, above all earlier ones.
    pub fn next_block(&self) -> Content {
        self.chain.block_of(self.next_epoch())
    }

    /// Starts validator clients that perform duties.
    pub fn duties(&self) -> Duties {
        let keys: Vec<PublicKey> = (ATTACKED..ATTACKED + PERFORMING).map(key).collect();
        Duties::start(&self.recorder, &self.chain, &keys, &self.targets)
    }

    /// Starts a steady load of these keys on these nodes. It includes exits and deposits.
    pub fn steady(&self, keys: &[PublicKey], nodes: &[u64]) -> Steady {
        Steady::start(&self.recorder, &self.chain, keys, nodes)
    }

    /// Asks one node to sign, and returns the reply.
    pub async fn ask(
        &self,
        node: u64,
        validator: PublicKey,
        content: Content,
        root: u64,
    ) -> Option<Reply> {
        let message = Arc::new(self.chain.message(validator, content, root).unwrap());
        self.recorder
            .ask(node, &message, Agent::Unknown, Phase::Storm)
            .await
    }

    /// Asks one node to sign for the last attacked validator, and returns the status.
    pub async fn asked(&self, node: u64, content: Content, root: u64) -> Option<u16> {
        status(self.ask(node, key(ATTACKED - 1), content, root).await)
    }

    /// Like [`Harness::asked`], but asks again while the cluster cannot decide.
    pub async fn verdict(&self, node: u64, content: Content, root: u64) -> u16 {
        let deadline = Deadline::default();
        loop {
            match self.asked(node, content, root).await {
                None | Some(503) => {
                    deadline
                        .pause(format!("no verdict of node {node} on {content}"))
                        .await
                }
                Some(status) => return status,
            }
        }
    }

    /// Asks for the current vote until one is signed.
    pub async fn until_voting(&self, node: u64) {
        until(&format!("a vote signed by node {node}"), async || {
            self.asked(node, self.next_vote(), 1).await == Some(200)
        })
        .await;
    }

    /// An operator's command through these nodes that must succeed.
    pub async fn command(
        &self,
        through: &[u64],
        arguments: &[&str],
        more: &[&str],
    ) -> CommandOutput {
        let output = self.fleet.cli(through).run(arguments, more).await.unwrap();
        assert_eq!(
            output.code,
            Some(0),
            "{arguments:?} {more:?}: {}{}",
            output.stdout,
            output.stderr
        );

        output
    }

    /// A command that needs no cluster.
    pub async fn plainly(&self, arguments: &[&str]) -> CommandOutput {
        self.fleet.cli(&[]).plainly(arguments).await.unwrap()
    }

    /// An operator's call; status and body.
    pub async fn call(
        &self,
        node: u64,
        method: Method,
        path: &str,
        body: String,
    ) -> (u16, Vec<u8>) {
        let answer = self
            .recorder
            .operate(node, method, path, body.into(), CALL_DEADLINE)
            .await
            .unwrap();
        (answer.status.as_u16(), answer.body.to_vec())
    }

    /// An operator's call that must succeed.
    pub async fn must(&self, node: u64, method: Method, path: &str, body: String) -> Value {
        let (status, body) = self.call(node, method, path, body).await;
        assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }

    /// Waits until these nodes have applied the same index, and samples all of them.
    pub async fn until_level(&self, ids: &[u64]) {
        let level = async || {
            let states = self.watch().states().await;
            let own: Vec<_> = states
                .iter()
                .filter(|state| ids.contains(&state.node))
                .collect();
            own.len() == ids.len()
                && own
                    .windows(2)
                    .all(|pair| pair[0].applied_index == pair[1].applied_index)
        };

        until("one applied index on all nodes", level).await;
        self.watch().look_once().await;
    }

    /// Everything that was seen. `nodes` must have been asked at the end.
    pub async fn evidence(self, nodes: Vec<u64>) -> Evidence {
        assert_eq!(self.fleet.keyholder_alarms(), []);
        let seen = self.watch.expect("the harness is not watched").stop().await;
        assert_eq!(seen.problems, Vec::<String>::new());

        Evidence::new(
            nodes,
            self.recorder.history(),
            seen.exports,
            seen.statuses,
            self.faults,
        )
    }
}

/// Public key of an interop validator.
pub fn key(number: u64) -> PublicKey {
    interop_secret(number).public_key()
}

/// The status of a reply, if it is an answer.
pub fn status(reply: Option<Reply>) -> Option<u16> {
    match reply? {
        Reply::Answer { status, .. } => Some(status),
        Reply::Lost(_) => None,
    }
}

/// Asserts that duties are still being signed.
pub async fn goes_on(load: &Duties) {
    assert!(
        load.more(SOME_DUTIES, DEADLINE).await,
        "the cluster does not sign any more"
    );
}

/// Waits for so many more signatures of a load.
pub async fn until_signed(load: &Steady, more: usize) {
    let enough = load.signed() + more;
    until("signatures of a load", async || load.signed() >= enough).await;
}

/// The longest that any duty took; all must have been performed.
pub fn longest(duties: &[Duty]) -> Duration {
    assert!(!duties.is_empty(), "nothing was due");
    let took = |duty: &Duty| duty.took().unwrap_or_else(|| panic!("{duty}"));
    duties.iter().map(took).max().unwrap()
}
