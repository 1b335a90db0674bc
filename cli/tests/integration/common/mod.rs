//! What the end-to-end tests share: the real binary, free ports, waiting with a deadline.
#![allow(dead_code, clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

use consigner_api::client::ClusterClient;
use consigner_devnet::deployment::Deployment;
use consigner_devnet::signing::{Chain, Duty, Signed, Vote, sign};
use consigner_rules::{Network, PublicKey};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// A cluster starts in one to two seconds; a machine that builds beside it may take many times that.
pub const START: Duration = Duration::from_secs(120);

/// A stop takes at most 15 s, but far longer on a starved machine.
pub const STOP: Duration = Duration::from_secs(60);

/// How long a node's graceful stop may take: tens of milliseconds, but far more on a loaded machine.
pub const END: Duration = Duration::from_secs(60);

/// The binary under test.
pub fn consigner() -> Command {
    Command::new(env!("CARGO_BIN_EXE_consigner"))
}

/// A first port above which all ports of a cluster are free now.
pub fn free_base_port(nodes: u16) -> u16 {
    // Tests of one process run in parallel, and a port is free again between the check and the start, so no two tests
    // check the same ports.
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = u16::try_from(std::process::id() % 90).unwrap();
    loop {
        // Below the ephemeral port range, and below the ports of the test databases, which start from the same process.
        let base = 10_000 + (first + TAKEN.fetch_add(1, Ordering::Relaxed)) % 116 * 100;
        let ports = (0..nodes).flat_map(|node| (0..3).map(move |offset| base + node * 10 + offset));
        let taken: Result<Vec<TcpListener>, _> = ports.map(|port| TcpListener::bind(("127.0.0.1", port))).collect();
        if taken.is_ok() {
            return base;
        }
    }
}

/// A running `consigner dev`; killed if the test forgets it.
pub struct Dev {
    child: Child,
    lines: Receiver<String>,
    /// Everything it printed so far.
    pub printed: Vec<String>,
    dir: PathBuf,
    /// Read at its start; removed with it.
    _overlay: tempfile::NamedTempFile,
}

/// Settings for every node, so that the machine's state does not affect a test. The disk thresholds are raised from 80
/// % and 95 %. Requests wait out a spurious election instead of getting 503 after 2 s, but for less than the 6 s
/// timeout of the clients here.
pub const TEST_OVERLAY: &str = "disk: {warn-percent: 98, stop-percent: 99}\nraft: {leader-wait: 5s}\n";

/// The arguments, with [`TEST_OVERLAY`] added to their configuration overlay.
fn patient(arguments: &[&str]) -> (Vec<String>, tempfile::NamedTempFile) {
    let mut all: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
    let flag = all.iter().position(|text| text == "--config-overlay");
    let own = flag.map_or_else(String::new, |at| {
        all.remove(at);
        std::fs::read_to_string(all.remove(at)).unwrap()
    });
    assert!(!own.lines().any(|line| line.starts_with("disk:") || line.starts_with("raft:")), "twice: {own}");
    // Nothing can be appended to the empty document `{}`.
    let own = if own.trim() == "{}" { "" } else { &own };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{own}\n{TEST_OVERLAY}")).unwrap();
    all.extend(["--config-overlay".to_owned(), file.path().to_str().unwrap().to_owned()]);
    (all, file)
}

impl Dev {
    pub fn start(dir: &Path, arguments: &[&str]) -> Self {
        Self::start_in(dir, arguments, &[])
    }

    /// With variables for the nodes.
    pub fn start_in(dir: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let (arguments, overlay) = patient(arguments);
        let mut command = consigner();
        command.envs(variables.iter().copied());
        command.arg("dev").arg("--dir").arg(dir).args(arguments).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let stdout = child.stdout.take().unwrap();
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines, printed: Vec::new(), dir: dir.to_owned(), _overlay: overlay }
    }

    /// Waits for the first line that begins with `ready`.
    pub fn until_ready(&mut self) {
        let until = Instant::now() + START;
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.printed.push(line);
                    if self.printed.last().unwrap().starts_with("ready") {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    panic!("not ready; printed: {:#?}", self.printed)
                }
            }
        }
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        consigner_devnet::dev::signal_pid(self.child.id(), signal);
    }

    /// Prints its output and its nodes' logs, for a test that failed.
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn tell(&mut self) {
        self.printed.extend(self.lines.try_iter());
        eprintln!("dev printed: {:#?}", self.printed);
        for node in 1..=7 {
            if let Ok(log) = std::fs::read_to_string(self.dir.join(format!("node{node}/log"))) {
                let lines: Vec<&str> = log.lines().collect();
                // openraft repeats itself while nodes are slow, so the program's own lines come first.
                let own = lines.iter().filter(|line| !line.contains(" openraft::"));
                eprintln!("the log of node {node} without openraft:\n{}", own.copied().collect::<Vec<_>>().join("\n"));
                let tail = &lines[lines.len().saturating_sub(20)..];
                eprintln!("the end of the log of node {node}:\n{}", tail.join("\n"));
            }
        }
    }

    /// Whether it has ended.
    pub fn is_over(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits for its end.
    pub fn ended(&mut self, deadline: Duration) -> ExitStatus {
        let status = eventually("the end of dev", deadline, || self.child.try_wait().unwrap());
        self.printed.extend(self.lines.iter());
        status
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.tell();
        }
        // The nodes stop with their supervisor.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Polls until `look` returns a value.
#[expect(clippy::disallowed_methods, reason = "the pause between two looks at a condition, in a plain thread")]
pub fn eventually<T>(what: &str, deadline: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + deadline;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < until, "{what} did not happen within {deadline:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Like [`eventually`], for async conditions.
pub async fn until(what: &str, deadline: Duration, mut look: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !look().await {
        assert!(begun.elapsed() < deadline, "{what}: not within {deadline:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Signs or is refused; retries while the cluster is unavailable or the machine too slow.
pub async fn patiently(client: &ClusterClient, duty: &Duty) -> Signed {
    let until = Instant::now() + START;
    loop {
        match sign(client, duty).await {
            Ok(Signed::Other(http::StatusCode::SERVICE_UNAVAILABLE, _)) | Err(_) if Instant::now() < until => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            answer => return answer.unwrap(),
        }
    }
}

/// Whether a process is there (a zombie is not).
pub fn alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| stat.rsplit(')').next().is_some_and(|rest| !rest.trim_start().starts_with('Z')))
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
    let vote = Vote { slot: chain.first_slot(target), source: target - 1, target, head };
    Duty { public_key: key, body: chain.attestation(&vote) }
}

/// Runs a command to its end; its exit code, stdout, stderr.
pub fn output(arguments: &[&str]) -> (i32, String, String) {
    let output = consigner().args(arguments).output().unwrap();
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}
