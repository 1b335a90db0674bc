//! `consigner dev`: creates, starts, supervises and stops a whole cluster on loopback.
//!
//! The nodes are ordinary `consigner run` child processes with ordinary configurations. Once they
//! serve, the command prints a line that starts with `ready`.

mod bootstrap;
mod child;
mod growth;
mod layout;
mod node_config;
mod shares;
mod supervisor;
#[cfg(test)]
mod tests;

pub use crate::faults::signal_pid;
pub(crate) use layout::{Layout, Plan};
pub(crate) use shares::check_imported;
pub(crate) use supervisor::{Program, Supervisor};

use crate::output::say;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_directory::batch::Batch;
use consigner_keys::source::LoosePermissions;
use consigner_node::config;
use consigner_node::config::tree::Tree;
use consigner_node::serve::development_keys::raw_secrets;
use consigner_node::serve::preflight;
use consigner_node::user::User;
use consigner_rules::primitives::Root;
use consigner_rules::threshold::HOLDERS;
use layout::{SEALING_KEY_FILE, node_name};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The cluster sizes for whole keys. They are odd, because an even number of voters tolerates no
/// more failures than one voter fewer.
const CLUSTER_SIZES: [u64; 4] = [1, 3, 5, 7];

/// The fewest holders of threshold keys among which one may be dishonest.
pub(crate) const THRESHOLD_NODES: u64 = 4;

/// Ends a tour whose cluster never becomes ready.
const TOUR_READY_TIMEOUT: Duration = Duration::from_secs(180);

/// The command's options; `None` uses the directory's stored value, else the default.
#[derive(Debug, Clone)]
pub struct DevOptions {
    /// The cluster's directory.
    pub dir: PathBuf,
    /// Nodes; default 3, or 4 with threshold keys.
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
    /// Each node starts a keyholder for its keys.
    pub keyholder: bool,
    /// Each node of a new cluster holds only a share of each key.
    pub threshold: bool,
    /// Demonstrate the cluster's guarantees, then stop.
    pub tour: bool,
}

/// A failure of `consigner dev`. `?` converts any other error into [`Self::Failed`].
#[derive(Debug)]
pub enum DevError {
    /// The options, or a file that they name, are wrong.
    Usage(Error),
    /// Anything else.
    Failed(Error),
}

impl<E: Into<Error>> From<E> for DevError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

fn usage_error(error: impl Into<Error>) -> DevError {
    DevError::Usage(error.into())
}

/// Runs until a signal, or until the tour is over. Leaves nothing running on error.
pub async fn run(options: DevOptions) -> Result<(), DevError> {
    // Install the handlers first, so that even an early signal shuts the nodes down cleanly.
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;

    let Prepared {
        layout,
        mut plan,
        _lock,
    } = prepare(&options)?;
    say(&format!(
        "{} nodes in {}, logs in node*/log",
        plan.nodes,
        layout.dir.display()
    ));
    if plan.threshold && plan.nodes - (plan.removed.len() as u64) < THRESHOLD_NODES {
        say(
            "warning: with 2 of 3 shares, one dishonest host can get a validator slashed; use 4 nodes",
        );
    }

    let supervisor =
        Supervisor::start(Program::Own, layout.clone(), layout.deployment(&plan), say)?;
    let result_on_signal = || {
        if options.tour {
            Err(Error::new("the tour was interrupted"))
        } else {
            Ok(())
        }
    };
    let result = tokio::select! {
        result = serve(&options, &layout, &mut plan, &supervisor) => result,
        _ = interrupt.recv() => result_on_signal(),
        _ = terminate.recv() => result_on_signal(),
    };

    say("stopping all nodes");
    supervisor.stop().await;
    Ok(result?)
}

async fn serve(
    options: &DevOptions,
    layout: &Layout,
    plan: &mut Plan,
    supervisor: &Supervisor,
) -> Result<(), Error> {
    let ready = bootstrap::until_ready(options, layout, plan, supervisor);
    if !options.tour {
        ready.await?;
        return growth::stop_removed_nodes(layout, plan, supervisor).await;
    }

    let Ok(ready) = tokio::time::timeout(TOUR_READY_TIMEOUT, ready).await else {
        bail!(
            "the cluster was not ready within {} s",
            TOUR_READY_TIMEOUT.as_secs()
        );
    };
    ready?;
    crate::tour::run(
        &layout.dir,
        plan.chain()?,
        &options.follower_requests,
        supervisor.restarts(),
    )
    .await
}

/// The files set up before the first process starts.
struct Prepared {
    layout: Layout,
    plan: Plan,
    /// Held until the end.
    _lock: File,
}

fn prepare(options: &DevOptions) -> Result<Prepared, DevError> {
    let overlay = read_overlay(options.config_overlay.as_deref())?;
    let layout = Layout::open(&options.dir)?;
    let lock = lock_directory(&layout)?;

    let plan = match layout.read_plan()? {
        Some(stored) => resume_plan(stored, options, &layout).map_err(usage_error)?,
        None => new_plan(options)?,
    };

    // Errors common to all nodes are reported once, before any of them starts.
    plan.chain().map_err(usage_error)?;
    if let Some(file) = &options.raw_keys {
        raw_secrets(file, LoosePermissions::Warn).map_err(usage_error)?;
    }

    ensure_certificates(&layout, &plan)?;

    let mut batch = Batch::new(&layout.dir);
    batch.ensure_master_key(SEALING_KEY_FILE)?;
    for id in 1..=plan.nodes {
        node_config::add(&layout, &plan, options, &overlay, id, &mut batch)
            .with_context(|| format!("the configuration of node {id} cannot be written"))?;
    }
    batch.write()?;

    check_configurations(&layout, &plan)?;
    layout.write_plan(&plan)?;

    Ok(Prepared {
        layout,
        plan,
        _lock: lock,
    })
}

fn ensure_certificates(layout: &Layout, plan: &Plan) -> Result<(), DevError> {
    let certificates = layout.certificates();
    // A first start that failed leaves its certificates, but no plan.
    if certificates.cert("admin").exists()
        && layout.read_plan()?.is_none()
        && certificates.cert("admin-ca").exists() != plan.threshold
    {
        return Err(usage_error(Error::new(format!(
            "the certificates in {} were made {} --threshold: use another --dir",
            layout.dir.display(),
            if plan.threshold { "without" } else { "with" }
        ))));
    }

    if plan.threshold {
        certificates.ensure_threshold_admin()?;
        shares::write_holder_list(&layout.deployment(plan))?;
    }
    let names: Vec<String> = (1..=plan.nodes).map(node_name).collect();
    Ok(certificates.ensure(names.iter().map(String::as_str))?)
}

/// Validates each node's configuration, since an overlay may hold anything. A child that exits
/// immediately would otherwise be restarted forever.
fn check_configurations(layout: &Layout, plan: &Plan) -> Result<(), DevError> {
    for id in 1..=plan.nodes {
        let settings = config::gather(&layout.config(id), [], &[]);
        let Err(mut error) = preflight::check(&settings, &User::this_process()) else {
            continue;
        };
        // Ignore a transient problem with one node's data directory: the other nodes can run
        // without that node.
        error
            .0
            .retain(|problem| !(problem.is_transient && problem.key == "node.data-dir"));
        if !error.0.is_empty() {
            return Err(usage_error(error));
        }
    }
    Ok(())
}

fn lock_directory(layout: &Layout) -> Result<File, Error> {
    let path = layout.lock();
    let file = File::options()
        .create(true)
        .write(true)
        .truncate(false)
        .open(&path);
    let file = file.with_context(|| format!("lock file {} cannot be opened", path.display()))?;

    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        bail!(
            "another `consigner dev` is already running in {}",
            layout.dir.display()
        );
    }
    Ok(file)
}

/// Returns the stored plan. The options may add nodes to it, but any other difference is an error.
fn resume_plan(mut plan: Plan, options: &DevOptions, layout: &Layout) -> Result<Plan, Error> {
    if let Some(nodes) = options
        .nodes
        .filter(|nodes| plan.initialised && *nodes > plan.nodes)
    {
        plan.joined = Some(plan.joined.unwrap_or(plan.nodes));
        plan.nodes = nodes;
        check_size(&plan)?;
    }

    let (stored, requested) = match options {
        DevOptions {
            threshold: true, ..
        } if !plan.threshold => ("whole keys".to_owned(), "--threshold".to_owned()),
        DevOptions {
            nodes: Some(nodes), ..
        } if *nodes != plan.nodes => (format!("{} nodes", plan.nodes), format!("--nodes {nodes}")),
        DevOptions {
            base_port: Some(port),
            ..
        } if *port != plan.base_port => (
            format!("base port {}", plan.base_port),
            format!("--base-port {port}"),
        ),
        DevOptions {
            network: Some(network),
            ..
        } if *network != plan.network => (
            format!("network {}", plan.network),
            format!("--network {network}"),
        ),
        DevOptions {
            genesis_validators_root: Some(root),
            ..
        } if Some(*root) != plan.genesis_validators_root => {
            let stored_root = plan
                .genesis_validators_root
                .map_or_else(|| "of its network".to_owned(), |root| root.to_string());
            (
                format!("the genesis validators root {stored_root}"),
                format!("--genesis-validators-root {root}"),
            )
        }
        _ => return Ok(plan),
    };

    bail!(
        "{} holds a cluster with {stored}, but {requested} was requested: use another --dir",
        layout.dir.display()
    );
}

fn new_plan(options: &DevOptions) -> Result<Plan, DevError> {
    let network = options
        .network
        .clone()
        .unwrap_or_else(|| "mainnet".to_owned());
    let default_nodes = if options.threshold {
        THRESHOLD_NODES
    } else {
        3
    };
    let mut plan = Plan::new(
        options.nodes.unwrap_or(default_nodes),
        options.base_port.unwrap_or(9000),
        network,
    )?;
    plan.genesis_validators_root = options.genesis_validators_root;
    plan.threshold = options.threshold;
    check_size(&plan).map_err(usage_error)?;
    Ok(plan)
}

fn check_size(plan: &Plan) -> Result<(), Error> {
    if plan.threshold && !HOLDERS.contains(&usize::try_from(plan.nodes)?) {
        bail!(
            "--nodes {}: a cluster with threshold keys has 3 to 7 nodes",
            plan.nodes
        );
    }
    if !plan.threshold && !CLUSTER_SIZES.contains(&plan.nodes) {
        bail!("--nodes {}: a cluster has 1, 3, 5 or 7 nodes", plan.nodes);
    }
    if !plan.ports_fit() {
        bail!(
            "--base-port {}: not enough ports above it for {} nodes",
            plan.base_port,
            plan.nodes
        );
    }
    Ok(())
}

fn read_overlay(file: Option<&Path>) -> Result<Tree, DevError> {
    let Some(file) = file else {
        return Ok(Tree::map());
    };

    let text = consigner_base::text::read(file, config::FILE_BYTES_MAX);
    let text = text.with_context(|| format!("overlay {} cannot be read", file.display()))?;
    Tree::parse(&text).map_err(|error| {
        usage_error(Error::new(format!(
            "{}:{}: {}",
            file.display(),
            error.line,
            error.what
        )))
    })
}
