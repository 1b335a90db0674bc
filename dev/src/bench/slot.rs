//! Simulates the signing load of mainnet slots.

use super::cpu::{Meter, cpu_times_once_idle, lap_all, total_cpu_time};
use super::load::{Burst, Load, Tally};
use super::sidecar::Sidecar;
use crate::deployment::Deployment;
use crate::dev::{Layout, Plan};
use crate::faults;
use crate::history::first_free_epoch;
use crate::processes::keyholder_of;
use crate::signing::{Chain, Duty, Vote, public_keys};
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::{CallError, retry};
use consigner_rules::{Epoch, PublicKey, Signature, Slot};
use consigner_wire::{CurrentPolicy, path};
use http::StatusCode;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Every validator attests once per epoch.
pub const SLOTS_PER_ROUND: u64 = 32;

/// In this model, one in this many validators is in the sync committee.
const SYNC_SHARE: u64 = 64;

/// Aggregators per simulated slot; the protocol targets 16 per committee.
const AGGREGATORS: usize = 16;

/// Long enough to include one flush: sled flushes twice a second.
const FLUSH_WAIT: Duration = Duration::from_millis(600);

/// The duties, as the report names them.
pub const DUTIES: [&str; 6] = [
    "block",
    "randao",
    "attestation",
    "sync_message",
    "selection_proof",
    "aggregate_and_proof",
];

/// The request pattern of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// Whether every attester sees a different head.
    pub distinct_roots: bool,
    /// The number of keys per batch request when many sign the same message. `None` disables
    /// batching.
    pub batch: Option<usize>,
    pub route: Route,
}

/// Where the requests of a slot go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    AllNodes,
    Leader,
    /// To the cluster's sidecar, which passes them on to the leader.
    Sidecar,
}

impl Route {
    pub const fn direct(at_leader: bool) -> Self {
        if at_leader {
            Self::Leader
        } else {
            Self::AllNodes
        }
    }
}

/// What a cluster was found to run with, and where its load went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Conditions {
    pub keyholder: bool,
    pub policy: bool,
    pub at_leader: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sidecar: bool,
}

/// The raw measurements.
#[derive(Debug, Default)]
pub struct Measurements {
    /// By duty.
    pub tallies: BTreeMap<&'static str, Tally>,
    /// The CPU time of each node over all slots, including its keyholder's.
    pub cpu: BTreeMap<u64, Duration>,
    /// CPU time of all servers for the attestations alone.
    pub attestation_cpu: Duration,
    /// The part of `cpu` that keyholders used, if there are any.
    pub keyholder_cpu: Option<Duration>,
    /// The part of `attestation_cpu` that keyholders used.
    pub keyholder_attestation_cpu: Option<Duration>,
    /// The sidecar's CPU time over all slots, if the load went through one. Not a part of `cpu`.
    pub sidecar_cpu: Option<Duration>,
    /// The part of `attestation_cpu` that the sidecar used.
    pub sidecar_attestation_cpu: Option<Duration>,
    /// The p99 of each slot's attestations.
    pub slot_p99_us: Vec<f64>,
    /// The time from each slot's first request for an attestation to the last answer.
    pub slot_burst_us: Vec<f64>,
}

impl Measurements {
    /// Adds a slot's attestations, and what they cost each server.
    pub fn add_attestations(&mut self, tally: &Tally, cpu: &[Duration]) {
        self.add("attestation", tally);
        self.attestation_cpu += cpu.iter().sum::<Duration>();
        if !tally.latency.is_empty() {
            self.slot_p99_us
                .push(tally.latency.value_at_quantile(0.99) as f64);
            self.slot_burst_us.push(tally.elapsed.as_secs_f64() * 1e6);
        }
    }

    /// Adds `1 / parts` of the CPU time from [`Cluster::take_flush_times`]. It is attributed to
    /// attestations, because they are nearly all that nodes store.
    pub fn add_flushes(&mut self, flushes: &BTreeMap<u64, Duration>, parts: u32) {
        for (id, used) in flushes {
            *self.cpu.entry(*id).or_default() += *used / parts;
            self.attestation_cpu += *used / parts;
        }
    }

    /// Adds what a slot's attestations and its other duties cost the sidecar.
    fn add_sidecar_cpu(&mut self, attestations: Duration, others: Duration) {
        self.attestation_cpu += attestations;
        *self.sidecar_attestation_cpu.get_or_insert_default() += attestations;
        *self.sidecar_cpu.get_or_insert_default() += attestations + others;
    }

    fn add(&mut self, duty: &'static str, tally: &Tally) {
        self.tallies.entry(duty).or_default().add(tally);
    }
}

/// The positions of the validators whose turn it is in a slot, if each has one turn every
/// `period_slots` slots.
pub fn positions_on_duty(
    validators: usize,
    slot_number: u64,
    period_slots: u64,
) -> impl Iterator<Item = usize> {
    (0..validators)
        .filter(move |position| *position as u64 % period_slots == slot_number % period_slots)
}

/// A running cluster under load.
pub struct Cluster {
    dir: PathBuf,
    chain: Chain,
    all_nodes: Load,
    /// Where the next requests go.
    load: Load,
    keys: Vec<PublicKey>,
    first_epoch: Epoch,
    /// The number of slots simulated so far.
    slots_run: u64,
    nodes: usize,
    has_threshold_keys: bool,
    has_policy: bool,
    /// The node ID for each entry of `meters`.
    node_ids: Vec<u64>,
    /// The CPU meters: first those of the nodes, then those of their keyholders.
    meters: Vec<Meter>,
    sidecar: Option<Sidecar>,
}

impl Cluster {
    /// [`Self::open`] for a cluster of `consigner dev`.
    pub async fn open_dev(
        dir: &Path,
        validators: Option<usize>,
        connections: usize,
    ) -> Result<Self> {
        let deployment = Deployment::read(dir)?;
        let plan = Layout::open(dir)?.read_plan()?;
        let plan =
            plan.with_context(|| format!("{} was not made by `consigner dev`", dir.display()))?;

        let first_epoch = first_free_epoch(&deployment.admin()?, &plan.chain()?).await?;
        Self::open(dir, &plan, first_epoch, validators, connections).await
    }

    /// Prepares the load without signing anything. `validators`: `None` for all that the cluster
    /// holds.
    pub async fn open(
        dir: &Path,
        plan: &Plan,
        first_epoch: Epoch,
        validators: Option<usize>,
        connections: usize,
    ) -> Result<Self> {
        let deployment = Deployment::read(dir)?;
        let mut keys = public_keys(&deployment.signer(1)?).await?;
        let requested = validators.unwrap_or(keys.len()).max(1);
        if keys.len() < requested {
            bail!(
                "the cluster holds only {} keys: start `consigner dev` with --validators {requested}",
                keys.len()
            );
        }
        keys.truncate(requested);

        let keyholders = deployment
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, keyholder_of(node.pid)?)));
        let servers: Vec<(u64, u32)> = deployment
            .nodes
            .iter()
            .map(|node| (node.id, node.pid))
            .chain(keyholders)
            .collect();

        let load = Load::new(&deployment, connections)?;
        Ok(Self {
            dir: dir.to_owned(),
            first_epoch,
            chain: plan.chain()?,
            all_nodes: load.clone(),
            load,
            keys,
            slots_run: 0,
            nodes: deployment.nodes.len(),
            has_threshold_keys: plan.threshold,
            has_policy: has_policy(&deployment).await?,
            node_ids: servers.iter().map(|(id, _)| *id).collect(),
            meters: servers
                .iter()
                .map(|(_, pid)| Meter::start(*pid, false))
                .collect::<Result<_>>()?,
            sidecar: None,
        })
    }

    /// Opens [`Route::Sidecar`].
    pub fn set_sidecar(&mut self, sidecar: Sidecar) {
        self.sidecar = Some(sidecar);
    }

    /// The validators that take part.
    pub fn keys(&self) -> &[PublicKey] {
        &self.keys
    }

    /// Whether its nodes have started keyholders.
    pub const fn has_keyholders(&self) -> bool {
        self.meters.len() > self.nodes
    }

    pub const fn has_threshold_keys(&self) -> bool {
        self.has_threshold_keys
    }

    pub const fn conditions(&self, shape: Shape) -> Conditions {
        Conditions {
            keyholder: self.has_keyholders(),
            policy: self.has_policy,
            at_leader: !matches!(shape.route, Route::AllNodes),
            sidecar: matches!(shape.route, Route::Sidecar),
        }
    }

    pub fn deployment(&self) -> Result<Deployment> {
        Deployment::read(&self.dir)
    }

    /// Opens all connections, and signs once with each attester of the first `slots` slots on every
    /// node. That keeps the public key check, which precedes a key's first signature, out of the
    /// measurement. With the load at the leader, they also cast their first votes, which cost more
    /// than later ones.
    pub async fn warm_up(&mut self, slots: u64, at_leader: bool) -> Result<()> {
        let randao = self.chain.randao(self.slot(0));
        for node in self.all_nodes.each_node() {
            for number in 0..slots.min(SLOTS_PER_ROUND) {
                let attesters = self.keys_on_duty(number, SLOTS_PER_ROUND);
                let randao_duties = duties(&attesters, |_| randao.clone());
                node.burst(&self.chain, &randao_duties).await;
            }
        }

        if at_leader {
            self.aim_at_leader().await?;
            for number in self.slots_run..self.slots_run + slots.min(SLOTS_PER_ROUND) {
                let attesters = self.keys_on_duty(number, SLOTS_PER_ROUND);
                let vote = self.chain.attestation(&self.vote(self.slot(number), 0));
                self.sign_individually(&attesters, |_| vote.clone()).await;
            }
            self.slots_run += SLOTS_PER_ROUND;
        }
        Ok(())
    }

    pub async fn aim_at_leader(&mut self) -> Result<()> {
        self.load = retry(faults::TIMEOUT, |_| true, || self.all_nodes.at_leader()).await?;
        Ok(())
    }

    /// Skips to the first validator's next turn, in which only it attests.
    pub async fn vote_alone(&mut self) -> Tally {
        let number = self.slots_run.next_multiple_of(SLOTS_PER_ROUND);
        self.slots_run = number + SLOTS_PER_ROUND;

        let vote = |_| self.chain.attestation(&self.vote(self.slot(number), 0));
        self.sign_individually(&self.keys[..1], vote).await.tally
    }

    /// Runs the next slot.
    pub async fn run_slot(&mut self, shape: Shape, measured: &mut Measurements) -> Result<()> {
        match shape.route {
            Route::AllNodes => self.load = self.all_nodes.clone(),
            Route::Leader => self.aim_at_leader().await?,
            Route::Sidecar => {
                let sidecar = self.sidecar.as_ref().context("no sidecar was started")?;
                self.load = self.all_nodes.all_at(&sidecar.url);
            }
        }

        let slot_number = self.slots_run;
        self.slots_run += 1;
        let slot = self.slot(slot_number);
        // Reset the meters, so that heartbeats between slots are not counted.
        lap_all(&mut self.meters)?;
        self.lap_sidecar()?;

        let proposer = [self.keys[usize::try_from(slot_number).unwrap_or(0) % self.keys.len()]];
        let randao = self
            .sign_individually(&proposer, |_| self.chain.randao(slot))
            .await;
        measured.add("randao", &randao.tally);
        if self.chain.signs_headers(slot) {
            let block = self
                .sign_individually(&proposer, |_| self.chain.block(slot, 1))
                .await;
            measured.add("block", &block.tally);
        }
        self.record_cpu_once_idle(measured).await?;
        let sidecar_before = self.lap_sidecar()?;

        let attesters = self.keys_on_duty(slot_number, SLOTS_PER_ROUND);
        let attestation = |position| self.chain.attestation(&self.vote(slot, position));
        let attestations = if shape.distinct_roots {
            self.sign_individually(&attesters, attestation).await
        } else {
            self.sign_same_message(&attesters, &attestation(0), shape)
                .await
        };
        let cpu = self.record_cpu_once_idle(measured).await?;
        measured.add_attestations(&attestations.tally, &cpu);
        self.add_keyholder_cpu(&cpu, &mut measured.keyholder_attestation_cpu);
        let sidecar_attestations = self.lap_sidecar()?;

        let committee = self.keys_on_duty(slot_number, SYNC_SHARE);
        let sync_messages = self
            .sign_same_message(&committee, &self.chain.sync_message(slot, 1), shape)
            .await;
        measured.add("sync_message", &sync_messages.tally);

        let aggregators = &attesters[..attesters.len().min(AGGREGATORS)];
        self.run_aggregation(slot, aggregators, shape, measured)
            .await;

        self.record_cpu_once_idle(measured).await?;
        if shape.route == Route::Sidecar {
            measured.add_sidecar_cpu(sidecar_attestations, sidecar_before + self.lap_sidecar()?);
        }
        Ok(())
    }

    /// Waits for the next flush, and returns the CPU time of each node's flushes since the previous
    /// call.
    pub async fn take_flush_times(&mut self) -> Result<BTreeMap<u64, Duration>> {
        tokio::time::sleep(FLUSH_WAIT).await;
        let nodes = self.node_ids.iter().zip(&mut self.meters).take(self.nodes);
        nodes
            .map(|(id, meter)| Ok((*id, meter.take_flush_time()?)))
            .collect()
    }

    /// All CPU time of its nodes and keyholders so far.
    pub fn cpu_time(&mut self) -> Result<Duration> {
        total_cpu_time(&mut self.meters)
    }

    /// Kills the leader `kills` times, and returns the gap until the next signature after each.
    pub async fn kill_leaders(&self, kills: usize) -> Result<Vec<Duration>> {
        let first_epoch = self
            .chain
            .network()
            .epoch_at_slot(self.slot(self.slots_run))
            + 2;
        let mut gaps = Vec::new();
        // One vote per validator and epoch, so that no attempt is refused as slashable.
        let mut attempt: u64 = 0;
        for _ in 0..kills {
            let next_duty = || {
                let validator = usize::try_from(attempt).unwrap_or(0) % self.keys.len();
                let target = first_epoch + attempt / self.keys.len() as u64;
                attempt += 1;
                let body = self
                    .chain
                    .attestation(&self.vote(self.chain.first_slot(target), 0));
                Duty {
                    public_key: self.keys[validator],
                    body,
                }
            };

            let kill = faults::kill_leader(&self.dir, next_duty).await?;
            gaps.push(kill.gap);
            faults::wait_until_restarted(&self.dir, kill.leader, kill.pid).await?;
        }
        Ok(gaps)
    }

    async fn run_aggregation(
        &self,
        slot: Slot,
        aggregators: &[PublicKey],
        shape: Shape,
        measured: &mut Measurements,
    ) {
        let proofs = self
            .sign_same_message(aggregators, &self.chain.selection_proof(slot), shape)
            .await;
        measured.add("selection_proof", &proofs.tally);

        let aggregate = |position: usize| {
            let proof = proofs.signatures[position].unwrap_or(Signature([0; 96]));
            self.chain
                .aggregate_and_proof(&self.vote(slot, position), position as u64, &proof)
        };
        let aggregates = self.sign_individually(aggregators, aggregate).await;
        measured.add("aggregate_and_proof", &aggregates.tally);
    }

    /// Each validator signs a message of its own.
    async fn sign_individually(&self, keys: &[PublicKey], body: impl Fn(usize) -> Bytes) -> Burst {
        self.load.burst(&self.chain, &duties(keys, body)).await
    }

    /// All validators sign the same message.
    async fn sign_same_message(&self, keys: &[PublicKey], body: &Bytes, shape: Shape) -> Burst {
        match shape.batch {
            Some(size) => self.load.batches(&self.chain, keys, body, size).await,
            None => self.sign_individually(keys, |_| body.clone()).await,
        }
    }

    async fn record_cpu_once_idle(&mut self, measured: &mut Measurements) -> Result<Vec<Duration>> {
        let used = cpu_times_once_idle(&mut self.meters).await?;
        self.node_ids
            .iter()
            .zip(&used)
            .for_each(|(id, used)| *measured.cpu.entry(*id).or_default() += *used);
        self.add_keyholder_cpu(&used, &mut measured.keyholder_cpu);
        Ok(used)
    }

    /// The sidecar's CPU time since the previous call; zero without a sidecar.
    fn lap_sidecar(&mut self) -> Result<Duration> {
        self.sidecar
            .as_mut()
            .map_or(Ok(Duration::ZERO), |sidecar| sidecar.meter.lap())
    }

    /// Adds the keyholders' part of what the meters have counted.
    fn add_keyholder_cpu(&self, used: &[Duration], sum: &mut Option<Duration>) {
        used[self.nodes..]
            .iter()
            .for_each(|used| *sum.get_or_insert_default() += *used);
    }

    fn keys_on_duty(&self, number: u64, period_slots: u64) -> Vec<PublicKey> {
        positions_on_duty(self.keys.len(), number, period_slots)
            .map(|position| self.keys[position])
            .collect()
    }

    fn vote(&self, slot: Slot, head: usize) -> Vote {
        let target = self.chain.network().epoch_at_slot(slot);
        Vote {
            slot,
            source: target - 1,
            target,
            head: head as u64 + 1,
        }
    }

    /// Slots are numbered so that every validator attests at most once per epoch, on networks with
    /// short epochs too.
    fn slot(&self, number: u64) -> Slot {
        let per_epoch = self.chain.network().slots_per_epoch().min(SLOTS_PER_ROUND);
        self.chain.first_slot(self.first_epoch + number / per_epoch) + number % per_epoch
    }
}

async fn has_policy(deployment: &Deployment) -> Result<bool> {
    let admin = deployment.admin()?;
    let ask = || admin.get::<CurrentPolicy>(path::POLICY);
    match retry(faults::TIMEOUT, CallError::is_transient, ask).await {
        Ok(current) => Ok(current.policy.is_some()),
        // Only a policy can refuse an administrator.
        Err(CallError::Status {
            status: StatusCode::FORBIDDEN,
            ..
        }) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn duties(keys: &[PublicKey], body: impl Fn(usize) -> Bytes) -> Vec<Duty> {
    keys.iter()
        .enumerate()
        .map(|(position, key)| Duty {
            public_key: *key,
            body: body(position),
        })
        .collect()
}
