//! Keeps urgent requests from waiting for less urgent ones.
//!
//! A request needs a *place* to be sent to the nodes, and keeps it until it is answered. Each class
//! of request has its own places, and its own queue for them. The classes that come in bulk have
//! few places, so their backlog stays here, where it delays nothing else.

use crate::connections::Lane;
use consigner_rules::SigningType;
use consigner_rules::message::Priority;
use serde::Deserialize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

/// The least deadline for signing an execution payload envelope. It is due 6 s into its slot, and
/// may take seconds to upload.
pub(crate) const PAYLOAD_DEADLINE: Duration = Duration::from_secs(6);

/// By what factor [`Class::Rest`] gets more places if a node is distant. With threshold keys, each
/// request then waits for a long round trip, and the few usual places would drain a backlog too
/// slowly.
const DISTANT_FACTOR: u32 = 4;

/// The classes of request, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Proposals,
    Votes,
    /// The remaining duties. Most are selection proofs, without which some clients do not vote.
    OtherDuties,
    /// Requests that are no duties. Most are builder registrations.
    Rest,
}

/// The fields of a signing request, or of a batch, that give its type.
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
    pub(crate) is_duty: bool,
    /// Whether the request is a vote that many keys cast with the same message.
    pub(crate) comes_in_bursts: bool,
    /// The shortest deadline that the request may be given.
    pub(crate) deadline_min: Duration,
}

impl Kind {
    /// Classifies a request by its body. One without a known type counts as a vote: it may ask for
    /// the list of keys, or for a duty that only newer nodes know.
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
        let is_payload = known == Some(SigningType::ExecutionPayloadEnvelope);
        Self {
            class,
            is_duty,
            comes_in_bursts: class == Class::Votes && known.is_some_and(SigningType::is_batchable),
            deadline_min: if is_payload {
                PAYLOAD_DEADLINE
            } else {
                Duration::ZERO
            },
        }
    }
}

impl Class {
    pub(crate) const ALL: [Self; 4] = [Self::Proposals, Self::Votes, Self::OtherDuties, Self::Rest];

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

    /// How many requests of this class may be at the nodes at once, if no node is distant.
    pub(crate) const fn places(self) -> usize {
        match self {
            Self::Proposals | Self::Rest => 32,
            Self::Votes => 256,
            Self::OtherDuties => 128,
        }
    }

    /// How full the sidecar must be, in percent of its capacity, to refuse this class. Less urgent
    /// classes are refused first, so that the more urgent ones still find a connection.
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
    by_class: [Semaphore; Class::ALL.len()],
    admitted: AtomicUsize,
    capacity: usize,
    /// Cancelled when a handover to the next process closes the listener. Requests that are not urgent then
    /// stop waiting for a place.
    closing: CancellationToken,
    /// Cancelled when the sidecar stops. Requests of the least urgent class then stop waiting for a place.
    stop: CancellationToken,
}

/// A guard that counts one request against the capacity of the queues until it is dropped.
pub(crate) struct Admitted<'q>(&'q Queues);

impl Queues {
    /// Creates empty queues. `capacity` is the most requests, of all classes together, that may be at the nodes
    /// or waiting.
    pub(crate) fn new(
        capacity: usize,
        closing: CancellationToken,
        stop: CancellationToken,
    ) -> Self {
        let queue = |places| Semaphore::new(places * DISTANT_FACTOR as usize);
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
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(Admitted(self))
    }

    /// Waits for a place at the nodes, behind the earlier requests of the class.
    ///
    /// Returns `None` if the sidecar is stopping, and so drops the backlog of this class. No duty is signed
    /// until the sidecar is back, so a stop never waits for registrations. During a handover, new votes wait at
    /// the port for the next process, so selection proofs are dropped too.
    pub(crate) async fn place(
        &self,
        class: Class,
        has_distant_node: bool,
    ) -> Option<SemaphorePermit<'_>> {
        let is_widened = has_distant_node && class == Class::Rest;
        let permits = if is_widened { 1 } else { DISTANT_FACTOR };
        tokio::select! {
            biased;
            place = self.by_class[class as usize].acquire_many(permits) => place.ok(),
            () = self.closing.cancelled(), if !class.is_urgent() => None,
            () = self.stop.cancelled(), if class == Class::Rest => None,
        }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.admitted.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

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
            (r#"{"type": "BUILDER_REQUEST_AUTH"}"#, Class::Proposals),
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
    fn only_votes_that_name_no_key_are_merged_and_only_payloads_get_longer() {
        let names = |matches: fn(Kind) -> bool| {
            let names = SigningType::ALL.iter().map(|known| known.name());
            let kind = |name| Kind::of(format!(r#"{{"type": "{name}"}}"#).as_bytes());
            names
                .filter(|name| matches(kind(*name)))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            names(|kind| kind.comes_in_bursts),
            [
                "ATTESTATION",
                "SYNC_COMMITTEE_MESSAGE",
                "PAYLOAD_ATTESTATION_MESSAGE"
            ]
        );
        assert_eq!(
            names(|kind| !kind.deadline_min.is_zero()),
            ["EXECUTION_PAYLOAD_ENVELOPE"]
        );
    }

    #[test]
    fn a_distant_node_widens_only_the_last_queue() {
        let queues = Queues::new(1_000, CancellationToken::new(), CancellationToken::new());
        let places = |class, has_distant_node| {
            let take = || queues.place(class, has_distant_node).now_or_never();
            std::iter::from_fn(take).collect::<Vec<_>>().len()
        };
        assert_eq!(
            Class::ALL.map(|class| places(class, false)),
            [32, 256, 128, 32]
        );
        assert_eq!(
            Class::ALL.map(|class| places(class, true)),
            [32, 256, 128, 128]
        );
    }

    #[test]
    fn a_full_backlog_leaves_room_for_each_more_urgent_class() {
        let queues = Queues::new(1_000, CancellationToken::new(), CancellationToken::new());
        let fill = |class| std::iter::from_fn(|| queues.admit(class)).collect::<Vec<_>>();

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
            queues.by_class[class as usize].forget_permits(usize::MAX);
            let place = queues.place(class, false);
            let place = tokio::time::timeout(Duration::from_secs(60), place).await;
            assert_eq!(place.is_ok_and(|place| place.is_none()), ends);
        }
    }
}
