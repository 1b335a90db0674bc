//! The machines of a run, what is broken at the moment, and the journal of both.

use super::machine::Machine;
use super::quorum::{Conditions, FLOOR, Nodes};
use super::{Error, Options, POLL, clients, directory};
use crate::fleet::{self, Mode};
use crate::invariants::l1;
use crate::namespaces::network::{Links, Network};
use crate::namespaces::switches::compile_library;
use crate::oracle::history::Clock;
use crate::oracle::recorder::Address;
use crate::oracle::{History, RequestRecorder, Step};
use crate::rng::Rng;
use crate::storm::Targets;
use consigner_testkit::init::Operator;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Child;
use tokio::time::sleep;

/// The number under which `consigner connect` is asked like a node.
pub(super) const SIDECAR: u64 = 0;

/// Machines beyond the size of the cluster, for nodes that join.
const SPARES: u64 = 2;

/// How long anything may take before the cluster counts as stuck.
pub(super) const STUCK: Duration = Duration::from_secs(60);

pub(super) struct Site {
    pub dir: PathBuf,
    pub binary: PathBuf,
    pub operator: Operator,
    /// How many voters the operator wants.
    pub size: u64,
    pub uses_threshold: bool,
    /// Those whose keyholders are killed in the step that is being recorded.
    pub killed_keyholders: Nodes,
    pub rng: Rng,
    pub recorder: Arc<RequestRecorder>,
    /// The nodes that clients use.
    pub targets: Targets,
    /// Numbered from 1. The last one is the stray: it never belongs to the cluster.
    pub machines: Vec<Machine>,
    /// They take effect with the next step.
    pub links: Links,
    network: Network,
    pub cluster_id: String,
    /// Two sets while the outcome of a change is unknown.
    pub voters: Vec<Nodes>,
    /// Those that reach a quorum of voters, whether or not they reach enough holders.
    pub connected: Nodes,
    /// The sidecar and the members that it knows.
    pub sidecar: Option<(Child, Nodes)>,
    /// Nodes that have not signed since they started, with the time.
    starting: BTreeMap<u64, Duration>,
    /// Nodes that have not signed since they missed a membership change: the operator may have to
    /// vouch for them.
    pub uninformed: BTreeMap<u64, Duration>,
    /// Nodes that the current fault has kept from answering.
    pub victims: Nodes,
    /// Nodes whose clocks have jumped in this episode.
    pub jumped: Nodes,
    /// When the floor of an import or a resume ends.
    pub floor_until: Duration,
    pub justification: Arc<clients::Justification>,
    /// Each stall of the chain, with its justified epoch.
    pub chain_stalls: Vec<(Range<Duration>, u64)>,
    pub steps: Vec<Step>,
    /// From the loss of each cluster to the first signature of the next.
    pub rebuilds: Vec<Range<Duration>>,
    /// Misbehaviour that no invariant names.
    pub problems: Vec<String>,
}

impl Site {
    pub async fn new(options: &Options, dir: &Path) -> Result<Self, Error> {
        let numbers = 1..=options.nodes + SPARES + 1;
        let operator = Operator::new(&options.binary, dir);
        directory::write(&operator, dir, options, numbers.clone()).await?;

        compile_library(dir)
            .await
            .map_err(|error| Error::Skipped(format!("the C compiler does not work: {error}")))?;

        let mut machines = Vec::new();
        for number in numbers {
            machines.push(Machine::new(number, dir, operator.node_config(number), options).await?);
        }

        let network = Network::new(
            options.seed,
            machines
                .iter()
                .map(|machine| (machine.number, machine.dir.as_path())),
        )
        .await?;
        if !machines[0].obeys_switches().await? {
            return Err(Error::Skipped(
                "wrong clocks and failing fsync need a dynamically linked consigner".to_owned(),
            ));
        }

        let mut addresses: Vec<_> = machines
            .iter()
            .map(|machine| Address {
                node: machine.number,
                url: machine.url(),
            })
            .collect();
        addresses.push(Address {
            node: SIDECAR,
            url: "http://127.0.0.1:9900".to_owned(),
        });

        let history = Arc::new(History::new(Clock::start()));
        let recorder = RequestRecorder::to(
            addresses,
            &fleet::signer(&operator),
            &fleet::credentials(&operator, "admin"),
            history,
        );

        Ok(Self {
            dir: dir.to_owned(),
            binary: options.binary.clone(),
            operator,
            size: options.nodes,
            uses_threshold: options.uses_threshold,
            killed_keyholders: Nodes::new(),
            rng: Rng::new(options.seed),
            recorder: Arc::new(recorder.map_err(fleet::FleetError::from)?),
            targets: Targets::default(),
            machines,
            links: Links::new(),
            network,
            cluster_id: fleet::new_cluster_id().map_err(fleet::FleetError::from)?,
            voters: Vec::new(),
            connected: Nodes::new(),
            sidecar: None,
            starting: BTreeMap::new(),
            uninformed: BTreeMap::new(),
            victims: Nodes::new(),
            jumped: Nodes::new(),
            floor_until: Duration::ZERO,
            justification: Arc::default(),
            chain_stalls: Vec::new(),
            steps: Vec::new(),
            rebuilds: Vec::new(),
            problems: Vec::new(),
        })
    }

    pub fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }

    pub fn machine(&self, number: u64) -> &Machine {
        &self.machines[number as usize - 1]
    }

    /// A machine that is about to be disturbed.
    pub fn victim(&mut self, number: u64) -> &mut Machine {
        self.victims.insert(number);
        &mut self.machines[number as usize - 1]
    }

    pub const fn stray(&self) -> u64 {
        self.size + SPARES + 1
    }

    pub fn members(&self) -> Nodes {
        self.voters.iter().flatten().copied().collect()
    }

    pub fn members_that(&self, test: impl Fn(&Machine) -> bool) -> Vec<u64> {
        self.members()
            .into_iter()
            .filter(|number| test(self.machine(*number)))
            .collect()
    }

    /// Those that must sign at the moment.
    pub fn serving(&self) -> Nodes {
        self.steps
            .last()
            .and_then(|step| step.quorum.as_ref())
            .into_iter()
            .flat_map(|quorum| quorum.nodes.clone())
            .collect()
    }

    /// The status of a `GET`, if it is answered within two seconds.
    pub async fn get(&self, number: u64, path: &str) -> Option<u16> {
        let request = self.recorder.operate(
            number,
            http::Method::GET,
            path,
            bytes::Bytes::new(),
            Duration::from_secs(2),
        );
        request.await.ok().map(|answer| answer.status.as_u16())
    }

    pub async fn leader(&self) -> Option<u64> {
        for number in self.members_that(Machine::is_healthy) {
            if self.get(number, "/leader").await == Some(200) {
                return Some(number);
            }
        }
        None
    }

    /// Starts these nodes, and waits until each listens or has ended.
    pub async fn start(&mut self, numbers: &[u64]) -> Result<(), Error> {
        for number in numbers {
            self.starting.insert(*number, self.now());
            self.victim(*number).start()?;
        }

        for number in numbers {
            let is_up = async |site: &Self| {
                !site.machine(*number).runs() || site.get(*number, "/upcheck").await.is_some()
            };
            self.until(&format!("node {number} does not listen"), is_up)
                .await?;
        }
        Ok(())
    }

    /// Ends these nodes at the same moment, as a step of its own.
    pub async fn end(&mut self, numbers: &[u64], signal: Signal) -> Result<(), Error> {
        if numbers.is_empty() {
            return Ok(());
        }

        let ending: Vec<_> = numbers
            .iter()
            .map(|number| self.victim(*number).end(signal))
            .collect();
        self.step(format!(
            "{} {numbers:?}",
            if signal == Signal::KILL {
                "kill"
            } else {
                "stop"
            }
        ));
        futures::future::try_join_all(ending)
            .await
            .map(drop)
            .map_err(|error| Error::Stuck(error.to_string()))
    }

    /// Applies the links, and records the change and which nodes must sign from now on.
    pub fn step(&mut self, what: impl Into<String>) {
        self.network.set(&self.links);
        self.observe();

        let healthy = self.members_that(|machine| {
            machine.is_healthy() && !self.uninformed.contains_key(&machine.number)
        });

        // The log of a cluster that was just formed or restored has no gap.
        let is_new = self.floor_until > self.now();
        let first_without_quorum = self
            .steps
            .iter()
            .rev()
            .take_while(|step| step.quorum.is_none() && !is_new)
            .last();

        let conditions = Conditions {
            jumped: self.jumped.clone(),
            outage: first_without_quorum.map_or(Duration::ZERO, |step| self.now() - step.at),
            voters: self.voters.clone(),
            links: self.links.clone(),
            healthy: healthy.into_iter().collect(),
            starting: self.starting.keys().copied().collect(),
            holders: self.holders(),
            witnesses: self.serving(),
            has_sick_node: !self
                .members_that(|one| one.runs() && one.is_impaired)
                .is_empty(),
        };

        self.connected = conditions
            .quorum_of_voters()
            .into_iter()
            .flat_map(|quorum| quorum.nodes)
            .collect();
        let mut quorum = conditions.quorum();
        if let Some(quorum) = &mut quorum {
            quorum.silence_max += self.floor_until.saturating_sub(self.now());
        }

        let mut targets = self.members_that(Machine::runs);
        if let Some((_, known)) = &self.sidecar {
            targets.push(SIDECAR);
            if let Some(quorum) = quorum
                .as_mut()
                .filter(|quorum| quorum.nodes.iter().any(|one| known.contains(one)))
            {
                quorum.nodes.push(SIDECAR);
            }
        }
        self.targets.set(&targets);

        let waits = quorum
            .as_ref()
            .is_some_and(|quorum| quorum.silence_max > FLOOR);
        let what = what.into()
            + if waits {
                "; no member can rule out a disk rollback, so the cluster may have to set a floor"
            } else {
                ""
            };

        let step = Step {
            at: self.now(),
            what,
            quorum,
        };
        super::progress(&step);
        self.steps.push(step);
    }

    /// Notes which nodes have signed and which have died.
    fn observe(&mut self) {
        let history = self.recorder.history();
        for waiting in [&mut self.starting, &mut self.uninformed] {
            waiting.retain(|node, since| !history.signers_since(*since).contains(node));
        }

        for machine in &mut self.machines {
            let is_voter = !self.voters.is_empty()
                && self
                    .voters
                    .iter()
                    .all(|voters| voters.contains(&machine.number));
            let must_live = is_voter && machine.is_healthy();
            if machine.has_died() && must_live {
                let (at, log_tail) = (
                    history.clock().now().as_secs_f64(),
                    fleet::tail(&machine.dir.join("log")),
                );
                self.problems.push(format!(
                    "{at:.1} s: node {} was healthy, but exited\n{log_tail}",
                    machine.number
                ));
            }
        }
    }

    /// Holds the last step for some seconds, and then until it can be judged.
    pub async fn hold(&mut self) {
        sleep(Duration::from_millis(2000 + self.rng.below(3000))).await;
        self.settle().await;
    }

    /// Waits until all that must sign have done so, or are overdue.
    pub async fn settle(&mut self) {
        let since = self.now();
        let Some(quorum) = self.steps.last().and_then(|step| step.quorum.as_ref()) else {
            return;
        };

        let overdue = since + quorum.silence_max + l1::DETOUR + Duration::from_secs(1);
        while self.now() < overdue
            && !self
                .serving()
                .is_subset(&self.recorder.history().signers_since(since))
        {
            sleep(POLL).await;
        }
        self.observe();
    }

    pub async fn until(
        &mut self,
        complaint: &str,
        condition: impl AsyncFn(&Self) -> bool,
    ) -> Result<(), Error> {
        let deadline = self.now() + STUCK;
        while !condition(self).await {
            if self.now() > deadline {
                return Err(Error::Stuck(format!("{complaint} after {STUCK:?}")));
            }
            sleep(POLL).await;
            self.observe();
        }
        Ok(())
    }

    /// Waits until every member reports the gap rule, and the keyholder if one is wanted.
    pub async fn check_mode(&mut self, has_keyholder: bool) -> Result<(), Error> {
        // Some faults apply the first policy.
        let wanted = Mode {
            has_keyholder,
            has_policy: false,
            ..Mode::OF_INIT
        };

        for number in self.members() {
            let is_wanted = async |site: &Self| {
                let machine = site.machine(number);
                Mode::read(&site.recorder, machine.node, &machine.url()).await == Ok(wanted)
            };
            self.until(&format!("node {number} lacks {wanted:?}"), is_wanted)
                .await?;

            if self.uses_threshold && !self.machine(number).keyholder_obeys_switches() {
                self.problems.push(format!(
                    "wrong clocks would not reach the keyholder of node {number}"
                ));
            }
        }
        Ok(())
    }

    pub async fn until_signing(&mut self, nodes: &Nodes) -> Result<(), Error> {
        let since = self.now();
        let all_sign =
            async |site: &Self| nodes.is_subset(&site.recorder.history().signers_since(since));
        self.until(&format!("not all of the nodes {nodes:?} sign"), all_sign)
            .await
    }
}
