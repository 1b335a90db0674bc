//! Keeps urgent requests from waiting for less urgent ones.
//!
//! Each class of request has its own places at the nodes, and its own queue for them. The classes
//! that come in bulk have few places, so their backlog stays here, where it delays nothing else.

use crate::connections::Lane;
use crate::ranking::Work;
use crate::retry_budget::{RETRIES_HELD, RetryBudget};
use consigner_rules::SigningType;
use consigner_rules::message::Priority;
use serde::Deserialize;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

/// The classes of request, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Proposals,
    Votes,
    /// Above all selection proofs, without which some clients do not vote.
    OtherDuties,
    /// Above all builder registrations.
    Rest,
}

/// As much of a signing request, or of a batch, as tells its type.
#[derive(Deserialize)]
struct Typed {
    #[serde(rename = "type")]
    name: Option<String>,
    signing_request: Option<Box<Self>>,
}

/// What the type of a request says about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) class: Class,
    pub(crate) work: Work,
    pub(crate) is_duty: bool,
}

impl Kind {
    /// A request without a known type counts as a vote: it may ask for the list of keys, or for a
    /// duty that only newer nodes know.
    pub(crate) fn of(body: &[u8]) -> Self {
        let typed = serde_json::from_slice::<Typed>(body).ok();
        let name = typed.and_then(|typed| typed.name.or_else(|| typed.signing_request?.name));
        let known = name.as_deref().and_then(SigningType::by_name);
        let is_duty = known.is_some_and(SigningType::is_duty);

        let class = match known.map(SigningType::priority) {
            Some(Priority::Blocks | Priority::Proposals) => Class::Proposals,
            Some(Priority::Attestations) | None => Class::Votes,
            Some(Priority::Others) if is_duty => Class::OtherDuties,
            Some(Priority::Others) => Class::Rest,
        };
        let is_recorded =
            |it: SigningType| it == SigningType::Attestation || it.priority() == Priority::Blocks;
        let work = if known.is_some_and(is_recorded) {
            Work::Recorded
        } else {
            Work::Unrecorded
        };
        Self {
            class,
            work,
            is_duty,
        }
    }
}

impl Class {
    const ALL: [Self; 4] = [Self::Proposals, Self::Votes, Self::OtherDuties, Self::Rest];

    /// Whether a request is due within its slot, so that its deadline includes the time in the queue.
    /// The other classes come in bulk, and are still of use after a long wait.
    pub(crate) const fn is_urgent(self) -> bool {
        matches!(self, Self::Proposals | Self::Votes)
    }

    pub(crate) const fn lane(self) -> Lane {
        match self {
            Self::Proposals => Lane::Express,
            Self::Votes => Lane::Votes,
            Self::OtherDuties | Self::Rest => Lane::Bulk,
        }
    }

    /// How many requests may be at the nodes.
    pub(crate) const fn places(self) -> usize {
        match self {
            Self::Proposals | Self::Rest => 32,
            Self::Votes => 256,
            Self::OtherDuties => 128,
        }
    }

    /// How full the sidecar is when it refuses this class. The more urgent ones still find a
    /// connection then.
    const fn refused_from_percent(self) -> usize {
        match self {
            Self::Proposals => 100,
            Self::Votes => 95,
            Self::OtherDuties => 90,
            Self::Rest => 80,
        }
    }
}

/// The queues of one listener.
pub(crate) struct Queues {
    by_class: [(Semaphore, RetryBudget); 4],
    admitted: AtomicUsize,
    capacity: usize,
    /// See [`Handover::closing`](crate::handover::Handover::closing).
    closing: CancellationToken,
    stop: CancellationToken,
}

/// A request that may wait; counted until it is dropped.
pub(crate) struct Admitted<'q> {
    queues: &'q Queues,
    pub(crate) class: Class,
}

/// A place at the nodes; free again when it is dropped.
pub(crate) struct Place<'q> {
    pub(crate) class: Class,
    pub(crate) retries: &'q RetryBudget,
    _permit: SemaphorePermit<'q>,
}

impl Queues {
    /// `capacity` is the number of requests of all classes, at the nodes or waiting.
    pub(crate) fn new(
        capacity: usize,
        closing: CancellationToken,
        stop: CancellationToken,
    ) -> Self {
        let queue = |places| (Semaphore::new(places), RetryBudget::new(RETRIES_HELD));
        Self {
            by_class: Class::ALL.map(Class::places).map(queue),
            admitted: AtomicUsize::new(0),
            capacity,
            closing,
            stop,
        }
    }

    /// `None` if there is no room for this class.
    pub(crate) fn admit(&self, class: Class) -> Option<Admitted<'_>> {
        let limit = self.capacity * class.refused_from_percent() / 100;
        let add = |count| (count < limit).then_some(count + 1);
        self.admitted
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(Admitted {
            queues: self,
            class,
        })
    }
}

impl Admitted<'_> {
    /// Waits behind the earlier requests of the class.
    ///
    /// `None` if the sidecar stops: no duty is signed until it is back, so that must not wait for a
    /// backlog of registrations. Nor may votes wait at a held port for a backlog of selection proofs.
    pub(crate) async fn place(&self) -> Option<Place<'_>> {
        let (places, retries) = &self.queues.by_class[self.class as usize];
        let permit = tokio::select! {
            biased;
            permit = places.acquire() => permit.ok()?,
            () = self.queues.closing.cancelled(), if !self.class.is_urgent() => return None,
            () = self.queues.stop.cancelled(), if self.class == Class::Rest => return None,
        };
        Some(Place {
            class: self.class,
            retries,
            _permit: permit,
        })
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.queues.admitted.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_decides_the_class_wherever_it_stands() {
        for (body, class) in [
            (
                r#"{"x": {"type": "DEPOSIT"}, "type": "block_v2"}"#,
                Class::Proposals,
            ),
            (
                r#"{"signing_request": {"type": "RANDAO_REVEAL"}}"#,
                Class::Proposals,
            ),
            (r#"{"type": "SYNC_COMMITTEE_MESSAGE"}"#, Class::Votes),
            (r#"{"type": "AGGREGATION_SLOT"}"#, Class::OtherDuties),
            (r#"{"type": "VALIDATOR_REGISTRATION"}"#, Class::Rest),
            (r#"{"type": "OF_A_LATER_FORK"}"#, Class::Votes),
            ("", Class::Votes),
        ] {
            assert_eq!(Kind::of(body.as_bytes()).class, class, "{body}");
        }
    }

    #[test]
    fn only_blocks_and_attestations_are_judged_as_needing_the_log() {
        let is_recorded = |it: &&SigningType| {
            let body = format!(r#"{{"type": "{}"}}"#, it.name());
            Kind::of(body.as_bytes()).work == Work::Recorded
        };
        let recorded = SigningType::ALL.iter().filter(is_recorded);
        let mut names = Vec::from_iter(recorded.map(|it| it.name()));
        names.sort_unstable();
        assert_eq!(names, ["ATTESTATION", "BLOCK", "BLOCK_V2"]);
    }

    #[test]
    fn a_full_backlog_leaves_room_for_each_more_urgent_class() {
        let queues = Queues::new(1_000, CancellationToken::new(), CancellationToken::new());
        let fill = |class| Vec::from_iter(std::iter::from_fn(|| queues.admit(class)));

        let admitted = [
            Class::Rest,
            Class::OtherDuties,
            Class::Votes,
            Class::Proposals,
        ]
        .map(fill);
        assert_eq!(admitted.each_ref().map(Vec::len), [800, 100, 50, 50]);

        drop(admitted);
        assert_eq!(fill(Class::Rest).len(), 800);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_wait_of_backlogs_but_not_of_votes() {
        let queues = Queues::new(1_000, CancellationToken::new(), CancellationToken::new());
        queues.stop.cancel();
        for (class, is_port_held, ends) in [
            (Class::Rest, false, true),
            (Class::OtherDuties, false, false),
            (Class::OtherDuties, true, true),
            (Class::Votes, true, false),
        ] {
            if is_port_held {
                queues.closing.cancel();
            }
            queues.by_class[class as usize]
                .0
                .forget_permits(class.places());
            let admitted = queues.admit(class).unwrap();
            let place =
                tokio::time::timeout(std::time::Duration::from_secs(60), admitted.place()).await;
            assert_eq!(place.is_ok_and(|place| place.is_none()), ends);
        }
    }
}
