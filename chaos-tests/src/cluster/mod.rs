//! A real cluster of processes, started by `consigner dev` and killed on drop, even when a test
//! panics.

pub mod manifest;
pub mod process;
pub mod turn;

pub use manifest::{Manifest, NodeEntry};
pub use process::SignalError;

use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::command;
use rustix::process::Signal;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// `consigner dev` exits within 15 s of SIGTERM; the rest allows for a starved machine.
const STOP_DEADLINE: Duration = Duration::from_secs(60);

/// Stored next to the cluster's files; `consigner dev` tolerates other files in its directory.
const OVERLAY_FILE: &str = "chaos-overlay.yaml";

/// The default number of nodes.
const NODES: u16 = 3;

/// How much of a node's log is kept as a hint beside a violation.
const LOG_TAIL_BYTES: usize = 1500;

/// Why a cluster could not be started or controlled.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// An I/O error.
    #[error("{what}")]
    System {
        /// What was tried.
        what: String,
        source: std::io::Error,
    },
    /// It did not become ready.
    #[error("the cluster did not become ready:\n{said}")]
    Start {
        /// Standard output so far and the ends of the nodes' logs.
        said: String,
    },
}

/// Settings of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    /// Interop validators.
    pub validators: u64,
    /// The number of nodes; three by default.
    pub nodes: Option<u16>,
    /// YAML laid over every node's configuration.
    pub overlay: Option<String>,
    /// Extra files that only their owner may read, by path below the cluster's directory.
    pub private_files: Vec<(String, String)>,
    /// Extra environment variables for all nodes.
    pub environment: Vec<(String, String)>,
}

/// A running cluster, killed on drop.
#[derive(Debug)]
pub struct Cluster {
    dev: Dev,
    dir: PathBuf,
    /// Keeps the directory until the end, and then removes it.
    home: Option<TempDir>,
    manifest: Manifest,
}

impl Cluster {
    /// Starts three nodes with the interop validators `0..validators` and waits until all are
    /// ready. On error nothing is left running.
    pub async fn start(binary: &Path, validators: u64) -> Result<Self, ClusterError> {
        Self::start_with(
            binary,
            &Setup {
                validators,
                ..Setup::default()
            },
        )
        .await
    }

    /// Like [`Self::start`], with all settings.
    pub async fn start_with(binary: &Path, setup: &Setup) -> Result<Self, ClusterError> {
        let nodes = setup.nodes.unwrap_or(NODES);
        let home = tempfile::Builder::new()
            .prefix("consigner-chaos-")
            .tempdir()
            .map_err(system("a directory"))?;
        let dir = home.path().canonicalize().map_err(system("a directory"))?;

        for (name, content) in &setup.private_files {
            write_private(&dir.join(name), content).map_err(system(name))?;
        }

        let overlay = dir.join(OVERLAY_FILE);
        std::fs::write(&overlay, setup.overlay.as_deref().unwrap_or_default())
            .map_err(system("the overlay"))?;

        let mut consigner = command(binary);
        consigner.envs(setup.environment.iter().map(|(name, value)| (name, value)));
        let flags = format!(
            "--nodes {nodes} --base-port {} --validators {}",
            reserve_nodes(nodes),
            setup.validators
        );
        let overlay = overlay.to_string_lossy();
        let arguments: Vec<&str> = flags
            .split(' ')
            .chain(["--config-overlay", &overlay])
            .collect();

        let mut dev = Dev::spawn(consigner, &dir, &arguments)
            .map_err(system(&format!("{} cannot be started", binary.display())))?;

        let started = tokio::task::spawn_blocking(move || {
            if dev.becomes_ready() {
                Ok(dev)
            } else {
                Err(dev.diagnostics())
            }
        });
        let started = started.await.unwrap_or_else(|panic| Err(panic.to_string()));
        let dev = started.map_err(|said| ClusterError::Start { said })?;

        let manifest = Manifest::read(&dir).map_err(system("cluster.json"))?;
        Ok(Self {
            dev,
            dir,
            home: Some(home),
            manifest,
        })
    }

    /// The cluster's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The manifest at startup; addresses and certificates stay valid, process ids do not.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The current process id of a node.
    pub fn pid(&self, node: u64) -> Result<u32, ClusterError> {
        let manifest = Manifest::read(&self.dir).map_err(system("cluster.json"))?;
        manifest
            .pid(node)
            .ok_or_else(|| system("cluster.json")(std::io::ErrorKind::NotFound.into()))
    }

    /// Sends a signal to a process of this cluster.
    pub fn signal(&self, pid: u32, signal: Signal) -> Result<(), SignalError> {
        process::signal(pid, &self.dir, signal)
    }

    /// The tails of the nodes' logs, for debugging only; no check uses them.
    #[must_use]
    pub fn log_tails(&self) -> String {
        log_tails(&self.dir)
    }

    /// Keeps the files when the cluster ends, and returns their directory.
    pub fn keep_files(&mut self) -> PathBuf {
        if let Some(home) = self.home.take() {
            return home.keep();
        }
        self.dir.clone()
    }

    /// Asks the cluster to stop and waits for it.
    pub async fn stop(&mut self) -> Result<ExitStatus, ClusterError> {
        if !self.dev.is_over() {
            self.dev.signal(Signal::TERM);
        }

        let deadline = Instant::now() + STOP_DEADLINE;
        while !self.dev.is_over() {
            if Instant::now() > deadline {
                return Err(system("`consigner dev` did not stop")(
                    std::io::ErrorKind::TimedOut.into(),
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        Ok(self.dev.ended(STOP_DEADLINE))
    }
}

fn write_private(file: &Path, content: &str) -> std::io::Result<()> {
    if let Some(dir) = file.parent() {
        std::fs::create_dir_all(dir)?;
    }

    let mut file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)?;
    file.write_all(content.as_bytes())
}

fn log_tails(dir: &Path) -> String {
    let mut tails = String::new();
    for id in (1_u64..).take_while(|id| dir.join(format!("node{id}")).is_dir()) {
        let log = std::fs::read(dir.join(format!("node{id}/log"))).unwrap_or_default();
        let tail = log
            .get(log.len().saturating_sub(LOG_TAIL_BYTES)..)
            .unwrap_or_default();
        tails.push_str(&format!(
            "--- end of node{id}/log\n{}\n",
            String::from_utf8_lossy(tail)
        ));
    }
    tails
}

fn system(what: &str) -> impl FnOnce(std::io::Error) -> ClusterError {
    let what = what.to_owned();
    move |source| ClusterError::System { what, source }
}
