//! One machine of a run: a network namespace, a small disk, a clock, and the node that runs on it.

use super::Options;
use crate::fleet::{disk, process};
use crate::namespaces::network::{self, PEER_PORTS};
use crate::namespaces::process::{run, spawn};
use crate::namespaces::switches::{Switch, Switches};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

const END_MAX: Duration = Duration::from_secs(30);

/// Few enough to be exhausted in a second or two.
pub(super) const CONNECTIONS_MAX: usize = 512;

pub(super) struct Machine {
    pub number: u64,
    pub dir: PathBuf,
    /// The id of its node. A machine that is erased comes back under a new one.
    pub node: u64,
    pub peer_port: u16,
    pub is_frozen: bool,
    /// Its clock or disk misbehaves until it is healed.
    pub is_impaired: bool,
    /// Its disk is lost or rolled back, so its node must be replaced.
    pub is_ruined: bool,
    /// It got shares in the last import, and has not been erased since.
    pub has_shares: bool,
    cluster_id: String,
    binary: PathBuf,
    /// The file that `init` has written for this machine.
    pub config: PathBuf,
    uses_threshold: bool,
    /// The node, or the CRIU that restored it and waits for it.
    child: Option<Child>,
    pid: u32,
    switches: Switches,
}

impl Machine {
    pub async fn new(
        number: u64,
        home: &Path,
        config: PathBuf,
        options: &Options,
    ) -> io::Result<Self> {
        let dir = home.join(format!("node{number}"));
        fs::create_dir_all(dir.join("disk"))?;
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=256m,mode=700", "disk"])
            .arg(dir.join("disk")))
        .await?;

        let switches = Switches::create(&dir)?;

        Ok(Self {
            number,
            dir,
            node: 0,
            peer_port: PEER_PORTS.start,
            is_frozen: false,
            is_impaired: false,
            is_ruined: false,
            has_shares: false,
            cluster_id: String::new(),
            binary: options.binary.clone(),
            config,
            uses_threshold: options.uses_threshold,
            child: None,
            pid: 0,
            switches,
        })
    }

    /// A static binary ignores the preloaded library, and would never see a wrong clock or a
    /// failing fsync.
    pub async fn obeys_switches(&self) -> io::Result<bool> {
        run(self.consigner().arg("--version")).await?;
        self.switches.are_obeyed()
    }

    pub fn switch(&self, switch: Switch, value: i64) -> io::Result<()> {
        self.switches.set(switch, value)
    }

    pub fn url(&self) -> String {
        format!("https://{}:9000", network::address(self.number))
    }

    pub fn peer_addr(&self) -> String {
        format!("{}:{}", network::address(self.number), self.peer_port)
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("disk/data")
    }

    pub const fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub const fn is_healthy(&self) -> bool {
        self.runs() && !self.is_frozen && !self.is_impaired && !self.is_ruined
    }

    /// Whether the process has ended by itself since the last call.
    pub fn has_died(&mut self) -> bool {
        self.child
            .take_if(|child| !matches!(child.try_wait(), Ok(None)))
            .is_some()
    }

    /// The binary under test, run on this machine.
    pub fn consigner(&self) -> Command {
        let mut command = network::inside(&self.dir);
        // CRIU saves only a process that leads its session.
        command.args([
            "setsid",
            "env",
            "-i",
            "LD_PRELOAD=../preload.so",
            "CHAOS_SWITCHES=switches",
        ]);
        command.args(self.uses_threshold.then_some("CHAOS_CHILDREN=1"));
        command.args(self.variables());
        command.arg(&self.binary).current_dir(&self.dir);
        command
    }

    /// The settings that faults change, or that put the node on this machine's own disk.
    fn variables(&self) -> [String; 6] {
        [
            format!("CONSIGNER_NODE_ID={}", self.node),
            format!("CONSIGNER_NODE_DATA_DIR={}", self.data().display()),
            format!("CONSIGNER_CLUSTER_ID={}", self.cluster_id),
            format!(
                "CONSIGNER_CLUSTER_JOIN_TOKEN_FILE={}",
                self.join_token().display()
            ),
            format!("CONSIGNER_PEER_LISTEN={}", self.peer_addr()),
            format!("CONSIGNER_PEER_ADVERTISE={}", self.peer_addr()),
        ]
    }

    pub fn join_token(&self) -> PathBuf {
        self.dir.join("disk/join-token")
    }

    pub fn start(&mut self) -> io::Result<()> {
        let child = spawn(
            self.consigner().args(["run", "--config"]).arg(&self.config),
            &self.dir.join("log"),
        )?;
        self.pid = child.id().unwrap_or_default();
        self.child = Some(child);
        Ok(())
    }

    /// Signals the process at once, if there is one; the future waits for its end.
    pub fn end(&mut self, signal: Signal) -> impl Future<Output = io::Result<()>> + use<> {
        self.signal(signal);
        self.freeze(false);
        let child = self.child.take();
        let number = self.number;

        async move {
            let Some(mut child) = child else {
                return Ok(());
            };
            let late = |_| io::Error::other(format!("node {number} does not end on {signal:?}"));
            tokio::time::timeout(END_MAX, child.wait())
                .await
                .map_err(late)?
                .map(drop)
        }
    }

    /// Gives a process that may be ending the time to do so.
    pub async fn await_death(&mut self, within: Duration) {
        if let Some(child) = &mut self.child
            && tokio::time::timeout(within, child.wait()).await.is_ok()
        {
            self.child = None;
        }
    }

    pub fn freeze(&mut self, is_frozen: bool) {
        self.signal(if is_frozen {
            Signal::STOP
        } else {
            Signal::CONT
        });
        self.is_frozen = is_frozen;
    }

    fn signal(&self, signal: Signal) {
        let _gone = process::signal(self.pid, &self.config, signal);
    }

    /// The node's only child, unless it is just being replaced.
    pub fn keyholder(&self) -> Option<u32> {
        process::only_child(self.pid)
    }

    pub fn keyholder_obeys_switches(&self) -> bool {
        let maps = self
            .keyholder()
            .and_then(|pid| fs::read_to_string(format!("/proc/{pid}/maps")).ok());
        maps.is_some_and(|maps| maps.contains("preload.so"))
    }

    /// Fills the disk until `left` bytes are free.
    pub fn fill_disk(&self, left: u64) -> io::Result<()> {
        let stats = statvfs(self.dir.join("disk"))?;
        let junk = File::create(self.dir.join("disk/junk"))?;
        let mut bytes = (stats.f_bavail * stats.f_frsize).saturating_sub(left);

        // The node writes meanwhile.
        while bytes > 0 && fallocate(&junk, FallocateFlags::empty(), 0, bytes).is_err() {
            bytes = bytes.saturating_sub(1 << 16);
        }
        Ok(())
    }

    /// Thaws the process, resets the clock and clears the disk faults.
    pub fn heal(&mut self) -> io::Result<()> {
        for switch in [Switch::ClockOffset, Switch::FsyncFails, Switch::KillAtFsync] {
            self.switch(switch, 0)?;
        }
        fs::write(self.dir.join("disk/junk"), "")?;
        self.is_impaired = false;
        self.freeze(false);
        Ok(())
    }

    /// Kills the process and empties the disk.
    pub async fn erase(&mut self) -> io::Result<()> {
        self.end(Signal::KILL).await?;
        for entry in fs::read_dir(self.dir.join("disk"))? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)
            } else {
                fs::remove_file(path)
            }?;
        }
        self.is_ruined = false;
        self.has_shares = false;
        self.heal()
    }

    /// Erases the machine and assigns it a new node.
    pub async fn install(&mut self, node: u64, cluster_id: &str) -> io::Result<()> {
        (self.node, self.cluster_id) = (node, cluster_id.to_owned());
        self.erase().await
    }

    /// Snapshots the disk, and optionally the memory, while the node keeps running.
    pub async fn save(&mut self, with_memory: bool) -> io::Result<()> {
        let saved = self.dir.join("saved");
        disk::wipe(&saved)?;
        fs::create_dir(&saved)?;

        if with_memory {
            let flags = [
                "--leave-stopped",
                "--link-remap",
                "--tcp-established",
                "--skip-in-flight",
            ];
            run(self
                .criu("dump")
                .args(flags)
                .args(["--tree", &self.pid.to_string()]))
            .await?;
        }

        self.freeze(true);
        // Copies in another process, so that the clients are not blocked.
        run(Command::new("cp")
            .args(["-a", "disk/data", "log", "saved"])
            .current_dir(&self.dir))
        .await?;
        self.freeze(false);
        Ok(())
    }

    /// Rolls the disk of a dead node back to the snapshot. With its memory, the node then resumes
    /// from there.
    pub async fn put_back(&mut self, with_memory: bool) -> io::Result<()> {
        disk::wipe(&self.data())?;
        run(Command::new("cp")
            .args(["-a", "saved/data", "disk"])
            .current_dir(&self.dir))
        .await?;
        if !with_memory {
            return Ok(());
        }

        // CRIU refuses a file that has grown.
        fs::rename(
            self.dir.join("log"),
            self.dir.join(format!("log-before-revert-of-{}", self.node)),
        )?;
        fs::rename(self.dir.join("saved/log"), self.dir.join("log"))?;

        let log = self.dir.join("saved/criu.log");
        let restored = self.dir.join("saved/pid");
        self.child = Some(spawn(
            self.criu("restore")
                .args(["--tcp-close", "--pidfile"])
                .arg(&restored),
            &log,
        )?);

        while !restored.exists() {
            if self.has_died() && !restored.exists() {
                return Err(io::Error::other(format!(
                    "criu restore: {}",
                    fs::read_to_string(log)?
                )));
            }
            tokio::time::sleep(super::POLL).await;
        }
        Ok(())
    }

    fn criu(&self, action: &str) -> Command {
        let mut command = network::inside(&self.dir);
        command.args([
            "criu",
            action,
            "--network-lock",
            "skip",
            "--file-locks",
            "--ext-unix-sk",
            "--images-dir",
        ]);
        command.arg(self.dir.join("saved"));
        command
    }
}
