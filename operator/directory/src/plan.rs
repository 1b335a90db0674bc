//! The plan: the operator's description of the cluster, kept in `plan.json`. Every generated file and certificate
//! is derived from it, so a later change edits the plan and regenerates them. It holds no secret.

use crate::host::{Host, NODE_PORTS};
use consigner_base::error::one_line;
use consigner_client::job::{JobError, JobResult, failed, usage};
use consigner_node::config::{FILE_BYTES_MAX, NetworkConfig, values};
use consigner_node::serve::network;
use consigner_rules::Network;
use consigner_rules::policy::Pool;
use consigner_rules::primitives::Address;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::IpAddr;
use std::path::Path;

/// Where the plan is kept.
pub const PLAN_FILE: &str = "plan.json";

/// The size limit of the plan's file. The plan contains all of `shared.yaml`, which may have half of
/// `FILE_BYTES_MAX`, and JSON escapes one byte into at most six.
const PLAN_BYTES_MAX: u64 = 4 * FILE_BYTES_MAX;

/// Common name of the balancer's health checks.
pub const BALANCER_NAME: &str = "balancer";

/// The role that may do everything but sign, as the initial policy defines it.
pub const OPERATOR: &str = "operator";

/// Files that are identical on all nodes. The directory keeps the originals for nodes added later.
pub const SEALING_KEY: &str = "sealing.key";
pub const NETWORK_FILE: &str = "network.yaml";
pub const VAULT_TOKEN: &str = "vault-token";
pub const VAULT_CA: &str = "vault-ca.pem";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub cluster_id: String,
    /// A built-in name, or [`NETWORK_FILE`].
    pub network: String,
    pub genesis_validators_root: Option<String>,
    pub genesis_time: Option<u64>,
    /// In order of id.
    pub nodes: Vec<Node>,
    pub clients: Vec<String>,
    pub admin: String,
    /// The administrators added by `init admin`.
    #[serde(default)]
    pub further_admins: Vec<String>,
    /// The roles of the administrators that are not an [`OPERATOR`].
    #[serde(default)]
    pub limited_roles: BTreeMap<String, String>,
    /// The administrator whose backup timer `apply` installs, unless it is retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_admin: Option<String>,
    /// Clients and administrators that were retired. Their certificates may still be valid, so
    /// their names cannot be reused.
    #[serde(default)]
    pub retired: BTreeSet<String>,
    /// Whether the cluster starts with a policy, which then alone admits clients.
    #[serde(default)]
    pub has_policy: bool,
    /// The only addresses that the initial policy lets validator clients register. Empty: any.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub fee_recipients: BTreeSet<Address>,
    /// The pools of `init pool`, which `apply` adds to the policy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<Pool>,
    pub balancer: Host,
    /// The address from which the balancer sends PROXY headers.
    pub proxy_from: Option<IpAddr>,
    /// Who may connect to the nodes.
    pub allow: Vec<String>,
    /// Who may read metrics from another machine.
    pub metrics_from: Vec<String>,
    pub sealer: Sealer,
    /// Whether each node keeps its keys in a child process. `false` in directories written by
    /// earlier releases.
    #[serde(default)]
    pub has_keyholder: bool,
    /// How long certificates are valid; `None` if the operator's own CA signs them.
    pub days: Option<u16>,
    /// The text of `shared.yaml` from which the nodes' configurations were last derived.
    #[serde(default)]
    pub shared_settings: String,
    /// The highest id among the nodes that were removed.
    #[serde(default)]
    pub last_removed_id: u64,
    /// The key files of the local sealer, the one in use first. Empty while [`SEALING_KEY`] has
    /// been the only one.
    #[serde(default)]
    pub master_keys: Vec<String>,
    /// Whether a certificate has ever been revoked.
    #[serde(default)]
    pub has_revocation_lists: bool,
    /// Whether each node gets only a share of each validator key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_threshold_keys: bool,
    /// The machines of the clients whose sidecars `apply` keeps current.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub client_hosts: BTreeMap<String, Host>,
    /// The beacon nodes that watch held keys, and that publish the administrators' exits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub beacon_urls: Vec<String>,
    /// Whether the nodes go without doppelganger protection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_opted_out: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<FormerCluster>,
    /// The nodes that `init update --remove` has named, by id. The value is the node as the plan had it, or
    /// `None` if it was no longer in the plan.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<u64, Option<Node>>,
    /// The SHA-256 of each file as it was generated, so that a later version can tell whether the operator
    /// has edited it. Empty in directories of releases up to 0.4.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checksums: BTreeMap<String, String>,
}

/// The cluster whose place a restored one takes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FormerCluster {
    /// The cluster's id. If that cluster was itself an unfinished restore, the ids of its predecessors follow.
    pub ids: Vec<String>,
    /// Every machine on which one of its nodes may run.
    pub hosts: Vec<Host>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Node {
    pub id: u64,
    pub host: Host,
    /// Set if several nodes share a machine (a trial cluster). Each then runs from its folder and
    /// keeps its data there.
    pub runs_in_folder: bool,
    /// Whether the node joins an existing cluster instead of being an initial member.
    pub joins: bool,
    /// The node that this one replaces, which may itself never have joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Box<Self>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sealer {
    Local,
    AwsKms {
        key_id: String,
        region: String,
    },
    VaultTransit {
        address: String,
        key: String,
        has_token: bool,
        has_ca: bool,
    },
}

impl Node {
    /// The node's name, which is also the name of its folder.
    pub fn name(&self) -> String {
        format!("node{}", self.id)
    }

    /// The nodes that this one replaces, directly or not, the latest first.
    pub fn predecessors(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(self.replaces.as_deref(), |node| node.replaces.as_deref())
    }
}

impl Plan {
    /// Reads the plan and locks the directory against other runs until the returned file is
    /// dropped.
    pub fn open(dir: &Path) -> JobResult<(Self, File)> {
        let lock = File::open(dir).map_err(|error| read_error(dir, &error))?;
        lock.try_lock().map_err(|error| {
            failed(format!(
                "{} is in use by another command: {error}",
                dir.display()
            ))
        })?;
        Ok((Self::read(dir)?, lock))
    }

    /// Reads the plan for a command that changes nothing.
    pub fn read(dir: &Path) -> JobResult<Self> {
        let file = dir.join(PLAN_FILE);
        let text = consigner_base::text::read(&file, PLAN_BYTES_MAX)
            .map_err(|error| read_error(dir, &error))?;
        serde_json::from_str(&text).map_err(|error| {
            usage(format!(
                "{} is damaged: {error}. Restore it from a backup",
                file.display()
            ))
        })
    }

    /// Loads the plan's network, from the network file in `dir` unless it is built in.
    pub fn load_network(&self, dir: &Path) -> JobResult<Network> {
        let name_or_file = match self.network.as_str() {
            NETWORK_FILE => dir.join(NETWORK_FILE).display().to_string(),
            name => name.to_owned(),
        };
        let root = self.genesis_validators_root.as_ref();
        let config = NetworkConfig {
            name_or_file,
            genesis_validators_root: root.and_then(|root| root.parse().ok()),
            genesis_time: self.genesis_time,
        };
        let (network, _) = network::load(&config).map_err(|error| usage(one_line(&error)))?;
        Ok(network)
    }

    /// The content of [`PLAN_FILE`].
    pub fn to_json(&self) -> JobResult<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// The highest id that a node has had.
    pub fn last_id(&self) -> u64 {
        self.nodes
            .iter()
            .map(|node| node.id)
            .fold(self.last_removed_id, u64::max)
    }

    /// Refuses hosts and names that cannot work together.
    pub fn check(&self) -> Result<(), String> {
        for (index, Node { host, .. }) in self.nodes.iter().enumerate() {
            for Node { host: other, .. } in &self.nodes[..index] {
                let both = format!("{} and {}", other.authority(), host.authority());
                if host.shares_ports_with(other) && host.port().abs_diff(other.port()) < NODE_PORTS
                {
                    return Err(format!(
                        "{both} would use the same ports: list each host once, or give ports at \
                         least {NODE_PORTS} apart"
                    ));
                }
                if host.is_loopback() != other.is_loopback() {
                    return Err(format!(
                        "{both} cannot reach each other: specify every host by an address that \
                         other machines can reach"
                    ));
                }
            }
        }

        if let Some(node) = self.node_using_port(&self.balancer) {
            let balancer = self.balancer.authority();
            return Err(format!(
                "the balancer's address {balancer} collides with a port of {}: choose another \
                 port for one of them",
                node.name()
            ));
        }

        let mut taken = vec![BALANCER_NAME];
        for name in self.names() {
            if taken.iter().any(|other| other.eq_ignore_ascii_case(name)) {
                return Err(format!(
                    "the name {name} is taken: clients, administrator and balancer each need their own"
                ));
            }
            // If one CA issues all certificates, a certificate with such a name could be mistaken
            // for a node's.
            let looks_like_node = name
                .to_lowercase()
                .strip_prefix("node")
                .is_some_and(|id| id.trim_end_matches("-api").parse::<u64>().is_ok());
            if looks_like_node {
                return Err(format!(
                    "the name {name} is reserved for a node: choose another"
                ));
            }
            taken.push(name);
        }

        Ok(())
    }

    /// The names of all clients and administrators, including retired ones.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        [&self.admin]
            .into_iter()
            .chain(&self.further_admins)
            .chain(&self.clients)
    }

    pub fn active_clients(&self) -> impl Iterator<Item = &String> {
        self.clients
            .iter()
            .filter(|name| !self.retired.contains(*name))
    }

    /// The pools whose clients are not retired, without their retired tools.
    pub fn active_pools(&self) -> Vec<Pool> {
        let is_active = |name: &String| !self.retired.contains(name);
        let pools = self.pools.iter().filter(|pool| is_active(&pool.client));
        let without_retired_tool = |pool: &Pool| Pool {
            tool: pool.tool.clone().filter(is_active),
            ..pool.clone()
        };
        pools.map(without_retired_tool).collect()
    }

    /// The active clients whose machines are known.
    pub fn sidecars(&self) -> impl Iterator<Item = (&String, &Host)> {
        self.client_hosts
            .iter()
            .filter(|(name, _)| !self.retired.contains(*name))
    }

    pub fn clients_without_host(&self) -> impl Iterator<Item = &String> {
        self.active_clients()
            .filter(|name| !self.client_hosts.contains_key(*name))
    }

    pub fn active_admins(&self) -> impl Iterator<Item = &String> {
        [&self.admin]
            .into_iter()
            .chain(&self.further_admins)
            .filter(|name| !self.retired.contains(*name))
    }

    /// The administrator that takes the daily backups, if there are any.
    pub fn daily_backups(&self) -> Option<&String> {
        self.backup_admin
            .as_ref()
            .filter(|name| !self.retired.contains(*name))
    }

    pub fn role_of_admin(&self, name: &str) -> &str {
        self.limited_roles
            .get(name)
            .map_or(OPERATOR, String::as_str)
    }

    pub fn active_operators(&self) -> impl Iterator<Item = &String> {
        self.active_admins()
            .filter(|name| self.role_of_admin(name) == OPERATOR)
    }

    /// The administrators from whom the holders take orders. Empty with whole keys.
    pub fn threshold_admins(&self) -> Vec<&String> {
        self.active_operators()
            .filter(|_| self.has_threshold_keys)
            .collect()
    }

    /// The administrator whose profile `--dir` and the printed commands use.
    pub fn first_admin(&self) -> &String {
        self.active_operators().next().unwrap_or(&self.admin)
    }

    /// The key files of the local sealer, the one in use first.
    pub fn master_key_files(&self) -> Vec<String> {
        if self.master_keys.is_empty() {
            vec![SEALING_KEY.to_owned()]
        } else {
            self.master_keys.clone()
        }
    }

    /// Whether some nodes share a machine, and are started by hand.
    pub fn is_trial(&self) -> bool {
        self.nodes.iter().any(|node| node.runs_in_folder)
    }

    /// Whether some nodes run in their folders and others are installed, as in a stand-in that has grown.
    pub fn has_mixed_places(&self) -> bool {
        self.is_trial() && !self.nodes.iter().all(|node| node.runs_in_folder)
    }

    /// The folder with an administrator's certificate and profile.
    pub fn admin_folder(&self, name: &str) -> String {
        if name == self.admin {
            "admin".to_owned()
        } else {
            format!("admins/{name}")
        }
    }

    /// The node whose API, peer or metrics port is the port of `host`.
    pub fn node_using_port(&self, host: &Host) -> Option<&Node> {
        let uses_port = |node: &&Node| {
            host.port()
                .checked_sub(node.host.port())
                .is_some_and(|offset| offset < NODE_PORTS)
        };
        self.nodes
            .iter()
            .filter(|node| node.host.shares_ports_with(host))
            .find(uses_port)
    }

    /// The names by which clients call a node, directly or through the balancer.
    pub fn api_hosts(&self, node: &Node) -> Vec<String> {
        let mut hosts = vec![node.host.name.clone()];
        let loopback = (self.balancer.name == "localhost").then_some("127.0.0.1");
        for host in [self.balancer.name.as_str()].into_iter().chain(loopback) {
            if host != node.host.name {
                hosts.push(host.to_owned());
            }
        }
        hosts
    }

    /// The files that are identical on all nodes.
    pub fn common_files(&self) -> Vec<&'static str> {
        let files = [
            (NETWORK_FILE, self.network == NETWORK_FILE),
            (SEALING_KEY, matches!(self.sealer, Sealer::Local)),
            (
                VAULT_TOKEN,
                matches!(
                    self.sealer,
                    Sealer::VaultTransit {
                        has_token: true,
                        ..
                    }
                ),
            ),
            (
                VAULT_CA,
                matches!(self.sealer, Sealer::VaultTransit { has_ca: true, .. }),
            ),
        ];
        files
            .into_iter()
            .filter_map(|(file, is_used)| is_used.then_some(file))
            .collect()
    }
}

fn read_error(dir: &Path, error: &std::io::Error) -> JobError {
    usage(format!(
        "{} cannot be read: {error}. Specify the directory that `consigner init` wrote",
        dir.join(PLAN_FILE).display()
    ))
}

/// Parses the name of a client or an administrator, which also names a folder.
pub fn parse_principal_name(text: &str) -> Result<String, String> {
    let name = values::name(text.trim())
        .filter(|name| name.starts_with(|c: char| c.is_ascii_alphanumeric()));
    name.ok_or_else(|| {
        "a name has up to 64 letters, digits and ._- and begins with a letter or digit".to_owned()
    })
}
