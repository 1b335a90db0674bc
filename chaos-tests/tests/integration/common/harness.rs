//! A cluster whose nodes are started, stopped and disturbed individually, under load, while the
//! oracle records.

use consigner_chaos::binary;
use consigner_chaos::cli::CommandOutput;
use consigner_chaos::fleet::{Fleet, Node, NodeConfig};
use consigner_chaos::oracle::history::Clock;
use consigner_chaos::oracle::recorder::Agent;
use consigner_chaos::oracle::{
    Content, Evidence, Fault, History, Phase, Reply, RequestRecorder, Watch,
};
use consigner_chaos::storm::{Chain, Duties, Duty, Steady, Targets};
use consigner_keys::development::interop_secret;
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::until;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Allows for a loaded machine with debug binaries.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// Enough duties to show that a cluster keeps signing.
pub const SOME_DUTIES: usize = 20;

/// Interop validators that a storm attacks; the last one gives its pulse.
pub const ATTACKED: u64 = 4;

/// Interop validators after these, whose duties are performed all the time.
pub const PERFORMING: u64 = 4;

/// The interop validator used for requests to nodes that must not sign.
pub const BAIT: u64 = ATTACKED + PERFORMING;

/// The first epoch of all loads: in the past, so that a floor at the current epoch is above all of
/// them.
pub fn first_epoch(chain: &Chain) -> Epoch {
    chain.modern_epoch()
}

/// A cluster with its clients and its recorded history.
pub struct Harness {
    /// Running processes by node id; dropped before their files.
    nodes: BTreeMap<u64, Node>,
    /// Files, ports, certificates.
    pub fleet: Fleet,
    /// Sends requests to every node.
    pub recorder: Arc<RequestRecorder>,
    /// Samples every node continuously.
    pub watch: Watch,
    /// The chain.
    pub chain: Chain,
    /// The nodes that clients use.
    pub targets: Targets,
    /// The injected faults.
    pub faults: Vec<Fault>,
    /// Extra sections for every node's configuration.
    pub overlay: String,
}

impl Harness {
    /// Prepares a fleet of the given size, starts `members` and forms a cluster of them.
    pub async fn found(machines: u16, members: &[u64], overlay: &str) -> Self {
        let mut harness = Self::idle(machines, members, overlay).await;
        harness
            .form(
                &members
                    .iter()
                    .map(|id| harness.node_config(*id))
                    .collect::<Vec<_>>(),
            )
            .await;
        harness
    }

    /// Prepares a fleet of the given size, and starts nothing.
    pub async fn idle(machines: u16, members: &[u64], overlay: &str) -> Self {
        let binary = binary::under_test().unwrap();
        let fleet = Fleet::new(&binary, machines).unwrap();
        let recorder = Arc::new(
            fleet
                .recorder(Arc::new(History::new(Clock::start())))
                .unwrap(),
        );
        let (chain, targets) = (Chain::mainnet().unwrap(), Targets::to(members));
        let watch = Watch::start(recorder.clone());
        let overlay = overlay.to_owned();

        Self {
            nodes: BTreeMap::new(),
            fleet,
            recorder,
            watch,
            chain,
            targets,
            faults: Vec::new(),
            overlay,
        }
    }

    /// Starts nodes with these configurations, and forms a cluster of them.
    pub async fn form(&mut self, node_configs: &[NodeConfig]) {
        node_configs
            .iter()
            .for_each(|node_config| self.start_at(node_config));

        let members: Vec<u64> = node_configs
            .iter()
            .map(|node_config| node_config.node)
            .collect();
        self.fleet.init(&members).await.unwrap();
        self.until_ready(&members).await;
    }

    /// A node's default configuration.
    pub fn node_config(&self, id: u64) -> NodeConfig {
        self.fleet
            .node_config(id)
            .with_validators(BAIT + 1)
            .with(&self.overlay)
    }

    /// Starts a node with its default configuration.
    pub fn start(&mut self, id: u64) {
        let node_config = self.node_config(id);
        self.start_at(&node_config);
    }

    /// Starts a node with this configuration; it counts as running until it is stopped here.
    pub fn start_at(&mut self, node_config: &NodeConfig) {
        let node = self.fleet.start(node_config).unwrap();
        self.nodes.insert(node_config.node, node);
    }

    /// A node's process.
    pub fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Sends SIGTERM; the node must exit successfully.
    pub async fn stop(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        let status = node.stop(DEADLINE).await.unwrap();
        assert!(
            status.success(),
            "node {id} ended with {status}\n{}",
            self.fleet.tail(id)
        );
    }

    /// Stops the process of a removed node, unless it has already exited.
    pub async fn dismiss(&mut self, id: u64) {
        let mut node = self.nodes.remove(&id).unwrap();
        if !node.is_over() {
            node.stop(DEADLINE).await.unwrap();
        }
    }

    /// `kill -9`.
    pub async fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().kill().await.unwrap();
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

    /// Waits until these nodes are ready.
    pub async fn until_ready(&self, ids: &[u64]) {
        self.fleet.until_ready(&self.recorder, ids).await.unwrap();
    }

    /// The leader among these nodes.
    pub async fn leader(&self, ids: &[u64]) -> u64 {
        self.fleet.leader(&self.recorder, ids).await.unwrap()
    }

    /// A follower among these nodes.
    pub async fn follower(&self, ids: &[u64]) -> u64 {
        let leader = self.leader(ids).await;
        ids.iter().copied().find(|id| *id != leader).unwrap()
    }

    /// Where a node's disk is.
    pub fn disk(&self, id: u64) -> PathBuf {
        self.fleet.data(&self.node_config(id))
    }

    /// A path for storing a disk outside any node.
    pub fn shelf(&self, name: &str) -> PathBuf {
        self.fleet.dir().join(name)
    }

    /// Time on the clock of the history.
    pub fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }

    /// Starts validator clients that perform duties.
    pub fn duties(&self, epoch: Epoch) -> Duties {
        let keys: Vec<PublicKey> = (ATTACKED..ATTACKED + PERFORMING).map(key).collect();
        Duties::start(&self.recorder, &self.chain, &keys, &self.targets, epoch)
    }

    /// Starts a client that requests signatures from one node's port, whichever process listens
    /// there.
    pub fn asking(&self, place: u64, epoch: Epoch) -> Steady {
        Steady::start(&self.recorder, &self.chain, &[key(BAIT)], &[place], epoch)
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

    /// Starts a node with this configuration while a client asks it for signatures. It must refuse
    /// to run, name the fix and sign nothing, while the cluster keeps signing. Returns its output.
    pub async fn refused(
        &mut self,
        node_config: &NodeConfig,
        place: u64,
        load: &Duties,
        way_out: &str,
    ) -> String {
        let (since, asking) = (self.now(), self.asking(place, self.bait()));

        let mut node = self.fleet.start(node_config).unwrap();
        let ended = node.ended(DEADLINE).await;
        let output = node.said();
        let status = ended.unwrap_or_else(|error| {
            panic!("{}: {error}\n{}", node_config.name, self.statuses(place))
        });

        assert!(
            !status.success(),
            "{} ended with {status}:\n{output}",
            node_config.name
        );
        assert!(
            output.contains(way_out),
            "{} does not name {way_out:?}:\n{output}",
            node_config.name
        );

        self.signs_nothing(place, since, asking, load, &output)
            .await;
        output
    }

    /// Like [`Harness::refused`], for a node with an empty disk, which knows no peer that it could
    /// trust to tell it to exit. It stays isolated, names the fix and signs nothing.
    pub async fn left_alone(
        &mut self,
        node_config: &NodeConfig,
        place: u64,
        load: &Duties,
        way_out: &str,
    ) -> String {
        let (since, asking) = (self.now(), self.asking(place, self.bait()));

        let mut node = self.fleet.start(node_config).unwrap();
        until("the way out to be named", async || {
            node.said().contains(way_out)
        })
        .await;
        assert!(
            !node.is_over(),
            "{} ended:\n{}",
            node_config.name,
            node.said()
        );

        let output = node.said();
        self.signs_nothing(place, since, asking, load, &output)
            .await;
        node.kill().await.unwrap();
        output
    }

    /// Asserts that this node signs nothing while the cluster keeps signing.
    async fn signs_nothing(
        &self,
        place: u64,
        since: Duration,
        asking: Steady,
        load: &Duties,
        output: &str,
    ) {
        goes_on(load).await;
        asking.stop().await;

        let exchanges = self.recorder.history().exchanges();
        let mut signed = exchanges
            .iter()
            .filter(|one| one.node == place && one.sent_at >= since && one.is_ok());
        assert!(signed.next().is_none(), "place {place} signed:\n{output}");
    }

    /// An epoch for requests that must not be signed: above all requested for that key so far.
    fn bait(&self) -> Epoch {
        first_epoch(&self.chain) + self.recorder.history().exchanges().len() as u64
    }

    /// The value of a series; 0 if there is none.
    pub async fn metric(&self, id: u64, series: &str) -> u64 {
        let response = self
            .recorder
            .look(&self.node_config(id).metrics_url(), "")
            .await
            .unwrap();
        let text = String::from_utf8_lossy(&response.body);
        text.lines()
            .find_map(|line| line.strip_prefix(series))
            .map_or(0, |value| value.trim().parse().unwrap())
    }

    /// Asks one node to sign for the last attacked validator, and returns the status.
    pub async fn asked(&self, node: u64, content: Content, root: u64) -> Option<u16> {
        let message = Arc::new(
            self.chain
                .message(key(ATTACKED - 1), content, root)
                .unwrap(),
        );

        match self
            .recorder
            .ask(node, &message, Agent::Unknown, Phase::Storm)
            .await
        {
            Some(Reply::Answer { status, .. }) => Some(status),
            _ => None,
        }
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

    fn statuses(&self, place: u64) -> String {
        let seen = self.watch.seen().statuses;
        let of_place = seen
            .iter()
            .rev()
            .filter(|sample| sample.node == place)
            .take(3);
        of_place.map(|sample| format!("{sample:?}\n")).collect()
    }

    /// Waits until these nodes have applied the same index, and samples all of them.
    pub async fn until_level(&self, ids: &[u64]) {
        let level = async || {
            let states = self.watch.states().await;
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
        self.watch.look_once().await;
    }

    /// Everything that was seen. `nodes` must have been asked at the end.
    pub async fn evidence(self, nodes: Vec<u64>) -> Evidence {
        let history = self.recorder.clone();
        let seen = self.watch.stop().await;
        assert_eq!(seen.problems, Vec::<String>::new());

        Evidence::new(
            nodes,
            history.history(),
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

/// Asserts that duties are still being signed.
pub async fn goes_on(load: &Duties) {
    assert!(
        load.more(SOME_DUTIES, DEADLINE).await,
        "the cluster does not sign any more"
    );
}

/// The longest that any duty took; all must have been performed.
pub fn longest(duties: &[Duty]) -> Duration {
    assert!(!duties.is_empty(), "nothing was due");
    let took = |duty: &Duty| duty.took().unwrap_or_else(|| panic!("{duty}"));
    duties.iter().map(took).max().unwrap()
}
