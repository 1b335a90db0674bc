//! Writes the directory of a new cluster. It holds keys that exist nowhere else, so nothing is overwritten.

use crate::batch::{self, Batch};
use crate::certificates::{Issuers, enroll, random_hex};
use crate::fee_recipients::FeeRecipient;
use crate::formation::{self, Formation};
use crate::host::Host;
use crate::plan::{
    NETWORK_FILE, Node, PLAN_FILE, Plan, SEALING_KEY, Sealer, VAULT_CA, VAULT_TOKEN,
};
use crate::principal::Principal;
use crate::protection::{self, ProtectionChoice};
use crate::read::record_revision;
use crate::sidecar::{self, Client};
use crate::warning::Warn;
use crate::{backups, derive, shared, threshold};
use consigner_base::durable::{PUBLIC, SECRET};
use consigner_base::error::one_line;
use consigner_client::job::{JobResult, usage};
use consigner_net::IpAllowlist;
use consigner_node::config::{NetworkConfig, values};
use consigner_node::serve::network;
use consigner_rules::primitives::Address;
use consigner_rules::{Network, Root};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Loopback, RFC 1918, and the shared range that overlay networks use.
const PRIVATE_NETWORKS: [&str; 5] = [
    "127.0.0.0/8",
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
];

/// Unique local addresses; allowed only if some host has an IPv6 address.
const PRIVATE_IPV6: &str = "fc00::/7";

/// The cluster for which a directory is written. Most fields match a flag of `consigner init`, whose help
/// explains them.
#[derive(Debug)]
pub struct NewCluster {
    /// A built-in name, or the path of a network file.
    pub network: String,
    pub genesis_validators_root: Option<Root>,
    pub genesis_time: Option<u64>,
    pub hosts: Vec<Host>,
    pub threshold: bool,
    pub clients: Vec<Client>,
    pub admin: String,
    pub protection: ProtectionChoice,
    pub no_policy: bool,
    pub fee_recipients: Vec<FeeRecipient>,
    pub no_backups: bool,
    pub balancer: Host,
    pub proxy_from: Option<IpAddr>,
    /// The networks that may connect to the nodes. Empty means all private networks.
    pub allow: Vec<String>,
    pub metrics_from: Vec<String>,
    /// How long certificates are valid; `None` if the operator's own CA signs them.
    pub days: Option<u16>,
    pub sealer: SealerChoice,
}

/// Where the master key is.
#[derive(Debug)]
pub enum SealerChoice {
    /// In a key file that is generated in the directory.
    Local,
    /// In AWS KMS. Without a `region`, `key_id` must be an ARN, which names one.
    AwsKms {
        key_id: String,
        region: Option<String>,
    },
    VaultTransit {
        address: String,
        key: String,
        token_file: Option<PathBuf>,
        ca: Option<PathBuf>,
    },
}

pub struct Created {
    pub plan: Plan,
    /// When the first certificate expires; `None` if there are only requests.
    pub expiry: Option<String>,
}

/// Writes the directory, which must be new or empty.
pub fn create(dir: &Path, cluster: &NewCluster, warn: Warn<'_>) -> JobResult<Created> {
    check_empty(dir)?;

    let mut batch = Batch::new(dir);
    let (network_setting, network) = add_network(cluster, &cluster.network, &mut batch)?;
    let mut plan = Plan {
        cluster_id: random_hex::<16>()?.to_string(),
        network: network_setting,
        genesis_validators_root: cluster.genesis_validators_root.map(|root| root.to_string()),
        genesis_time: cluster.genesis_time,
        nodes: plan_nodes(cluster)?,
        clients: cluster
            .clients
            .iter()
            .map(|client| client.name.clone())
            .collect(),
        admin: cluster.admin.clone(),
        further_admins: Vec::new(),
        limited_roles: BTreeMap::new(),
        backup_admin: None,
        retired: BTreeSet::new(),
        has_policy: !cluster.no_policy,
        fee_recipients: pinned_fee_recipients(cluster, &network)?,
        pools: Vec::new(),
        balancer: cluster.balancer.clone(),
        proxy_from: cluster.proxy_from,
        allow: build_ip_allowlist(cluster)?,
        metrics_from: cluster.metrics_from.clone(),
        sealer: add_sealer(&cluster.sealer, &mut batch)?,
        has_keyholder: true,
        days: cluster.days,
        shared_settings: String::new(),
        last_removed_id: 0,
        master_keys: Vec::new(),
        has_revocation_lists: false,
        has_threshold_keys: cluster.threshold,
        client_hosts: BTreeMap::new(),
        beacon_urls: Vec::new(),
        has_opted_out: false,
        restores: None,
        removed: BTreeMap::new(),
        checksums: BTreeMap::new(),
    };
    sidecar::set_hosts(&mut plan, &cluster.clients, warn)?;
    threshold::check_size(&plan)?;
    parse_allowlist("--metrics-from", &plan.metrics_from)?;

    // A balancer on a node's machine moves to a free port, unless its port was given explicitly.
    while cluster.balancer.port.is_none() && plan.node_using_port(&plan.balancer).is_some() {
        plan.balancer.port = Some(plan.balancer.port() + 10);
    }
    plan.check().map_err(usage)?;
    cluster.protection.apply_to(&mut plan)?;
    protection::check_is_chosen(&plan, &network)?;
    if !cluster.no_backups && !cluster.threshold && backups::obstacle(&plan).is_none() {
        backups::turn_on(&mut plan, &mut batch)?;
    }

    let issuers = plan
        .days
        .map(|days| Issuers::create(&plan, days, &mut batch))
        .transpose()?;

    let principals = Principal::all(&plan);
    enroll(&principals, issuers.as_ref(), &mut batch)?;
    for node in &plan.nodes {
        derive::add_common_files(&plan, node, &mut batch)?;
    }

    derive::regenerate_files(None, &plan, &mut batch, warn)?;
    batch.create(
        shared::SETTINGS_FILE,
        include_str!("templates/shared.yaml"),
        PUBLIC,
    );
    if cluster.days.is_none() {
        batch.create(
            "ca/README",
            "Put the certificates of your CAs here: nodes.pem, clients.pem, admins.pem.\n",
            PUBLIC,
        );
    }

    batch.write()?;
    if !plan.is_trial() {
        formation::advance(dir, Formation::New)?;
    }

    record_revision(dir, warn);
    threshold::warn_if_two_of_three(&plan, warn);
    let expiry = issuers.as_ref().map(Issuers::earliest_expiry);
    Ok(Created { plan, expiry })
}

pub fn check_empty(dir: &Path) -> JobResult<()> {
    let path = dir.display();
    match std::fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(usage(format!(
            "--to {path}: {error}; choose a new directory"
        ))),
        Ok(false) if dir.join(PLAN_FILE).exists() => Err(usage(format!(
            "--to {path} holds a cluster's keys already, and nothing is overwritten. The \
             subcommands of `consigner init` work on that directory. Another cluster needs \
             another directory"
        ))),
        Ok(false) => Err(usage(format!(
            "--to {path} is not empty, and nothing is overwritten: choose a new directory"
        ))),
    }
}

/// Checks that the network loads as it would on a node, and returns the value for the `network`
/// setting with it.
fn add_network(
    cluster: &NewCluster,
    name_or_file: &str,
    batch: &mut Batch,
) -> JobResult<(String, Network)> {
    let built_in =
        Some(name_or_file.to_ascii_lowercase()).filter(|name| Network::by_name(name).is_some());
    let config = NetworkConfig {
        name_or_file: built_in.clone().unwrap_or_else(|| name_or_file.to_owned()),
        genesis_validators_root: cluster.genesis_validators_root,
        genesis_time: cluster.genesis_time,
    };

    let (network, _) = network::load(&config)
        .map_err(|error| usage(format!("--network: {}", one_line(&error))))?;
    if network.genesis_time().is_none() {
        return Err(usage(format!(
            "--network {name_or_file}: its genesis time is not known, and nodes need it to set \
             the slashing protection floor of new keys. Give --genesis-time (`curl \
             BEACON-NODE/eth/v1/beacon/genesis`)"
        )));
    }

    if built_in.is_none() {
        batch.create(
            NETWORK_FILE,
            batch::read(Path::new(name_or_file)).map_err(usage)?,
            PUBLIC,
        );
    }
    Ok((built_in.unwrap_or_else(|| NETWORK_FILE.to_owned()), network))
}

/// Returns the fee recipients that the initial policy pins.
fn pinned_fee_recipients(cluster: &NewCluster, network: &Network) -> JobResult<BTreeSet<Address>> {
    if !cluster.no_policy {
        FeeRecipient::require_choice(&cluster.fee_recipients, network)?;
    }

    let pinned = FeeRecipient::pinned(&cluster.fee_recipients)?;
    if cluster.no_policy && !pinned.is_empty() {
        return Err(usage(
            "only a policy can pin fee recipients: omit --no-policy or --fee-recipient",
        ));
    }
    Ok(pinned)
}

fn plan_nodes(cluster: &NewCluster) -> JobResult<Vec<Node>> {
    let hosts = &cluster.hosts;
    if !cluster.threshold && ![1, 3, 5, 7].contains(&hosts.len()) {
        return Err(usage(format!(
            "--host names {} hosts, but a cluster has 1, 3, 5 or 7: an even number of nodes \
             tolerates no more failures than one node fewer would, and a cluster can have at most \
             seven voters",
            hosts.len()
        )));
    }

    let node = |(id, host): (u64, &Host)| {
        let runs_in_folder = hosts
            .iter()
            .filter(|other| other.shares_machine_with(host))
            .count()
            > 1;
        Node {
            id,
            host: host.clone(),
            runs_in_folder,
            joins: false,
            replaces: None,
        }
    };
    Ok((1..).zip(hosts).map(node).collect())
}

/// The IP allowlist: the networks of `--allow` (by default, all private ones), plus each known
/// address of the cluster that is outside them.
fn build_ip_allowlist(cluster: &NewCluster) -> JobResult<Vec<String>> {
    let clients = cluster.clients.iter().flat_map(|client| &client.host);
    let hosts = cluster
        .hosts
        .iter()
        .chain([&cluster.balancer])
        .chain(clients);
    let known_addresses = hosts
        .flat_map(|host| [host.address(), host.listen])
        .chain([cluster.proxy_from])
        .flatten();
    let known_addresses: Vec<IpAddr> = known_addresses
        .filter(|address| !address.is_unspecified())
        .collect();

    let mut networks = cluster.allow.clone();
    if networks.is_empty() {
        networks.extend(PRIVATE_NETWORKS.map(str::to_owned));
        networks.extend(
            known_addresses
                .iter()
                .any(IpAddr::is_ipv6)
                .then(|| PRIVATE_IPV6.to_owned()),
        );
    }

    for address in known_addresses {
        if !parse_allowlist("--allow", &networks)?.allows(address) {
            networks.push(address.to_string());
        }
    }

    parse_allowlist("--allow", &networks)?;
    Ok(networks)
}

fn parse_allowlist(flag: &str, networks: &[String]) -> JobResult<IpAllowlist> {
    IpAllowlist::parse(networks).map_err(|error| usage(format!("{flag}: {error}")))
}

fn add_sealer(choice: &SealerChoice, batch: &mut Batch) -> JobResult<Sealer> {
    match choice {
        SealerChoice::Local => {
            batch.create(SEALING_KEY, random_hex::<32>()?, SECRET);
            Ok(Sealer::Local)
        }
        SealerChoice::AwsKms { key_id, region } => {
            let arn_region = key_id
                .strip_prefix("arn:")
                .and_then(|rest| rest.split(':').nth(2))
                .and_then(values::text);
            let region = region.clone().or(arn_region).ok_or_else(|| {
                usage(format!(
                    "--aws-kms {key_id} names no region: give --aws-region"
                ))
            })?;
            Ok(Sealer::AwsKms {
                key_id: key_id.clone(),
                region,
            })
        }
        SealerChoice::VaultTransit {
            address,
            key,
            token_file,
            ca,
        } => {
            if let Some(file) = token_file {
                batch.create(VAULT_TOKEN, batch::read(file).map_err(usage)?, SECRET);
            }
            if let Some(file) = ca {
                consigner_base::pem::certificates(file)
                    .map_err(|error| usage(format!("--vault-ca: {}", one_line(&error))))?;
                batch.create(VAULT_CA, batch::read(file)?, PUBLIC);
            }
            Ok(Sealer::VaultTransit {
                address: address.clone(),
                key: key.clone(),
                has_token: token_file.is_some(),
                has_ca: ca.is_some(),
            })
        }
    }
}
