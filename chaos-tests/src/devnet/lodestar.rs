//! Lodestar's beacon node and validator client.

use super::Error;
use super::chain::Chain;
use super::role::FEE_RECIPIENT;
use crate::namespaces::process::spawn;
use consigner_rules::Epoch;
use consigner_testkit::need::components;
use consigner_testkit::process::async_command;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The minimal preset. The first signatures are for phase 0, and the chain forks twice while the
/// faults are played.
pub(super) const CHAIN: Chain = Chain {
    // With shorter slots, Lodestar's sync contributions are late.
    slot: Duration::from_secs(2),
    slots_per_epoch: 8,
    sync_committee_seats: 32,
    altair_epoch: 2,
    validators: 16,
    genesis_delay: Duration::from_secs(20),
};

const BELLATRIX_EPOCH: Epoch = 3;

/// Lodestar's default.
pub(super) const BEACON_URL: &str = "http://127.0.0.1:9596";

/// The fork versions are those of Lodestar's network `dev`.
pub(super) fn network_file() -> String {
    let overrides = overrides()
        .map(|(name, value)| format!("{name}: {value}\n"))
        .concat();
    format!(
        "PRESET_BASE: minimal\nCONFIG_NAME: lodestar-devnet\nGENESIS_FORK_VERSION: 0x00000001\n\
         ALTAIR_FORK_VERSION: 0x01000001\nBELLATRIX_FORK_VERSION: 0x02000001\n{overrides}"
    )
}

fn overrides() -> [(&'static str, u64); 4] {
    [
        ("SECONDS_PER_SLOT", CHAIN.slot.as_secs()),
        ("ALTAIR_FORK_EPOCH", CHAIN.altair_epoch),
        ("BELLATRIX_FORK_EPOCH", BELLATRIX_EPOCH),
        // Lets a validator exit at once.
        ("SHARD_COMMITTEE_PERIOD", 0),
    ]
}

/// The installed npm packages.
pub(super) fn packages() -> Result<PathBuf, Error> {
    let packages = components().join("lodestar/node_modules");
    if !packages.join("@chainsafe/lodestar").is_dir() || !node().is_file() {
        return Err(Error::Skipped(
            "Lodestar is not installed; run .ci/components".to_owned(),
        ));
    }
    Ok(packages)
}

/// The Node.js for which Lodestar's BLS add-on has a build.
fn node() -> PathBuf {
    components().join("lodestar/node/bin/node")
}

/// Starts Lodestar's programs in the directory of a run.
pub(super) struct Lodestar {
    dir: PathBuf,
}

impl Lodestar {
    pub fn new(dir: &Path) -> Result<Self, Error> {
        std::fs::write(
            dir.join("launch.mjs"),
            include_str!("../../lodestar/launch.mjs"),
        )?;
        std::os::unix::fs::symlink(packages()?, dir.join("node_modules"))?;
        Ok(Self {
            dir: dir.to_owned(),
        })
    }

    pub fn start_beacon_node(&self, genesis_time: u64) -> io::Result<Child> {
        let mut command = self.command("dev", "beacon");
        command.args([
            "--genesisValidators",
            &CHAIN.validators.to_string(),
            "--genesisTime",
            &genesis_time.to_string(),
        ]);
        // HAProxy has the default port for peers.
        command.args(["--discv5=false", "--listenAddress=127.0.0.1", "--port=9100"]);
        command.args(["--execution.engineMock", "--chain.blsVerifyAllMainThread"]);
        spawn(&mut command, &self.dir.join("beacon.log"))
    }

    pub fn start_client(&self, name: &str, signer_url: &str) -> io::Result<Child> {
        let keys = ["--externalSigner.url", signer_url, "--externalSigner.fetch"];
        self.start_validator(name, &keys)
    }

    /// Starts a validator client that has the keys of these validators itself.
    pub fn start_local_client(&self, name: &str, validators: Range<u64>) -> io::Result<Child> {
        // Lodestar's ranges include their end.
        let indices = format!("{}..{}", validators.start, validators.end - 1);
        self.start_validator(name, &["--interopIndexes", &indices])
    }

    fn start_validator(&self, name: &str, keys: &[&str]) -> io::Result<Child> {
        let mut command = self.command("validator", name);
        command.args([
            "--network",
            "dev",
            "--beaconNodes",
            BEACON_URL,
            "--graffiti",
            name,
        ]);
        command.args(keys);
        command.args(["--suggestedFeeRecipient", FEE_RECIPIENT]);
        spawn(&mut command, &self.dir.join(format!("{name}.log")))
    }

    fn command(&self, subcommand: &str, data_dir: &str) -> Command {
        let mut command = async_command(node());
        // `NODE_BACKEND` replaces an add-on that is not compiled.
        command
            .current_dir(&self.dir)
            .env("LODESTAR_PRESET", "minimal")
            .env("NODE_BACKEND", "js");
        command.args([
            "launch.mjs",
            subcommand,
            "--dataDir",
            data_dir,
            "--logFileLevel=error",
        ]);
        command.args(overrides().map(|(name, value)| format!("--params.{name}={value}")));
        command
    }
}
