//! The commands with which an operator writes a fleet's directory and forms its cluster.

use super::node_config::Host;
use super::{Fleet, FleetError, NodeConfig, Setup, interop_key_files, network, system};
use crate::cli::{Cli, CommandOutput};
use crate::perimeter::credentials::{ADMIN, CLIENT, lay};
use std::path::Path;

/// Writes the directory `cluster` below `home`, for nodes on these hosts.
pub(super) async fn init(
    binary: &Path,
    home: &Path,
    setup: &Setup,
    hosts: &[Host],
    genesis_time: u64,
) -> Result<(), FleetError> {
    lay(home, &[("network.yaml".to_owned(), network::file())])?;
    let dir = home.join(super::CLUSTER_DIR);
    let cli = Cli::new(binary, &dir);

    // For whole keys, `init` takes only an odd number of hosts.
    let is_one_too_many = !setup.has_shares && hosts.len().is_multiple_of(2);
    let (first, last) = hosts.split_at(hosts.len() - usize::from(is_one_too_many));
    let hosts: Vec<String> = first.iter().map(Host::for_init).collect();
    let mut flags = vec![
        format!("--to={}", dir.display()),
        format!("--host={}", hosts.join(",")),
        format!("--network={}", home.join("network.yaml").display()),
        format!("--genesis-time={genesis_time}"),
        format!(
            "--genesis-validators-root={}",
            network::GENESIS_VALIDATORS_ROOT
        ),
        format!("--client={CLIENT}"),
        format!("--admin={ADMIN}"),
    ];
    flags.extend((!setup.mode.has_policy).then(|| "--no-policy".to_owned()));
    flags.extend(setup.has_shares.then(|| "--threshold".to_owned()));

    let arguments: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = cli.plainly(&[&["init"], &arguments[..]].concat()).await;
    succeeded(&["init"], output)?;

    for host in last {
        let command = ["init", "node"];
        succeeded(&command, cli.run(&command, &[&host.for_init()]).await)?;
    }
    Ok(())
}

impl Fleet {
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
        lay(
            &self.dir,
            &[("shared.yaml".to_owned(), self.setup.shared_yaml())],
        )?;
        self.operate(&["init", "update"], &[]).await.map(drop)
    }

    /// Forms the cluster of the running founders, checks their mode, and imports the keys.
    ///
    /// The keys come without a history, so they sign only [after their floor](Self::until_floors_pass).
    pub async fn form(&self) -> Result<(), FleetError> {
        self.operate(&["cluster", "init"], &["--wait", "3m"])
            .await?;
        self.until_ready(&self.founders()).await?;
        self.check_mode(&self.founders()).await?;

        if self.setup.validators == 0 {
            return Ok(());
        }
        lay(
            self.home(),
            &Vec::from_iter(interop_key_files(self.setup.validators)),
        )?;
        let keys = format!("--web3signer-config={}", self.home().join("keys").display());
        // An election on a starved machine fails an import, which may be repeated.
        let import = || async {
            let output = self.operate(&["keys", "import"], &[&keys]).await;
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
