//! Starts the benchmark's own clusters.

use super::scratch::{Scratch, command, free_ports};
use super::slot::Cluster;
use crate::deployment::Deployment;
use crate::dev::{Layout, Plan, Program, Supervisor, check_imported};
use crate::faults::TIMEOUT;
use consigner_base::durable;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::time::{now_ms, now_secs};
use consigner_client::keys::{self, ImportTerms};
use consigner_client::{ClusterClient, retry};
use consigner_keys::development::interop_secret;
use consigner_node::config::tree::Tree;
use consigner_rules::Root;
use consigner_rules::command::Floor;
use rustix::process::Signal;
use std::time::Duration;
use tokio::process::Command;

const GENESIS_VALIDATORS_ROOT: Root = Root([0xbe; 32]);

/// The chain's age at the start. Its slot numbers are then as long as those of mainnet.
const AGE_SECONDS: u64 = 4 * 3_600;

/// Slots that run back to back would exceed the rate that `init` allows a client. The limiter still
/// counts every request.
const REQUESTS_PER_SECOND: &str = "1000000";

const KEYS_PER_IMPORT: usize = 500;

/// Where a cluster has its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    InNodes,
    InKeyholders,
    Shared,
}

/// The command that configures a cluster's nodes.
#[derive(Clone, Copy)]
pub enum Origin {
    Init,
    /// For a fair comparison with a running `consigner dev`.
    Dev,
}

/// A cluster to start.
#[derive(Clone)]
pub struct Temporary {
    /// The name of its directory.
    pub name: &'static str,
    pub program: Program,
    pub origin: Origin,
    pub nodes: u64,
    pub keys: Keys,
    pub validators: usize,
    pub connections: usize,
}

impl Temporary {
    /// Three nodes as this program's `init` writes them.
    pub fn new(validators: Option<usize>, connections: usize) -> Self {
        Self {
            name: "cluster",
            program: Program::Own,
            origin: Origin::Init,
            nodes: 3,
            keys: Keys::InKeyholders,
            validators: validators.unwrap_or(10_000).max(1),
            connections,
        }
    }

    /// Returns once the validators may sign.
    pub async fn start(&self, scratch: &mut Scratch, say: fn(&str)) -> Result<Cluster> {
        let layout = Layout::open(&scratch.path().join(self.name))?;
        say(&format!(
            "starting {} with {} validators in {}",
            self.program.path().display(),
            self.validators,
            layout.dir.display()
        ));

        let port = free_ports(u16::try_from(self.nodes)? * 10)?;
        match self.origin {
            Origin::Init => self.start_from_init(scratch, &layout, port, say).await,
            Origin::Dev => self.start_dev(scratch, &layout, port).await,
        }
    }

    async fn start_dev(
        &self,
        scratch: &mut Scratch,
        layout: &Layout,
        port: u16,
    ) -> Result<Cluster> {
        let mut dev = command(&self.program, "dev");
        dev.args(["--nodes", &self.nodes.to_string()]);
        dev.args(["--validators", &self.validators.to_string()]);
        dev.args(["--base-port", &port.to_string()]);
        dev.arg("--dir").arg(&layout.dir);
        dev.args(match self.keys {
            Keys::InNodes => None,
            Keys::InKeyholders => Some("--keyholder"),
            Keys::Shared => Some("--threshold"),
        });

        let dev = scratch.spawn(dev, Signal::TERM)?;
        dev.wait_until_ready(async |dev| {
            dev.output().lines().any(|line| line.starts_with("ready"))
        })
        .await?;
        Cluster::open_dev(&layout.dir, Some(self.validators), self.connections).await
    }

    /// Takes an operator's steps, so that whatever the program's `init` turns on is measured.
    async fn start_from_init(
        &self,
        scratch: &mut Scratch,
        layout: &Layout,
        port: u16,
        say: fn(&str),
    ) -> Result<Cluster> {
        let network = layout.dir.with_extension("yaml");
        durable::replace(&network, include_bytes!("network.yaml"), durable::PUBLIC)?;
        let plan = Plan {
            genesis_validators_root: Some(GENESIS_VALIDATORS_ROOT),
            threshold: self.keys == Keys::Shared,
            ..Plan::new(self.nodes, port, network.display().to_string())?
        };
        let genesis_time = now_secs() - AGE_SECONDS;
        scratch
            .run_tool(self.init_command(layout, &plan, genesis_time))
            .await?;
        (1..=self.nodes).try_for_each(|id| self.adapt_config(layout, id))?;

        let deployment = Deployment {
            nodes: layout.deployment(&plan).nodes,
            ca: layout.dir.join("admin/ca.pem"),
            client_cert: layout.dir.join("clients/validator/cert.pem"),
            client_key: layout.dir.join("clients/validator/key.pem"),
            admin_cert: layout.dir.join("admin/cert.pem"),
            admin_key: layout.dir.join("admin/key.pem"),
        };
        let admin = deployment.admin()?;
        let nodes = Supervisor::start(self.program.clone(), layout.clone(), deployment, say)?;
        scratch.adopt(nodes);

        let mut form = command(&self.program, "cluster");
        form.args(["init", "--wait", "60s", "--profile"]);
        form.arg(layout.dir.join("admin/profile.yaml"));
        scratch.run_tool(form).await?;
        self.import_keys(&admin).await?;

        let network = plan.chain()?.network().clone();
        let clock = network
            .with_genesis_time(genesis_time)
            .clock()
            .context("the chain has no clock")?;
        // The source of the first vote must be above the import's floor too.
        let first_epoch = Floor::covering(clock, now_ms()).map_or(0, |floor| floor.target) + 2;
        let wait_ms = clock.epoch_start_ms(first_epoch).saturating_sub(now_ms());
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;

        Cluster::open(
            &layout.dir,
            &plan,
            first_epoch,
            Some(self.validators),
            self.connections,
        )
        .await
    }

    fn init_command(&self, layout: &Layout, plan: &Plan, genesis_time: u64) -> Command {
        let hosts: Vec<_> = (1..=plan.nodes).map(|id| plan.api_addr(id)).collect();
        let mut init = command(&self.program, "init");
        init.arg("--to").arg(&layout.dir);
        init.args(["--host", &hosts.join(","), "--network", &plan.network]);
        init.args(["--genesis-time", &genesis_time.to_string()]);
        init.arg("--genesis-validators-root")
            .arg(GENESIS_VALIDATORS_ROOT.to_string());
        init.args(plan.threshold.then_some("--threshold"));
        init
    }

    /// Writes the configuration that a node runs with, from the one that `init` wrote.
    fn adapt_config(&self, layout: &Layout, id: u64) -> Result<()> {
        let file = layout.node(id).join("consigner.yaml");
        let text = std::fs::read_to_string(&file)
            .with_context(|| format!("{} cannot be read", file.display()))?;

        let mut config = Tree::parse(&text).map_err(|error| Error::new(error.what))?;
        config.set(
            "limits.identity.per-second",
            Tree::text(REQUESTS_PER_SECOND),
        );
        if self.keys == Keys::InNodes {
            config.set("keys.keyholder", Tree::map());
        }

        let text = serde_saphyr::to_string(&config)?;
        Ok(durable::replace(
            &layout.config(id),
            text.as_bytes(),
            durable::PUBLIC,
        )?)
    }

    async fn import_keys(&self, admin: &ClusterClient) -> Result<()> {
        for first in (0..self.validators).step_by(KEYS_PER_IMPORT) {
            let numbers = (first..self.validators).take(KEYS_PER_IMPORT);
            let secrets: Vec<_> = numbers
                .map(|number| interop_secret(number as u64))
                .collect();
            let secrets: Vec<_> = secrets.iter().collect();

            // An election fails single keys too, and not only the whole call.
            let import = || async {
                check_imported(
                    &keys::import(
                        &admin.clone().into(),
                        &secrets,
                        None,
                        ImportTerms::default(),
                    )
                    .await?,
                )
            };
            retry(TIMEOUT, |_| true, import).await?;
        }
        Ok(())
    }
}
