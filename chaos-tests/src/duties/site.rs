//! The hosts, the cluster, and what stands between it and the clients; and the faults of the hosts.

use super::client::{Client, Route};
use super::event::{Event, Victim};
use super::{Error, Keys, Options, haproxy, or_all};
use crate::archive::ConnectionMode;
use crate::archive::database::Database;
use crate::fleet::{DEADLINE, Fleet, FleetError, Host, Setup, process};
use crate::namespaces::network::{self, CLIENTS, Link, Links, Network};
use crate::namespaces::process::{installed_haproxy, run, spawn};
use crate::namespaces::switches::{Switch, Switches, compile_library};
use crate::perimeter::caller::Caller;
use consigner_keys::development::interop_secret;
use consigner_net::HttpsClient;
use consigner_rules::PublicKey;
use consigner_testkit::process::async_command;
use rustix::process::Signal;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::process::Child;

const HOSTS: u64 = 4;
const API_PORT: u16 = 9000;
const FIRST_SIDECAR_PORT: usize = 9900;

/// Where `init` puts the balancer: on the clients' host.
const BALANCER: &str = "https://localhost:9000";

/// Just within the 300 ms that the manual allows for a write or a round trip.
const SLOW_MS: u32 = 280;

/// Those of mainnet. Outside of a soak the chain has short epochs, so that no run waits for a floor.
pub(super) const SLOTS_PER_EPOCH: usize = 32;

/// The network namespaces and disks of the nodes, numbered from 1.
pub(super) struct Machines {
    hosts: Vec<Host>,
    disks: Vec<Switches>,
    network: Network,
}

impl Machines {
    pub async fn new(home: &Path) -> io::Result<Self> {
        compile_library(home).await?;
        let dirs = Vec::from_iter((1..=HOSTS).map(|id| (id, home.join(format!("machine{id}")))));

        let (mut hosts, mut disks) = (Vec::new(), Vec::new());
        for (id, dir) in &dirs {
            std::fs::create_dir(dir)?;
            disks.push(Switches::create(dir)?);
            hosts.push(Host {
                name: network::address(*id),
                port: API_PORT,
                launcher: vec![
                    "nsenter".to_owned(),
                    format!("--net={}/net", dir.display()),
                    "env".to_owned(),
                    format!("LD_PRELOAD={}/preload.so", home.display()),
                    format!("CHAOS_SWITCHES={}/switches", dir.display()),
                    "CHAOS_CHILDREN=1".to_owned(),
                ],
            });
        }

        let network = Network::new(0, dirs.iter().map(|(id, dir)| (*id, dir.as_path()))).await?;
        Ok(Self {
            hosts,
            disks,
            network,
        })
    }

    fn disturb_links(&self, id: u64, others: impl Iterator<Item = u64>, link: Link) {
        let links = others.flat_map(|other| [((id, other), link), ((other, id), link)]);
        self.network.set(&links.collect());
    }

    fn delay_writes(&self, ids: &[u64], delay_ms: u32) -> io::Result<()> {
        ids.iter().try_for_each(|id| {
            self.disks[*id as usize - 1].set(Switch::FsyncDelay, delay_ms.into())
        })
    }
}

pub(super) struct Site<'m> {
    pub fleet: Fleet,
    pub keys: Keys,
    pub validators: Vec<PublicKey>,
    pub clients: Vec<Client>,
    /// For each client with a sidecar, one with a second sidecar that no storm passes.
    pub bystanders: Vec<Client>,
    /// Only a soak has one.
    pub database: Option<Database>,
    machines: &'m Machines,
    balancer: Child,
    sidecars: Vec<Child>,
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
        let lease = String::from_iter(options.lease.map(|ms| format!(", lease: {ms}ms")));
        let mut settings = format!("raft: {{leader-wait: 2s{lease}}}\n");
        let mut database = None;
        if options.soak.is_some() {
            setup = setup.with_real_slots();
            settings += &database.insert(start_database(binary).await?).settings();
        }

        let setup = setup.with_settings(&settings);
        let fleet = Fleet::on_hosts(binary, setup, machines.hosts.clone()).await?;
        for id in fleet.founders() {
            fleet.start(&fleet.node_config(id))?;
        }
        fleet.form().await?;
        if !machines.disks[0].are_obeyed()? {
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
            let client = site.connect(*route)?;
            site.clients.push(client);
            if *route != Route::Haproxy {
                let bystander = site.connect(*route)?;
                site.bystanders.push(bystander);
            }
        }
        Ok(site)
    }

    fn connect(&mut self, route: Route) -> Result<Client, Error> {
        let nodes = self.fleet.founders().into_iter();
        let nodes = Vec::from_iter(nodes.map(|id| self.fleet.node_config(id).api_url()));
        let url = match route {
            Route::Sidecar => self.start_sidecar(&nodes.join(","))?,
            Route::Both => self.start_sidecar(BALANCER)?,
            Route::Haproxy => BALANCER.to_owned(),
        };

        let committee = self
            .validators
            .iter()
            .skip(route as usize)
            .step_by(SLOTS_PER_EPOCH);
        Ok(Client {
            route,
            url,
            http: self.new_pool()?,
            chain: self.fleet.chain().clone(),
            committee: committee.copied().collect(),
            history: None,
        })
    }

    pub fn new_pool(&self) -> Result<HttpsClient, FleetError> {
        Ok(
            Caller::new(&self.fleet.signer())?
                .keeping(self.validators.len() / SLOTS_PER_EPOCH + 32),
        )
    }

    /// Returns its URL.
    fn start_sidecar(&mut self, endpoints: &str) -> io::Result<String> {
        let listen = format!("127.0.0.1:{}", FIRST_SIDECAR_PORT + self.sidecars.len());
        let files = self.fleet.signer();
        let mut command = async_command(self.fleet.binary());
        command.args(["connect", "--listen", &listen, "--endpoint", endpoints]);
        for (flag, file) in [
            ("--ca", files.ca),
            ("--cert", files.cert),
            ("--key", files.key),
        ] {
            command.arg(flag).arg(file);
        }

        let log = self.fleet.home().join(format!("sidecar-{listen}.log"));
        self.sidecars.push(spawn(&mut command, &log)?);
        Ok(format!("http://{listen}"))
    }

    pub fn sidecar_pids(&self) -> impl Iterator<Item = u32> {
        self.sidecars.iter().filter_map(Child::id)
    }

    /// Closes all pooled connections. Otherwise none would lead to a node that has been down, and its
    /// next fault would go unnoticed.
    pub fn close_connections(&self) -> Result<(), Error> {
        for client in &self.clients {
            client
                .http
                .forget_idle(&client.url)
                .map_err(io::Error::other)?;
        }
        self.sidecars
            .iter()
            .try_for_each(|sidecar| self.signal(sidecar.id(), Signal::HUP))
    }

    fn signal(&self, pid: Option<u32>, signal: Signal) -> Result<(), Error> {
        let pid =
            pid.ok_or_else(|| Error::Failed("a sidecar or a keyholder has ended".to_owned()))?;
        Ok(process::signal(pid, self.fleet.home(), signal).map_err(io::Error::other)?)
    }

    /// The node that has this role now.
    pub async fn node_of(&self, victim: Option<Victim>) -> Result<u64, Error> {
        let nodes = self.fleet.founders();
        let leader = self.fleet.leader(&nodes).await?;
        Ok(match victim {
            // The one that a sidecar asks second.
            Some(Victim::Follower) => leader % nodes.len() as u64 + 1,
            Some(Victim::Leader) | None => leader,
        })
    }

    /// Begins the fault of an event, if it has one that lasts.
    pub fn strike(&self, event: Event, id: u64) -> Result<(), Error> {
        let Self {
            fleet, machines, ..
        } = self;
        let cut = Link {
            is_cut: true,
            ..Link::default()
        };
        let slow = Link {
            delay: Duration::from_millis(SLOW_MS.into()) / 2,
            ..Link::default()
        };

        match event {
            Event::Killed => fleet.signal(id, Signal::KILL)?,
            Event::Stopped => fleet.signal(id, Signal::TERM)?,
            Event::Frozen => fleet.signal(id, Signal::STOP)?,
            Event::Cut => machines.disturb_links(id, 1..=HOSTS, cut),
            Event::SilentHost => machines.disturb_links(id, (1..=HOSTS).chain([CLIENTS]), cut),
            Event::SlowLinks => machines.disturb_links(id, 1..=HOSTS, slow),
            Event::SlowDisk => machines.delay_writes(&[id], SLOW_MS)?,
            Event::StalledDisk => machines.delay_writes(&[id], u32::MAX)?,
            Event::SlowStorage => machines.delay_writes(&fleet.founders(), SLOW_MS)?,
            Event::HungKeyholder => {
                self.signal(process::only_child(fleet.node(id)?.pid()), Signal::STOP)?
            }
            Event::None | Event::RollingRestart | Event::Registrations | Event::SelectionProofs => {
            }
        }
        Ok(())
    }

    /// Ends that fault, and waits until all nodes are ready.
    pub async fn repair(&self, event: Event, id: u64) -> Result<(), Error> {
        let nodes = self.fleet.founders();
        self.machines.network.set(&Links::new());
        self.machines.delay_writes(&nodes, 0)?;

        let node = self.fleet.node(id)?;
        if matches!(event, Event::Killed | Event::Stopped) {
            node.ended(DEADLINE).await.map_err(FleetError::from)?;
            self.fleet.start(node.config())?;
        } else {
            node.signal_group(Signal::CONT).map_err(FleetError::from)?;
        }
        Ok(self.fleet.until_ready(&nodes).await?)
    }

    /// Frees the ports and the balancer's folder for the next site.
    pub async fn stop(mut self) -> io::Result<()> {
        for process in self.sidecars.iter_mut().chain([&mut self.balancer]) {
            process.kill().await?;
        }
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
