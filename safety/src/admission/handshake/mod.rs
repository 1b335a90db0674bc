//! The handshake of a node that has started. The caller asks its peers, passes their answers to
//! [`Handshake::step`], and does what that returns.
//!
//! The first round is read-only, so that a cloned node that one member refuses does not replace the
//! original on any other. Members store the boot in a second round. No leader is needed.

#[cfg(test)]
mod tests;

use super::{Admission, LogStatus, Responses, is_quorum_with, judge};
use crate::primitives::LogPosition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a quorum that cannot know whether it holds every record waits for the absent voters. A
/// validator misses duties for at most this time plus the rest of an epoch.
pub const UNKNOWN_MAX: Duration = Duration::from_secs(30);

/// A due floor is computed this far ahead of the clock. Nodes whose clocks differ by more cannot
/// set a floor together.
pub const FLOOR_MARGIN_MS: u64 = 12_000;

/// How long the last report of a silent member stays valid. After that, it may have committed
/// entries that this node has not seen.
const REPORT_MAX: Duration = Duration::from_secs(10);

/// The largest apparent clock skew between members that kept running, including the latency of a
/// call.
const RUNNING_CLOCKS_APART_MS: u64 = 2_600;

/// What one member answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// It admits, or would admit, this node.
    Welcome,
    /// It answers, but does not admit this node yet.
    HeldBack(String),
    /// No answer, or one that does not count.
    Silent(String),
    /// This node must stop.
    Expelled,
}

/// The answers of all other members.
#[derive(Debug, Default)]
pub struct Round {
    /// The members that admit, or would admit, this node.
    pub welcomed: BTreeSet<u64>,
    /// The members that did not answer, with reasons.
    pub silent: BTreeMap<u64, String>,
    /// The members that do not admit it yet, with reasons.
    pub held_back: BTreeMap<u64, String>,
    /// Whether this node must stop.
    pub is_expelled: bool,
    /// What the members reported about their disks.
    pub holdings: BTreeMap<u64, LogStatus>,
}

impl Round {
    pub fn add(&mut self, node: u64, answer: Answer) {
        match answer {
            Answer::Welcome => drop(self.welcomed.insert(node)),
            Answer::HeldBack(reason) => drop(self.held_back.insert(node, reason)),
            Answer::Silent(reason) => drop(self.silent.insert(node, reason)),
            Answer::Expelled => self.is_expelled = true,
        }
    }
}

/// What the node knows without asking. Times are readings of its monotonic clock.
#[derive(Debug, Default)]
pub struct LocalView {
    pub now: Duration,
    /// Two sets while the membership changes.
    pub voters: Vec<BTreeSet<u64>>,
    /// The end of its log.
    pub last: Option<LogPosition>,
    /// Whether it has promised a floor that is not set yet.
    pub is_floor_due: bool,
    /// Whether it can compute a floor.
    pub has_genesis_time: bool,
    /// When each member last asked to be admitted, and where its log ended.
    pub hellos: BTreeMap<u64, (Duration, Option<LogPosition>)>,
}

/// What to do after a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Ask again after a pause.
    Wait(Wait),
    /// Ask again now, and have the members store this boot.
    Register,
    /// Take part.
    Enter(EntryTerms),
}

/// What a node waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// More members must answer, or stop objecting.
    Members,
    /// Records may be lost. After this time, the node continues with a floor.
    Countdown(Duration),
    /// A floor is needed, but the clocks of these members are too far from this node's.
    Clocks(BTreeSet<u64>),
    /// A floor is needed, but too few members run a version that can set one.
    Upgrade,
    /// A floor is needed, but the node cannot compute one.
    GenesisTime,
}

/// The terms on which a node takes part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryTerms {
    /// If set, the node must first record that a floor is due, on its own disk and on a quorum
    /// drawn from these members. A quorum must know, because any member may become leader, even one
    /// that never restarted.
    pub floor_with: Option<BTreeSet<u64>>,
    /// Whether it must take a [`branch_term`](crate::lineage::Lineage::branch_term), because an
    /// absent voter may hold more.
    pub starts_branch: bool,
    /// See [`Admission::Enter`].
    pub reach: Option<LogPosition>,
    /// Whether no other node holds more, so that the next node to start may rely on this disk.
    pub is_complete: bool,
}

/// The state of one boot.
#[derive(Debug, Default)]
pub struct Handshake {
    me: u64,
    was_floor_due: bool,
    is_registering: bool,
    /// Each member's last report, and its time.
    reports: BTreeMap<u64, (Duration, LogStatus)>,
    /// The members that did not answer in the last round.
    silent: BTreeSet<u64>,
    /// The first and the latest round with the result [`Admission::Unknown`].
    unknown_period: Option<(Duration, Duration)>,
    stranded_since: Option<Duration>,
}

impl Handshake {
    /// For node `me`, whose previous boot may have left a floor due.
    pub fn new(me: u64, was_floor_due: bool) -> Self {
        Self {
            me,
            was_floor_due,
            ..Self::default()
        }
    }

    /// Processes one round of answers while this node is not admitted yet.
    pub fn step(&mut self, local: &LocalView, round: &Round) -> Action {
        let is_registered = std::mem::take(&mut self.is_registering);
        // A slow member may be the one that objects, so it is asked twice before this boot is
        // stored anywhere.
        let silent_were_retried = round.silent.keys().all(|node| self.silent.contains(node));
        self.silent = round.silent.keys().copied().collect();

        match self.decide_terms(local, round) {
            Ok(terms) if is_registered => Action::Enter(terms),
            Ok(_) if silent_were_retried => {
                self.is_registering = true;
                Action::Register
            }
            Ok(_) => Action::Wait(Wait::Members),
            Err(wait) => Action::Wait(wait),
        }
    }

    /// Returns whether an admitted node has waited too long for its log to get to [`EntryTerms::reach`],
    /// with no leader to catch up from. The nodes that held that position may be gone for good. If
    /// so, the caller must poll the members and pass the round to [`Self::give_up_reach`].
    ///
    /// Each call also starts or resets the timer of that wait.
    pub fn is_stranded(&mut self, now: Duration, lags_without_leader: bool) -> bool {
        self.stranded_since = lags_without_leader.then(|| self.stranded_since.unwrap_or(now));
        self.stranded_since
            .is_some_and(|since| now.saturating_sub(since) >= UNKNOWN_MAX)
    }

    /// The terms on which a stranded node continues without the entries that it was waiting for: it
    /// sets a floor and starts a branch.
    pub fn give_up_reach(&mut self, local: &LocalView, round: &Round) -> Result<EntryTerms, Wait> {
        if !is_quorum_with(&local.voters, self.me, &round.welcomed) {
            // This node may be the one that is cut off.
            self.stranded_since = None;
            return Err(Wait::Members);
        }

        let responses = self.merge_reports(local, round);
        self.terms_for_branch(local, &responses)
    }

    fn decide_terms(&mut self, local: &LocalView, round: &Round) -> Result<EntryTerms, Wait> {
        let responses = self.merge_reports(local, round);
        // A few lost answers do not restart the countdown.
        self.unknown_period
            .take_if(|(_, latest)| local.now.saturating_sub(*latest) >= REPORT_MAX);

        match judge(&local.voters, self.me, &responses) {
            Admission::Wait => Err(Wait::Members),
            Admission::Enter { reach } => {
                // A node that relies on a peer with a due floor needs that floor too. This node's
                // own due floor is not renewed if another voter held every record throughout: that
                // floor is in the past, and stays unchanged.
                let needs_floor = responses.holdings.values().any(|peer| peer.is_floor_due)
                    || (local.is_floor_due && !responses.is_nothing_lost());
                let floor_with = if needs_floor {
                    Some(self.floor_quorum(local, &responses)?)
                } else {
                    None
                };
                Ok(EntryTerms {
                    floor_with,
                    starts_branch: false,
                    reach,
                    is_complete: local.last >= reach,
                })
            }
            Admission::Unknown => {
                let since = self.unknown_period.map_or(local.now, |(since, _)| since);
                self.unknown_period = Some((since, local.now));
                let terms = self.terms_for_branch(local, &responses)?;

                let remaining = (since + UNKNOWN_MAX).saturating_sub(local.now);
                // A floor that became due during this boot was announced by a peer whose own
                // countdown has ended.
                let has_peer_waited = local.is_floor_due && !self.was_floor_due;
                if remaining.is_zero() || has_peer_waited {
                    Ok(terms)
                } else {
                    Err(Wait::Countdown(remaining))
                }
            }
        }
    }

    fn terms_for_branch(
        &self,
        local: &LocalView,
        responses: &Responses,
    ) -> Result<EntryTerms, Wait> {
        Ok(EntryTerms {
            floor_with: Some(self.floor_quorum(local, responses)?),
            starts_branch: true,
            ..EntryTerms::default()
        })
    }

    /// The members that can set a floor with this node. A member with a wrong clock counts as
    /// absent, because its floor would either be too low or block all validators for days.
    fn floor_quorum(
        &self,
        local: &LocalView,
        responses: &Responses,
    ) -> Result<BTreeSet<u64>, Wait> {
        let mut eligible = BTreeSet::new();
        let mut skewed = BTreeSet::new();
        for (node, peer) in responses
            .holdings
            .iter()
            .filter(|(node, _)| responses.welcomed.contains(node))
        {
            if peer.ahead_ms.unsigned_abs() > FLOOR_MARGIN_MS {
                skewed.insert(*node);
            } else if !peer.is_legacy {
                eligible.insert(*node);
            }
        }

        if !is_quorum_with(&local.voters, self.me, &eligible) {
            return Err(if skewed.is_empty() {
                Wait::Upgrade
            } else {
                Wait::Clocks(skewed)
            });
        }

        if local.has_genesis_time {
            Ok(eligible)
        } else {
            Err(Wait::GenesisTime)
        }
    }

    /// Stores the reports of this round, drops expired ones, and returns what is known of the other
    /// voters.
    fn merge_reports(&mut self, local: &LocalView, round: &Round) -> Responses {
        for (node, status) in &round.holdings {
            self.reports.insert(*node, (local.now, *status));
        }
        // Also count the positions from hellos: a member that asked for admission and was refused
        // may be gone by now, but where its log ends is still known.
        for (node, (received_at, last)) in &local.hellos {
            let status = LogStatus {
                last: *last,
                ..LogStatus::default()
            };
            self.reports.entry(*node).or_insert((*received_at, status));
        }

        self.reports
            .retain(|_, (at, _)| local.now.saturating_sub(*at) < REPORT_MAX);

        let mut holdings = BTreeMap::new();
        for (node, (_, report)) in &self.reports {
            // A member whose clock is far off may have been rolled back, and cannot know what
            // happened since. But if another member's clock agrees with it, this node's clock is
            // the wrong one.
            let other_offsets_ms = self
                .reports
                .iter()
                .filter(|(other, _)| *other != node)
                .map(|(_, (_, other))| other.ahead_ms);
            // The added 0 is the offset of this node's own clock.
            let is_clock_confirmed = other_offsets_ms
                .chain([0])
                .any(|other| other.abs_diff(report.ahead_ms) <= RUNNING_CLOCKS_APART_MS);

            holdings.insert(
                *node,
                LogStatus {
                    is_complete: report.is_complete && is_clock_confirmed,
                    ..*report
                },
            );
        }

        let is_refused = round.is_expelled || !round.held_back.is_empty();
        Responses {
            welcomed: round.welcomed.clone(),
            is_refused,
            holdings,
        }
    }
}
