//! What a run works with, and its orders to the cluster.

use crate::remote::Login;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::ClusterClient;
use consigner_directory::batch;
use consigner_directory::goal::Goal;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;
use zeroize::Zeroizing;

pub(crate) const JOIN_TOKEN: &str = "join-token";

/// How a run reaches the machines and the cluster.
pub struct Tools {
    pub login: Login,
    pub client: ClusterClient,
    /// This program. Its own commands change the members and repair the keys, with all their checks.
    pub program: PathBuf,
    pub repair_flags: Vec<OsString>,
    /// How long a node may take to serve.
    pub wait: Duration,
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

    /// The file also tells `init update --cancel` that the node may have joined.
    pub(crate) async fn make_token(&self, goal: &Goal, id: u64) -> Result<Zeroizing<Vec<u8>>> {
        let file = goal.dir.join(format!("node{id}/{JOIN_TOKEN}"));
        if file.exists() {
            std::fs::remove_file(&file)?;
        }
        let flags = ["--to".into(), file.clone().into()];
        if let Err(error) = self
            .order(goal, &format!("cluster join-token --id {id}"), &flags)
            .await
        {
            bail!("{error}. If that id is used up, run `consigner init node HOST --replaces {id}`");
        }
        batch::read_bytes(&file)
    }

    pub(crate) async fn admit(&self, goal: &Goal, id: u64, verb: &str) -> Result<()> {
        let peer = &goal.node(id).context("no such node")?.peer_addr;
        let wait = self.wait.as_secs();
        let line = format!("cluster {verb} --peer-addr {peer} --wait {wait}s");
        if let Err(error) = self.order(goal, &line, &[]).await {
            let host = goal.host_of(id);
            bail!("{error}. See `journalctl -u consigner` on {host}; the others must reach {peer}");
        }
        Ok(())
    }

    /// Standard output is kept for the plan and the result.
    pub(crate) async fn order(&self, goal: &Goal, line: &str, flags: &[OsString]) -> Result<()> {
        let mut command = self.command(goal, line);
        if !command
            .args(flags)
            .stdout(std::io::stderr())
            .status()
            .await?
            .success()
        {
            bail!(
                "`consigner {}` has failed for the reason above",
                line.trim()
            );
        }
        Ok(())
    }

    /// In one step, because two voters survive no failure.
    pub(crate) async fn promote(&self, goal: &Goal, ids: &[u64]) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(ids.iter().map(u64::to_string)).join(",");
        self.order(goal, &format!("cluster promote --id {ids}"), &[])
            .await
    }
}
