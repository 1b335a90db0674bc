//! One beacon node, and what this node has learnt from it.

use consigner_base::error::{Context as _, Error, Result};
use consigner_base::time::now_ms;
use consigner_beacon::{BeaconNode, KEYS_PER_CALL};
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::watch::{Streak, last_due_watch};
use consigner_rules::{Epoch, Network, PublicKey, Root};
use consigner_status::BeaconNodeStatus;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

const NO_LIVENESS: &str = "it does not say which validators are live (Teku needs \
     --beacon-liveness-tracking-enabled, Grandine --track-liveness, and Nimbus two epochs after its start)";

const LATE_HEAD: &str =
    "its head has lagged by several slots, or the chain has lacked as many blocks";

/// For networks with short slots.
const DEADLINE_MIN: Duration = Duration::from_secs(4);

pub(super) struct Observer {
    /// A wrong URL must not keep a node from starting, because running keys need no beacon node.
    node: Result<BeaconNode>,
    chain: Network,
    root: Root,
    clock: SlotClock,
    health: Mutex<Health>,
    /// Each beacon node has its own, so that a wrong one cannot mislead the watch of another.
    indices: Mutex<HashMap<PublicKey, u64>>,
}

#[derive(Default)]
struct Health {
    streak: Streak,
    /// When it last passed a whole trial; `None` since a failure.
    tried_in: Option<Epoch>,
    problem: Option<String>,
    /// A trial does not ask about the held keys, so it cannot clear this.
    problem_with_keys: Option<String>,
    /// The last epoch that it has watched in time to end a hold, or else that of the first look.
    watched_until: Option<Epoch>,
    /// The last failure since then.
    interruption: Option<String>,
    /// How its forks differed from this node's, when it last named them.
    other_schedule: Option<String>,
}

impl Health {
    /// A beacon node that fails once in every epoch, or lags, passes most checks but ends no hold.
    fn problem_with_watch(&self, clock: SlotClock, now_ms: u64) -> Option<String> {
        let due = last_due_watch(clock, now_ms);
        (self.watched_until? < due).then(|| {
            let cause = self.interruption.as_deref().unwrap_or(LATE_HEAD);
            format!("it has not watched epoch {due} as a hold needs it: {cause}")
        })
    }
}

/// What one beacon node has answered about the held keys.
#[derive(Default)]
pub(super) struct Look {
    /// The last epoch in which each was live. It counts even if the beacon node has failed later.
    pub seen: BTreeMap<PublicKey, Epoch>,
    /// Whether it has said of every key whether it knows it.
    pub has_indices: bool,
    /// The last epoch, if it has watched that, and has answered about every key that it knows.
    pub watched: Option<Epoch>,
}

impl Observer {
    pub fn new(url: &str, chain: &Network, root: Root, clock: SlotClock) -> Self {
        Self {
            node: BeaconNode::new(url),
            chain: chain.clone(),
            root,
            clock,
            health: Mutex::default(),
            indices: Mutex::default(),
        }
    }

    pub fn status(&self) -> BeaconNodeStatus {
        let health = self.health.lock();
        let problem = health.problem.clone().or(health.problem_with_keys.clone());
        let problem = problem.or_else(|| health.problem_with_watch(self.clock, now_ms()));
        BeaconNodeStatus {
            name: (self
                .node
                .as_ref()
                .map_or("an invalid URL", BeaconNode::origin))
            .to_owned(),
            is_usable: health.tried_in.is_some() && problem.is_none(),
            problem,
            other_schedule: health.other_schedule.clone(),
        }
    }

    /// Whether no check has ended yet, or none lately although it was usable.
    pub fn is_unchecked(&self) -> bool {
        self.head_epoch().is_none() && self.health.lock().problem.is_none()
    }

    /// The epoch of its head, while it is synced.
    pub fn head_epoch(&self) -> Option<Epoch> {
        self.health.lock().streak.head_epoch(self.clock, now_ms())
    }

    pub fn knows(&self, key: &PublicKey) -> bool {
        self.indices.lock().contains_key(key)
    }

    pub fn forget_keys(&self) {
        *self.indices.lock() = HashMap::new();
        let mut health = self.health.lock();
        health.problem_with_keys = None;
        health.watched_until = None;
        health.interruption = None;
    }

    /// Call this in every slot. Without held keys, it asks a usable beacon node once in an epoch.
    pub async fn check(&self, is_watching: bool) {
        let epoch = self.clock.epoch_at(now_ms());
        let needs_trial = self.health.lock().tried_in != Some(epoch);
        if !self.clock.has_begun(now_ms()) || !(needs_trial || is_watching) {
            return;
        }

        let checking = async {
            let node = self.node.as_ref().map_err(Error::clone)?;
            if needs_trial {
                node.check_network(Some(self.root), Some(self.clock))
                    .await?;
            }
            let head = node.current_head(self.clock, now_ms).await?;
            if needs_trial {
                let head_epoch = head / self.clock.slots_per_epoch();
                node.live(&[0], head_epoch).await.context(NO_LIVENESS)?;
            }
            Ok(head)
        };

        let limit = Duration::from_millis(self.clock.slot_duration_ms());
        let comparing = async {
            if needs_trial {
                self.compare_schedules(limit).await;
            }
        };
        let (checked, ()) = tokio::join!(self.within(limit.max(DEADLINE_MIN), checking), comparing);
        match checked {
            Ok(head) => {
                let mut health = self.health.lock();
                health.streak.extend(head, self.clock, now_ms());
                health.tried_in = Some(epoch);
                if health.problem.take().is_some() {
                    tracing::info!("a beacon node is usable again");
                }
            }
            Err(error) => self.fail(&error),
        }
    }

    /// A beacon node that does not name its forks can still watch keys, so that is no failure.
    async fn compare_schedules(&self, limit: Duration) {
        let Ok(node) = &self.node else { return };
        if let Ok(schedule) = self.within(limit, node.fork_schedule()).await {
            let difference = self.chain.compare_schedule(&schedule).err();
            self.health.lock().other_schedule = difference.map(|other| other.to_string());
        }
    }

    /// Asks which of the keys were live in the `current` epoch and in the last.
    pub async fn look(&self, keys: &[PublicKey], current: Epoch) -> Look {
        let mut look = Look::default();
        self.health.lock().watched_until.get_or_insert(current);
        let (Ok(node), Some(head_epoch)) = (&self.node, self.head_epoch()) else {
            return look;
        };
        let last = current.saturating_sub(1);
        // Before and after: it may fail, and come back without its memory, between two calls.
        let covers_last = || self.health.lock().streak.covers(last, self.clock, now_ms());
        let covered_before = covers_last();

        let asking = async {
            let keys = self.resolve(node, keys).await?;
            look.has_indices = true;
            let indices: Vec<u64> = keys.keys().copied().collect();
            // Some beacon nodes refuse an epoch that their head has not reached.
            for epoch in last..=head_epoch.clamp(last, current) {
                for indices in indices.chunks(KEYS_PER_CALL) {
                    let live = node.live(indices, epoch).await.context(NO_LIVENESS)?;
                    let live = live.iter().filter_map(|index| keys.get(index));
                    look.seen.extend(live.map(|key| (*key, epoch)));
                }
            }
            Ok(())
        };

        // The other beacon nodes' answers wait for this one, and count only for half an epoch. So one that
        // has failed before gets no allowance for short slots.
        let mut limit = Duration::from_millis(self.clock.epoch_duration_ms() / 4);
        if self.health.lock().problem_with_keys.is_none() {
            limit = limit.max(DEADLINE_MIN);
        }
        match self.within(limit, asking).await {
            Ok(()) => {
                look.watched = (covered_before && covers_last()).then_some(last);
                let mut health = self.health.lock();
                health.problem_with_keys = None;
                if look.watched > Some(last_due_watch(self.clock, now_ms())) {
                    health.watched_until = health.watched_until.max(look.watched);
                    health.interruption = None;
                }
            }
            // A beacon node refuses the last epoch as soon as that is no longer the last.
            Err(_) if self.clock.epoch_at(now_ms()) != current => {}
            Err(error) => {
                self.fail(&error);
                self.health.lock().problem_with_keys = Some(error.to_string());
            }
        }
        look
    }

    /// The keys that the beacon node knows, by their indices.
    async fn resolve(
        &self,
        node: &BeaconNode,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<u64, PublicKey>> {
        let unknown = keys.iter().filter(|key| !self.knows(key));
        let unknown: Vec<PublicKey> = unknown.copied().collect();
        for keys in unknown.chunks(KEYS_PER_CALL) {
            let found = node.indices(keys).await?;
            self.indices.lock().extend(found);
        }

        let indices = self.indices.lock();
        let known = keys
            .iter()
            .filter_map(|key| Some((*indices.get(key)?, *key)));
        Ok(known.collect())
    }

    async fn within<T>(
        &self,
        limit: Duration,
        calls: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::time::timeout(limit, calls).await.map_err(|_| {
            let name = self.status().name;
            Error::new(format!(
                "the beacon node at {name} has not answered within {limit:?}"
            ))
        })?
    }

    fn fail(&self, error: &Error) {
        let mut health = self.health.lock();
        health.streak = Streak::default();
        health.tried_in = None;
        health.interruption = Some(error.to_string());
        let was_fine = health.problem.replace(error.to_string()).is_none();
        if was_fine && health.problem_with_keys.is_none() {
            tracing::warn!(%error, "a beacon node cannot watch held keys");
        }
    }
}
