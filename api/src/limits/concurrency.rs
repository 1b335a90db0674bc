//! Limits concurrent sign requests, so that the most valuable ones get through under overload.
//!
//! All priorities share the slots, and each may take one only while less than its share is taken. So attestations find
//! the slots that other duties must leave free, and blocks those that attestations must leave free. Nobody waits.

use consigner_keys::SignPriority;
use consigner_rules::message::Priority;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Requests that may be reading their body, for each that may be served: slow bodies must not crowd out the rest.
const READERS_PER_SLOT: usize = 2;

/// The percentage of slots in use from which a priority is refused.
const fn percent(priority: Priority) -> usize {
    match priority {
        Priority::Blocks => 100,
        Priority::Proposals => 95,
        Priority::Attestations => 85,
        Priority::Others => 60,
    }
}

/// The priority in the queue of the signing threads.
pub(crate) const fn urgency(priority: Priority) -> SignPriority {
    match priority {
        Priority::Blocks | Priority::Proposals => SignPriority::High,
        Priority::Attestations => SignPriority::Middle,
        Priority::Others => SignPriority::Low,
    }
}

/// The label of a priority in metrics.
pub(crate) const fn label(priority: Priority) -> &'static str {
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
    readers: AtomicUsize,
    served: AtomicUsize,
    served_max: usize,
}

/// A slot, until it is dropped.
#[derive(Debug)]
#[must_use = "the slot is given back at once"]
pub(crate) struct Slot<'a>(&'a AtomicUsize);

impl ConcurrencyLimit {
    /// `served_max` sign requests are served at one time; at least one.
    pub(crate) fn new(served_max: usize) -> Self {
        Self { readers: AtomicUsize::new(0), served: AtomicUsize::new(0), served_max: served_max.max(1) }
    }

    /// A slot for reading and parsing a body; `None` when all are taken.
    pub(crate) fn reader(&self) -> Option<Slot<'_>> {
        take(&self.readers, self.served_max.saturating_mul(READERS_PER_SLOT))
    }

    /// A slot for signing; `None` when this priority's share is taken.
    pub(crate) fn of(&self, priority: Priority) -> Option<Slot<'_>> {
        take(&self.served, bound(self.served_max, priority))
    }
}

/// Rounded up, so that no priority is shut out of a small node altogether.
fn bound(slots: usize, priority: Priority) -> usize {
    let hundreds = slots / 100;
    let rest = slots % 100;
    hundreds * percent(priority) + (rest * percent(priority)).div_ceil(100)
}

fn take(taken: &AtomicUsize, bound: usize) -> Option<Slot<'_>> {
    let more = |count: usize| (count < bound).then_some(count + 1);
    taken.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).ok().map(|_| Slot(taken))
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::SigningType;

    const PRIORITIES: [Priority; 4] = [Priority::Others, Priority::Attestations, Priority::Proposals, Priority::Blocks];

    /// Takes as many slots as the priority gets.
    fn all(slots: &ConcurrencyLimit, priority: Priority) -> Vec<Slot<'_>> {
        std::iter::from_fn(|| slots.of(priority)).collect()
    }

    #[test]
    fn each_tier_leaves_places_to_those_above_it() {
        let slots = ConcurrencyLimit::new(100);
        let taken: Vec<Vec<Slot<'_>>> = PRIORITIES.into_iter().map(|priority| all(&slots, priority)).collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [60, 25, 10, 5]);
        assert!(PRIORITIES.into_iter().all(|priority| slots.of(priority).is_none()));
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
        assert!(slots.of(Priority::Others).is_none(), "those of the greater priorities count");
    }

    #[test]
    fn small_nodes_serve_every_tier_and_large_numbers_do_not_wrap() {
        for served in [0, 1, 2, 7] {
            let slots = ConcurrencyLimit::new(served);
            assert!(PRIORITIES.into_iter().all(|priority| slots.of(priority).is_some()), "{served}");
        }
        assert_eq!(bound(usize::MAX, Priority::Blocks), usize::MAX);
        assert!(PRIORITIES.windows(2).all(|pair| bound(usize::MAX, pair[0]) < bound(usize::MAX, pair[1])));
        assert!(ConcurrencyLimit::new(usize::MAX).reader().is_some());
    }

    #[test]
    fn readers_have_places_of_their_own() {
        let slots = ConcurrencyLimit::new(1);
        let _served = slots.of(Priority::Blocks);
        let readers: Vec<Slot<'_>> = std::iter::from_fn(|| slots.reader()).collect();
        assert_eq!(readers.len(), READERS_PER_SLOT);
        drop(readers);
        assert!(slots.reader().is_some());
    }

    #[test]
    fn every_type_has_a_priority() {
        let blocks = SigningType::ALL.iter().filter(|kind| kind.priority() == Priority::Blocks).count();
        assert_eq!(blocks, 2);
        assert_eq!(SigningType::Attestation.priority(), Priority::Attestations);
        assert_eq!(SigningType::AggregateAndProof.priority(), Priority::Others);
    }
}
