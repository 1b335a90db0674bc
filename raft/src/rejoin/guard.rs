//! Keeps a newly started node out of Raft until enough members vouch for its disk.

use crate::clock;
use crate::consensus::raft_types::LogId;
use consigner_status::Member;
use consigner_storage::{LogPosition, Note};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The marker file that keeps a node from starting again once a peer has reported its rollback.
pub const ROLLED_BACK: &str = "rolled-back";

/// Decides whether this node may take part in Raft. A node is not admitted at boot. The join
/// handshake or the operator admits it, and an expulsion revokes the admission permanently.
#[derive(Default)]
pub struct RejoinGuard {
    /// The [`ROLLED_BACK`] marker file; `None` once it has been written.
    rollback_marker: Mutex<Option<Note>>,
    is_admitted: AtomicBool,
    waiting: Mutex<Waiting>,
    /// Notified when this node is admitted or expelled, or when this boot must be announced again.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// What this node waits for, as text.
    reason: String,
    /// Members that gave no answer in the last round.
    silent: BTreeSet<u64>,
    /// A member answers but does not admit this node yet.
    is_held_back: bool,
    /// Why this node was expelled. If set, it is never admitted again.
    expelled: Option<String>,
    /// Members that may have forgotten this boot.
    to_reannounce: BTreeSet<u64>,
    /// See [`RejoinGuard::reannounce`].
    reannounce_all: bool,
    /// For each member that sent a hello, admitted or not: when it did, and where its log ended.
    hellos: BTreeMap<u64, (Duration, Option<LogPosition>)>,
    /// The membership claimed by a node that is not in this node's membership.
    claim: Option<MembershipClaim>,
    /// The required position. Until its own log reaches it, this node does not stand for election,
    /// and only votes for or follows nodes whose logs reach it.
    required_position: Option<LogPosition>,
}

/// A claim by an unknown node that it joined while this node was down. The claimant knows this
/// disk's incarnation, but only an operator can confirm the claim.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {by} (certificate {certificate}) claims to have joined while this node was offline. It \
     also claims that the members are {}. If both claims are correct, run `consigner cluster \
     accept-restart --id {here}`",
    members.values().map(|member| &*member.name).collect::<Vec<_>>().join(", ")
)]
pub struct MembershipClaim {
    /// This node.
    pub here: u64,
    /// The claiming node.
    pub by: u64,
    /// The name in its certificate.
    pub certificate: String,
    /// The log id of the claimed membership.
    pub since: Option<LogId>,
    /// The members according to the claiming node.
    pub members: BTreeMap<u64, Member>,
}

/// Why `cluster accept-restart` was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AcceptRestartError {
    /// The node is already taking part.
    #[error("this node has already rejoined, so there is no restart to accept")]
    NotWaiting,
    /// A running member refuses this node, which the operator cannot override.
    #[error("a running member refuses to admit this node: {0}")]
    Refused(String),
}

impl RejoinGuard {
    /// Pass `is_admitted` if there are no members to ask for admission.
    pub fn new(is_admitted: bool) -> Self {
        let guard = Self {
            is_admitted: AtomicBool::new(is_admitted),
            ..Self::default()
        };
        let reason = "this node has started and has not asked the other members yet".to_owned();
        // The operator cannot override before the members have been asked.
        guard.record_wait(reason, BTreeSet::new(), true);
        guard
    }

    /// Names the file that [`Self::expel_durably`] writes.
    #[must_use]
    pub fn with_rollback_marker(self, marker_file: Note) -> Self {
        Self {
            rollback_marker: Mutex::new(Some(marker_file)),
            ..self
        }
    }

    /// Whether this node may vote, stand for election, and accept appends.
    pub fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Acquire)
    }

    /// What this node is waiting for; `None` once it is admitted.
    pub fn waits_for(&self) -> Option<String> {
        if self.is_admitted() {
            return None;
        }

        let waiting = self.lock();
        if let Some(reason) = &waiting.expelled {
            return Some(reason.clone());
        }

        Some(match &waiting.claim {
            Some(claim) => format!("{}; {claim}", waiting.reason),
            None => waiting.reason.clone(),
        })
    }

    /// Whether this node's admission is revoked permanently.
    pub fn is_expelled(&self) -> bool {
        self.lock().expelled.is_some()
    }

    /// Like [`Self::expel`], and also writes the marker file that blocks later boots, because by
    /// then the peer that noticed the rollback may be gone. Blocks for a disk write.
    pub fn expel_durably(&self, reason: &str) {
        self.expel(reason);

        // The lock keeps a second caller from ending the process during the write.
        let mut unwritten_marker = self.rollback_marker.lock();
        if let Some(marker_file) = unwritten_marker.take()
            && let Err(error) = marker_file.write(&format!("{reason}\n"))
        {
            tracing::error!(%error, "could not record the rollback on the disk; do not start this node again");
        }
    }

    /// Revokes this node's admission until the process ends.
    pub fn expel(&self, reason: &str) {
        let mut waiting = self.lock();
        waiting.expelled.get_or_insert_with(|| reason.to_owned());
        self.is_admitted.store(false, Ordering::Release);
        drop(waiting);
        self.changed.notify_one();
    }

    /// Admits this node, unless it was expelled. For `required_position`, see `reach` in
    /// [`consigner_safety::admission::Admission::Enter`].
    pub fn admit(&self, required_position: Option<LogPosition>) {
        let mut waiting = self.lock();
        if waiting.expelled.is_none() {
            waiting.required_position = required_position;
            self.is_admitted.store(true, Ordering::Release);
        }
        drop(waiting);
        self.changed.notify_one();
    }

    /// Sleeps for `timeout`, or until this node is admitted or expelled, or must announce its boot
    /// again.
    pub(super) async fn wait_for_change(&self, timeout: Duration) {
        drop(tokio::time::timeout(timeout, self.changed.notified()).await);
    }

    /// Records why this node is not admitted yet.
    pub(super) fn record_wait(&self, reason: String, silent: BTreeSet<u64>, is_held_back: bool) {
        let mut waiting = self.lock();
        waiting.reason = reason;
        waiting.silent = silent;
        waiting.is_held_back = is_held_back;
    }

    /// Admits this node on the operator's authority, although too few members answer. Returns the
    /// silent members, and any claim that the operator accepts.
    pub(super) fn accept(
        &self,
    ) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        let mut waiting = self.lock();
        let is_admitted = self.is_admitted();
        match &waiting.expelled {
            Some(reason) => return Err(AcceptRestartError::Refused(reason.clone())),
            None if is_admitted && waiting.claim.is_none() => {
                return Err(AcceptRestartError::NotWaiting);
            }
            None if !is_admitted && waiting.is_held_back => {
                return Err(AcceptRestartError::Refused(waiting.reason.clone()));
            }
            None => {}
        }

        let accepted = (waiting.silent.clone(), waiting.claim.take());
        drop(waiting);
        if !is_admitted {
            self.admit(None);
        }
        Ok(accepted)
    }

    /// Drops the required position once this node's log, which ends at `last`, has reached it.
    /// Returns whether this call dropped it.
    pub fn clear_requirement_if_reached(&self, last: Option<LogPosition>) -> bool {
        let mut waiting = self.lock();
        let has_reached = waiting
            .required_position
            .is_some_and(|required| last >= Some(required));
        if has_reached {
            waiting.required_position = None;
        }
        has_reached
    }

    /// For each member that sent a hello: when it did, and where its log ended.
    pub fn hellos(&self) -> BTreeMap<u64, (Duration, Option<LogPosition>)> {
        self.lock().hellos.clone()
    }

    /// Records where the log of a starting member ends.
    pub fn record_hello(&self, node: u64, last: Option<LogPosition>) {
        self.lock().hellos.insert(node, (clock::since_boot(), last));
    }

    /// Whether this node's log, which ends at `last`, is still short of the required position.
    pub fn lacks_required_entries(&self, last: Option<LogPosition>) -> bool {
        self.lock()
            .required_position
            .is_some_and(|required| last < Some(required))
    }

    /// Whether this node, whose log ends at `last`, may vote for or follow one whose log ends at
    /// `other_last`.
    pub fn may_vote_for_or_follow(
        &self,
        other_last: Option<LogPosition>,
        last: Option<LogPosition>,
    ) -> bool {
        !self.lacks_required_entries(last) || !self.lacks_required_entries(other_last)
    }

    /// Stores an unknown node's claim, unless a claim to a newer membership is already stored.
    pub fn record_claim(&self, claim: MembershipClaim) {
        let mut waiting = self.lock();
        if waiting
            .claim
            .as_ref()
            .is_none_or(|known| known.since < claim.since)
        {
            tracing::warn!(
                claim = claim.to_string(),
                "an unknown node claims to be a member"
            );
            waiting.claim = Some(claim);
        }
    }

    /// The claim that waits for the operator's decision, as text.
    pub fn claim(&self) -> Option<String> {
        self.lock().claim.as_ref().map(ToString::to_string)
    }

    pub(super) fn forget_claim(&self) {
        self.lock().claim = None;
    }

    /// Schedules announcing this boot to a member that has restarted, and so may not know it.
    pub(super) fn reannounce_to(&self, node: u64) {
        self.lock().to_reannounce.insert(node);
        self.changed.notify_one();
    }

    /// Schedules announcing this boot to all members again, because the membership changed or an
    /// unknown node called. It does not wake the announcing task, so that an unknown caller cannot
    /// make this node announce more often.
    pub fn reannounce(&self) {
        self.lock().reannounce_all = true;
    }

    pub(super) fn take_reannounce_all(&self) -> bool {
        std::mem::take(&mut self.lock().reannounce_all)
    }

    pub(super) fn take_to_reannounce(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.lock().to_reannounce)
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}
