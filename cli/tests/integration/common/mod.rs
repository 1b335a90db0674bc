//! What the end-to-end tests share: the real binary, and requests to it.
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

use consigner_client::ClusterClient;
use consigner_dev::deployment::Deployment;
use consigner_dev::signing::{Chain, Duty, Signed, Vote, sign};
use consigner_rules::{Network, PublicKey};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::cluster::Dev;
use consigner_testkit::process::{self, command};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// A cluster starts in one to two seconds; a machine that builds beside it may take many times
/// that.
pub const START: Duration = Duration::from_secs(120);

/// A stop takes at most 15 s, but far longer on a starved machine.
pub const STOP: Duration = Duration::from_secs(60);

/// How long a node's graceful stop may take: tens of milliseconds, but far more on a loaded
/// machine.
pub const END: Duration = Duration::from_secs(60);

/// The longest lease, for a cluster that loses no node. With the default, a stall of a busy machine
/// causes an election, or lets a change return before a slow node has applied it.
pub const LONG_LEASE: &str = "raft: {lease: 10s}\n";

/// The binary under test: the one of this build, unless `CONSIGNER_BIN` has the absolute path of
/// another.
pub fn binary() -> &'static str {
    static NAMED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("CONSIGNER_BIN").ok());
    NAMED.as_deref().unwrap_or(env!("CARGO_BIN_EXE_consigner"))
}

/// A command that runs [`binary`].
pub fn consigner() -> Command {
    command(binary())
}

/// Starts `consigner dev` in this directory.
pub fn start_dev(dir: &Path, arguments: &[&str]) -> Dev {
    start_dev_with(dir, arguments, &[])
}

/// Like [`start_dev`], with variables for the nodes.
pub fn start_dev_with(dir: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Dev {
    wait_for_room();

    let mut command = consigner();
    command.envs(variables.iter().copied());
    Dev::spawn(command, dir, arguments).unwrap()
}

/// Signs or is refused; retries while the cluster is unavailable or the machine too slow.
pub async fn patiently(client: &ClusterClient, duty: &Duty) -> Signed {
    let until = Instant::now() + START;
    loop {
        match sign(client, duty).await {
            Ok(Signed::Other(http::StatusCode::SERVICE_UNAVAILABLE, _)) | Err(_)
                if Instant::now() < until =>
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            answer => return answer.unwrap(),
        }
    }
}

pub fn deployment(dir: &Path) -> Deployment {
    Deployment::read(dir).unwrap()
}

pub fn mainnet() -> Chain {
    let network = Network::by_name("mainnet").unwrap();
    let root = network.genesis_validators_root().unwrap();
    Chain::new(network, root)
}

/// An attestation of mainnet's newest fork.
pub fn attestation(chain: &Chain, key: PublicKey, step: u64, head: u64) -> Duty {
    let target = chain.newest_fork_epoch() + 10 + step;
    let vote = Vote {
        slot: chain.first_slot(target),
        source: target - 1,
        target,
        head,
    };
    Duty {
        public_key: key,
        body: chain.attestation(&vote),
    }
}

/// Runs a command to its end; its exit code, stdout, stderr.
pub fn output(arguments: &[&str]) -> (i32, String, String) {
    let output = process::output(consigner().args(arguments));
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}
