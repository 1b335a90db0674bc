//! Limits concurrent sign requests, so that the most valuable ones get through under overload.
//!
//! All priorities share one pool of slots, and each may take a slot only while fewer than its share
//! are in use. Other duties thus leave slots free for attestations, and attestations leave slots
//! free for blocks. No request ever waits for a slot.

use consigner_net::{Budget, Share};
use consigner_rules::message::Priority;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How many requests of one client may be reading their body, per serving slot.
const READERS_PER_SLOT: usize = 2;

/// How many blocks may be served beyond the limit, so that a client that fills all slots with its
/// own blocks cannot keep other clients from proposing.
const SPARE_BLOCKS: usize = 16;

/// The percentage of slots in use from which a priority is refused.
const fn share_percent(priority: Priority) -> usize {
    match priority {
        Priority::Blocks => 100,
        Priority::Proposals => 95,
        Priority::Attestations => 85,
        Priority::Others => 60,
    }
}

/// The label of a priority in metrics.
pub(crate) const fn priority_label(priority: Priority) -> &'static str {
    match priority {
        Priority::Blocks => "sign_blocks",
        Priority::Proposals => "sign_proposals",
        Priority::Attestations => "sign_attestations",
        Priority::Others => "sign_others",
    }
}

/// The slots of one listener.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    readers: Budget,
    spare_blocks: Budget,
    waiting: Budget,
    served: AtomicUsize,
    served_max: usize,
}

/// One or more slots, released on drop.
#[derive(Debug)]
#[must_use = "the slot is given back at once"]
pub(crate) struct Slot<'a> {
    taken: &'a AtomicUsize,
    count: usize,
}

impl ConcurrencyLimit {
    /// `served_max` sign requests are served at one time; at least one.
    pub(crate) fn new(served_max: usize) -> Self {
        let served_max = served_max.max(1);
        // Doubled, because one client may use only half of a `Budget`.
        let readers = Budget::new(served_max.saturating_mul(2 * READERS_PER_SLOT));
        Self {
            readers,
            spare_blocks: Budget::new(SPARE_BLOCKS),
            waiting: Budget::new(served_max),
            served: AtomicUsize::new(0),
            served_max,
        }
    }

    /// Room for requests that wait for the preferred client. They all go on at the same moment, so a
    /// client gets at most half as many of these as there are slots.
    pub(crate) fn take_waiting_slots(&self, client: &str, count: usize) -> Option<Share> {
        self.waiting.take(client, count)
    }

    /// A slot for reading and parsing a body; `None` if the client has used up its share.
    pub(crate) fn take_reader_slot(&self, client: &str) -> Option<Share> {
        self.readers.take(client, 1)
    }

    /// A spare slot for a block that found no regular one.
    pub(crate) fn take_spare_block_slot(&self, client: &str) -> Option<Share> {
        self.spare_blocks.take(client, 1)
    }

    /// Slots for `count` signatures; `None` if this priority's share has no room for all of them.
    pub(crate) fn take_slots(&self, priority: Priority, count: usize) -> Option<Slot<'_>> {
        try_take(&self.served, count, self.slots_for(priority))
    }

    /// The slots that a priority gets on an idle node.
    pub(crate) fn slots_for(&self, priority: Priority) -> usize {
        share_of(self.served_max, priority)
    }
}

/// The number of slots that a priority may use. It is rounded up, so that every priority gets a
/// slot even on a small node, and computed in two parts to avoid overflow.
fn share_of(slots: usize, priority: Priority) -> usize {
    let hundreds = slots / 100;
    let rest = slots % 100;
    hundreds * share_percent(priority) + (rest * share_percent(priority)).div_ceil(100)
}

fn try_take(in_use: &AtomicUsize, count: usize, limit: usize) -> Option<Slot<'_>> {
    let add_if_room = |before: usize| before.checked_add(count).filter(|after| *after <= limit);
    in_use
        .try_update(Ordering::AcqRel, Ordering::Acquire, add_if_room)
        .ok()
        .map(|_| Slot {
            taken: in_use,
            count,
        })
}

impl Slot<'_> {
    pub(crate) const fn count(&self) -> usize {
        self.count
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.taken.fetch_sub(self.count, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::SigningType;

    const PRIORITIES: [Priority; 4] = [
        Priority::Others,
        Priority::Attestations,
        Priority::Proposals,
        Priority::Blocks,
    ];

    /// Takes as many slots as the priority gets.
    fn all(slots: &ConcurrencyLimit, priority: Priority) -> Vec<Slot<'_>> {
        std::iter::from_fn(|| slots.take_slots(priority, 1)).collect()
    }

    #[test]
    fn each_tier_leaves_places_to_those_above_it() {
        let slots = ConcurrencyLimit::new(100);
        let taken: Vec<Vec<Slot<'_>>> = PRIORITIES
            .into_iter()
            .map(|priority| all(&slots, priority))
            .collect();

        assert_eq!(
            taken.iter().map(Vec::len).collect::<Vec<_>>(),
            [60, 25, 10, 5]
        );
        assert!(
            PRIORITIES
                .into_iter()
                .all(|priority| slots.take_slots(priority, 1).is_none())
        );

        drop(taken);
        assert_eq!(
            all(&slots, Priority::Blocks).len(),
            100,
            "all are given back, and one priority alone may take them"
        );
    }

    #[test]
    fn a_tier_that_took_its_share_takes_no_more_when_others_leave() {
        let slots = ConcurrencyLimit::new(10);
        let attestations = all(&slots, Priority::Attestations);
        assert_eq!(attestations.len(), 9);
        let _left = attestations.into_iter().take(6).collect::<Vec<_>>();
        assert!(
            slots.take_slots(Priority::Others, 1).is_none(),
            "those of the greater priorities count"
        );
    }

    #[test]
    fn small_nodes_serve_every_tier_and_large_numbers_do_not_wrap() {
        for served in [0, 1, 2, 7] {
            let slots = ConcurrencyLimit::new(served);
            assert!(
                PRIORITIES
                    .into_iter()
                    .all(|priority| slots.take_slots(priority, 1).is_some()),
                "{served}"
            );
        }

        assert_eq!(share_of(usize::MAX, Priority::Blocks), usize::MAX);
        assert!(
            PRIORITIES
                .windows(2)
                .all(|pair| share_of(usize::MAX, pair[0]) < share_of(usize::MAX, pair[1]))
        );
        assert!(
            ConcurrencyLimit::new(usize::MAX)
                .take_reader_slot("client")
                .is_some()
        );
    }

    #[test]
    fn a_batch_takes_a_slot_for_each_key_or_none() {
        let slots = ConcurrencyLimit::new(100);
        let batch = slots.take_slots(Priority::Attestations, 80).unwrap();
        assert!(slots.take_slots(Priority::Attestations, 6).is_none());
        assert_eq!(all(&slots, Priority::Attestations).len(), 5);

        drop(batch);
        assert_eq!(all(&slots, Priority::Attestations).len(), 85);
    }

    #[test]
    fn readers_have_places_of_their_own() {
        let slots = ConcurrencyLimit::new(1);
        let _served = slots.take_slots(Priority::Blocks, 1);
        let readers: Vec<Share> = std::iter::from_fn(|| slots.take_reader_slot("client")).collect();
        assert_eq!(readers.len(), READERS_PER_SLOT);
        drop(readers);
        assert!(slots.take_reader_slot("client").is_some());
    }

    #[test]
    fn every_type_has_a_priority() {
        let blocks = SigningType::ALL
            .iter()
            .filter(|kind| kind.priority() == Priority::Blocks)
            .count();
        assert_eq!(blocks, 2);
        assert_eq!(SigningType::Attestation.priority(), Priority::Attestations);
        assert_eq!(
            SigningType::AggregateAndProof.priority(),
            Priority::Attestations
        );
        assert_eq!(SigningType::AggregationSlot.priority(), Priority::Others);
    }
}
