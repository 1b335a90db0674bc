//! Asks the beacon nodes about the held keys, and proposes what follows from their answers.

use super::observer::{Look, Observer};
use consigner_base::time::now_ms;
use consigner_raft::Leadership;
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::watch::{Conclusion, Evidence, has_no_deposit};
use consigner_rules::hold::{Group, Hold, HoldState};
use consigner_rules::{Epoch, PublicKey, State};
use consigner_signer::{Signer, SignerError};
use futures::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const LOOKS_PER_EPOCH: u64 = 4;

pub(super) struct Watcher<'a> {
    observers: &'a [Observer],
    signer: &'a Signer,
    clock: SlotClock,
    is_watching: AtomicBool,
    has_checked: Notify,
}

/// A look is due whenever any of this has changed.
#[derive(PartialEq, Eq)]
struct Occasion {
    epoch: Epoch,
    part_of_epoch: u64,
    head_epochs: Vec<Option<Epoch>>,
    group_sizes: Vec<(Hold, usize)>,
}

/// The last epoch in which any beacon node saw each key.
type Sightings = HashMap<PublicKey, Epoch>;

impl<'a> Watcher<'a> {
    pub fn new(observers: &'a [Observer], signer: &'a Signer, clock: SlotClock) -> Self {
        Self {
            observers,
            signer,
            clock,
            is_watching: AtomicBool::new(false),
            has_checked: Notify::new(),
        }
    }

    /// Never returns. Each beacon node is checked by itself, so that a slow one breaks no other's streak.
    pub async fn run(&self) {
        let checks = self.observers.iter().map(|node| self.keep_checking(node));
        tokio::join!(join_all(checks), self.keep_looking());
    }

    async fn keep_checking(&self, observer: &Observer) {
        loop {
            let is_watching = self.is_watching.load(Ordering::Relaxed) || self.leads_with_holds();
            observer.check(is_watching).await;
            if observer.status().is_usable {
                self.signer.note_usable_beacon_node();
            }
            self.has_checked.notify_one();

            // A third into the slot its block has come, so a hold can end in an epoch's first slot.
            let offset_ms = self.clock.slot_duration_ms() / 3;
            let slot = self.clock.slot_at(now_ms().saturating_sub(offset_ms));
            let next_ms = self.clock.slot_start_ms(slot + 1) + offset_ms;
            let pause_ms = next_ms.saturating_sub(now_ms());
            let pause_ms = pause_ms.min(self.clock.slot_duration_ms());
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    async fn keep_looking(&self) {
        let mut sightings = Sightings::new();
        let mut last_occasion = None;
        loop {
            self.has_checked.notified().await;
            let is_watching = self.is_in_charge().await;
            let was_watching = self.is_watching.swap(is_watching, Ordering::Relaxed);
            if !is_watching {
                if was_watching {
                    sightings = Sightings::new();
                    last_occasion = None;
                    self.observers.iter().for_each(Observer::forget_keys);
                }
                continue;
            }

            // One that is still being checked may know a key that the others lack.
            let occasion = Some(self.occasion());
            if occasion == last_occasion || self.observers.iter().any(Observer::is_unchecked) {
                continue;
            }
            match self.look(&mut sightings).await {
                Ok(()) => last_occasion = occasion,
                Err(error) => {
                    tracing::warn!(%error, "a change of holds could not be committed yet")
                }
            }
        }
    }

    fn has_holds(&self) -> bool {
        let is_of_use = |state: &State| !state.held_keys().is_empty() && !state.awaiting_floor();
        self.signer.cluster().read(is_of_use)
    }

    fn leads_with_holds(&self) -> bool {
        self.signer.cluster().leadership() == Leadership::This && self.has_holds()
    }

    /// The leader watches. If it has no usable beacon node, as when that runs on another member's host,
    /// the others do.
    async fn is_in_charge(&self) -> bool {
        let cluster = self.signer.cluster();
        if self.leads_with_holds() {
            return true;
        }
        if !self.has_holds() || !cluster.is_in_contact() {
            return false;
        }

        let mut statuses = cluster.cluster_status().await.into_values().flatten();
        let leader = statuses.find(|status| status.leader == Some(status.id));
        leader
            .and_then(|status| status.description.beacon)
            .is_some_and(|beacon| !beacon.has_usable_node())
    }

    fn occasion(&self) -> Occasion {
        let now_ms = now_ms();
        let epoch = self.clock.epoch_at(now_ms);
        let into_epoch_ms = now_ms.saturating_sub(self.clock.epoch_start_ms(epoch));
        Occasion {
            epoch,
            part_of_epoch: into_epoch_ms * LOOKS_PER_EPOCH / self.clock.epoch_duration_ms(),
            head_epochs: self.observers.iter().map(Observer::head_epoch).collect(),
            group_sizes: self.signer.cluster().read(|state| {
                let groups = state.held_keys().iter();
                groups.map(|(hold, keys)| (*hold, keys.len())).collect()
            }),
        }
    }

    /// Blocked keys are watched too, so that the operator learns which of them have moved.
    async fn look(&self, sightings: &mut Sightings) -> Result<(), SignerError> {
        let groups: BTreeMap<Hold, Vec<PublicKey>> = self.signer.cluster().read(|state| {
            let groups = state.held_keys().iter();
            groups
                .filter(|(hold, _)| !matches!(hold.standing, HoldState::Seen(_)))
                .map(|(hold, keys)| (*hold, keys.iter().copied().collect()))
                .collect()
        });
        let keys: Vec<PublicKey> = groups.values().flatten().copied().collect();

        let current = self.clock.epoch_at(now_ms());
        let looks = self.observers.iter().map(|node| node.look(&keys, current));
        let looks = join_all(looks).await;
        for (key, epoch) in looks.iter().flat_map(|look| &look.seen) {
            let last_seen = sightings.entry(*key).or_default();
            *last_seen = (*last_seen).max(*epoch);
        }

        for (hold, keys) in groups {
            let seen = keys
                .iter()
                .filter_map(|key| Some((*key, *sightings.get(key)?)))
                .filter(|(_, epoch)| *epoch > hold.group.since);
            let seen: Vec<_> = seen.collect();
            if hold.is_blocked() {
                self.signer.block_hold(hold.group, &seen).await?;
            } else {
                self.conclude(hold.group, &keys, &seen, &looks).await?;
            }
        }
        Ok(())
    }

    async fn conclude(
        &self,
        group: Group,
        keys: &[PublicKey],
        seen: &[(PublicKey, Epoch)],
        looks: &[Look],
    ) -> Result<(), SignerError> {
        let answers = || self.observers.iter().zip(looks);
        let (unknown, known): (Vec<PublicKey>, Vec<PublicKey>) = keys.iter().partition(|key| {
            has_no_deposit(answers().map(|(node, look)| {
                let knows = node.knows(key);
                (knows || look.has_indices).then_some(knows)
            }))
        });

        let witnesses = answers().filter(|(node, _)| known.iter().all(|key| node.knows(key)));
        let evidence = Evidence {
            last_seen: seen.iter().map(|(_, epoch)| *epoch).max(),
            watched: witnesses.filter_map(|(_, look)| look.watched).max(),
        };
        self.signer.end_hold_without_deposit(&unknown).await?;

        let Group { since, cause } = group;
        match evidence.conclude(group, self.clock, now_ms()) {
            Conclusion::Wait => {}
            Conclusion::Block => {
                self.signer.block_hold(group, seen).await?;
                tracing::error!(held = known.len(), seen = seen.len(), since, %cause, "another signer has held keys, so they are blocked; see `consigner cluster status`");
            }
            Conclusion::End(watched) => {
                self.signer.end_hold(group, watched).await?;
                tracing::info!(held = known.len(), since, %cause, watched, "no beacon node has seen the held keys; they start unless a floor, an outage or an early vote reaches into this epoch");
            }
        }
        Ok(())
    }
}
