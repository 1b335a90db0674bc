//! `consigner dev`: creates, starts, supervises and stops a whole cluster on loopback.
//!
//! The nodes are ordinary `consigner run` child processes with ordinary configurations. Once they serve, the command
//! prints a line that starts with `ready`.

mod bootstrap;
mod child;
mod growth;
mod layout;
mod node_config;
mod supervisor;
#[cfg(test)]
mod tests;

pub use crate::faults::signal_pid;
pub use growth::prepare_node;
pub use layout::{Layout, Plan, node_name};
pub use supervisor::Supervisor;

use crate::output::say;
use consigner_api::client::CallError;
use consigner_keys::LocalSealer;
use consigner_keys::source::LoosePermissions;
use consigner_node::config::tree::Tree;
use consigner_node::config::{self, NetworkConfig};
use consigner_node::serve::import::{ImportError, raw_secrets};
use consigner_node::serve::network::{self, ChainError};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use consigner_rules::primitives::Root;
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Sizes that make sense: an even number of voters only adds a node that can fail.
const CLUSTER_SIZES: [u64; 4] = [1, 3, 5, 7];

/// Ends a tour whose cluster never becomes ready.
const TOUR_READY_TIMEOUT: Duration = Duration::from_secs(180);

/// The command's options; `None` uses the directory's stored value, else the default.
#[derive(Debug, Clone)]
pub struct DevOptions {
    /// The cluster's directory.
    pub dir: PathBuf,
    /// Nodes; default 3.
    pub nodes: Option<u64>,
    /// First port; default 9000.
    pub base_port: Option<u16>,
    /// Number of interop keys.
    pub validators: u64,
    /// Absolute path of a file of hexadecimal secret keys.
    pub raw_keys: Option<PathBuf>,
    /// Network name, or the absolute path of a file; default mainnet.
    pub network: Option<String>,
    /// The genesis validators root of a custom chain.
    pub genesis_validators_root: Option<Root>,
    /// `auto`, `redirect` or `forward`.
    pub follower_requests: String,
    /// YAML merged over every node's configuration.
    pub config_overlay: Option<PathBuf>,
    /// Demonstrate the cluster's guarantees, then stop.
    pub tour: bool,
}

/// A failure of `consigner dev`.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// A file operation in the directory failed.
    #[error("{what}")]
    File {
        /// The operation.
        what: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Another supervisor holds the directory.
    #[error("another `consigner dev` runs in {}", .0.display())]
    Busy(PathBuf),
    /// The directory holds another cluster than the one asked for.
    #[error("{} holds a cluster with {remembered}, but {asked} was requested: use another --dir", dir.display())]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The stored setting.
        remembered: String,
        /// The requested setting.
        asked: String,
    },
    /// An invalid size or port.
    #[error("{0}")]
    Usage(String),
    /// The overlay is not YAML.
    #[error("{}:{}: {}", file.display(), source.line, source.what)]
    Overlay {
        /// The file.
        file: PathBuf,
        /// The error and its line.
        source: consigner_rules::yaml::YamlError,
    },
    /// The chain is not known.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The `--raw-keys` file is unusable.
    #[error(transparent)]
    RawKeys(#[from] ImportError),
    /// A node would refuse its configuration.
    #[error(transparent)]
    Configuration(#[from] config::ConfigError),
    /// A certificate error.
    #[error(transparent)]
    Certificate(#[from] consigner_node::certs::CertificateError),
    /// The sealing key file cannot be created.
    #[error("the sealing key file cannot be made")]
    SealingKey(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A call to the cluster failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// How the command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// Stopped by a signal, or the tour passed.
    Well,
    /// The tour failed.
    Badly,
}

/// Runs until a signal, or until the tour is over. Leaves nothing running on error.
pub async fn run(options: DevOptions) -> Result<Ended, DevError> {
    let mut stop = Stop::new().map_err(|source| DevError::File { what: "signals".to_owned(), source })?;
    let prepared = prepare(&options)?;
    let Prepared { layout, mut plan, _lock } = prepared;
    say(&format!("{} nodes in {}, logs in node*/log", plan.nodes, layout.dir.display()));
    let supervisor = Supervisor::start(layout.clone(), layout.deployment(&plan)).map_err(io("the nodes"))?;
    let ended = tokio::select! {
        ended = serve(&options, &layout, &mut plan, &supervisor) => ended,
        // An interrupted tour counts as failed.
        () = stop.asked() => Ok(if options.tour { Ended::Badly } else { Ended::Well }),
    };
    say("stopping all nodes");
    supervisor.stop().await;
    ended
}

async fn serve(
    options: &DevOptions,
    layout: &Layout,
    plan: &mut Plan,
    supervisor: &Supervisor,
) -> Result<Ended, DevError> {
    let ready = bootstrap::until_ready(layout, plan, supervisor);
    if !options.tour {
        ready.await?;
        return growth::stop_removed_nodes(layout, plan, supervisor).await;
    }
    match tokio::time::timeout(TOUR_READY_TIMEOUT, ready).await {
        Ok(ready) => ready?,
        Err(_late) => {
            say(&format!("FAILED: the cluster was not ready within {} s", TOUR_READY_TIMEOUT.as_secs()));
            return Ok(Ended::Badly);
        }
    }
    let network = NetworkConfig::new(plan.network.clone(), plan.genesis_validators_root);
    let held = crate::tour::run(&layout.dir, &network, &options.follower_requests).await;
    Ok(if held { Ended::Well } else { Ended::Badly })
}

/// The files set up before the first process starts.
struct Prepared {
    layout: Layout,
    plan: Plan,
    /// Held until the end.
    _lock: File,
}

fn prepare(options: &DevOptions) -> Result<Prepared, DevError> {
    let overlay = overlay(options.config_overlay.as_deref())?;
    let layout = Layout::open(&options.dir).map_err(io(&format!("directory {}", options.dir.display())))?;
    let lock = lock(&layout)?;
    let plan = plan(options, &layout)?;
    check(options, &plan)?;
    let names: Vec<String> = (1..=plan.nodes).map(node_name).collect();
    layout.certificates().ensure(names.iter().map(String::as_str))?;
    if !layout.sealing_key().exists() {
        LocalSealer::create_key_file(&layout.sealing_key()).map_err(|error| DevError::SealingKey(error.into()))?;
    }
    for id in 1..=plan.nodes {
        node_config::write(&layout, &plan, options, &overlay, id)
            .map_err(io(&format!("configuration of node {id}")))?;
    }
    check_configurations(&layout, &plan)?;
    layout.write_plan(&plan).map_err(io("dev.json"))?;
    Ok(Prepared { layout, plan, _lock: lock })
}

/// Validates each node's configuration, since an overlay may hold anything. A child that exits immediately would
/// otherwise be restarted forever.
fn check_configurations(layout: &Layout, plan: &Plan) -> Result<(), DevError> {
    for id in 1..=plan.nodes {
        let settings = config::gather(&layout.config(id), [], &[]);
        let Err(mut error) = preflight::check(&settings, &User::this_process()) else { continue };
        // The other nodes go on without one whose data is damaged.
        error.0.retain(|problem| !(problem.is_transient && problem.key == "node.data-dir"));
        if !error.0.is_empty() {
            return Err(DevError::Configuration(error));
        }
    }
    Ok(())
}

/// Reports errors common to all nodes once, before any of them starts.
fn check(options: &DevOptions, plan: &Plan) -> Result<(), DevError> {
    let name_or_file = plan.network.clone();
    let genesis_validators_root = plan.genesis_validators_root;
    network::load(&NetworkConfig::new(name_or_file, genesis_validators_root))?;
    if let Some(file) = &options.raw_keys {
        raw_secrets(file, LoosePermissions::Warn)?;
    }
    Ok(())
}

fn lock(layout: &Layout) -> Result<File, DevError> {
    let path = layout.lock();
    let file = File::options().create(true).write(true).truncate(false).open(&path);
    let file = file.map_err(io(&format!("lock file {}", path.display())))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(_held) => Err(DevError::Busy(layout.dir.clone())),
    }
}

/// The stored plan, which the options must not contradict, or a new one.
fn plan(options: &DevOptions, layout: &Layout) -> Result<Plan, DevError> {
    let remembered = layout.read_plan().map_err(io("dev.json"))?;
    let Some(mut plan) = remembered else { return new_plan(options) };
    let contradiction =
        |remembered: String, asked: String| Err(DevError::OtherCluster { dir: layout.dir.clone(), remembered, asked });
    if let Some(nodes) = options.nodes.filter(|nodes| plan.initialised && *nodes > plan.nodes) {
        growth::extend(&mut plan, nodes)?;
    }
    match options {
        DevOptions { nodes: Some(nodes), .. } if *nodes != plan.nodes => {
            contradiction(format!("{} nodes", plan.nodes), format!("--nodes {nodes}"))
        }
        DevOptions { base_port: Some(port), .. } if *port != plan.base_port => {
            contradiction(format!("base port {}", plan.base_port), format!("--base-port {port}"))
        }
        DevOptions { network: Some(network), .. } if *network != plan.network => {
            contradiction(format!("network {}", plan.network), format!("--network {network}"))
        }
        DevOptions { genesis_validators_root: Some(root), .. } if Some(*root) != plan.genesis_validators_root => {
            let known =
                plan.genesis_validators_root.map_or_else(|| "its network's".to_owned(), |root| root.to_string());
            contradiction(format!("genesis validators root {known}"), format!("--genesis-validators-root {root}"))
        }
        _ => Ok(plan),
    }
}

fn new_plan(options: &DevOptions) -> Result<Plan, DevError> {
    let nodes = options.nodes.unwrap_or(3);
    if !CLUSTER_SIZES.contains(&nodes) {
        return Err(DevError::Usage(format!("--nodes {nodes}: a cluster has 1, 3, 5 or 7 nodes")));
    }
    let network = options.network.clone().unwrap_or_else(|| "mainnet".to_owned());
    let plan = Plan::new(nodes, options.base_port.unwrap_or(9000), network);
    let mut plan = plan.map_err(|error| DevError::File { what: "random bytes".into(), source: error.into() })?;
    plan.genesis_validators_root = options.genesis_validators_root;
    if plan.ports_fit() { Ok(plan) } else { Err(DevError::Usage("--base-port: not enough ports above it".into())) }
}

fn overlay(file: Option<&Path>) -> Result<Tree, DevError> {
    let Some(file) = file else { return Ok(Tree::map()) };
    let text = consigner_base::text::read(file, consigner_node::config::FILE_BYTES_MAX);
    let text = text.map_err(io(&format!("overlay {}", file.display())))?;
    Tree::parse(&text).map_err(|source| DevError::Overlay { file: file.to_owned(), source })
}

fn io(what: &str) -> impl FnOnce(std::io::Error) -> DevError {
    let what = format!("{what} cannot be used");
    move |source| DevError::File { what, source }
}

/// Catches SIGINT and SIGTERM from startup on.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn asked(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
