//! Starts all parts of the devnet, and waits for them.

use super::beacon::Beacon;
use super::calendar::{Calendar, SLOT, SLOTS_PER_EPOCH};
use super::cluster::{Cluster, NODES};
use super::lodestar::Lodestar;
use super::tap::Tap;
use super::{Error, Options, haproxy, progress};
use crate::archive::ConnectionMode;
use crate::archive::database::Database;
use crate::archive::rows::Row;
use crate::namespaces::network::{self, CLIENTS};
use crate::namespaces::process::{run, spawn};
use crate::oracle::{Content, Exchange};
use consigner_rules::Epoch;
use consigner_testkit::process::async_command;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Child;

/// Usually enough to start everything before the chain does. A later start only delays the first
/// fault.
const GENESIS_DELAY: Duration = Duration::from_secs(15);

/// Ten epochs. After a stall, finality takes about four.
const WAIT_MAX: Duration = Duration::from_secs(10 * SLOTS_PER_EPOCH * SLOT.as_secs());

const POLL: Duration = Duration::from_millis(500);

pub(super) struct Site {
    /// The operator's working directory.
    pub dir: PathBuf,
    pub calendar: Calendar,
    pub beacon: Beacon,
    pub lodestar: Lodestar,
    pub tap: Tap,
    pub cluster: Cluster,
    database: Database,
    /// The beacon node, HAProxy and the sidecar, which are killed when this is dropped.
    services: Vec<Child>,
    client: Option<Child>,
}

impl Site {
    pub async fn start(options: &Options, dir: &Path) -> Result<Self, Error> {
        let cluster = Cluster::new(options, dir).await?;
        let no_postgres =
            || Error::Skipped("Postgres is not installed; install postgresql".to_owned());
        let mut database = Database::start(ConnectionMode::Direct)?.ok_or_else(no_postgres)?;
        database.serve_on(&network::address(CLIENTS));

        let calendar = Calendar::starting_in(GENESIS_DELAY);
        let lodestar = Lodestar::new(dir)?;
        let mut site = Self {
            dir: dir.to_owned(),
            calendar,
            beacon: Beacon::new()?,
            services: vec![lodestar.start_beacon_node(calendar.genesis_time)?],
            lodestar,
            tap: Tap::start(*calendar.clock()).await?,
            cluster,
            database,
            client: None,
        };

        let validators_root = site
            .retry("the beacon node", async || {
                site.beacon.genesis_validators_root().await
            })
            .await?;

        let keyholder = if options.uses_keyholder {
            ""
        } else {
            "keys: {keyholder: {address: null}}\n"
        };
        site.cluster
            .configure(
                calendar.genesis_time,
                &validators_root,
                &(site.database.overlay() + keyholder),
            )
            .await?;
        site.cluster.form(&site.database).await?;

        site.start_balancer().await?;
        site.start_sidecar(options.uses_balancer)?;
        site.wait_for("the sidecar", async || site.tap.can_list_keys().await)
            .await?;
        site.client = Some(site.lodestar.start_client("client", &site.tap.url)?);
        Ok(site)
    }

    async fn start_balancer(&mut self) -> Result<(), Error> {
        // The file of `init` names its certificates there. Only this run sees the mount.
        let mut mount = async_command("mount");
        run(mount
            .arg("--bind")
            .arg(self.dir.join("cluster/haproxy"))
            .arg("/etc/haproxy"))
        .await?;

        let mut balancer = async_command(haproxy()?);
        self.services.push(spawn(
            balancer.args(["-f", "/etc/haproxy/haproxy.cfg"]),
            &self.dir.join("haproxy.log"),
        )?);
        Ok(())
    }

    fn start_sidecar(&mut self, uses_balancer: bool) -> io::Result<()> {
        let hosts = if uses_balancer {
            vec!["localhost".to_owned()]
        } else {
            NODES.map(network::address).into()
        };
        let endpoints: Vec<String> = hosts
            .iter()
            .map(|host| format!("https://{host}:9000"))
            .collect();
        let files = "cluster/clients/validator";

        let mut sidecar = self.cluster.consigner(&format!(
            "connect --endpoint {} --ca {files}/ca.pem --cert {files}/cert.pem --key {files}/key.pem",
            endpoints.join(",")
        ));
        self.services
            .push(spawn(&mut sidecar, &self.dir.join("sidecar.log"))?);
        Ok(())
    }

    /// The first epoch in which the client runs throughout and the floor of the import has passed.
    pub async fn first_full_epoch(&self) -> Result<Epoch, Error> {
        let is_signed_attestation = |exchange: &Exchange| {
            exchange.is_ok() && matches!(exchange.message.content, Content::Attestation { .. })
        };
        let attests = async || {
            // After a slow start, the floor refuses the only justified epoch, which is 0.
            if self.calendar.epoch() > 1 {
                self.correct_floor_if_asked().await;
            }
            self.tap.exchanges().iter().any(is_signed_attestation)
        };

        self.wait_for("the first attestation", attests).await?;
        Ok(self.calendar.epoch() + 1)
    }

    /// Follows docs/runbooks/correct-a-floor.md if `cluster status` asks for it. Returns whether it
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

        let Ok(chain) = self.beacon.checkpoints().await else {
            return false;
        };
        let resume = format!("cluster resume --justified-epoch {}", chain.justified);
        let outcome = self.cluster.operate(&resume).await;
        progress(
            &outcome
                .as_ref()
                .map_or_else(ToString::to_string, |()| format!("  {resume}")),
        );
        outcome.is_ok()
    }

    pub async fn stop_client(&mut self) -> Result<(), Error> {
        if let Some(mut client) = self.client.take() {
            client.kill().await?;
        }
        self.wait_for("the last answers", async || self.tap.is_answered())
            .await
    }

    /// The rows of signatures and of refusals, once the archive has had time for all of these
    /// exchanges.
    pub async fn archived_rows(
        &self,
        exchanges: &[Exchange],
    ) -> Result<(Vec<Row>, Vec<Row>), Error> {
        let decisions = exchanges.iter().filter(|exchange| {
            matches!(exchange.status(), Some(200 | 412)) && exchange.message.content.is_slashable()
        });
        let roots: BTreeSet<_> = decisions.map(|exchange| exchange.message.root).collect();

        let has_caught_up = async || {
            let Ok((signed, refused)) = self.database.rows().await else {
                return false;
            };
            roots.is_subset(
                &signed
                    .iter()
                    .chain(&refused)
                    .map(|row| row.claim.2)
                    .collect(),
            )
        };
        // The judge names the rows that never come, and the query below reports an error.
        let _timed_out = self.wait_for("the archive", has_caught_up).await;
        self.database.rows().await.map_err(Error::Failed)
    }

    pub async fn is_finalized(&self, epoch: Epoch) -> bool {
        self.beacon
            .checkpoints()
            .await
            .is_ok_and(|chain| chain.finalized >= epoch)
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
        mut attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, Error> {
        let deadline = self.calendar.now() + WAIT_MAX;
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) if self.calendar.now() > deadline => {
                    return Err(Error::Failed(format!(
                        "waited {WAIT_MAX:?} for {what}: {error}"
                    )));
                }
                // The other programs send no events.
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}
