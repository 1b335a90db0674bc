//! `consigner init` itself.

use super::protection::ProtectionArgs;
use super::steps::Steps;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use clap::Args;
use consigner_client::job::usage;
use consigner_directory::create::{Created, NewCluster, SealerChoice, create};
use consigner_directory::fee_recipients::FeeRecipient;
use consigner_directory::host::Host;
use consigner_directory::plan::parse_principal_name;
use consigner_directory::principal::Principal;
use consigner_directory::sidecar::Client;
use consigner_node::config::values;
use consigner_rules::Root;
use std::net::IpAddr;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Output directory; it must be new or empty
    #[arg(long, value_name = "DIR", required = true)]
    to: Option<PathBuf>,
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
    /// Names of the validator clients, comma-separated; each gets a certificate. HOST is the client's
    /// machine. If you give it, `apply` installs a sidecar there and keeps it up to date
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
    #[arg(long, value_name = "NAME", default_value = "admin", value_parser = parse_principal_name)]
    admin: String,
    /// Start without a policy: the clients may then sign everything, exits and deposits included
    #[arg(long)]
    no_policy: bool,
    /// The only addresses to which validator clients may direct builders' payments,
    /// comma-separated, or `any`. A public network needs this flag
    #[arg(long = "fee-recipient", value_name = "ADDRESS|any")]
    #[arg(value_delimiter = ',', value_parser = FeeRecipient::parse)]
    fee_recipients: Vec<FeeRecipient>,
    /// Take no daily backups. With whole keys, `apply` otherwise sets them up on the machine where it runs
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

impl SealerArgs {
    fn choice(&self) -> SealerChoice {
        if let Some(key_id) = self.aws_kms.clone() {
            let region = self.aws_region.clone();
            return SealerChoice::AwsKms { key_id, region };
        }
        let Some((address, key)) = self.vault_transit.clone().zip(self.vault_key.clone()) else {
            return SealerChoice::Local;
        };
        SealerChoice::VaultTransit {
            address,
            key,
            token_file: self.vault_token_file.clone(),
            ca: self.vault_ca.clone(),
        }
    }
}

pub(super) fn main(args: CreateArgs) -> CommandResult {
    let (Some(dir), Some(network)) = (&args.to, args.network) else {
        return Err(usage("--to and --network are needed"));
    };
    let cluster = NewCluster {
        network,
        genesis_validators_root: args.genesis_validators_root,
        genesis_time: args.genesis_time,
        hosts: args.hosts,
        threshold: args.threshold,
        clients: args.clients,
        admin: args.admin,
        no_policy: args.no_policy,
        fee_recipients: args.fee_recipients,
        no_backups: args.no_backups,
        balancer: args.balancer,
        proxy_from: args.proxy_from,
        allow: args.allow,
        metrics_from: args.metrics_from,
        protection: args.protection.choice(),
        days: (!args.requests).then_some(args.days),
        sealer: args.sealer.choice(),
    };
    let Created { plan, expiry } = create(dir, &cluster, &warn)?;

    let steps = Steps { plan: &plan, dir };
    steps.print_overview(expiry);
    if args.requests {
        steps.print_sign_requests(&Principal::all(&plan));
    } else if !args.no_steps {
        steps.print_start_cluster();
    }
    Ok(Exit::Done)
}
