//! Nodes as an operator runs them, each with its own configuration file and process.
//!
//! A [`Fleet`] holds the directory, certificates, sealing key and ports. There is no supervisor: a
//! dead node stays dead until the test starts it. All processes are killed on drop, even when a
//! test panics.

pub mod disk;
mod node;
mod node_config;

pub(crate) use node::tail;
pub use node::{Node, NodeError};
pub use node_config::NodeConfig;

use crate::cli::{Cli, CommandOutput};
use crate::oracle::recorder::Address;
use crate::oracle::{History, RequestRecorder};
use crate::perimeter::credentials::{Credentials, CredentialsError, lay};
use consigner_net::{ClientTls, TlsError};
use consigner_testkit::ports;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A quiet machine needs a second; a loaded one with debug binaries much longer.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// The file in the fleet's directory whose key unseals every node's data key.
pub const SEALING_KEY: &str = "sealing.key";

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
    binary: PathBuf,
    dir: PathBuf,
    base: u16,
    node_count: u16,
    cluster_id: String,
    /// Removed last.
    _home: TempDir,
}

impl Fleet {
    /// Creates a directory with certificates and ports for this many nodes, numbered from 1. Starts
    /// nothing.
    pub fn new(binary: &Path, node_count: u16) -> Result<Self, FleetError> {
        let base = ports::reserve_nodes(node_count);
        let home = tempfile::Builder::new()
            .prefix("consigner-fleet-")
            .tempdir()
            .map_err(system("a directory"))?;
        let dir = home.path().canonicalize().map_err(system("a directory"))?;

        let ids: Vec<u64> = (1..=u64::from(node_count)).collect();
        let mut files = Credentials::new("fleet").files_of(&ids);
        files.push((SEALING_KEY.to_owned(), random_hex::<32>()?));
        lay(&dir, &files)?;

        let binary = binary.to_owned();
        let cluster_id = new_cluster_id()?;
        Ok(Self {
            binary,
            dir,
            base,
            node_count,
            cluster_id,
            _home: home,
        })
    }

    /// The fleet's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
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

    /// The default configuration of node `id` in this fleet's cluster.
    #[must_use]
    pub fn node_config(&self, id: u64) -> NodeConfig {
        NodeConfig::new(id, self.port_of(id), &self.cluster_id)
    }

    /// The first port of a node.
    fn port_of(&self, id: u64) -> u16 {
        let index = u16::try_from(id.saturating_sub(1)).unwrap_or(u16::MAX);
        self.base
            .saturating_add(index.saturating_mul(ports::PORTS_PER_NODE))
    }

    /// The configuration of a second process that claims to be node `id`, with the ports of node
    /// `place` and its own directory.
    #[must_use]
    pub fn twin(&self, id: u64, place: u64) -> NodeConfig {
        NodeConfig {
            name: format!("twin-of-node{id}"),
            ..NodeConfig::new(id, self.port_of(place), &self.cluster_id)
        }
    }

    /// Writes a node's configuration file, leaving its disk alone.
    pub fn configure(&self, node_config: &NodeConfig) -> Result<PathBuf, FleetError> {
        let dir = node_config.dir(&self.dir);
        let file = node_config.config_file(&self.dir);

        std::fs::create_dir_all(&dir).map_err(system(&node_config.name))?;
        std::fs::write(&file, node_config.config()).map_err(system(&node_config.name))?;
        Ok(file)
    }

    /// Writes the configuration and starts the process, which may still exit at once.
    pub fn start(&self, node_config: &NodeConfig) -> Result<Node, FleetError> {
        let config = self.configure(node_config)?;
        let log = node_config.log_file(&self.dir);
        Node::start(&self.binary, &config, &log, &self.dir).map_err(system(&node_config.name))
    }

    /// A node's data directory.
    #[must_use]
    pub fn data(&self, node_config: &NodeConfig) -> PathBuf {
        node_config.dir(&self.dir).join("data")
    }

    /// The certificate that may sign.
    #[must_use]
    pub fn signer(&self) -> ClientTls {
        tls(&self.dir, "client")
    }

    /// The certificate that may do everything.
    #[must_use]
    pub fn operator(&self) -> ClientTls {
        tls(&self.dir, "admin")
    }

    /// A client for all of the fleet's nodes, running or not.
    pub fn recorder(&self, history: Arc<History>) -> Result<RequestRecorder, FleetError> {
        let address = |id: u64| Address {
            node: id,
            url: self.node_config(id).api_url(),
        };
        let nodes = (1..=u64::from(self.node_count)).map(address).collect();
        Ok(RequestRecorder::to(
            nodes,
            &self.signer(),
            &self.operator(),
            history,
        )?)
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

    /// Runs `consigner cluster init` through the first of these nodes, retrying until all of them
    /// are up.
    pub async fn init(&self, ids: &[u64]) -> Result<(), FleetError> {
        let mut member_flags = Vec::new();
        for id in ids {
            member_flags.extend(["--member".to_owned(), self.node_config(*id).member()]);
        }
        let member_flags: Vec<&str> = member_flags.iter().map(String::as_str).collect();
        let cli = self.cli(ids.get(..1).unwrap_or(ids));

        let deadline = Instant::now() + DEADLINE;
        loop {
            let output = cli
                .run(&["cluster", "init"], &member_flags)
                .await
                .map_err(system("cluster init"))?;
            if output.code == Some(0) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(FleetError::Late {
                    what: "cluster init".to_owned(),
                    seen: said(&output),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until these nodes are ready.
    pub async fn until_ready(
        &self,
        recorder: &RequestRecorder,
        ids: &[u64],
    ) -> Result<(), FleetError> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let mut missing = Vec::new();
            for id in ids {
                match recorder
                    .look(&self.node_config(*id).api_url(), "/ready")
                    .await
                {
                    Ok(answer) if answer.status == 200 => {}
                    Ok(answer) => missing.push(format!(
                        "node {id}: {}",
                        String::from_utf8_lossy(&answer.body)
                    )),
                    Err(error) => missing.push(format!("node {id}: {error}")),
                }
            }

            if missing.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                let tails: Vec<String> = ids.iter().map(|id| self.tail(*id)).collect();
                let seen = format!("{}\n{}", missing.join("; "), tails.join("\n"));
                return Err(FleetError::Late {
                    what: format!("readiness of nodes {ids:?}"),
                    seen,
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits for a node that reports itself leader.
    pub async fn leader(&self, recorder: &RequestRecorder, ids: &[u64]) -> Result<u64, FleetError> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            for id in ids {
                let answer = recorder
                    .look(&self.node_config(*id).api_url(), "/leader")
                    .await;
                if matches!(answer, Ok(answer) if answer.status == 200) {
                    return Ok(*id);
                }
            }

            if Instant::now() > deadline {
                return Err(FleetError::Late {
                    what: "an election".to_owned(),
                    seen: format!("nodes {ids:?}"),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The tail of a node's log, for debugging only; no check uses it.
    #[must_use]
    pub fn tail(&self, id: u64) -> String {
        node::tail(&self.node_config(id).log_file(&self.dir))
    }
}

/// Web3Signer's key files for the first interop validators, each with its path below `keys`.
pub(crate) fn interop_key_files(count: u64) -> impl Iterator<Item = (String, String)> {
    (0..count).map(|index| {
        let secret = consigner_keys::development::interop_secret(index).expose_hex();
        (
            format!("keys/{index}.yaml"),
            format!("type: file-raw\nprivateKey: \"{}\"\n", *secret),
        )
    })
}

/// A random cluster id in the configuration's format.
pub fn new_cluster_id() -> Result<String, getrandom::Error> {
    random_hex::<16>()
}

/// The files of the `client` or the `admin` below a fleet's directory.
pub(crate) fn tls(dir: &Path, stem: &str) -> ClientTls {
    let file = |name: String| dir.join("certs").join(name);
    ClientTls {
        cert: file(format!("{stem}.pem")),
        key: file(format!("{stem}-key.pem")),
        ca: file("ca.pem".into()),
    }
}

pub(crate) fn random_hex<const LENGTH: usize>() -> Result<String, getrandom::Error> {
    let mut bytes = [0; LENGTH];
    getrandom::fill(&mut bytes)?;
    Ok(hex::encode(bytes))
}

fn said(output: &CommandOutput) -> String {
    format!("exit {:?}: {}{}", output.code, output.stdout, output.stderr)
}

fn system(what: &str) -> impl FnOnce(std::io::Error) -> FleetError {
    let what = what.to_owned();
    move |source| FleetError::System { what, source }
}
