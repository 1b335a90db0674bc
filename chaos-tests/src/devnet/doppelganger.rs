//! Doppelganger protection on Lodestar's chain: two keys are imported while they run elsewhere, move to
//! the cluster, and return after an outage.
//!
//! ```text
//! beacon node <- a client with the keys that stay
//!             <- a client with the keys that move
//!             <- a client -> tap -> sidecar -> three nodes -> liveness relay -> beacon node
//! ```

use super::calendar::Calendar;
use super::cluster::Cluster;
use super::lodestar::{self, CHAIN, Lodestar};
use super::machines::Machines;
use super::role::Role;
use super::software::{Client, Software};
use super::validator_client::ValidatorClient;
use super::{Error, Options, liveness_relay, print_log_tails, progress};
use crate::namespaces::{self, process};
use crate::oracle::{Content, Exchange};
use consigner_rules::{Epoch, SigningType};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::process::{Child, Command};

/// How many validators move. The chain finalizes without them.
const MOVED: u64 = 2;

const OUTAGE_EPOCHS: u64 = 3;

/// A hold lasts for the rest of its first epoch, and for the one that is watched.
const HELD_EPOCHS_MIN: u64 = 2;

/// What a held key may sign, because no beacon node takes it for a sign of life.
const HARMLESS: [SigningType; 3] = [
    SigningType::AggregationSlot,
    SigningType::SyncCommitteeSelectionProof,
    SigningType::ValidatorRegistration,
];

struct Scene {
    calendar: Calendar,
    software: Software,
    cluster: Cluster,
    /// The cluster's validator client.
    client: ValidatorClient,
    other_signer: Child,
    _machines: Machines,
    /// They are killed when this is dropped.
    _services: [Child; 3],
}

/// Fails if this machine cannot play the run.
pub async fn check_host() -> Result<(), Error> {
    Client::Lodestar.check_installed()?;
    namespaces::check_host(&[]).await.map_err(Error::Skipped)
}

/// This command, with only its own variables, in the namespaces that [`run`] needs.
#[must_use]
pub fn in_namespaces(command: &std::process::Command) -> Command {
    let variables = command
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    let mut isolated = namespaces::isolated(command.get_program());
    isolated
        .args(command.get_args())
        .env_clear()
        .envs(variables)
        .kill_on_drop(true);
    isolated
}

/// Plays the run in an empty directory. `binary` is the `consigner` under test, as an absolute path.
pub async fn run(binary: &Path, dir: &Path) -> Result<(), Error> {
    namespaces::check_inside().map_err(Error::Failed)?;

    let playing = async {
        let mut scene = Scene::start(binary, dir).await?;
        scene.import_running_keys().await?;
        scene.stop_other_signer_and_resume().await?;
        scene.return_after_outage().await?;
        scene.check_nobody_is_slashed().await?;
        scene.client.stop().await
    };
    playing.await.inspect_err(|_| print_log_tails(dir))
}

impl Scene {
    async fn start(binary: &Path, dir: &Path) -> Result<Self, Error> {
        let machines = Machines::new(dir, &[]).await?;
        let calendar = Calendar::starting_in(CHAIN, CHAIN.genesis_delay);
        let lodestar = Lodestar::new(dir)?;
        let beacon_node = lodestar.start_beacon_node(calendar.genesis_time)?;
        let client =
            ValidatorClient::new(Client::Lodestar, Role::Primary, *calendar.clock()).await?;
        let read_root = async || client.beacon.genesis_validators_root().await;
        let root = calendar.retry_start("the beacon node", read_root).await?;
        let majority = lodestar.start_local_client("majority", MOVED..CHAIN.validators)?;
        let other_signer = lodestar.start_local_client("other-signer", 0..MOVED)?;

        let options = Options {
            binary: binary.to_owned(),
            upgrade_from: binary.to_owned(),
            client: Client::Lodestar,
            faults: Vec::new(),
            minutes: 0,
            uses_balancer: false,
            uses_keyholder: true,
            uses_threshold: false,
            has_standby: false,
            uses_preference: false,
        };
        let mut cluster = Cluster::new(&options, dir);
        let flags = format!("--beacon-url {}", liveness_relay::start().await?);
        cluster
            .init(
                &lodestar::network_file(),
                calendar.genesis_time,
                &root,
                &flags,
            )
            .await?;
        cluster.form().await?;
        let sidecar = cluster.start_sidecar(client.role, options.uses_balancer)?;

        Ok(Self {
            calendar,
            software: Software::Lodestar(lodestar),
            cluster,
            client,
            other_signer,
            _machines: machines,
            _services: [beacon_node, majority, sidecar],
        })
    }

    async fn import_running_keys(&mut self) -> Result<(), Error> {
        self.wait_for_votes_on_chain(0).await?;
        self.cluster.import(MOVED).await?;
        self.note("the keys are imported while they run elsewhere");
        let floor = self.calendar.floor_of_import(self.calendar.now());

        // Lodestar asks for the keys only when it starts.
        let lists_keys =
            async || require(self.client.tap.can_list_keys().await, "it lists no keys");
        self.calendar.retry_start("the sidecar", lists_keys).await?;
        self.client.start(&self.software)?;

        // Under the floor, a vote would be refused without any hold.
        self.wait_for_votes("refusals of blocked keys", |vote, target| {
            let body = vote.body().map(|body| String::from_utf8_lossy(body));
            let is_blocked = body.is_some_and(|body| body.contains("this key is blocked"));
            vote.status() == Some(412) && is_blocked && target > floor
        })
        .await?;
        self.wait_for_hold("seen", "blocked").await
    }

    async fn stop_other_signer_and_resume(&mut self) -> Result<(), Error> {
        self.other_signer.kill().await?;
        let resumed_in = self.calendar.epoch();
        self.cluster.operate("cluster resume").await?;
        self.note("the other signer is stopped, and the cluster resumed");

        self.wait_for_start(Duration::ZERO, resumed_in).await
    }

    async fn return_after_outage(&mut self) -> Result<(), Error> {
        let nodes = self.cluster.nodes();
        self.cluster.end(&nodes, Signal::KILL).await?;
        self.note("all nodes are off");
        let off_in = self.calendar.epoch();
        self.calendar
            .sleep_slots(OUTAGE_EPOCHS * CHAIN.slots_per_epoch)
            .await;

        let returned_at = self.calendar.now();
        for node in nodes {
            self.cluster.start(node)?;
        }
        self.note("all nodes are started");
        self.wait_for_hold("waiting", "waiting").await?;
        self.wait_for_start(returned_at, self.calendar.epoch_at(returned_at))
            .await?;

        let has_finalized = async || {
            let finalized = self.client.beacon.finalized_epoch().await?;
            require(finalized > off_in, &format!("it is at epoch {finalized}"))
        };
        self.calendar.retry("finality", has_finalized).await
    }

    /// The chain has no slasher, so the signatures count for more than its word. Those of the other
    /// signer are older than all of the cluster's: see [`Self::wait_for_start`].
    async fn check_nobody_is_slashed(&self) -> Result<(), Error> {
        let mut signed = self.client.tap.slashable_exchanges();
        signed.retain(Exchange::is_ok);
        let messages = || signed.iter().map(|exchange| &exchange.message);
        for message in messages() {
            let has_rival = messages().any(|other| {
                other.validator == message.validator
                    && other.root != message.root
                    && other.content.is_rival_of(message.content)
            });
            require(!has_rival, &format!("a rival of {message:?} was signed"))?;
        }

        for index in 0..CHAIN.validators {
            let status = self.client.beacon.validator_status(index).await?;
            require(
                status == "active_ongoing",
                &format!("validator {index} is {status}"),
            )?;
        }
        Ok(())
    }

    /// Waits until the keys attest through the cluster. Fails if they have shown themselves between
    /// `silent_from` and the earliest end of a hold that began in `held_in`.
    async fn wait_for_start(&self, silent_from: Duration, held_in: Epoch) -> Result<(), Error> {
        let is_signed =
            |exchange: &Exchange| exchange.is_ok() && exchange.answered_at() >= Some(silent_from);
        self.wait_for_votes("signed votes", |vote, _| is_signed(vote))
            .await?;

        let earliest = held_in + HELD_EPOCHS_MIN;
        for exchange in self.client.tap.exchanges().into_iter().filter(is_signed) {
            let content = exchange.message.content;
            let epoch = match content {
                Content::Attestation { target, .. } => target,
                Content::Block { slot } => CHAIN.epoch_of(slot),
                Content::Unslashable { kind } if HARMLESS.contains(&kind) => continue,
                Content::Unslashable { .. } => self
                    .calendar
                    .epoch_at(exchange.answered_at().unwrap_or_default()),
            };
            require(
                epoch >= earliest,
                &format!(
                    "{content:?} was signed in epoch {epoch}, during a hold until epoch {earliest}"
                ),
            )?;
        }
        self.wait_for_votes_on_chain(earliest).await
    }

    /// Waits until the tap has, for each key, a vote that fits. `fits` also gets its target.
    async fn wait_for_votes(
        &self,
        what: &str,
        fits: impl Fn(&Exchange, Epoch) -> bool,
    ) -> Result<(), Error> {
        let find_targets = async || {
            let mut keys = BTreeSet::new();
            let mut targets = BTreeSet::new();
            let mut last_answer = None;
            for vote in self.client.tap.exchanges() {
                let Content::Attestation { target, .. } = vote.message.content else {
                    continue;
                };
                if fits(&vote, target) {
                    keys.insert(vote.message.validator);
                    targets.insert(target);
                }
                last_answer = vote.reply.or(last_answer);
            }
            (keys.len() as u64 == MOVED)
                .then_some(targets)
                .ok_or_else(|| format!("the last answer was {last_answer:?}"))
        };

        let targets = self.calendar.retry(what, find_targets).await?;
        self.note(&format!("{what}, with the targets {targets:?}"));
        Ok(())
    }

    /// Waits until blocks hold a vote of each key, for the epoch `from` or a later one.
    async fn wait_for_votes_on_chain(&self, from: Epoch) -> Result<(), Error> {
        let mut missing: BTreeSet<u64> = (0..MOVED).collect();
        let are_included = async || {
            let current = self.calendar.epoch();
            for epoch in current.saturating_sub(1).max(from)..=current {
                let activity = self.client.beacon.activity(CHAIN, epoch).await?;
                missing.retain(|index| !activity.attesters.contains(index));
            }
            require(missing.is_empty(), &format!("it has none of {missing:?}"))
        };

        self.calendar
            .retry("votes on the chain", are_included)
            .await?;
        self.note("the chain has votes of the keys");
        Ok(())
    }

    /// Waits until `keys list` gives every key this `mark`, and every node counts all under `state`.
    async fn wait_for_hold(&self, mark: &str, state: &str) -> Result<(), Error> {
        let is_shown = async || {
            let mut list = self.cluster.consigner("keys list --dir cluster --json");
            let list = process::run(&mut list).await?;
            let keys: Value = serde_json::from_str(&list).unwrap_or_default();
            let is_marked = |index| keys["data"][index as usize]["hold"] == mark;
            require((0..MOVED).all(is_marked), &list)?;

            let status = self.cluster.status(&["--json"]).await?;
            let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
            let holds = |node: usize| &status["nodes"][node]["status"]["description"]["holds"];
            let are_counted = |node| holds(node)[state] == MOVED;
            let nodes = self.cluster.nodes().len();
            require((0..nodes).all(are_counted), &status.to_string())?;
            Ok::<_, Error>(holds(0)["groups"][0]["why"].to_string())
        };

        let why = self
            .calendar
            .retry(&format!("{state} keys"), is_shown)
            .await?;
        self.note(&format!("the keys are {state}: {why}"));
        Ok(())
    }

    fn note(&self, event: &str) {
        progress(&format!("epoch {}: {event}", self.calendar.epoch()));
    }
}

fn require(condition: bool, otherwise: &str) -> Result<(), Error> {
    condition
        .then_some(())
        .ok_or_else(|| Error::Failed(otherwise.to_owned()))
}
