//! A model of a cluster and two restores of it, with power cuts, late notices and missing routes.
//!
//! Nothing orders the operator's steps, so they include drills, abandoned restores and two
//! administrators at once. All nodes of a cluster have the same committed log, and so act as one.

use consigner_safety::primitives::ClusterId;
use consigner_safety::succession::{Descent, Entry, Neighbours, Notice, Recipient};
use consigner_safety::timeline::LONG_GAP_MS;
use stateright::{Checker as _, Model, Property};

const STOPS_THE_LOST: &str = "a cluster that was lost stops when it meets its signing successor";
const SPARES_THE_HEALTHY: &str = "a cluster that kept running and kept its hosts is never stopped";
const ONE_REMAINS: &str = "the newest of the resumed clusters is never stopped";
const FENCES: &str = "some cluster is stopped";

const CLUSTERS: usize = 3;
const STEPS: u8 = 7;
const STEP_MS: u64 = 60_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Real,
    /// Believes every successor, as a check of its certificate alone would.
    Credulous,
    /// Yields only to a successor on a member's host.
    IgnoresLog,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    SwitchPower(usize),
    Restore {
        from: usize,
        takes_host: bool,
    },
    Resume(usize),
    WaitAnHour,
    /// The notice may arrive at any later time.
    Send(usize),
    Deliver(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Cluster {
    descent: Descent,
    /// The cluster from which it has taken a host.
    host_of: Option<usize>,
    resumed_ms: Option<u64>,
    started_ms: u64,
    /// From its last entry to its first after the outage.
    outages: Vec<(u64, Option<u64>)>,
    paused_since_ms: Option<u64>,
    is_fenced: bool,
    /// For the properties only: the clusters that were off when it was restored, or resumed.
    found_off: Vec<usize>,
}

impl Cluster {
    fn new(descent: Descent, host_of: Option<usize>) -> Self {
        Self {
            started_ms: descent.restored_ms,
            descent,
            host_of,
            resumed_ms: None,
            outages: Vec::new(),
            paused_since_ms: None,
            is_fenced: false,
            found_off: Vec::new(),
        }
    }

    fn runs(&self) -> bool {
        !self.is_fenced && self.outages.last().is_none_or(|(_, end)| end.is_some())
    }

    fn switch_power(&mut self, now_ms: u64) {
        let Some((since_ms, end @ None)) = self.outages.last_mut() else {
            return self.outages.push((now_ms, None));
        };
        *end = Some(now_ms);
        self.started_ms = now_ms;
        if now_ms - *since_ms > LONG_GAP_MS {
            self.paused_since_ms.get_or_insert(*since_ms);
        }
    }

    fn entries_around(&self, time_ms: u64) -> Neighbours {
        let mut outages = self.outages.iter().copied();
        let (before, after) = outages
            .find(|(since, end)| *since <= time_ms && end.is_none_or(|end| time_ms < end))
            .unwrap_or((time_ms, Some(time_ms + 2_000)));
        let entry = |time_ms| Entry { time_ms, term: 1 };
        Neighbours {
            before: Some(entry(before)),
            after: after.map(entry),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct World {
    steps: u8,
    now_ms: u64,
    clusters: Vec<Cluster>,
    in_flight: Option<(usize, Notice)>,
    has_missed_a_lost_one: bool,
    has_stopped_a_healthy_one: bool,
}

impl World {
    fn step(&mut self, rule: Rule, action: Action) -> Option<()> {
        let off = (0..self.clusters.len()).filter(|index| !self.clusters[*index].runs());
        let off: Vec<_> = off.into_iter().collect();
        self.steps += 1;
        self.now_ms += STEP_MS;
        match action {
            Action::SwitchPower(at) => self.clusters[at].switch_power(self.now_ms),
            Action::WaitAnHour => self.now_ms += LONG_GAP_MS,
            Action::Restore { from, takes_host } => {
                let mut descent = self.clusters[from].descent.clone();
                descent.predecessors.insert(descent.cluster);
                descent.cluster = ClusterId([self.steps; 16]);
                descent.restored_ms = self.now_ms;
                self.clusters.push(Cluster {
                    found_off: off,
                    ..Cluster::new(descent, takes_host.then_some(from))
                });
            }
            Action::Resume(at) => {
                let cluster = &mut self.clusters[at];
                if at > 0 && cluster.resumed_ms.is_none() {
                    cluster.resumed_ms = Some(self.now_ms);
                    cluster.found_off.extend(off);
                    cluster.paused_since_ms = None;
                } else {
                    cluster.paused_since_ms.take()?;
                }
            }
            Action::Send(from) => {
                let cluster = &self.clusters[from];
                let notice = Notice {
                    descent: cluster.descent.clone(),
                    resumed_ms: cluster.resumed_ms?,
                    is_signing: cluster.paused_since_ms.is_none(),
                };
                self.in_flight = Some((from, notice));
            }
            Action::Deliver(to) => self.deliver(rule, to)?,
        }
        Some(())
    }

    fn deliver(&mut self, rule: Rule, to: usize) -> Option<()> {
        let (from, notice) = self.in_flight.clone()?;
        let has_lost_a_host = self.clusters[from].host_of == Some(to);
        let was_off = self.clusters[from].found_off.contains(&to);
        let cluster = &mut self.clusters[to];

        let recipient = Recipient {
            descent: &cluster.descent,
            now_ms: self.now_ms,
            started_ms: cluster.started_ms,
            has_gap_rule: true,
            paused_since_ms: cluster.paused_since_ms,
            is_from_members_host: has_lost_a_host || rule == Rule::Credulous,
        };
        cluster.is_fenced = recipient.must_yield(&notice, |time_ms| match rule {
            Rule::IgnoresLog => Neighbours::default(),
            Rule::Real | Rule::Credulous => cluster.entries_around(time_ms),
        });

        let mut returns = cluster.outages.iter().flat_map(|(_, end)| end);
        let is_recent = returns.all(|end_ms| self.now_ms - end_ms <= LONG_GAP_MS);
        let is_lost = has_lost_a_host || (was_off && is_recent);
        let is_healthy = !has_lost_a_host && !was_off && cluster.paused_since_ms.is_none();
        self.has_missed_a_lost_one |=
            is_lost && from > to && notice.is_signing && !cluster.is_fenced;
        self.has_stopped_a_healthy_one |= cluster.is_fenced && (is_healthy || !notice.is_signing);
        Some(())
    }
}

impl Model for Rule {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            clusters: vec![Cluster::new(Descent::of_formed(ClusterId([0; 16])), None)],
            ..World::default()
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for (at, cluster) in world.clusters.iter().enumerate() {
            // A notice is sent and delivered even after the last of the other steps.
            if cluster.runs() && world.steps < STEPS + 2 {
                actions.extend([Action::Send(at), Action::Deliver(at)]);
            }
            if world.steps >= STEPS {
                continue;
            }
            actions.push(Action::SwitchPower(at));
            actions.extend(cluster.runs().then_some(Action::Resume(at)));
            if world.clusters.len() < CLUSTERS {
                actions.extend([false, true].map(|takes_host| Action::Restore {
                    from: at,
                    takes_host,
                }));
            }
        }
        actions.extend((world.steps < STEPS).then_some(Action::WaitAnHour));
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        world.step(*self, action)?;
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(STOPS_THE_LOST, |_, world| !world.has_missed_a_lost_one),
            Property::<Self>::always(SPARES_THE_HEALTHY, |_, world| {
                !world.has_stopped_a_healthy_one
            }),
            Property::<Self>::always(ONE_REMAINS, |_, world| {
                let newest = world
                    .clusters
                    .iter()
                    .rposition(|cluster| cluster.resumed_ms.is_some());
                !world.clusters[newest.unwrap_or(0)].is_fenced
            }),
            Property::<Self>::sometimes(FENCES, |_, world| {
                world.clusters.iter().any(|cluster| cluster.is_fenced)
            }),
        ]
    }
}

#[test]
fn the_fence_stops_lost_clusters_and_no_others() {
    Rule::Real.checker().spawn_dfs().join().assert_properties();
}

#[test]
fn a_weaker_rule_lets_a_drill_stop_the_cluster_or_misses_a_lost_one() {
    for (rule, property) in [
        (Rule::Credulous, SPARES_THE_HEALTHY),
        (Rule::IgnoresLog, STOPS_THE_LOST),
    ] {
        rule.checker()
            .spawn_dfs()
            .join()
            .assert_any_discovery(property);
    }
}

#[test]
fn a_restart_of_one_node_or_an_idle_hour_is_no_outage() {
    let own = Descent::of_formed(ClusterId([0; 16]));
    let notice = Notice {
        descent: Descent {
            cluster: ClusterId([1; 16]),
            predecessors: [own.cluster].into(),
            restored_ms: 1_000,
        },
        resumed_ms: 1_000,
        is_signing: true,
    };

    for (has_gap_rule, started_ms, time_ms, term, must_yield) in [
        (true, 1_500, 2_000, 1, false),
        (true, 1_500, 2_000, 2, true),
        (true, 0, 2_000, 2, false),
        (true, 0, LONG_GAP_MS, 1, true),
        (false, 0, LONG_GAP_MS, 2, false),
    ] {
        let node = Recipient {
            descent: &own,
            now_ms: LONG_GAP_MS,
            started_ms,
            has_gap_rule,
            paused_since_ms: None,
            is_from_members_host: false,
        };
        let log = Neighbours {
            before: Some(Entry {
                time_ms: 0,
                term: 1,
            }),
            after: Some(Entry { time_ms, term }),
        };
        assert_eq!(
            node.must_yield(&notice, |_| log),
            must_yield,
            "{node:?}, {log:?}"
        );
    }
}
