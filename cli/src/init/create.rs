//! `consigner init` itself: from flags to a new directory.

use super::certificates::{Issuers, enroll, random_hex};
use super::fee_recipients::FeeRecipient;
use super::holder::Holder;
use super::host::Host;
use super::plan::{
    NETWORK_FILE, Node, PLAN_FILE, Plan, SEALING_KEY, Sealer, VAULT_CA, VAULT_TOKEN,
    parse_holder_name,
};
use super::protection::{self, ProtectionArgs};
use super::sidecar::{self, Client};
use super::steps::Steps;
use super::{backups, derive, shared, threshold};
use crate::exit::{CommandResult, Exit, usage};
use clap::Args;
use consigner_base::durable::{PUBLIC, SECRET};
use consigner_base::error::one_line;
use consigner_hosts::formation::{self, Formation};
use consigner_net::IpAllowlist;
use consigner_node::batch::{self, Batch};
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

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Output directory; it must be new or empty
    #[arg(long, value_name = "DIR", required = true)]
    pub to: Option<PathBuf>,
    /// Name of the network, such as mainnet, hoodi or sepolia, or its configuration file
    #[arg(long, value_name = "NAME|FILE", required = true)]
    network: Option<String>,
    /// Hosts of the 1, 3, 5 or 7 nodes, comma-separated. HOST is a DNS name or an IP address. PORT
    /// is the API port (default 9000); peers and metrics use the next two ports. IP is the address
    /// to listen on, if it differs from HOST
    #[arg(long = "host", value_name = "HOST[:PORT][=IP]", required = true, num_args = 1..)]
    #[arg(value_delimiter = ',', value_parser = Host::parse_node)]
    hosts: Vec<Host>,
    /// Split each validator key among the hosts, so that none of them has a whole key. Takes 3 to 7
    /// hosts; four is the usual choice
    #[arg(long)]
    threshold: bool,
    /// Names of the validator clients, comma-separated; each gets a certificate. With HOST, the
    /// client's machine, `apply` installs its sidecar there and keeps it current
    #[arg(
        long = "client",
        value_name = "NAME[=HOST]",
        default_value = "validator"
    )]
    #[arg(value_delimiter = ',', value_parser = Client::parse)]
    clients: Vec<Client>,
    #[command(flatten)]
    protection: ProtectionArgs,
    /// Name of the administrator
    #[arg(long, value_name = "NAME", default_value = "admin", value_parser = parse_holder_name)]
    admin: String,
    /// Start without a policy: the clients may then sign everything, exits and deposits included
    #[arg(long)]
    no_policy: bool,
    /// The only addresses to which validator clients may direct builders' payments,
    /// comma-separated, or `any`. A public network needs this flag
    #[arg(long = "fee-recipient", value_name = "ADDRESS|any")]
    #[arg(value_delimiter = ',', value_parser = FeeRecipient::parse)]
    fee_recipients: Vec<FeeRecipient>,
    /// Do without the daily backups that `apply` starts on its own machine for whole keys
    #[arg(long)]
    no_backups: bool,
    /// Address at which validator clients reach HAProxy; by default it runs on each client's
    /// machine
    #[arg(long, value_name = "HOST[:PORT]", default_value = "localhost", value_parser = Host::parse)]
    balancer: Host,
    /// HAProxy's IP address. HAProxy then forwards each client's address to the nodes, and no other
    /// program can connect from this address
    #[arg(long, value_name = "IP")]
    proxy_from: Option<IpAddr>,
    /// Networks of nodes, balancer, clients and administrators, comma-separated [default: all
    /// private networks]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow: Vec<String>,
    /// Addresses of Prometheus, which may read the metrics of nodes and sidecars, comma-separated
    /// [default: the nodes serve theirs on loopback]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    metrics_from: Vec<String>,
    /// How long certificates are valid
    #[arg(
        long = "valid-for",
        visible_alias = "days",
        value_name = "TIME",
        default_value = "365d"
    )]
    #[arg(value_parser = crate::durations::parse_days)]
    days: u16,
    /// Write certificate requests for your own CA, instead of CAs and certificates
    #[arg(long, conflicts_with = "days")]
    requests: bool,
    /// Genesis validators root, for a network file
    #[arg(long, value_name = "ROOT")]
    genesis_validators_root: Option<Root>,
    /// Genesis time, for a network file: seconds since 1970, or a date
    #[arg(long, value_name = "TIME", value_parser = |text: &str| values::date(text).ok_or("expected seconds since 1970, or a date"))]
    genesis_time: Option<u64>,
    /// Do not print how to start the cluster, because a tool such as Compose starts it
    #[arg(long)]
    no_steps: bool,
    #[command(flatten)]
    sealer: SealerArgs,
}

#[derive(Debug, Args)]
struct SealerArgs {
    /// Seal with this AWS KMS key (id, ARN or alias) instead of a key file
    #[arg(long, value_name = "KEY", value_parser = parse_one_line, conflicts_with = "vault_transit")]
    aws_kms: Option<String>,
    /// Region of the KMS key [default: that of the ARN]
    #[arg(long, value_name = "REGION", value_parser = parse_one_line, requires = "aws_kms")]
    aws_region: Option<String>,
    /// Seal with the transit engine of this Vault server instead of a key file
    #[arg(long, value_name = "URL", requires = "vault_key")]
    #[arg(value_parser = |text: &str| values::service_url(text).ok_or("write https://HOST[:PORT]"))]
    vault_transit: Option<String>,
    /// Name of the transit key
    #[arg(long, value_name = "NAME", value_parser = parse_one_line, requires = "vault_transit")]
    vault_key: Option<String>,
    /// File with the nodes' Vault token [default: VAULT_TOKEN in each node's
    /// /etc/consigner/environment]
    #[arg(long, value_name = "FILE", requires = "vault_transit")]
    vault_token_file: Option<PathBuf>,
    /// CAs of the Vault server, PEM [default: the system's]
    #[arg(long, value_name = "FILE", requires = "vault_transit")]
    vault_ca: Option<PathBuf>,
}

fn parse_one_line(text: &str) -> Result<String, &'static str> {
    values::text(text.trim()).ok_or("must be one line of text")
}

pub(super) fn main(args: &CreateArgs) -> CommandResult {
    let (Some(dir), Some(network)) = (&args.to, &args.network) else {
        return Err(usage("--to and --network are needed"));
    };
    check_empty(dir)?;

    let mut batch = Batch::new(dir);
    let (network_setting, network) = add_network(args, network, &mut batch)?;
    let mut plan = Plan {
        cluster_id: random_hex::<16>()?.to_string(),
        network: network_setting,
        genesis_validators_root: args.genesis_validators_root.map(|root| root.to_string()),
        genesis_time: args.genesis_time,
        nodes: plan_nodes(args)?,
        clients: args.clients.iter().map(|it| it.name.clone()).collect(),
        admin: args.admin.clone(),
        further_admins: Vec::new(),
        limited_roles: BTreeMap::new(),
        backup_admin: None,
        retired: BTreeSet::new(),
        has_policy: !args.no_policy,
        fee_recipients: pinned_fee_recipients(args, &network)?,
        balancer: args.balancer.clone(),
        proxy_from: args.proxy_from,
        allow: build_ip_allowlist(args)?,
        metrics_from: args.metrics_from.clone(),
        sealer: add_sealer(&args.sealer, &mut batch)?,
        has_keyholder: true,
        days: (!args.requests).then_some(args.days),
        shared_settings: String::new(),
        last_removed_id: 0,
        master_keys: Vec::new(),
        has_revocation_lists: false,
        has_threshold_keys: args.threshold,
        client_hosts: BTreeMap::new(),
        beacon_urls: Vec::new(),
        has_opted_out: false,
        restores: None,
        removed: BTreeMap::new(),
        checksums: BTreeMap::new(),
    };
    sidecar::set_hosts(&mut plan, &args.clients)?;
    threshold::check_size(&plan)?;
    parse_allowlist("--metrics-from", &plan.metrics_from)?;

    // A balancer on a node's machine moves to a free port, unless its port was given explicitly.
    while args.balancer.port.is_none() && plan.node_using_port(&plan.balancer).is_some() {
        plan.balancer.port = Some(plan.balancer.port() + 10);
    }
    plan.check().map_err(usage)?;
    args.protection.apply_to(&mut plan)?;
    protection::check_is_chosen(&plan, &network)?;
    if !args.no_backups && !args.threshold && backups::obstacle(&plan).is_none() {
        backups::turn_on(&mut plan, &mut batch)?;
    }

    let issuers = plan
        .days
        .map(|days| Issuers::create(&plan, days, &mut batch))
        .transpose()?;

    let holders = Holder::all(&plan);
    enroll(&holders, issuers.as_ref(), &mut batch)?;
    for node in &plan.nodes {
        derive::add_common_files(&plan, node, &mut batch)?;
    }

    derive::regenerate_files(None, &plan, &mut batch)?;
    batch.create(shared::SETTINGS_FILE, include_str!("shared.yaml"), PUBLIC);
    if args.requests {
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

    let steps = Steps { plan: &plan, dir };
    steps.print_overview(issuers.as_ref().map(Issuers::earliest_expiry));
    threshold::warn_if_two_of_three(&plan);
    if args.requests {
        steps.print_sign_requests(&holders);
    } else if !args.no_steps {
        steps.print_start_cluster();
    }
    Ok(Exit::Done)
}

pub(super) fn check_empty(dir: &Path) -> CommandResult<()> {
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
    args: &CreateArgs,
    name_or_file: &str,
    batch: &mut Batch,
) -> CommandResult<(String, Network)> {
    let built_in =
        Some(name_or_file.to_ascii_lowercase()).filter(|name| Network::by_name(name).is_some());
    let config = NetworkConfig {
        name_or_file: built_in.clone().unwrap_or_else(|| name_or_file.to_owned()),
        genesis_validators_root: args.genesis_validators_root,
        genesis_time: args.genesis_time,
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

/// Whoever reaches a sidecar can have a registration signed, so on a public network the operator
/// must say where builders' payments may go.
fn pinned_fee_recipients(args: &CreateArgs, network: &Network) -> CommandResult<BTreeSet<Address>> {
    if args.fee_recipients.is_empty() && !args.no_policy && network::is_public(network) {
        return Err(usage(
            "a public network needs --fee-recipient. Give `--fee-recipient ADDRESS,...` with the \
             addresses that your validator clients use, or `--fee-recipient any` to let whoever \
             reaches a sidecar direct builders' payments to any address",
        ));
    }

    let pinned = FeeRecipient::pinned(&args.fee_recipients)?;
    if args.no_policy && !pinned.is_empty() {
        return Err(usage(
            "only a policy can pin fee recipients: omit --no-policy or --fee-recipient",
        ));
    }
    Ok(pinned)
}

fn plan_nodes(args: &CreateArgs) -> CommandResult<Vec<Node>> {
    let hosts = &args.hosts;
    if !args.threshold && ![1, 3, 5, 7].contains(&hosts.len()) {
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
fn build_ip_allowlist(args: &CreateArgs) -> CommandResult<Vec<String>> {
    let clients = args.clients.iter().flat_map(|client| &client.host);
    let hosts = args.hosts.iter().chain([&args.balancer]).chain(clients);
    let known_addresses = hosts
        .flat_map(|host| [host.address(), host.listen])
        .chain([args.proxy_from])
        .flatten();
    let known_addresses: Vec<IpAddr> = known_addresses
        .filter(|address| !address.is_unspecified())
        .collect();

    let mut networks = args.allow.clone();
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

fn parse_allowlist(flag: &str, networks: &[String]) -> CommandResult<IpAllowlist> {
    IpAllowlist::parse(networks).map_err(|error| usage(format!("{flag}: {error}")))
}

fn add_sealer(args: &SealerArgs, batch: &mut Batch) -> CommandResult<Sealer> {
    if let Some(key_id) = args.aws_kms.clone() {
        let arn_region = key_id
            .strip_prefix("arn:")
            .and_then(|rest| rest.split(':').nth(2))
            .and_then(values::text);
        let region = args.aws_region.clone().or(arn_region);
        let region = region.ok_or_else(|| {
            usage(format!(
                "--aws-kms {key_id} names no region: give --aws-region"
            ))
        })?;
        return Ok(Sealer::AwsKms { key_id, region });
    }

    let Some((address, key)) = args.vault_transit.clone().zip(args.vault_key.clone()) else {
        batch.create(SEALING_KEY, random_hex::<32>()?, SECRET);
        return Ok(Sealer::Local);
    };

    if let Some(file) = &args.vault_token_file {
        batch.create(VAULT_TOKEN, batch::read(file).map_err(usage)?, SECRET);
    }
    if let Some(file) = &args.vault_ca {
        consigner_base::pem::certificates(file)
            .map_err(|error| usage(format!("--vault-ca: {}", one_line(&error))))?;
        batch.create(VAULT_CA, batch::read(file)?, PUBLIC);
    }

    Ok(Sealer::VaultTransit {
        address,
        key,
        has_token: args.vault_token_file.is_some(),
        has_ca: args.vault_ca.is_some(),
    })
}
