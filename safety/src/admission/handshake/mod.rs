//! The handshake by which a node that has just started asks its peers to vouch for its disk, which
//! may have been rolled back. The caller asks the peers, passes their answers to
//! [`Handshake::step`], and does what that returns. No leader is needed.
//!
//! Members remember each start of a node, its *boot*, to tell it from a clone. They store the boot
//! only in a second round. The first is read-only, so that a clone that one member refuses does not
//! replace the original on any other.
//!
//! If nobody can vouch for the node, records may be lost, and a floor must cover them. The node
//! sets no floor itself. It waits until a quorum has stored no entry for the length of a gap, so
//! that the gap rule sets one with the next entry: see [`crate::timeline`].

#[cfg(test)]
mod tests;

use super::{Admission, LogStatus, Responses, is_quorum_with, judge};
use crate::clock::CLOCKS_APART_MAX_MS;
use crate::primitives::LogPosition;
use crate::timeline::GAP_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long the last report of a silent member stays valid. The limit is needed because the member
/// may since have committed entries that this node has not seen.
const REPORT_MAX: Duration = Duration::from_secs(10);

/// What one member answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The member admits, or would admit, this node.
    Welcome,
    /// The member answers, but does not admit this node yet.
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
    /// The members that do not admit this node yet, with reasons.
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

/// What the starting node knows without asking its peers. Times are readings of its monotonic
/// clock.
#[derive(Debug, Default)]
pub struct LocalView {
    pub now: Duration,
    /// The sets of voters: one, or two while the membership changes.
    pub voters: Vec<BTreeSet<u64>>,
    /// The end of this node's log.
    pub last: Option<LogPosition>,
    /// Whether this node's disk is marked as one that may lack records.
    pub is_doubted: bool,
    /// For how long this node has run without storing an entry.
    pub quiet_for_ms: u64,
    /// Whether a gap in the log sets a floor.
    pub has_gap_rule: bool,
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
    /// Records may be lost, and the logs do not show a gap yet.
    Gap,
    /// Records may be lost, and the clocks of these members are too far from this node's.
    Clocks(BTreeSet<u64>),
    /// Records may be lost, and no gap rule would cover them.
    Operator,
}

/// The terms on which a node takes part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryTerms {
    /// Whether the node must move to a [`branch_term`](crate::lineage::Lineage::branch_term),
    /// because an absent voter may hold more records.
    pub starts_branch: bool,
    /// Until the node's own log reaches this position, the node votes only for candidates whose logs do.
    pub reach: Option<LogPosition>,
    /// Whether no other node holds more records, so that the next node to start may rely on this
    /// disk.
    pub is_complete: bool,
}

/// The state of the handshake for one start of the node `me`.
#[derive(Debug, Default)]
pub struct Handshake {
    me: u64,
    is_registering: bool,
    /// Each member's last report, and its time.
    reports: BTreeMap<u64, (Duration, LogStatus)>,
    /// The members that did not answer in the last round.
    silent: BTreeSet<u64>,
    /// Where each member's log ends, this node's included, and when that end was first seen.
    log_ends: BTreeMap<u64, (Option<LogPosition>, Duration)>,
    /// Since when this node has lagged behind with no leader to catch up from.
    stranded_since: Option<Duration>,
}

impl Handshake {
    pub fn new(me: u64) -> Self {
        Self {
            me,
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
            .is_some_and(|since| now.saturating_sub(since) >= Duration::from_millis(GAP_MS))
    }

    /// The terms on which a stranded node continues without the entries that it was waiting for.
    ///
    /// If the other members still store entries, the cluster works and only this node fails to
    /// catch up, so it keeps waiting.
    pub fn give_up_reach(&mut self, local: &LocalView, round: &Round) -> Result<EntryTerms, Wait> {
        if !is_quorum_with(&local.voters, self.me, &round.welcomed) {
            // Too few members answer, so this node may be the one that is cut off. Its wait starts
            // anew.
            self.stranded_since = None;
            return Err(Wait::Members);
        }

        let responses = self.merge_reports(local, round);
        self.terms_for_branch(local, &responses)
    }

    fn decide_terms(&mut self, local: &LocalView, round: &Round) -> Result<EntryTerms, Wait> {
        let responses = self.merge_reports(local, round);
        // A doubted disk is marked as one that may lack records, and no floor may cover them yet.
        // With the gap rule, the next entry sets that floor, so the mark matters only without the
        // rule.
        let is_doubted = !local.has_gap_rule
            && (local.is_doubted || responses.holdings.values().any(|peer| peer.is_doubted))
            && !responses.is_nothing_lost();

        match judge(&local.voters, self.me, &responses) {
            Admission::Wait => Err(Wait::Members),
            Admission::Enter { reach } if !is_doubted => Ok(EntryTerms {
                starts_branch: false,
                reach,
                is_complete: local.last >= reach,
            }),
            Admission::Enter { .. } | Admission::Unknown => {
                self.terms_for_branch(local, &responses)
            }
        }
    }

    /// The terms on which the node continues although records may be lost.
    ///
    /// Only a floor makes that safe, and the gap rule sets one only after a gap. So the node waits
    /// until a quorum that includes it has stored nothing for longer than a gap.
    fn terms_for_branch(
        &mut self,
        local: &LocalView,
        responses: &Responses,
    ) -> Result<EntryTerms, Wait> {
        if !local.has_gap_rule {
            return Err(Wait::Operator);
        }

        let mut skewed = BTreeSet::new();
        let mut quiet = BTreeSet::new();
        let mut is_own_log_quiet =
            self.is_quiet(self.me, local.last, local.quiet_for_ms, local.now);
        for (node, peer) in &responses.holdings {
            if !responses.welcomed.contains(node) {
                continue;
            }

            if peer.ahead_ms.unsigned_abs() > CLOCKS_APART_MAX_MS {
                skewed.insert(*node);
            } else if self.is_quiet(*node, peer.last, peer.quiet_for_ms, local.now) {
                quiet.insert(*node);
                is_own_log_quiet |= local.last <= peer.last;
            }
        }

        if !is_quorum_with(&local.voters, self.me, &(&responses.welcomed - &skewed)) {
            return Err(Wait::Clocks(skewed));
        }
        if !is_own_log_quiet || !is_quorum_with(&local.voters, self.me, &quiet) {
            return Err(Wait::Gap);
        }

        Ok(EntryTerms {
            starts_branch: true,
            ..EntryTerms::default()
        })
    }

    /// Whether a member's newest entry is more than a gap old. A member whose clock keeps jumping
    /// cannot tell, so this node also watches the end of its log.
    fn is_quiet(
        &mut self,
        node: u64,
        last: Option<LogPosition>,
        quiet_for_ms: u64,
        now: Duration,
    ) -> bool {
        let (end, seen_since) = self.log_ends.entry(node).or_insert((last, now));
        if *end != last {
            *end = last;
            *seen_since = now;
        }

        let watched_min = Duration::from_millis(GAP_MS + CLOCKS_APART_MAX_MS);
        quiet_for_ms > GAP_MS || now.saturating_sub(*seen_since) > watched_min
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
                .any(|other| other.abs_diff(report.ahead_ms) <= CLOCKS_APART_MAX_MS);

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
