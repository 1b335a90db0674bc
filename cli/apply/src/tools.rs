//! What a run works with.

use crate::goal::Goal;
use crate::remote::Login;
use consigner_client::ClusterClient;
use consigner_safety::clock::SlotClock;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;

/// How a run reaches the machines and the cluster.
pub struct Tools {
    pub login: Login,
    pub client: ClusterClient,
    /// This program. Its own commands change the members and repair the keys, with all their checks.
    pub program: PathBuf,
    pub repair_flags: Vec<OsString>,
    /// How long a node may take to serve.
    pub wait: Duration,
    pub clock: Option<SlotClock>,
}

impl Tools {
    /// A command of this program for the directory's cluster. No word of `line` holds a space.
    pub(crate) fn command(&self, goal: &Goal, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(line.split_whitespace())
            .arg("--dir")
            .arg(&goal.dir);
        command.kill_on_drop(true);
        command
    }
}
