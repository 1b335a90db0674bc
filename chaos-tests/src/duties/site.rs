//! The cluster, what stands between it and the clients, and the faults of both.

use super::client::{Client, PAYLOAD_BYTES, Route};
use super::event::{Event, Victim};
use super::machines::{HOSTS, Machines, all_hosts};
use super::sidecar::Sidecar;
use super::{Error, Keys, Options, haproxy, or_all};
use crate::archive::ConnectionMode;
use crate::archive::database::Database;
use crate::fleet::{DEADLINE, Fleet, FleetError, NodeConfig, Setup, process};
use crate::namespaces::network::{self, CLIENTS};
use crate::namespaces::process::{installed_haproxy, run, spawn};
use crate::perimeter::caller::Caller;
use consigner_keys::development::interop_secret;
use consigner_net::HttpsClient;
use consigner_rules::PublicKey;
use consigner_testkit::process::async_command;
use futures::future::try_join_all;
use rustix::process::Signal;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::process::Child;

const FIRST_SIDECAR_PORT: u16 = 9900;

/// Where `init` puts the balancer: on the clients' host.
const BALANCER: &str = "https://localhost:9000";

/// Just within the 300 ms that the manual allows for a write or a round trip.
const SLOW_MS: u32 = 280;

const THIN_KILOBITS_PER_SECOND: u32 = 1_000;
const LOSS_PERCENT: u64 = 5;

/// Across sites, by round: who leads, and beside which node the clients run. A failed leader's successor is
/// the node that gets the duties, which is the nearest of the others.
const ROLES: [(u64, u64); 6] = [(2, 1), (3, 1), (1, 1), (1, 3), (2, 3), (3, 2)];

/// Those of mainnet. Outside of a soak the chain has short epochs, so that no run waits for a floor.
pub(super) const SLOTS_PER_EPOCH: usize = 32;

pub(super) struct Site<'m> {
    pub fleet: Fleet,
    pub keys: Keys,
    pub validators: Vec<PublicKey>,
    pub clients: Vec<Client>,
    /// For each client with a sidecar, one with a second sidecar that no storm passes.
    pub bystanders: Vec<Client>,
    /// Only a soak has one.
    pub database: Option<Database>,
    pub machines: &'m Machines,
    balancer: Child,
    sidecars: Vec<Sidecar>,
}

impl<'m> Site<'m> {
    pub async fn start(
        options: &Options,
        binary: &Path,
        machines: &'m Machines,
        keys: Keys,
    ) -> Result<Self, Error> {
        let mut setup = match keys {
            Keys::Whole => Setup::new(3, options.validators),
            Keys::Shares => Setup::new(4, options.validators).with_shares(),
        };
        // This is the nodes' default wait, which a fleet would lengthen.
        let lease: String = options
            .lease
            .map(|ms| format!(", lease: {ms}ms"))
            .into_iter()
            .collect();
        let mut settings = format!("raft: {{leader-wait: 2s{lease}}}\n");
        let mut database = None;
        if options.soak.is_some() {
            setup = setup.with_real_slots();
            settings += &database.insert(start_database(binary).await?).settings();
        }

        let setup = setup.with_settings(&settings);
        let fleet = Fleet::on_hosts(binary, setup, machines.hosts.clone()).await?;
        // Across sites, an import of thousands of threshold keys takes longer than a command may.
        machines.gather();
        for id in fleet.founders() {
            fleet.start(&fleet.node_config(id))?;
        }
        fleet.form().await?;
        machines.repair()?;
        if !machines.can_delay_writes()? {
            return Err(Error::Skipped(
                "slow disks need a dynamically linked consigner".to_owned(),
            ));
        }

        let mut balancer = installed_haproxy(&haproxy()?, fleet.dir()).await?;
        let mut site = Self {
            balancer: spawn(&mut balancer, &fleet.home().join("haproxy.log"))?,
            fleet,
            keys,
            validators: (0..options.validators)
                .map(|index| interop_secret(index).public_key())
                .collect(),
            clients: Vec::new(),
            bystanders: Vec::new(),
            database,
            machines,
            sidecars: Vec::new(),
        };
        for route in or_all(&options.routes) {
            let client = site.connect(*route, options.payloads)?;
            site.clients.push(client);
            if *route != Route::Haproxy {
                let bystander = site.connect(*route, false)?;
                site.bystanders.push(bystander);
            }
        }
        site.renew_sidecars(false).await?;
        Ok(site)
    }

    fn connect(&mut self, route: Route, has_payloads: bool) -> Result<Client, Error> {
        let nodes = self.fleet.founders().into_iter();
        let nodes: Vec<_> = nodes
            .map(|id| self.fleet.node_config(id).api_url())
            .collect();
        let url = match route {
            Route::Sidecar => self.add_sidecar(nodes.join(",")),
            Route::Both => self.add_sidecar(BALANCER.to_owned()),
            Route::Haproxy => BALANCER.to_owned(),
        };

        let committee = self
            .validators
            .iter()
            .skip(route as usize)
            .step_by(SLOTS_PER_EPOCH);
        let chain = self.fleet.chain();
        let payload = has_payloads.then(|| chain.payload(self.validators[0], PAYLOAD_BYTES));
        Ok(Client {
            route,
            url,
            http: self.new_pool()?,
            chain: chain.clone(),
            committee: committee.copied().collect(),
            payload: payload.transpose()?,
            history: None,
        })
    }

    pub fn new_pool(&self) -> Result<HttpsClient, FleetError> {
        Ok(
            Caller::new(&self.fleet.signer())?
                .keeping(self.validators.len() / SLOTS_PER_EPOCH + 32),
        )
    }

    /// The client of this route, if it asked the node beside it.
    pub fn at_nearest_node(&self, client: &Client) -> Client {
        Client {
            url: self.fleet.node_config(self.machines.nearest()).api_url(),
            ..client.clone()
        }
    }

    /// Returns its URL.
    fn add_sidecar(&mut self, endpoints: String) -> String {
        let sidecar = Sidecar::new(FIRST_SIDECAR_PORT + self.sidecars.len() as u16, endpoints);
        let url = format!("http://{}", sidecar.listen);
        self.sidecars.push(sidecar);
        url
    }

    pub fn sidecar_pids(&self) -> impl Iterator<Item = u32> {
        self.sidecars.iter().filter_map(Sidecar::pid)
    }

    /// Ends all connections and all memory of earlier faults, so that the spare path is cold, and no
    /// request avoids the next victim.
    pub async fn renew_sidecars(&self, are_ports_held: bool) -> Result<(), Error> {
        for client in self.clients.iter().chain(&self.bystanders) {
            client
                .http
                .forget_idle(&client.url)
                .map_err(io::Error::other)?;
        }
        let renewals = self
            .sidecars
            .iter()
            .map(|sidecar| sidecar.renew(&self.fleet, are_ports_held));
        try_join_all(renewals).await.map(drop)
    }

    /// Gives the nodes their roles and settings for a round, and returns the victim.
    pub async fn prepare(
        &self,
        event: Event,
        victim: Option<Victim>,
        round: usize,
    ) -> Result<u64, Error> {
        let leader = if self.machines.has_sites {
            let (leader, nearest) = ROLES[round % ROLES.len()];
            self.machines.move_clients(nearest);
            leader
        } else {
            self.leader().await?
        };
        let id = self.machines.victim(victim, leader);
        if event == Event::Refuses {
            self.restart(
                &self
                    .fleet
                    .node_config(id)
                    .with("api.clients", "somebody-else"),
            )
            .await?;
        }

        if self.leader().await? != leader {
            let to = ["--to", &leader.to_string()];
            self.fleet
                .operate(&["cluster", "transfer-leader"], &to)
                .await?;
        }
        Ok(id)
    }

    pub async fn leader(&self) -> Result<u64, FleetError> {
        self.fleet.leader(&self.fleet.founders()).await
    }

    async fn restart(&self, config: &NodeConfig) -> Result<(), FleetError> {
        self.fleet.node(config.node)?.stop(DEADLINE).await?;
        self.fleet.start(config)?;
        self.fleet.until_ready(&self.fleet.founders()).await
    }

    /// Begins the fault of an event, if it has one that comes suddenly.
    pub async fn strike(&self, event: Event, id: u64) -> Result<(), Error> {
        let Self {
            fleet, machines, ..
        } = self;

        match event {
            Event::Killed => fleet.signal(id, Signal::KILL)?,
            Event::Stopped => fleet.signal(id, Signal::TERM)?,
            Event::Frozen => fleet.signal(id, Signal::STOP)?,
            Event::Cut => machines.disturb_links(id, HOSTS, |link| link.is_cut = true),
            Event::SilentHost => machines.disturb_links(id, all_hosts(), |link| link.is_cut = true),
            Event::SlowLinks => machines.disturb_links(id, HOSTS, |link| {
                link.delay = Duration::from_millis(SLOW_MS.into()) / 2;
            }),
            Event::ThinLinks => machines.disturb_links(id, all_hosts(), |link| {
                link.kilobits_per_second = Some(THIN_KILOBITS_PER_SECOND);
            }),
            Event::LossyLinks => {
                machines.disturb_links(id, all_hosts(), |link| link.loss_percent = LOSS_PERCENT)
            }
            Event::SlowDisk => machines.delay_writes([id], SLOW_MS)?,
            Event::StalledDisk => machines.delay_writes([id], u32::MAX)?,
            Event::SlowStorage => machines.delay_writes(HOSTS, SLOW_MS)?,
            Event::HungKeyholder => {
                let pid = process::only_child(fleet.node(id)?.pid())
                    .ok_or_else(|| Error::Failed("a keyholder has ended".to_owned()))?;
                process::signal(pid, fleet.home(), Signal::STOP).map_err(io::Error::other)?;
            }
            Event::SidecarRestart => {
                try_join_all(self.sidecars.iter().map(|sidecar| sidecar.restart(fleet))).await?;
            }
            Event::None
            | Event::Refuses
            | Event::ColdStart
            | Event::RollingRestart
            | Event::SerialProofs
            | Event::Registrations
            | Event::SelectionProofs => {}
        }
        Ok(())
    }

    /// Ends the fault, and waits until all nodes are ready.
    pub async fn repair(&self, event: Event, id: u64) -> Result<(), Error> {
        self.machines.repair()?;

        let node = self.fleet.node(id)?;
        if event == Event::Refuses {
            self.restart(&self.fleet.node_config(id)).await?;
        } else if matches!(event, Event::Killed | Event::Stopped) {
            node.ended(DEADLINE).await.map_err(FleetError::from)?;
            self.fleet.start(node.config())?;
        } else {
            node.signal_group(Signal::CONT).map_err(FleetError::from)?;
        }
        Ok(self.fleet.until_ready(&self.fleet.founders()).await?)
    }

    /// Frees the ports and the balancer's folder for the next site.
    pub async fn stop(mut self) -> io::Result<()> {
        try_join_all(self.sidecars.iter().map(Sidecar::kill)).await?;
        self.balancer.kill().await?;
        run(async_command("umount").arg("/etc/haproxy"))
            .await
            .map(drop)
    }
}

/// Starts an empty archive on the clients' host.
async fn start_database(binary: &Path) -> Result<Database, Error> {
    let mut database = Database::start(ConnectionMode::Direct)?.ok_or_else(|| {
        Error::Skipped("Postgres is not installed; install postgresql".to_owned())
    })?;
    database.serve_on(&network::address(CLIENTS));

    let mut migrate = async_command(binary);
    run(migrate
        .args(["archive", "migrate"])
        .args(database.migrating()))
    .await?;
    Ok(database)
}
