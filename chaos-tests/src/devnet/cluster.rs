//! The nodes as `consigner init` writes them, each in a network namespace, and the operator's
//! commands for them. A node goes by the number of its machine, which is also the first id there.

use super::import_relay::{ImportRelay, ImportStep};
use super::machines::{SPARE, machine_dir};
use super::role::Role;
use super::{Error, Options};
use crate::fleet::process::signal;
use crate::fleet::write_interop_keys;
use crate::namespaces::network::{self, CLIENTS};
use crate::namespaces::process::{run_step, spawn};
use consigner_testkit::init::{IMPORT, Operator};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::watch;

/// Twice what the manual promises.
const STOP_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub(super) struct Leader {
    pub node: u64,
    pub term: u64,
}

pub(super) struct Cluster {
    /// The operator's working directory. `init` writes `cluster` in it.
    dir: PathBuf,
    /// The operator's binary.
    binary: PathBuf,
    operator: Operator,
    pub uses_threshold: bool,
    /// The id of each member.
    ids: BTreeMap<u64, u64>,
    last_id: u64,
    /// The binary that each node starts next.
    installed: BTreeMap<u64, PathBuf>,
    processes: BTreeMap<u64, Child>,
    pids: watch::Sender<BTreeMap<u64, u32>>,
    /// The names of the validator clients, with commas between them.
    clients: String,
}

impl Cluster {
    pub fn new(options: &Options, dir: &Path) -> Self {
        let clients: Vec<_> = options.roles().iter().copied().map(Role::name).collect();
        let size = if options.uses_threshold { 4 } else { 3 };
        Self {
            dir: dir.to_owned(),
            binary: options.binary.clone(),
            operator: Operator::new(&options.binary, dir),
            uses_threshold: options.uses_threshold,
            ids: (1..=size).map(|node| (node, node)).collect(),
            last_id: size,
            installed: (1..=size)
                .map(|node| (node, options.upgrade_from.clone()))
                .collect(),
            processes: BTreeMap::new(),
            pids: watch::Sender::default(),
            clients: clients.join(","),
        }
    }

    pub fn nodes(&self) -> Vec<u64> {
        self.ids.keys().copied().collect()
    }

    pub fn addresses(&self) -> Vec<String> {
        self.ids.keys().copied().map(network::address).collect()
    }

    pub fn id(&self, node: u64) -> u64 {
        self.ids[&node]
    }

    /// Runs `init` for this chain, with further `flags`.
    pub async fn init(
        &self,
        network_file: &str,
        genesis_time: u64,
        validators_root: &str,
        flags: &str,
    ) -> io::Result<()> {
        let chain = self
            .operator
            .write_network(network_file, genesis_time, validators_root)?;
        let flags = format!(
            "{chain} --client {} --metrics-from {} {flags}",
            self.clients,
            network::address(CLIENTS)
        );
        let mut init = self.operator.init(&self.addresses(), &flags);
        init.args(self.uses_threshold.then_some("--threshold"));
        run_step(init).await
    }

    /// Adds `settings` for all nodes.
    pub async fn configure(&self, settings: &str) -> io::Result<()> {
        run_step(self.operator.configure(settings)?).await
    }

    /// Starts the nodes, and forms the cluster.
    pub async fn form(&mut self) -> io::Result<()> {
        for node in self.nodes() {
            self.start(node)?;
        }
        run_step(self.operator.form()).await
    }

    /// Imports the keys of the first so many validators.
    pub async fn import(&self, validators: u64) -> io::Result<()> {
        write_interop_keys(&self.operator, validators)?;
        if self.uses_threshold {
            // Only the first import can leave shares of keys that the log does not know.
            self.kill_import(ImportStep::BeforeRecord).await?;
        }
        self.operate(IMPORT).await
    }

    /// Starts an import of fresh shares, and kills it at this step.
    pub async fn kill_import(&self, step: ImportStep) -> io::Result<()> {
        let mut relay = ImportRelay::start(&self.dir, &self.ids, step).await?;
        let mut command = self.consigner(&format!("{IMPORT} --fresh-shares {}", relay.flags));
        let mut import = spawn(&mut command, &self.dir.join("killed-import.log"))?;

        tokio::select! {
            () = relay.until_reached() => import.kill().await,
            status = import.wait() => Err(io::Error::other(format!(
                "the import ended with {} before it could be killed {step}; see killed-import.log",
                status?
            ))),
        }
    }

    /// Makes a member of an empty machine, optionally in place of the one with this id.
    pub async fn join(&mut self, node: u64, replaced_id: Option<u64>) -> io::Result<()> {
        self.last_id += 1;
        let id = self.last_id;
        let address = network::address(node);
        let (init, change) = match replaced_id {
            Some(old) => (
                format!("init node {address} --replaces {old}"),
                format!("cluster replace --id {old} --with {id}"),
            ),
            None => (
                format!("init node {address}"),
                format!("cluster add --id {id}"),
            ),
        };

        self.operate(&init).await?;
        self.operate(&format!(
            "cluster join-token --id {id} --to cluster/node{id}/join-token"
        ))
        .await?;

        self.ids.insert(node, id);
        self.install(node);
        self.start(node)?;
        self.operate(&format!("{change} --peer-addr {address}:9001 --wait 2min"))
            .await
    }

    /// Kills a node, and erases its disk.
    pub async fn wipe(&mut self, node: u64) -> Result<(), Error> {
        if let Some(mut process) = self.processes.remove(&node) {
            process.kill().await?;
        }
        self.ids.remove(&node);
        Ok(std::fs::remove_dir_all(
            machine_dir(&self.dir, node).join("data"),
        )?)
    }

    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// A command of the operator's binary. No argument may contain a space.
    pub fn consigner(&self, arguments: &str) -> Command {
        let mut command = Command::from(self.operator.command(arguments));
        command.kill_on_drop(true);
        command
    }

    /// Runs a command on the cluster that must succeed.
    pub async fn operate(&self, arguments: &str) -> io::Result<()> {
        run_step(self.operator.on_cluster(arguments)).await
    }

    /// Runs `cluster status`, whose exit code is part of its answer.
    pub async fn status(&self, flags: &[&str]) -> io::Result<Output> {
        self.consigner("cluster status --dir cluster")
            .args(flags)
            .output()
            .await
    }

    pub async fn leader(&self) -> Result<Leader, Error> {
        let output = self.status(&["--json"]).await?;
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();

        let mut nodes = status["nodes"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|node| &node["status"]);
        let leader = nodes.find(|node| node["role"] == "leader");
        let leader = leader.and_then(|node| {
            Some(Leader {
                node: *self.ids.iter().find(|(_, id)| node["id"] == **id)?.0,
                term: node["term"].as_u64()?,
            })
        });
        leader.ok_or_else(|| {
            Error::Failed(format!(
                "no node leads: {}",
                String::from_utf8_lossy(&output.stderr)
            ))
        })
    }

    /// Installs the operator's binary for the node's next start.
    pub fn install(&mut self, node: u64) {
        self.installed.insert(node, self.binary.clone());
    }

    pub fn start(&mut self, node: u64) -> io::Result<()> {
        let machine = machine_dir(&self.dir, node);
        let mut command = network::inside(&machine);
        command.arg(&self.installed[&node]).arg("run");
        command
            .arg("--config")
            .arg(self.operator.node_config(self.id(node)));
        // The machines share a file system, so they cannot all use /var/lib/consigner.
        command.arg("--node-data-dir").arg(machine.join("data"));
        if self.installed[&node] != self.binary {
            // `init` writes `@policy` here, which earlier releases take for a name.
            command.args(["--api-clients", &self.clients]);
        }

        let process = spawn(&mut command, &self.dir.join(format!("node{node}.log")))?;
        self.pids
            .send_modify(|pids| pids.extend(process.id().map(|pid| (node, pid))));
        self.processes.insert(node, process);
        Ok(())
    }

    pub fn start_sidecar(&self, role: Role, uses_balancer: bool) -> io::Result<Child> {
        let hosts = if uses_balancer {
            vec!["localhost".to_owned()]
        } else {
            self.addresses()
        };
        let endpoints: Vec<String> = hosts
            .iter()
            .map(|host| format!("https://{host}:9000"))
            .collect();
        let files = format!("cluster/clients/{}", role.name());

        let mut sidecar = self.consigner(&format!(
            "connect --endpoint {} --ca {files}/ca.pem --cert {files}/cert.pem --key {files}/key.pem",
            endpoints.join(",")
        ));
        sidecar.args(["--listen", role.sidecar_address()]);
        sidecar.args(["--metrics-listen", role.sidecar_metrics_address()]);

        let log = self.dir.join(format!("sidecar-{}.log", role.name()));
        spawn(&mut sidecar, &log)
    }

    /// Signals these nodes at the same moment, and waits for their end.
    pub async fn end(&mut self, nodes: &[u64], signal_kind: Signal) -> Result<(), Error> {
        let ending: Vec<_> = self
            .processes
            .extract_if(.., |node, _| nodes.contains(node))
            .collect();
        for (node, process) in &ending {
            let signalled = signal(process.id().unwrap_or_default(), &self.dir, signal_kind);
            signalled.map_err(|_| Error::Failed(format!("node {node} exited unexpectedly")))?;
        }

        for (node, mut process) in ending {
            let too_slow = |_| {
                Error::Failed(format!(
                    "node {node} still runs {STOP_MAX:?} after {signal_kind:?}"
                ))
            };
            let status = tokio::time::timeout(STOP_MAX, process.wait())
                .await
                .map_err(too_slow)??;
            if signal_kind == Signal::TERM && !status.success() {
                return Err(Error::Failed(format!(
                    "node {node} did not stop cleanly: {status}"
                )));
            }
        }
        Ok(())
    }

    /// The keyholder that this node has connected to last.
    pub fn keyholder(&self, node: u64) -> Result<u32, Error> {
        let log = std::fs::read_to_string(self.dir.join(format!("node{node}.log")))?;
        let connected = log
            .lines()
            .rfind(|line| line.contains("keyholder connected"));
        let mut words = connected.unwrap_or_default().split_whitespace();
        words
            .find_map(|word| word.strip_prefix("pid=")?.parse().ok())
            .ok_or_else(|| Error::Failed(format!("node {node} has logged no keyholder")))
    }

    /// The process that each node started last.
    pub fn pids(&self) -> watch::Receiver<BTreeMap<u64, u32>> {
        self.pids.subscribe()
    }

    pub fn data_dirs(&self) -> BTreeMap<u64, PathBuf> {
        (1..=SPARE)
            .map(|node| (node, machine_dir(&self.dir, node).join("data")))
            .collect()
    }
}
