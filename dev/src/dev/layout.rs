//! The directory layout of a development cluster, and the plan that persists across restarts.

use crate::deployment::{Deployment, NodeEntry};
use crate::signing::Chain;
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, durable};
use consigner_directory::certs::CertificateDir;
use consigner_node::config::NetworkConfig;
use consigner_node::serve::network;
use consigner_rules::primitives::{ClusterId, Root};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Distance between the ports of one node and the next.
const PORTS_PER_NODE: u16 = 10;

/// Name of the file that stores the plan.
const PLAN_FILE: &str = "dev.json";

/// The format version of the plan file.
const PLAN_FORMAT: u32 = 1;

/// Name of the key file that wraps the cluster's data keys; one file for all nodes.
pub(super) const SEALING_KEY_FILE: &str = "sealing.key";

/// Name of a node's configuration file, in its directory.
pub(super) const CONFIG_FILE: &str = "config.yaml";

/// Name of the file with a node's join token, in its directory.
pub(super) const JOIN_TOKEN_FILE: &str = "join-token";

/// The cluster's parameters, stored at its first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// [`PLAN_FORMAT`].
    pub format: u32,
    /// Identity of the cluster.
    pub cluster_id: ClusterId,
    /// Number of nodes; ids start at 1.
    pub nodes: u64,
    /// First port.
    pub base_port: u16,
    /// Network name, or the absolute path of a file.
    pub network: String,
    /// The genesis validators root, if given.
    pub genesis_validators_root: Option<Root>,
    /// Whether the cluster has been initialised, which happens only once.
    pub initialised: bool,
    /// While the cluster is growing, nodes 1 to `joined` have joined. `None` once all nodes have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<u64>,
    /// Nodes that were removed from the cluster and do not run any more.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<u64>,
    /// Whether the nodes hold shares instead of whole keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub threshold: bool,
}

/// The directory of a development cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The absolute path of the directory.
    pub dir: PathBuf,
}

impl Layout {
    /// Opens a directory, creating it if needed.
    pub fn open(dir: &Path) -> Result<Self> {
        let opened = std::fs::create_dir_all(dir).and_then(|()| dir.canonicalize());
        Ok(Self {
            dir: opened.with_context(|| format!("directory {} cannot be used", dir.display()))?,
        })
    }

    #[must_use]
    pub fn certificates(&self) -> CertificateDir {
        CertificateDir::new(self.dir.join("certs"))
    }

    /// The lock file, held while a supervisor runs here.
    #[must_use]
    pub fn lock(&self) -> PathBuf {
        self.dir.join("dev.lock")
    }

    /// One node's directory.
    #[must_use]
    pub fn node(&self, id: u64) -> PathBuf {
        self.dir.join(node_name(id))
    }

    /// One node's configuration.
    #[must_use]
    pub fn config(&self, id: u64) -> PathBuf {
        self.node(id).join(CONFIG_FILE)
    }

    /// The file with one node's join token.
    #[must_use]
    pub fn join_token(&self, id: u64) -> PathBuf {
        self.node(id).join(JOIN_TOKEN_FILE)
    }

    /// One node's log file.
    #[must_use]
    pub fn log(&self, id: u64) -> PathBuf {
        self.node(id).join("log")
    }

    /// Reads the stored plan, if any. Fails if it has another format version.
    pub fn read_plan(&self) -> Result<Option<Plan>> {
        let path = self.dir.join(PLAN_FILE);
        let unreadable = || format!("{} cannot be read", path.display());
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(unreadable)?,
        };

        let plan: Plan = serde_json::from_slice(&text).with_context(unreadable)?;
        if plan.format != PLAN_FORMAT {
            bail!(
                "{} has format {}, which this version does not read: use another --dir",
                path.display(),
                plan.format
            );
        }
        Ok(Some(plan))
    }

    /// Stores the plan.
    pub fn write_plan(&self, plan: &Plan) -> Result<()> {
        let path = self.dir.join(PLAN_FILE);
        durable::replace(&path, &serde_json::to_vec_pretty(plan)?, durable::PUBLIC)
            .with_context(|| format!("{} cannot be written", path.display()))
    }

    /// The content of `cluster.json`, with process ids still 0.
    #[must_use]
    pub fn deployment(&self, plan: &Plan) -> Deployment {
        let certificates = self.certificates();
        let nodes = (1..=plan.nodes)
            .filter(|id| !plan.removed.contains(id))
            .map(|id| NodeEntry {
                id,
                pid: 0,
                api_url: plan.api_url(id),
                peer_addr: plan.peer_addr(id),
                metrics_url: format!("http://{}/metrics", plan.metrics_addr(id)),
                data_dir: self.node(id).join("data"),
            })
            .collect();

        Deployment {
            nodes,
            ca: certificates.cert("ca"),
            client_cert: certificates.cert("client"),
            client_key: certificates.key("client"),
            admin_cert: certificates.cert("admin"),
            admin_key: certificates.key("admin"),
        }
    }
}

/// A node's name, used for its directory, its certificate and the membership.
#[must_use]
pub fn node_name(id: u64) -> String {
    format!("node{id}")
}

impl Plan {
    /// A new plan with a random cluster id.
    pub fn new(nodes: u64, base_port: u16, network: String) -> Result<Self> {
        let mut id = [0; ClusterId::LENGTH];
        getrandom::fill(&mut id)
            .map_err(std::io::Error::from)
            .context("cannot get random bytes from the system")?;

        Ok(Self {
            format: PLAN_FORMAT,
            cluster_id: ClusterId(id),
            nodes,
            base_port,
            network,
            genesis_validators_root: None,
            initialised: false,
            joined: None,
            removed: BTreeSet::new(),
            threshold: false,
        })
    }

    /// The chain that the cluster signs for.
    pub fn chain(&self) -> Result<Chain> {
        let (network, root) = network::load(&NetworkConfig::new(
            self.network.clone(),
            self.genesis_validators_root,
        ))?;
        Ok(Chain::new(network, root))
    }

    /// `127.0.0.1:PORT` of a node's API.
    #[must_use]
    pub fn api_addr(&self, id: u64) -> String {
        self.addr(id, 0)
    }

    /// The URL of a node's API.
    #[must_use]
    pub fn api_url(&self, id: u64) -> String {
        format!("https://{}", self.api_addr(id))
    }

    /// `127.0.0.1:PORT` for a node's peer traffic.
    #[must_use]
    pub fn peer_addr(&self, id: u64) -> String {
        self.addr(id, 1)
    }

    /// `127.0.0.1:PORT` of a node's metrics.
    #[must_use]
    pub fn metrics_addr(&self, id: u64) -> String {
        self.addr(id, 2)
    }

    fn addr(&self, id: u64, offset: u16) -> String {
        let node = u16::try_from(id.saturating_sub(1)).unwrap_or(u16::MAX);
        let port = self
            .base_port
            .saturating_add(node.saturating_mul(PORTS_PER_NODE))
            .saturating_add(offset);
        format!("127.0.0.1:{port}")
    }

    /// Whether all ports are within the valid range.
    #[must_use]
    pub fn ports_fit(&self) -> bool {
        let last = u64::from(self.base_port) + self.nodes * u64::from(PORTS_PER_NODE);
        self.base_port > 0 && last <= u64::from(u16::MAX)
    }
}
