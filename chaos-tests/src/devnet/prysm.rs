//! Prysm's beacon node and validator client, with geth.
//!
//! Each beacon node runs with its geth on a machine of its own, so that the link between two of
//! them can be cut. The machines have no route out of the run.

use super::Error;
use super::chain::Chain;
use super::machines::machine_dir;
use super::role::{FEE_RECIPIENT, Role};
use crate::fleet::random_hex;
use crate::namespaces::network;
use crate::namespaces::process::{run, spawn};
use consigner_testkit::need::find_program;
use consigner_testkit::process::async_command;
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The preset is fixed when Prysm is compiled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Preset {
    /// That of the releases.
    Mainnet,
    Minimal,
}

/// Before any duty of a slot, Prysm asks for a selection proof for each seat of the sync committee,
/// one after the other. In a shorter slot, its blocks are then late.
const SLOT: Duration = Duration::from_secs(12);

const GENESIS_DELAY: Duration = Duration::from_secs(60);

const FORKS: [&str; 6] = ["ALTAIR", "BELLATRIX", "CAPELLA", "DENEB", "ELECTRA", "FULU"];

/// No public network has this fork version, or the next few.
const GENESIS_FORK_VERSION: u32 = 0x2000_0089;

/// That of the execution chain that `prysmctl` writes.
const CHAIN_ID: u64 = 1337;

/// The contracts of EIP-7002 and EIP-7251. geth builds no block unless they have code, and
/// `prysmctl` gives them none.
const REQUEST_QUEUES: [&str; 2] = [
    "00000961ef480eb55e80d19ad83579a64c007002",
    "0000bbddc7ce488642fb579f8b00f3a590007251",
];

const HTTP_PORT: u16 = 3500;
const GRPC_PORT: u16 = 4000;
const PEER_PORT: u16 = 13000;

impl Preset {
    /// Each has one committee in a slot.
    pub const fn chain(self) -> Chain {
        let (slots_per_epoch, sync_committee_seats, validators) = match self {
            Self::Mainnet => (32, 512, 64),
            Self::Minimal => (8, 32, 16),
        };
        Chain {
            slot: SLOT,
            slots_per_epoch,
            sync_committee_seats,
            altair_epoch: 0,
            validators,
            genesis_delay: GENESIS_DELAY,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Mainnet => "mainnet",
            Self::Minimal => "minimal",
        }
    }
}

pub(super) fn network_file(preset: Preset) -> String {
    let forks = FORKS.iter().zip(GENESIS_FORK_VERSION + 1..);
    let forks: String = forks
        .flat_map(|(fork, version)| {
            [
                format!("{fork}_FORK_VERSION: {version:#010x}\n"),
                format!("{fork}_FORK_EPOCH: 0\n"),
            ]
        })
        .collect();

    // Prysm refuses a chain that shares a fork version with mainnet, even for a fork that never
    // comes. The period of 0 lets a validator exit at once. With the usual number of aggregators,
    // every validator of so small a chain would aggregate in every slot.
    format!(
        "PRESET_BASE: {name}\n\
         CONFIG_NAME: prysm-devnet\n\
         GENESIS_FORK_VERSION: {GENESIS_FORK_VERSION:#010x}\n\
         {forks}\
         GLOAS_FORK_VERSION: {next_version:#010x}\n\
         GLOAS_FORK_EPOCH: {never}\n\
         SECONDS_PER_SLOT: {seconds}\n\
         SLOT_DURATION_MS: {milliseconds}\n\
         MIN_GENESIS_ACTIVE_VALIDATOR_COUNT: {validators}\n\
         MIN_GENESIS_TIME: 0\n\
         GENESIS_DELAY: 0\n\
         TERMINAL_TOTAL_DIFFICULTY: 0\n\
         SHARD_COMMITTEE_PERIOD: 0\n\
         TARGET_AGGREGATORS_PER_SYNC_SUBCOMMITTEE: 2\n\
         DEPOSIT_CHAIN_ID: {CHAIN_ID}\n\
         DEPOSIT_NETWORK_ID: {CHAIN_ID}\n\
         DEPOSIT_CONTRACT_ADDRESS: 0x4242424242424242424242424242424242424242\n\
         BLOB_SCHEDULE: []\n",
        name = preset.name(),
        next_version = GENESIS_FORK_VERSION + 1 + FORKS.len() as u32,
        never = u64::MAX,
        seconds = SLOT.as_secs(),
        milliseconds = SLOT.as_millis(),
        validators = preset.chain().validators,
    )
}

pub(super) fn beacon_url(role: Role) -> String {
    format!("http://{}:{HTTP_PORT}", network::address(role.host()))
}

/// The secret key of a beacon node, and the peer id that follows from it. With fixed keys, each
/// node can name the other before either runs.
const fn peer_identity(role: Role) -> (u8, &'static str) {
    match role {
        Role::Primary => (1, "16Uiu2HAm3cuhhRL2msUuLF62KRSfneFDx94RsuouyW25Ho42cFMq"),
        Role::Standby => (2, "16Uiu2HAm8kegYGp6XeybmZAuNcnLosyjsRwZ44yLgfEuqLqYL9zt"),
    }
}

pub(super) struct Programs {
    beacon_chain: PathBuf,
    validator: PathBuf,
    prysmctl: PathBuf,
    geth: PathBuf,
}

impl Programs {
    pub fn find() -> Result<Self, Error> {
        let find = |name| {
            find_program(name)
                .or_else(|| find_release(name))
                .ok_or_else(|| {
                    Error::Skipped(format!(
                        "`{name}` is not in PATH; download the releases of Prysm and geth"
                    ))
                })
        };

        Ok(Self {
            beacon_chain: find("beacon-chain")?,
            validator: find("validator")?,
            prysmctl: find("prysmctl")?,
            geth: find("geth")?,
        })
    }

    /// Prysm does not tell its preset, but it can write only states of that preset.
    pub async fn preset(&self) -> io::Result<Preset> {
        let dir = tempfile::tempdir()?;
        let mut command = self.generate_genesis(dir.path(), Preset::Minimal)?;
        Ok(run(&mut command)
            .await
            .map_or(Preset::Mainnet, |_| Preset::Minimal))
    }

    /// Writes `prysm.yaml`. The command writes `genesis.ssz` and geth's `genesis.json`.
    fn generate_genesis(&self, dir: &Path, preset: Preset) -> io::Result<Command> {
        std::fs::write(dir.join("prysm.yaml"), network_file(preset))?;

        let mut command = async_command(&self.prysmctl);
        command.current_dir(dir).args([
            "testnet",
            "generate-genesis",
            "--fork=fulu",
            "--chain-config-file=prysm.yaml",
            &format!("--num-validators={}", preset.chain().validators),
            "--geth-genesis-json-out=genesis.json",
            "--output-ssz=genesis.ssz",
        ]);
        Ok(command)
    }
}

fn find_release(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find_map(|dir| {
        let entries = std::fs::read_dir(dir).ok()?.flatten();
        entries
            .filter(|entry| is_release_of(program, &entry.file_name().to_string_lossy()))
            .map(|entry| entry.path())
            .max()
    })
}

/// Whether the file has a name such as `validator-v7.1.6-linux-amd64`.
fn is_release_of(program: &str, file: &str) -> bool {
    let platform = if cfg!(target_arch = "aarch64") {
        "-linux-arm64"
    } else {
        "-linux-amd64"
    };
    file.starts_with(&format!("{program}-v")) && file.ends_with(platform)
}

/// Starts the programs in the directory of a run.
pub(super) struct Prysm {
    dir: PathBuf,
    preset: Preset,
    programs: Programs,
}

impl Prysm {
    pub fn new(dir: &Path, preset: Preset) -> Result<Self, Error> {
        let secret = random_hex::<32>().map_err(io::Error::other)?;
        std::fs::write(dir.join("jwt.hex"), secret)?;

        Ok(Self {
            dir: dir.to_owned(),
            preset,
            programs: Programs::find()?,
        })
    }

    pub async fn start_chain(&self, genesis_time: u64, roles: &[Role]) -> io::Result<Vec<Child>> {
        self.write_genesis(genesis_time).await?;

        let mut processes = Vec::new();
        for role in roles {
            processes.push(self.start_geth(*role).await?);
            processes.push(self.start_beacon_node(*role, roles)?);
        }
        Ok(processes)
    }

    async fn write_genesis(&self, genesis_time: u64) -> io::Result<()> {
        let mut generate = self.programs.generate_genesis(&self.dir, self.preset)?;
        run(generate.arg(format!("--genesis-time={genesis_time}"))).await?;

        // A contract that stops at once is an empty queue.
        let file = self.dir.join("genesis.json");
        let mut genesis: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        for queue in REQUEST_QUEUES {
            genesis["alloc"][queue] = json!({"balance": "0x0", "code": "0x00"});
        }
        // `prysmctl` requires a base fee, although it writes none.
        genesis["baseFeePerGas"] = json!("0x3b9aca00");
        std::fs::write(&file, genesis.to_string())?;

        // The beacon chain's first state holds the hash of that file's block.
        run(generate.arg("--geth-genesis-json-in=genesis.json"))
            .await
            .map(drop)
    }

    async fn start_geth(&self, role: Role) -> io::Result<Child> {
        let name = format!("geth-{}", role.name());
        let geth = || {
            let mut command = self.on_machine(role, &self.programs.geth);
            command.args(["--datadir", &name]);
            command
        };
        run(geth().args(["init", "genesis.json"])).await?;

        // It gets every block from its beacon node, and needs no peers.
        let mut command = geth();
        command.args(["--nodiscover", "--maxpeers=0", "--nat=none", "--port=0"]);
        command.args(["--syncmode=full", "--cache=128", "--ipcdisable"]);
        command.arg(format!("--networkid={CHAIN_ID}"));
        command.args(["--authrpc.addr=127.0.0.1", "--authrpc.jwtsecret=jwt.hex"]);
        spawn(&mut command, &self.dir.join(format!("{name}.log")))
    }

    fn start_beacon_node(&self, role: Role, roles: &[Role]) -> io::Result<Child> {
        let name = format!("beacon-{}", role.name());
        let address = network::address(role.host());
        let (key, _) = peer_identity(role);
        std::fs::write(self.dir.join(format!("{name}.key")), format!("{key:064x}"))?;

        let mut command = self.on_machine(role, &self.programs.beacon_chain);
        command.args(common_flags(&name)).args([
            "--genesis-state=genesis.ssz",
            "--contract-deployment-block=0",
            "--execution-endpoint=http://127.0.0.1:8551",
            "--jwt-secret=jwt.hex",
            &format!("--http-host={address}"),
            &format!("--http-port={HTTP_PORT}"),
            &format!("--rpc-host={address}"),
            &format!("--rpc-port={GRPC_PORT}"),
        ]);

        // It knows only the other beacon node, and goes on without it.
        command.args([
            "--no-discovery",
            "--bootstrap-node=",
            "--disable-quic",
            "--min-sync-peers=0",
            "--minimum-peers-per-subnet=0",
            "--subscribe-all-subnets",
            &format!("--p2p-local-ip={address}"),
            &format!("--p2p-tcp-port={PEER_PORT}"),
            &format!("--p2p-priv-key={name}.key"),
        ]);
        for peer in roles.iter().filter(|peer| **peer != role) {
            let (_, id) = peer_identity(*peer);
            let address = network::address(peer.host());
            command.arg(format!("--peer=/ip4/{address}/tcp/{PEER_PORT}/p2p/{id}"));
        }

        spawn(&mut command, &self.dir.join(format!("{name}.log")))
    }

    pub fn start_client(&self, name: &str, role: Role, signer_url: &str) -> io::Result<Child> {
        let beacon_node = network::address(role.host());

        let mut command = async_command(&self.programs.validator);
        command.current_dir(&self.dir);
        command.args(common_flags(name)).args([
            format!("--beacon-rpc-provider={beacon_node}:{GRPC_PORT}"),
            format!("--validators-external-signer-url={signer_url}"),
            format!("--validators-external-signer-public-keys={signer_url}/api/v1/eth2/publicKeys"),
            format!("--graffiti={name}"),
        ]);
        spawn(&mut command, &self.dir.join(format!("{name}.log")))
    }

    fn on_machine(&self, role: Role, program: &Path) -> Command {
        let mut command = network::inside(&machine_dir(&self.dir, role.host()));
        command.arg(program).current_dir(&self.dir);
        command
    }
}

fn common_flags(data_dir: &str) -> [String; 7] {
    [
        "--accept-terms-of-use".to_owned(),
        "--chain-config-file=prysm.yaml".to_owned(),
        "--disable-log-colors".to_owned(),
        "--disable-monitoring".to_owned(),
        "--disable-ephemeral-log-file".to_owned(),
        format!("--datadir={data_dir}"),
        format!("--suggested-fee-recipient={FEE_RECIPIENT}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn a_release_is_known_by_its_name_and_its_checksum_is_not_taken_for_it() {
        for (file, is_release) in [
            ("beacon-chain-v7.1.6-linux-amd64", true),
            ("beacon-chain-v7.1.6-modern-linux-amd64", true),
            ("beacon-chain-v7.1.6-linux-amd64.sha256", false),
            ("beacon-chain-v7.1.6-linux-arm64", false),
            ("validator-v7.1.6-linux-amd64", false),
        ] {
            assert_eq!(is_release_of("beacon-chain", file), is_release, "{file}");
        }
    }
}
