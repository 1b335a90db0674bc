//! Nodes as an operator runs them: from the directory that `consigner init` writes, with a
//! keyholder, a policy, a name and certificates each, for a chain whose clock is now.
//!
//! There is no supervisor: a dead node stays dead until the test starts it. All processes are
//! killed on drop, even when a test panics.

pub mod disk;
mod mode;
mod network;
mod node;
mod node_config;
mod observe;
mod operator;
pub mod process;
mod setup;

pub use mode::Mode;
pub(crate) use node::tail;
pub use node::{Node, NodeError};
pub(crate) use node_config::Host;
pub use node_config::NodeConfig;
pub use setup::{KEY_MANAGER, REDIRECTS, Setup};

use crate::cli::{Cli, CommandOutput};
use crate::oracle::history::Clock;
use crate::oracle::recorder::Address;
use crate::oracle::{History, RequestRecorder};
use crate::perimeter::credentials::{CLIENT, CredentialsError};
use crate::storm::Chain;
use consigner_keys::development::interop_secret;
use consigner_net::{ClientTls, TlsError};
use consigner_testkit::init::Operator;
use consigner_testkit::pki::Identity;
use consigner_testkit::ports::{self, PORTS_PER_NODE};
use futures::future::join_all;
use parking_lot::Mutex;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// A quiet machine needs a second; a loaded one with debug binaries much longer.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// The master key, in the cluster's directory and in each node's folder.
pub const SEALING_KEY: &str = "sealing.key";

const CONFIG_FILE: &str = "consigner.yaml";

/// How long a node that has ended stays down, as under a service manager.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Why a fleet operation failed.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    /// An I/O error.
    #[error("{what}")]
    System {
        /// What was tried.
        what: String,
        source: std::io::Error,
    },
    /// Certificates.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// Certificates cannot be used.
    #[error("the certificates cannot be used")]
    Tls(#[from] TlsError),
    /// The system gives no random bytes.
    #[error("no random bytes")]
    Random(#[from] getrandom::Error),
    #[error("bug in consigner-chaos: its own network file is not valid")]
    Network,
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("node {0} has not been started")]
    NotStarted(u64),
    #[error("`consigner {command}` ended with {:?}: {}{}", .output.code, .output.stdout, .output.stderr)]
    Command {
        command: String,
        output: CommandOutput,
    },
    /// A node does not run in the mode that the test is about.
    #[error("node {node} runs with {found:?}, but the test asks for {wanted:?} {reasons:?}")]
    Mode {
        node: u64,
        found: Mode,
        wanted: Mode,
        reasons: Vec<&'static str>,
    },
    /// A wait timed out.
    #[error("{what} did not happen within {} s; last seen: {seen}", DEADLINE.as_secs())]
    Late {
        /// The awaited condition.
        what: String,
        /// The last state seen.
        seen: String,
    },
}

/// The nodes of a test, running or not.
#[derive(Debug)]
pub struct Fleet {
    /// The process that each node started last; dropped before the files.
    nodes: Mutex<BTreeMap<u64, Arc<Node>>>,
    binary: PathBuf,
    setup: Setup,
    /// Node `id` runs on machine `id`, counted from 1.
    hosts: Vec<Host>,
    chain: Chain,
    recorder: Arc<RequestRecorder>,
    dir: PathBuf,
    home: TempDir,
}

impl Fleet {
    /// Starts a cluster, and waits until its keys can sign.
    pub async fn running(binary: &Path, setup: Setup) -> Result<Self, FleetError> {
        let fleet = Self::new(binary, setup).await?;
        for id in fleet.founders() {
            fleet.start(&fleet.node_config(id))?;
        }

        fleet.form().await?;
        fleet.until_floors_pass(1).await?;
        Ok(fleet)
    }

    /// Reserves the machines and writes the founders' files. Starts nothing.
    pub async fn new(binary: &Path, setup: Setup) -> Result<Self, FleetError> {
        let machines = setup.founders + setup.spares;
        let base = ports::reserve_nodes(machines);
        let hosts = (0..machines).map(|index| Host::on_loopback(base + index * PORTS_PER_NODE));
        Self::on_hosts(binary, setup, hosts.collect()).await
    }

    /// Like [`Self::new`], on machines that the caller has made.
    pub(crate) async fn on_hosts(
        binary: &Path,
        setup: Setup,
        hosts: Vec<Host>,
    ) -> Result<Self, FleetError> {
        // Processes are recognized by the paths on their command lines.
        let home = std::env::temp_dir()
            .canonicalize()
            .and_then(|parent| TempDir::with_prefix_in("consigner-fleet-", parent))
            .map_err(system("a directory"))?;
        let steps = Operator::new(binary, home.path());

        let genesis_time = network::genesis_time();
        let founders = &hosts[..setup.founders.into()];
        operator::init(&steps, &setup, founders, genesis_time).await?;

        let recorder = recorder(&hosts, &steps, &signer(&steps), Vec::new())?;
        let fleet = Self {
            nodes: Mutex::default(),
            binary: binary.to_owned(),
            chain: network::chain(setup.timing, genesis_time).ok_or(FleetError::Network)?,
            setup,
            hosts,
            recorder: Arc::new(recorder),
            dir: steps.cluster_dir(),
            home,
        };
        fleet.update().await?;
        Ok(fleet)
    }

    /// The directory that holds all files of the fleet.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// The directory that `consigner init` has written.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Keeps the files when the fleet ends, and returns their directory.
    pub fn keep_files(&mut self) -> PathBuf {
        self.home.disable_cleanup(true);
        self.home().to_owned()
    }

    /// The program that nodes are started from.
    #[must_use]
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// From now on nodes are started from another program, as in an upgrade.
    pub fn upgrade(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    #[must_use]
    pub const fn chain(&self) -> &Chain {
        &self.chain
    }

    /// The ids of the nodes that found the cluster.
    #[must_use]
    pub fn founders(&self) -> Vec<u64> {
        (1..=self.setup.founders.into()).collect()
    }

    /// The id that `init` has given the cluster.
    pub fn cluster_id(&self) -> Result<String, FleetError> {
        let read = || {
            let plan = std::fs::read(self.dir.join("plan.json"))?;
            let mut plan: serde_json::Value = serde_json::from_slice(&plan)?;
            Ok(serde_json::from_value(plan["cluster_id"].take())?)
        };
        read().map_err(system("plan.json"))
    }

    /// Node `id`, as `init` has configured it.
    #[must_use]
    pub fn node_config(&self, id: u64) -> NodeConfig {
        let dir = self.dir.join(format!("node{id}"));
        let host = self.hosts[id as usize - 1].clone();
        NodeConfig {
            node: id,
            port: host.port,
            host: host.name,
            launcher: host.launcher,
            file: dir.join(if self.setup.is_development {
                operator::DEV_CONFIG_FILE
            } else {
                CONFIG_FILE
            }),
            dir,
            flags: self.setup.flags(),
        }
    }

    /// A second process that claims to be node `id`, on the spare machine `place` and with a disk
    /// of its own.
    #[must_use]
    pub fn twin(&self, id: u64, place: u64) -> NodeConfig {
        let twin = NodeConfig {
            port: self.node_config(place).port,
            dir: self.home().join(format!("twin-of-node{id}")),
            ..self.node_config(id)
        };

        twin.clone()
            .with("node.data-dir", twin.data().display())
            .with("api.listen", twin.listener(0))
            .with("api.advertise-url", twin.api_url())
            .with("peer.listen", twin.listener(1))
            .with("peer.advertise", twin.peer_addr())
            .with("metrics.listen", twin.listener(2))
    }

    /// Starts a process that the fleet does not count as the node. It may exit at once.
    pub fn spawn(&self, config: &NodeConfig) -> Result<Node, FleetError> {
        Node::start(&self.binary, config, &self.setup.environment, self.home())
            .map_err(system(&format!("node {} cannot be started", config.node)))
    }

    /// Starts a node.
    pub fn start(&self, config: &NodeConfig) -> Result<(), FleetError> {
        let node = Arc::new(self.spawn(config)?);
        self.nodes.lock().insert(config.node, node);
        Ok(())
    }

    /// The process that this node started last.
    pub fn node(&self, id: u64) -> Result<Arc<Node>, FleetError> {
        let node = self.nodes.lock().get(&id).cloned();
        node.ok_or(FleetError::NotStarted(id))
    }

    /// Signals a running node.
    pub fn signal(&self, id: u64, signal: Signal) -> Result<(), FleetError> {
        Ok(self.node(id)?.signal(signal)?)
    }

    /// Waits for the end of these nodes, and a little later starts them as they were started last.
    pub async fn restart(&self, ids: &[u64]) -> Result<(), FleetError> {
        for id in ids {
            self.node(*id)?.ended(DEADLINE).await?;
        }

        // Not synchronisation: the time without these nodes is part of the fault.
        tokio::time::sleep(RESTART_DELAY).await;
        for id in ids {
            self.start(self.node(*id)?.config())?;
        }
        Ok(())
    }

    /// Stops all nodes, each of which must still run and must exit successfully.
    pub async fn stop(&self) -> Result<(), FleetError> {
        let nodes: Vec<Arc<Node>> = self.nodes.lock().values().cloned().collect();
        let stopped = join_all(nodes.iter().map(|node| node.stop(DEADLINE))).await;
        Ok(stopped.into_iter().collect::<Result<(), _>>()?)
    }

    /// The tails of the nodes' logs, for debugging only; no check uses them.
    #[must_use]
    pub fn log_tails(&self) -> String {
        let nodes = self.nodes.lock();
        let tail = |node: &Arc<Node>| tail(&node.config().log_file()) + "\n";
        nodes.values().map(tail).collect()
    }

    /// The certificate of the validator client.
    #[must_use]
    pub fn signer(&self) -> ClientTls {
        signer(&self.steps())
    }

    /// The certificate of the administrator.
    #[must_use]
    pub fn operator(&self) -> ClientTls {
        credentials(&self.steps(), "admin")
    }

    /// The certificate of the balancer's health checks.
    #[must_use]
    pub fn health_checker(&self) -> ClientTls {
        credentials(&self.steps(), "haproxy/consigner")
    }

    /// The client of all machines, whether a node runs there or not.
    #[must_use]
    pub const fn recorder(&self) -> &Arc<RequestRecorder> {
        &self.recorder
    }

    /// Another such client, with a history of its own. It signs with this certificate, and knows
    /// the further addresses too.
    pub fn recorder_for(
        &self,
        signer: &ClientTls,
        further: Vec<Address>,
    ) -> Result<RequestRecorder, FleetError> {
        recorder(&self.hosts, &self.steps(), signer, further)
    }

    /// A command line that uses these nodes as endpoints.
    #[must_use]
    pub fn cli(&self, ids: &[u64]) -> Cli {
        let endpoints: Vec<String> = ids
            .iter()
            .map(|id| self.node_config(*id).api_url())
            .collect();
        Cli::at(&self.binary, &endpoints, &self.operator())
    }
}

fn recorder(
    hosts: &[Host],
    steps: &Operator,
    signer: &ClientTls,
    further: Vec<Address>,
) -> Result<RequestRecorder, FleetError> {
    let machines = (1..).zip(hosts).map(|(node, host)| Address {
        node,
        url: host.api_url(),
    });

    Ok(RequestRecorder::to(
        machines.chain(further).collect(),
        signer,
        &credentials(steps, "admin"),
        Arc::new(History::new(Clock::start())),
    )?)
}

/// The certificate of the validator client.
pub(crate) fn signer(steps: &Operator) -> ClientTls {
    credentials(steps, &format!("clients/{CLIENT}"))
}

/// The files in a caller's folder.
pub(crate) fn credentials(steps: &Operator, folder: &str) -> ClientTls {
    let (Identity { cert, key }, ca) = steps.credentials(folder);
    ClientTls { cert, key, ca }
}

/// Writes the key files of the first interop validators.
pub(crate) fn write_interop_keys(steps: &Operator, count: u64) -> std::io::Result<()> {
    steps.write_keys((0..count).map(|index| interop_secret(index).expose_hex()))
}

/// A random cluster id in the configuration's format.
pub fn new_cluster_id() -> Result<String, getrandom::Error> {
    random_hex::<16>()
}

pub(crate) fn random_hex<const LENGTH: usize>() -> Result<String, getrandom::Error> {
    let mut bytes = [0; LENGTH];
    getrandom::fill(&mut bytes)?;
    Ok(hex::encode(bytes))
}

fn system(what: &str) -> impl FnOnce(std::io::Error) -> FleetError + use<> {
    let what = what.to_owned();
    move |source| FleetError::System { what, source }
}
