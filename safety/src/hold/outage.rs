//! Decides when a cluster has been unable to sign for so long that its keys are held. During a long
//! *outage*, the operator may have moved the keys to another signer.
//!
//! An outage shows in one of three ways. The log was silent. Or the log ran on, while no node could
//! open the keys or too few holders had shares. Or all clocks are behind, so that every vote is
//! refused as early ([`EarlyVotes`]). Nodes return one by one, so one outage often has parts of the
//! first two kinds.

use super::{Group, HoldCause, KeyKind};
use crate::clock::SlotClock;
use crate::primitives::Epoch;
use crate::slashing::{AgreedDuty, Floor, Ruling, Violation};
use crate::timeline::{GAP_MS, Silence};
use serde::{Deserialize, Serialize};

/// The longest time between two of the leader's checks for an outage. It checks in every slot, and
/// a check may have to wait for a member.
const CHECKS_APART_MAX_SLOTS: u64 = 2;

/// What one node reports about its keys when the leader checks for an outage.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyReport {
    /// Whether the node is ready to answer sign requests.
    pub serves: bool,
    /// The time on the node's clock. Nodes of 0.5.0 do not report it.
    pub now_ms: Option<u64>,
    pub whole_keys: u64,
    pub shares: u64,
    /// The number of keys for which the node's holder has a share, but keeps refusing votes.
    pub refused_shares: u64,
}

impl KeyReport {
    /// Whether this node's clock is so far behind the clocks in `reports` that the node refuses some votes in
    /// each epoch.
    pub fn lags(self, reports: &[Self], clock: SlotClock) -> bool {
        let times_ms = cluster_time_ms(reports).zip(self.now_ms);
        times_ms.is_some_and(|(cluster_ms, own_ms)| {
            cluster_ms.saturating_sub(own_ms) > clock.margin_ms()
        })
    }

    /// Whether this node's clock is so far behind that it refuses the votes of the current epoch,
    /// or of one that begins before the next check.
    ///
    /// The look ahead is needed because a hold ends at the start of an epoch, so the log must know
    /// of the outage by then.
    fn bars_votes(self, reports: &[Self], clock: SlotClock) -> bool {
        let (Some(cluster_ms), Some(own_ms)) = (cluster_time_ms(reports), self.now_ms) else {
            return false;
        };
        let current = clock.epoch_at(cluster_ms);
        let next_check_ms =
            cluster_ms.saturating_add(CHECKS_APART_MAX_SLOTS * clock.slot_duration_ms());
        let is_barred = Floor::ceiling(clock, own_ms).target < current
            || clock.epoch_at(next_check_ms) > current;
        is_barred && self.lags(reports, clock)
    }
}

/// The cluster's time: the earliest among the nodes that serve, whose clocks a quorum has
/// confirmed. The earliest is taken because a report that came late shows a later time.
fn cluster_time_ms(reports: &[KeyReport]) -> Option<u64> {
    let serving = reports.iter().filter(|node| node.serves);
    serving.filter_map(|node| node.now_ms).min()
}

/// Whether the reporting nodes are unable to sign with any key of this kind. A shared key needs `threshold` of them.
///
/// A whole key needs a node that serves. A holder answers the others even if its own node does not serve,
/// but it refuses every vote of an epoch that its clock has not reached.
pub fn signs_nothing(
    kind: KeyKind,
    reports: &[KeyReport],
    threshold: usize,
    clock: Option<SlotClock>,
) -> bool {
    let signs_whole = |node: &KeyReport| node.serves && node.whole_keys > 0;
    let signs_with_shares = |node: &&KeyReport| {
        node.refused_shares < node.shares
            && !clock.is_some_and(|clock| node.bars_votes(reports, clock))
    };
    match kind {
        KeyKind::Whole => !reports.iter().any(signs_whole),
        KeyKind::Shared => reports.iter().filter(signs_with_shares).count() < threshold,
    }
}

/// Whether the clients' votes come in time, or are refused as ahead of the clock.
///
/// If all nodes' clocks are behind, as after a power cut, they agree with each other and leave no gap in the
/// log. Only the clients' requests then show that the chain has moved on. A client whose own clock is ahead has
/// the same effect: its keys sign nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EarlyVotes {
    run: Option<Run>,
    /// The epoch in which a timely vote last ended a run of early votes.
    run_ended_in: Option<Epoch>,
}

/// A series of early votes with no timely vote after them. Only a timely vote or the operator ends a run,
/// because a pause of the client or of the cluster says nothing about their clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Run {
    /// The run is still too short to put running keys on hold.
    Begun {
        at_ms: u64,
    },
    Lasting,
}

impl EarlyVotes {
    /// Returns the state after the ruling on one duty. Only votes count, because other duties are too rare to
    /// show that keys are signing.
    ///
    /// `newest_ms` is the log's newest time, which does not go back with a clock. Otherwise the correction of a
    /// clock that was briefly behind would count towards the length of the run.
    #[must_use]
    pub fn after_ruling(
        self,
        (duty, ruling): (&AgreedDuty, &Ruling),
        clock: SlotClock,
        newest_ms: u64,
    ) -> Self {
        let AgreedDuty::Attestation { target_epoch, .. } = *duty else {
            return self;
        };
        let current = clock.epoch_at(newest_ms);
        match ruling {
            Ruling::Refused(Violation::AboveCeiling(_)) => Self {
                run: self.run.or(Some(Run::Begun { at_ms: newest_ms })),
                ..self
            },
            Ruling::Safe | Ruling::Refused(Violation::Held(_)) => Self {
                run: None,
                // A vote can pass the ceiling just before its epoch begins. Earlier votes for that epoch were
                // refused, so the run counts as ending in that epoch.
                run_ended_in: self
                    .run
                    .map(|_| current.max(target_epoch))
                    .or(self.run_ended_in),
            },
            Ruling::Repeat
            | Ruling::Refused(_)
            | Ruling::Stale { .. }
            | Ruling::UnknownKey
            | Ruling::AwaitingFloor => self,
        }
    }

    /// Returns the new state if the run has now lasted so long that the running keys must be held, or else
    /// `None`. That happens at most once in a run.
    ///
    /// The votes of a running key are less than two epochs apart, and each ends the run. So one client with a
    /// wrong clock cannot cause a hold while another client's key signs. A vote that a floor refuses does not
    /// end the run, because its key is silent too.
    pub fn holding_keys(self, clock: SlotClock, newest_ms: u64) -> Option<Self> {
        let Some(Run::Begun { at_ms }) = self.run else {
            return None;
        };
        (newest_ms.saturating_sub(at_ms) > 2 * limit_ms(clock)).then_some(Self {
            run: Some(Run::Lasting),
            ..self
        })
    }

    /// Whether early votes keep holds from ending in this epoch. A key that starts must be able to vote, so
    /// that another signer can see it.
    ///
    /// Holds stay during a run even if timely votes came before it, because the log cannot tell a second client
    /// from a clock that has gone wrong since. They also stay in the epoch in which the run ends, because a
    /// key's duty in that epoch may be over already.
    pub fn keeps_holds_in(self, current: Epoch) -> bool {
        self.barred_through(current) >= Some(current)
    }

    /// The last epoch in which early votes keep holds from ending, or have done so.
    ///
    /// A stored epoch beyond the next one is ignored, because it comes from a clock that was ahead.
    pub fn barred_through(self, current: Epoch) -> Option<Epoch> {
        let run_ended_in = self
            .run_ended_in
            .filter(|epoch| *epoch <= current.saturating_add(1));
        run_ended_in.max(self.last_was_early().then_some(current))
    }

    /// The cause to record when an outage puts keys on hold. During a run of early votes it is `EarlyVote` for
    /// every kind of outage, because the clocks may be wrong.
    pub const fn hold_cause(self) -> HoldCause {
        if self.last_was_early() {
            HoldCause::EarlyVote
        } else {
            HoldCause::Outage
        }
    }

    /// Whether the last vote was early.
    pub const fn last_was_early(self) -> bool {
        self.run.is_some()
    }

    /// Whether every vote has been early for so long that the keys are held.
    pub const fn have_held_keys(self) -> bool {
        matches!(self.run, Some(Run::Lasting))
    }
}

/// The most recent period in which no key of one kind could sign. It is part of the replicated
/// state, so that it outlasts a change of leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outage {
    /// When the outage began. The time is moved later by the breaks between the outage's parts, so that those
    /// do not count towards its length.
    pub since_ms: u64,
    /// When keys can vote again; `None` while the leaders report that no key can sign.
    pub until_ms: Option<u64>,
    /// The last epoch in which a leader's report of this outage has held the keys.
    pub held_in: Option<Epoch>,
    /// Whether the last part of the outage was the time for which the returning keys were held. The end of such
    /// a part does not keep other groups from starting in the same epoch.
    pub ends_with_hold: bool,
}

impl Outage {
    /// Adds a part that begins at `since_ms` to the `last` outage, or begins a new outage with it.
    ///
    /// Parts add up if the keys could vote for at most half of [`limit_ms`] between them, because
    /// all their duties may have fallen outside of those slots. The slots in between do not count
    /// towards the length, or a few restarts in a row would hold keys that have mostly voted.
    fn with_part(last: Option<Self>, clock: SlotClock, since_ms: u64) -> Self {
        let until_ms = last.and_then(|last| last.until_ms);
        let voting_ms = until_ms.map_or(0, |until_ms| since_ms.saturating_sub(until_ms));
        match last {
            Some(last) if voting_ms <= limit_ms(clock) / 2 => Self {
                since_ms: last.since_ms.saturating_add(voting_ms),
                ends_with_hold: false,
                ..last
            },
            Some(_) | None => Self {
                since_ms,
                until_ms: Some(since_ms),
                held_in: None,
                ends_with_hold: false,
            },
        }
    }

    /// The outage after a silence of the log, and whether to hold the keys now.
    pub fn after_silence(last: Option<Self>, silence: Silence) -> (Self, bool) {
        let clock = silence.clock;
        let mut outage = Self::with_part(last, clock, silence.since_ms);

        let first_vote_ms = first_vote_ms(silence.floor_target, clock, silence.until_ms);
        outage.until_ms = outage.until_ms.map(|until_ms| until_ms.max(first_vote_ms));

        let holds = silence.prolongs_floor || outage.is_long(clock, silence.until_ms);
        (outage, holds)
    }

    /// The outage after a report that no key can sign, and whether to hold the keys now.
    ///
    /// A long outage holds them anew once in every epoch, because the operator may end the holds by
    /// an override, and move keys after that.
    pub fn after_report(last: Option<Self>, clock: SlotClock, now_ms: u64) -> (Self, bool) {
        let mut outage = Self::with_part(last, clock, now_ms);
        outage.until_ms = None;

        let epoch = clock.epoch_at(now_ms);
        let holds = outage.is_long(clock, now_ms) && outage.held_in.replace(epoch) != Some(epoch);
        (outage, holds)
    }

    /// The outage after a report that keys can sign again, or after a correction of the floor.
    ///
    /// It ends when the keys can vote, which is once the floor's target epoch has passed. Stored
    /// times that are later came from a clock that was ahead, and are lowered.
    #[must_use]
    pub fn ended(self, floor_target: Option<Epoch>, clock: SlotClock, now_ms: u64) -> Self {
        let first_vote_ms = first_vote_ms(floor_target, clock, now_ms);
        Self {
            since_ms: self.since_ms.min(now_ms),
            until_ms: Some(self.until_ms.unwrap_or(u64::MAX).min(first_vote_ms)),
            ..self
        }
    }

    /// The outage as it stands once this group's hold has ended.
    ///
    /// Keys that return from an outage cannot vote while they are held, so their outage has lasted
    /// until now. New keys give `None`, because other keys may have been signing while they waited.
    pub fn after_start(group: Group, clock: SlotClock, now_ms: u64) -> Option<Self> {
        group.cause.is_return().then(|| Self {
            since_ms: clock.epoch_start_ms(group.since),
            until_ms: Some(now_ms),
            held_in: None,
            ends_with_hold: true,
        })
    }

    /// The last epoch in which this outage keeps holds from ending.
    ///
    /// A key that starts must vote in that same epoch, so that another signer sees it, and its duty
    /// may have fallen into the outage. An end that still lies in the future gives `None`: it is
    /// the end of a floor, and the floor bars those epochs itself.
    pub fn barred_through(self, clock: SlotClock, now_ms: u64) -> Option<Epoch> {
        match self.until_ms {
            None => Some(clock.epoch_at(now_ms)),
            Some(until_ms) if self.ends_with_hold || until_ms > now_ms => None,
            Some(until_ms) => Some(clock.epoch_at(until_ms.saturating_sub(1))),
        }
    }

    /// Whether a leader has reported this outage, and none has reported its end yet.
    pub const fn is_reported(self) -> bool {
        self.until_ms.is_none()
    }

    fn is_long(self, clock: SlotClock, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.since_ms) > limit_ms(clock)
    }
}

/// How long an outage may last without a hold: one epoch, but at least the time that a restart of
/// all nodes may take.
fn limit_ms(clock: SlotClock) -> u64 {
    clock.epoch_duration_ms().max(GAP_MS)
}

fn first_vote_ms(floor_target: Option<Epoch>, clock: SlotClock, now_ms: u64) -> u64 {
    floor_target.map_or(now_ms, |target| {
        now_ms.max(clock.epoch_start_ms(target.saturating_add(1)))
    })
}
