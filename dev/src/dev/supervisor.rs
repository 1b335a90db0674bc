//! Keeps the nodes running, lists them in `cluster.json`, and stops them together.

use super::child::{NodeProcess, last_log_line};
use super::layout::Layout;
use crate::deployment::{Deployment, NodeEntry};
use crate::processes::own_binary;
use consigner_base::error::{Context as _, Result};
use parking_lot::Mutex;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Delay before a dead node is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// How long to wait before killing a node. It lies between the 10 s that a node has to shut down
/// and the 15 s that the supervisor has in total.
const STOP_TIMEOUT: Duration = Duration::from_secs(12);

/// The running nodes.
pub struct Supervisor {
    shared: Arc<Shared>,
    /// For each node ID, the token that stops the node when cancelled.
    stop_tokens: BTreeMap<u64, CancellationToken>,
    tasks: JoinSet<()>,
}

/// The `consigner` that the nodes run.
#[derive(Clone)]
pub enum Program {
    Own,
    Other(PathBuf),
}

impl Program {
    pub fn path(&self) -> PathBuf {
        match self {
            Self::Own => own_binary(),
            Self::Other(path) => path.clone(),
        }
    }
}

struct Shared {
    program: Program,
    say: fn(&str),
    layout: Layout,
    deployment: Mutex<Deployment>,
    restarts: tokio::sync::Mutex<()>,
}

impl Supervisor {
    /// Starts every node of the deployment and writes `cluster.json`. Leaves nothing running on
    /// error.
    pub fn start(
        program: Program,
        layout: Layout,
        mut deployment: Deployment,
        say: fn(&str),
    ) -> Result<Self> {
        let mut started = Vec::new();
        for node in &mut deployment.nodes {
            let process = NodeProcess::start(&program.path(), &layout, node.id)
                .with_context(|| format!("node {} cannot be started", node.id))?;
            node.pid = process.pid;
            started.push((node.id, process));
        }
        deployment.write(&layout.dir)?;

        let shared = Arc::new(Shared {
            program,
            say,
            layout,
            deployment: Mutex::new(deployment),
            restarts: tokio::sync::Mutex::default(),
        });
        let stop_tokens: BTreeMap<_, _> = started
            .iter()
            .map(|(id, _)| (*id, CancellationToken::new()))
            .collect();
        let tasks = started
            .into_iter()
            .map(|(id, process)| supervise(shared.clone(), id, process, stop_tokens[&id].clone()));
        let tasks = tasks.collect();

        Ok(Self {
            shared,
            stop_tokens,
            tasks,
        })
    }

    /// The current nodes and their process ids.
    #[must_use]
    pub fn deployment(&self) -> Deployment {
        self.shared.deployment.lock().clone()
    }

    /// No node is restarted while this is locked.
    pub fn restarts(&self) -> &tokio::sync::Mutex<()> {
        &self.shared.restarts
    }

    /// Stops one node permanently and removes it from `cluster.json`.
    pub fn remove(&self, id: u64) {
        self.shared
            .update_nodes(|nodes| nodes.retain(|node| node.id != id));
        if let Some(stop) = self.stop_tokens.get(&id) {
            stop.cancel();
        }
    }

    /// Stops all nodes in parallel; returns when the last one is gone.
    pub async fn stop(mut self) {
        self.stop_tokens
            .values()
            .for_each(CancellationToken::cancel);
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Supervises one node until it is stopped.
async fn supervise(
    shared: Arc<Shared>,
    id: u64,
    mut process: NodeProcess,
    stop_token: CancellationToken,
) {
    let say = shared.say;
    loop {
        let exit = tokio::select! {
            exit = process.wait() => exit,
            () = stop_token.cancelled() => return stop_node(id, process, say).await,
        };
        say(&format!(
            "node {id} (pid {}) ended: {}",
            process.pid,
            describe_exit(&shared.layout, id, exit)
        ));

        process = loop {
            tokio::select! {
                () = shared.until_restart_is_due() => {}
                () = stop_token.cancelled() => return,
            }
            match NodeProcess::start(&shared.program.path(), &shared.layout, id) {
                Ok(process) => break process,
                Err(error) => say(&format!("node {id} cannot be started: {error}")),
            }
        };

        say(&format!("node {id} runs again, pid {}", process.pid));
        shared.update_nodes(|nodes| {
            nodes
                .iter_mut()
                .filter(|node| node.id == id)
                .for_each(|node| node.pid = process.pid)
        });
    }
}

/// Describes how a node exited. For a non-zero exit code, adds the last log line, where the node
/// logged the reason.
fn describe_exit(layout: &Layout, id: u64, exit: std::io::Result<ExitStatus>) -> String {
    match exit {
        Ok(status) if status.code().is_some_and(|code| code != 0) => {
            let last_line = last_log_line(layout, id)
                .map(|last_line| format!(", its log ends with: {last_line}"));
            format!("{status}{}", last_line.unwrap_or_default())
        }
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    }
}

async fn stop_node(id: u64, mut process: NodeProcess, say: fn(&str)) {
    process.signal(Signal::TERM);
    if tokio::time::timeout(STOP_TIMEOUT, process.wait())
        .await
        .is_err()
    {
        say(&format!(
            "node {id} did not stop within {} s; killing it",
            STOP_TIMEOUT.as_secs()
        ));
        process.signal(Signal::KILL);
        let _reaped = process.wait().await;
    }
}

impl Shared {
    async fn until_restart_is_due(&self) {
        tokio::time::sleep(RESTART_PAUSE).await;
        drop(self.restarts.lock().await);
    }

    /// Changes the list of nodes and rewrites `cluster.json`.
    fn update_nodes(&self, change: impl FnOnce(&mut Vec<NodeEntry>)) {
        let mut deployment = self.deployment.lock();
        change(&mut deployment.nodes);
        // Under the lock, so that the file never goes back to an older list.
        if let Err(error) = deployment.write(&self.layout.dir) {
            (self.say)(&error.to_string());
        }
    }
}
