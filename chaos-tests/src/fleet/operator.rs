//! The commands with which an operator writes a fleet's directory and forms its cluster.

use super::node_config::Host;
use super::{
    CONFIG_FILE, Fleet, FleetError, NodeConfig, Setup, network, system, write_interop_keys,
};
use crate::cli::{Cli, CommandOutput, ended};
use crate::perimeter::credentials::{ADMIN, CLIENT};
use consigner_testkit::init::{IMPORT, Operator};

/// The configuration of a development node, beside the one that `init` writes.
pub(super) const DEV_CONFIG_FILE: &str = "development.yaml";

/// Only a file that begins like those of `consigner dev` makes a development node.
const DEV_HEADER: &str =
    "# Written by `consigner dev` at every start; change it with --config-overlay instead.\n";

/// Writes the cluster's directory, for nodes on these hosts.
pub(super) async fn init(
    operator: &Operator,
    setup: &Setup,
    hosts: &[Host],
    genesis_time: u64,
) -> Result<(), FleetError> {
    let network = operator
        .write_network(
            &network::file(setup.timing),
            genesis_time,
            network::GENESIS_VALIDATORS_ROOT,
        )
        .map_err(system("the network's file"))?;
    let mut flags = format!("{network} --client {CLIENT} --admin {ADMIN}");
    if !setup.mode.has_policy {
        flags += " --no-policy";
    }
    if setup.has_shares {
        flags += " --threshold";
    }

    // For whole keys, `init` takes only an odd number of hosts.
    let is_one_too_many = !setup.has_shares && hosts.len().is_multiple_of(2);
    let hosts: Vec<String> = hosts.iter().map(Host::for_init).collect();
    let (first, last) = hosts.split_at(hosts.len() - usize::from(is_one_too_many));
    succeeded(&["init"], ended(operator.init(first, &flags)).await)?;

    for host in last {
        let command = operator.on_cluster(&format!("init node {host}"));
        succeeded(&["init", "node"], ended(command).await)?;
    }
    Ok(())
}

impl Fleet {
    pub(super) fn steps(&self) -> Operator {
        Operator::new(&self.binary, self.home())
    }

    /// Runs a command that must succeed, with `--dir`.
    pub async fn operate(
        &self,
        command: &[&str],
        flags: &[&str],
    ) -> Result<CommandOutput, FleetError> {
        let output = Cli::new(&self.binary, &self.dir).run(command, flags).await;
        succeeded(command, output)
    }

    /// Rewrites the nodes' files for a changed setup. A node reads them at its next start.
    pub async fn reconfigure(
        &mut self,
        change: impl FnOnce(Setup) -> Setup,
    ) -> Result<(), FleetError> {
        self.setup = change(self.setup.clone());
        self.update().await
    }

    pub(super) async fn update(&self) -> Result<(), FleetError> {
        let update = self.steps().configure(&self.setup.shared_yaml());
        let update = update.map_err(system("the settings"))?;
        succeeded(&["init", "update"], ended(update).await)?;

        if self.setup.is_development {
            self.write_dev_configs()
                .map_err(system("a development node's file"))?;
        }
        Ok(())
    }

    /// Writes copies, because `init update` refuses a file of its own that was edited.
    fn write_dev_configs(&self) -> std::io::Result<()> {
        for id in self.founders() {
            let NodeConfig { file, dir, .. } = self.node_config(id);
            let text = std::fs::read_to_string(dir.join(CONFIG_FILE))?;
            std::fs::write(file, format!("{DEV_HEADER}{text}"))?;
        }
        Ok(())
    }

    /// Forms the cluster of the running founders, checks their mode, and imports the keys.
    ///
    /// The keys come without a history, so they sign only [after their floor](Self::until_floors_pass).
    pub async fn form(&self) -> Result<(), FleetError> {
        succeeded(&["cluster", "init"], ended(self.steps().form()).await)?;
        self.until_ready(&self.founders()).await?;
        self.check_mode(&self.founders()).await?;

        if self.setup.validators == 0 {
            return Ok(());
        }
        write_interop_keys(&self.steps(), self.setup.validators)
            .map_err(system("the key files"))?;
        // An election on a starved machine fails an import, which may be repeated.
        let import = || async {
            let output = succeeded(&[IMPORT], ended(self.steps().on_cluster(IMPORT)).await);
            output.map(drop).map_err(|error| error.to_string())
        };
        self.until("the import of the keys", import).await
    }

    /// Lets the validator client sign exits and deposits, which the policy of `init` lets nobody.
    pub async fn allow_exits(&self) -> Result<(), FleetError> {
        let grant = format!("--grant={CLIENT}=exits");
        self.operate(&["policy", "apply"], &[&grant])
            .await
            .map(drop)
    }

    /// Writes the folder of a node for the spare machine `id`.
    pub async fn init_node(
        &self,
        id: u64,
        replaces: Option<u64>,
    ) -> Result<NodeConfig, FleetError> {
        let config = self.node_config(id);
        let mut flags = vec![self.hosts[id as usize - 1].for_init(), format!("--id={id}")];
        flags.extend(replaces.map(|old| format!("--replaces={old}")));

        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        self.operate(&["init", "node"], &flags).await?;
        Ok(config)
    }

    /// Writes the directory of a new cluster whose only node runs on the spare machine `id`. The
    /// lost cluster's nodes have lower ids.
    pub async fn init_restore(&self, id: u64) -> Result<NodeConfig, FleetError> {
        let config = self.init_node(id, None).await?;
        let lost: Vec<String> = (1..id).map(|id| id.to_string()).collect();
        self.operate(&["init", "update"], &["--remove", &lost.join(",")])
            .await?;

        let restored = self.home().join("restored");
        let to = format!("--to={}", restored.display());
        self.operate(&["init", "restore"], &[&to]).await?;

        let dir = restored.join(format!("node{id}"));
        Ok(NodeConfig {
            file: dir.join(super::CONFIG_FILE),
            dir,
            ..config
        })
    }
}

fn succeeded(
    command: &[&str],
    output: std::io::Result<CommandOutput>,
) -> Result<CommandOutput, FleetError> {
    let command = command.join(" ");
    let output = output.map_err(system(&command))?;
    if output.code == Some(0) {
        Ok(output)
    } else {
        Err(FleetError::Command { command, output })
    }
}
