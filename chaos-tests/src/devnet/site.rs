//! Starts all parts of the devnet, and waits for them.

use super::calendar::Calendar;
use super::cluster::Cluster;
use super::contest::Contest;
use super::machines::Machines;
use super::prometheus::{NAMED_ALERTS, Prometheus};
use super::role::Role;
use super::software::Software;
use super::validator_client::ValidatorClient;
use super::{Error, Options, haproxy, progress};
use crate::archive::ConnectionMode;
use crate::archive::database::Database;
use crate::archive::rows::Row;
use crate::namespaces::network::{self, CLIENTS};
use crate::namespaces::process::{installed_haproxy, run, spawn};
use crate::oracle::{Content, Exchange};
use consigner_rules::Epoch;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::iter::once;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Child;

pub(super) struct Site {
    /// The operator's working directory.
    pub dir: PathBuf,
    pub calendar: Calendar,
    pub software: Software,
    pub primary: ValidatorClient,
    standby: Option<ValidatorClient>,
    pub machines: Machines,
    pub cluster: Cluster,
    /// From the start of each import during a fault to its end, or to that of its repetition.
    pub imports: Vec<Range<Duration>>,
    database: Database,
    /// The process id of the newest HAProxy.
    balancer: Option<u32>,
    /// The chain's programs, HAProxy and the sidecars, which are killed when this is dropped.
    services: Vec<Child>,
}

impl Site {
    pub async fn start(options: &Options, dir: &Path) -> Result<Self, Error> {
        let mut site = Self::start_chain(options, dir).await?;
        site.start_cluster(options).await?;

        site.start_balancer().await?;
        for role in options.roles() {
            let sidecar = site.cluster.start_sidecar(*role, options.uses_balancer)?;
            site.services.push(sidecar);
        }
        for client in site.clients() {
            let lists_keys = async || {
                client
                    .tap
                    .can_list_keys()
                    .await
                    .then_some(())
                    .ok_or("it lists no keys")
            };
            site.calendar.retry_start("the sidecar", lists_keys).await?;
        }

        for client in once(&mut site.primary).chain(&mut site.standby) {
            client.start(&site.software)?;
        }
        Ok(site)
    }

    async fn start_chain(options: &Options, dir: &Path) -> Result<Self, Error> {
        let machines = Machines::new(dir, options.roles()).await?;
        let no_postgres =
            || Error::Skipped("Postgres is not installed; install postgresql".to_owned());
        let mut database = Database::start(ConnectionMode::Direct)?.ok_or_else(no_postgres)?;
        database.serve_on(&network::address(CLIENTS));

        let chain = options.client.chain();
        let calendar = Calendar::starting_in(chain, chain.genesis_delay);
        let software = Software::new(options.client, dir)?;
        let client = |role| ValidatorClient::new(options.client, role, *calendar.clock());
        let standby = if options.has_standby {
            Some(client(Role::Standby).await?)
        } else {
            None
        };

        Ok(Self {
            dir: dir.to_owned(),
            calendar,
            services: software
                .start_chain(calendar.genesis_time, options.roles())
                .await?,
            software,
            primary: client(Role::Primary).await?,
            standby,
            machines,
            cluster: Cluster::new(options, dir),
            imports: Vec::new(),
            database,
            balancer: None,
        })
    }

    async fn start_cluster(&mut self, options: &Options) -> Result<(), Error> {
        let validators_root = self
            .calendar
            .retry_start("the beacon node", async || {
                self.primary.beacon.genesis_validators_root().await
            })
            .await?;

        let mut settings = vec![self.database.overlay()];
        if !options.uses_keyholder {
            settings.push("keys: {keyholder: {address: null}}\n".to_owned());
        }
        if options.has_standby && options.uses_preference {
            settings.push(format!(
                "api: {{preferred-client: {}}}\n",
                Role::Primary.name()
            ));
        }

        let network_file = options.client.network_file();
        let cluster = &mut self.cluster;
        cluster
            .init(
                &network_file,
                self.calendar.genesis_time,
                &validators_root,
                "",
            )
            .await?;
        cluster.configure(&settings.concat()).await?;
        run(cluster
            .consigner("archive migrate")
            .args(self.database.migrating()))
        .await?;
        cluster.form().await?;
        Ok(cluster.import(self.calendar.chain.validators).await?)
    }

    /// Starts HAProxy, or reloads it.
    pub async fn start_balancer(&mut self) -> Result<(), Error> {
        let mut balancer = installed_haproxy(&haproxy()?, &self.dir.join("cluster")).await?;
        if let Some(previous) = self.balancer {
            balancer.args(["-sf", &previous.to_string()]);
        }

        let process = spawn(&mut balancer, &self.dir.join("haproxy.log"))?;
        self.balancer = process.id();
        self.services.push(process);
        Ok(())
    }

    /// Starts Prometheus, and waits until it would notice trouble.
    pub async fn monitor(&self) -> Result<Prometheus, Error> {
        let roles: Vec<_> = self.clients().map(|client| client.role).collect();
        let prometheus =
            Prometheus::start(&self.dir, self.calendar, &self.cluster.nodes(), &roles)?;

        let is_watching = async || prometheus.check_watching(&NAMED_ALERTS).await;
        self.calendar.retry_start("Prometheus", is_watching).await?;
        Ok(prometheus)
    }

    fn clients(&self) -> impl Iterator<Item = &ValidatorClient> {
        once(&self.primary).chain(&self.standby)
    }

    pub fn standby(&self) -> Result<&ValidatorClient, Error> {
        self.standby
            .as_ref()
            .ok_or_else(|| Error::Failed("the run has no standby".to_owned()))
    }

    /// The requests of all clients, in the order of sending.
    pub fn exchanges(&self) -> Vec<Exchange> {
        let mut exchanges: Vec<_> = self
            .clients()
            .flat_map(|client| client.tap.exchanges())
            .collect();
        exchanges.sort_by_key(|exchange| exchange.sent_at);
        exchanges
    }

    pub fn contest(&self) -> Option<Contest> {
        Some(Contest {
            standby: self.standby.as_ref()?.tap.slashable_exchanges(),
            primary: self.primary.tap.slashable_exchanges(),
        })
    }

    /// The first epoch in which the clients run throughout and the floor of the import has passed.
    pub async fn first_full_epoch(&self) -> Result<Epoch, Error> {
        let is_signed_attestation = |exchange: &Exchange| {
            exchange.is_ok() && matches!(exchange.message.content, Content::Attestation { .. })
        };
        let attests = async || {
            // After a slow start, the floor refuses the only justified epoch, which is 0.
            if self.calendar.epoch() > 1 {
                self.correct_floor_if_asked().await;
            }
            self.clients()
                .all(|client| client.tap.exchanges().iter().any(is_signed_attestation))
        };

        self.wait_for("the first attestation", attests).await?;
        Ok(self.calendar.epoch() + 1)
    }

    /// Follows docs/concepts/floors.md#correct-a-floor if `cluster status` asks for it. Returns whether it
    /// did.
    pub async fn correct_floor_if_asked(&self) -> bool {
        let Ok(status) = self.cluster.status(&[]).await else {
            return false;
        };
        if status.status.code() != Some(3)
            || !String::from_utf8_lossy(&status.stdout).contains("--justified-epoch")
        {
            return false;
        }

        let urls: BTreeSet<_> = self
            .clients()
            .map(|client| client.beacon.url.as_str())
            .collect();
        let resume = format!(
            "cluster resume --beacon-url {}",
            urls.into_iter().collect::<Vec<_>>().join(",")
        );
        let outcome = self.cluster.operate(&resume).await;
        progress(
            &outcome
                .as_ref()
                .map_or_else(ToString::to_string, |()| format!("  {resume}")),
        );
        outcome.is_ok()
    }

    pub async fn stop_clients(&mut self) -> Result<(), Error> {
        let primary = self.primary.stop().await;
        let standby = match &mut self.standby {
            Some(standby) => standby.stop().await,
            None => Ok(()),
        };

        let is_answered = async || self.clients().all(|client| client.tap.is_answered());
        self.wait_for("the last answers", is_answered).await?;
        primary.and(standby)
    }

    /// The rows of signatures and of refusals, once the archive has had time for all of these
    /// exchanges.
    pub async fn archived_rows(
        &self,
        exchanges: &[Exchange],
    ) -> Result<(Vec<Row>, Vec<Row>), Error> {
        let rows = self.database.rows_after(exchanges).await;
        rows.map_err(Error::Failed)
    }

    pub async fn is_finalized(&self, epoch: Epoch) -> bool {
        self.primary
            .beacon
            .finalized_epoch()
            .await
            .is_ok_and(|finalized| finalized >= epoch)
    }

    pub async fn wait_for(
        &self,
        what: &str,
        mut condition: impl AsyncFnMut() -> bool,
    ) -> Result<(), Error> {
        self.retry(what, async || {
            condition()
                .await
                .then_some(())
                .ok_or("the condition was not met")
        })
        .await
    }

    pub async fn retry<T, E: Display>(
        &self,
        what: &str,
        attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, Error> {
        self.calendar.retry(what, attempt).await
    }
}
