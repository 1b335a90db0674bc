//! `consigner dev`: from flags to [`DevOptions`].

use crate::exit::{CommandResult, Exit};
use crate::platform::require_linux;
use clap::Args;
use clap::builder::PossibleValuesParser;
use consigner_client::job::usage;
use consigner_dev::dev::{self, DevError, DevOptions};
use consigner_node::config::keys::{Form, NETWORKS, TABLE};
use consigner_rules::primitives::Root;
use std::path::{Path, PathBuf};

/// `consigner dev`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DevArgs {
    /// Directory of the cluster; if it already holds a cluster, that one is resumed
    #[arg(long, value_name = "DIR", default_value = "./consigner-dev")]
    dir: PathBuf,
    /// Number of nodes: 1, 3, 5 or 7; with --threshold 3 to 7 [default: 3, with --threshold 4, or
    /// what the directory holds]
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
    /// Node i (from 1) uses the ports BASE+10(i-1) (API), +1 (peers), +2 (metrics) [default: 9000]
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Interop validators to import; keys from earlier runs are kept
    #[arg(long, value_name = "N", default_value_t = 4)]
    validators: u64,
    /// File of hexadecimal secrets to import as well, one per line
    #[arg(long, value_name = "FILE")]
    raw_keys: Option<PathBuf>,
    /// Keep each node's keys in a keyholder, a sandboxed process of its own; applies to this run
    /// only
    #[arg(long)]
    keyholder: bool,
    /// Give each node only a share of each key; with 4 nodes, 3 shares sign. The directory keeps
    /// this choice
    #[arg(long)]
    threshold: bool,
    /// Demonstrate the cluster's guarantees step by step, then stop; exit 0 only if all of them
    /// held
    #[arg(long)]
    tour: bool,
    /// Network name or configuration file [default: mainnet]
    #[arg(long, value_name = "NAME|FILE")]
    network: Option<String>,
    /// Genesis validators root, for a custom chain
    #[arg(long, value_name = "0x..")]
    genesis_validators_root: Option<Root>,
    /// How followers handle requests that must go through the leader
    #[arg(long, value_name = "WHAT", default_value = "auto", value_parser = PossibleValuesParser::new(TABLE.api.follower_requests.form.words()))]
    follower_requests: String,
    /// YAML merged into every node's configuration; relative paths in it start at DIR/node{i}
    #[arg(long, value_name = "FILE")]
    config_overlay: Option<PathBuf>,
}

const EXAMPLES: &str = "Examples:
  consigner dev
  consigner dev --tour
  consigner dev --tour --keyholder
  consigner dev --tour --threshold --dir /tmp/shares
  consigner dev --dir /tmp/cluster --nodes 5 --base-port 9500 --validators 1000

DIR/cluster.json says which processes run where and which certificates to use, e.g.
  curl --cacert DIR/certs/ca.pem --cert DIR/certs/client.pem --key DIR/certs/client-key.pem https://127.0.0.1:9000/upcheck";

impl DevArgs {
    fn into_options(self) -> Result<DevOptions, String> {
        let network = self.network.map(normalize_network).transpose()?;
        let raw_keys = self.raw_keys.as_deref().map(canonical_path).transpose()?;
        Ok(DevOptions {
            dir: self.dir,
            nodes: self.nodes,
            base_port: self.base_port,
            validators: self.validators,
            raw_keys,
            network,
            genesis_validators_root: self.genesis_validators_root,
            follower_requests: self.follower_requests,
            config_overlay: self.config_overlay,
            keyholder: self.keyholder,
            threshold: self.threshold,
            tour: self.tour,
        })
    }
}

/// Normalises `--network` to a known name in lower case, or to the absolute path of an existing
/// file.
fn normalize_network(text: String) -> Result<String, String> {
    let lower = text.to_ascii_lowercase();
    if NETWORKS.contains(&lower.as_str()) {
        return Ok(lower);
    }
    let file = canonical_path(Path::new(&text))
        .map_err(|error| format!("--network {error}; give {}", Form::Network.allowed()))?;
    Ok(file.display().to_string())
}

fn canonical_path(file: &Path) -> Result<PathBuf, String> {
    file.canonicalize()
        .map_err(|error| format!("{}: {error}", file.display()))
}

/// Runs the command.
pub async fn main(args: DevArgs) -> CommandResult {
    require_linux("dev")?;

    match dev::run(args.into_options().map_err(usage)?).await {
        Ok(()) => Ok(Exit::Done),
        Err(DevError::Usage(error)) => Err(usage(error)),
        Err(DevError::Failed(error)) => Err(error.into()),
    }
}
