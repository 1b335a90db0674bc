//! Keeps a newly started node out of Raft until enough members vouch for its disk.

use crate::clock;
use crate::consensus::raft_types::LogId;
use crate::types::Member;
use consigner_storage::{LogPosition, Note};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The marker file that keeps a node from starting again once a peer has reported its rollback.
pub const ROLLED_BACK: &str = "rolled-back";

/// Decides whether this node may take part in Raft. The guard is closed at boot, is opened by the
/// join handshake or by the operator, and closes permanently when this node is expelled.
#[derive(Default)]
pub struct RejoinGuard {
    /// The [`ROLLED_BACK`] marker file; `None` once it has been written.
    note: Mutex<Option<Note>>,
    is_open: AtomicBool,
    waiting: Mutex<Waiting>,
    /// Notified when the guard opens or closes permanently, or when this boot must be announced
    /// again.
    pub(super) news: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// What the guard waits for, as text.
    reason: String,
    /// Members that gave no answer in the last round.
    silent: BTreeSet<u64>,
    /// A member answers but does not admit this node yet.
    is_held_back: bool,
    /// Why this node was expelled. If set, the guard never opens again.
    expelled: Option<String>,
    /// Members that may have forgotten this boot.
    to_reannounce: BTreeSet<u64>,
    /// See [`RejoinGuard::reannounce`].
    reannounce_all: bool,
    /// For each member that sent a hello, admitted or not: when it did, and where its log ended.
    heard: BTreeMap<u64, (Duration, Option<LogPosition>)>,
    /// The membership claimed by a node that is not in this node's membership.
    claim: Option<MembershipClaim>,
    /// The required position. Until its own log reaches it, this node does not stand for election,
    /// and only votes for or follows nodes whose logs reach it.
    reach: Option<LogPosition>,
}

/// A claim by an unknown node that it joined while this node was down. The claimant knows this
/// disk's incarnation, but only an operator can confirm the claim.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {by} (certificate {certificate}) claims to have joined while this node was offline, \
     and that the members are {}: if both claims are correct, run `consigner cluster \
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
    /// Pass `is_open` if there are no members to ask for admission.
    pub fn new(is_open: bool) -> Self {
        let guard = Self {
            is_open: AtomicBool::new(is_open),
            ..Self::default()
        };
        let reason = "this node has started and has not asked the other members yet".to_owned();
        // The operator cannot override before the members have been asked.
        guard.wait(reason, BTreeSet::new(), true);
        guard
    }

    /// Names the file that [`Self::expel_for_good`] writes.
    #[must_use]
    pub fn with_note(self, note: Note) -> Self {
        Self {
            note: Mutex::new(Some(note)),
            ..self
        }
    }

    /// Whether this node may vote, stand for election, and accept appends.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// What the guard is waiting for; `None` when it is open.
    pub fn waits_for(&self) -> Option<String> {
        if self.is_open() {
            return None;
        }

        let waiting = self.lock();
        let reason = || match &waiting.claim {
            Some(claim) => format!("{}; {claim}", waiting.reason),
            None => waiting.reason.clone(),
        };
        Some(waiting.expelled.clone().unwrap_or_else(reason))
    }

    /// Whether the guard is closed permanently.
    pub fn is_expelled(&self) -> bool {
        self.lock().expelled.is_some()
    }

    /// Like [`Self::expel`], and also writes the marker file that blocks later boots, because by
    /// then the peer that noticed the rollback may be gone. Blocks for a disk write.
    pub fn expel_for_good(&self, reason: &str) {
        self.expel(reason);

        // The lock keeps a second caller from ending the process during the write.
        let mut marker_file = self.note.lock();
        if let Some(Err(error)) = marker_file
            .take()
            .map(|marker_file| marker_file.write(&format!("{reason}\n")))
        {
            tracing::error!(%error, "could not record the rollback on the disk; do not start this node again");
        }
    }

    /// Closes the guard until the process ends.
    pub fn expel(&self, reason: &str) {
        let mut waiting = self.lock();
        waiting.expelled.get_or_insert_with(|| reason.to_owned());
        self.is_open.store(false, Ordering::Release);
        drop(waiting);
        self.news.notify_one();
    }

    /// Opens the guard, unless this node was expelled. See
    /// [`consigner_safety::admission::Admission::Enter`] for `reach`.
    pub fn open(&self, reach: Option<LogPosition>) {
        let mut waiting = self.lock();
        if waiting.expelled.is_none() {
            waiting.reach = reach;
            self.is_open.store(true, Ordering::Release);
        }
        drop(waiting);
        self.news.notify_one();
    }

    pub(super) fn wait(&self, reason: String, silent: BTreeSet<u64>, is_held_back: bool) {
        let mut waiting = self.lock();
        waiting.reason = reason;
        waiting.silent = silent;
        waiting.is_held_back = is_held_back;
    }

    /// Opens the guard although too few members answer. Returns the silent members, and any claim
    /// that the operator accepts.
    pub(super) fn accept(
        &self,
    ) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        let mut waiting = self.lock();
        let is_open = self.is_open();
        match &waiting.expelled {
            Some(reason) => return Err(AcceptRestartError::Refused(reason.clone())),
            None if is_open && waiting.claim.is_none() => {
                return Err(AcceptRestartError::NotWaiting);
            }
            None if !is_open && waiting.is_held_back => {
                return Err(AcceptRestartError::Refused(waiting.reason.clone()));
            }
            None => {}
        }

        let accepted = (waiting.silent.clone(), waiting.claim.take());
        drop(waiting);
        if !is_open {
            self.open(None);
        }
        Ok(accepted)
    }

    /// Whether this node's log, which ends at `last`, has just reached the required position. True
    /// only once.
    pub fn reaches(&self, last: Option<LogPosition>) -> bool {
        let mut waiting = self.lock();
        let has_reached = waiting.reach.is_some_and(|reach| last >= Some(reach));
        if has_reached {
            waiting.reach = None;
        }
        has_reached
    }

    /// For each member that sent a hello: when it did, and where its log ended.
    pub fn heard(&self) -> BTreeMap<u64, (Duration, Option<LogPosition>)> {
        self.lock().heard.clone()
    }

    /// Records where the log of a starting member ends.
    pub fn hear(&self, node: u64, last: Option<LogPosition>) {
        self.lock().heard.insert(node, (clock::since_boot(), last));
    }

    /// Whether this node's log, which ends at `last`, is still short of the required position.
    pub fn lags(&self, last: Option<LogPosition>) -> bool {
        self.lock().reach.is_some_and(|reach| last < Some(reach))
    }

    /// Whether this node, whose log ends at `last`, may vote for or follow one whose log ends at
    /// `other_last`.
    pub fn may_vote_for_or_follow(
        &self,
        other_last: Option<LogPosition>,
        last: Option<LogPosition>,
    ) -> bool {
        !self.lags(last) || !self.lags(other_last)
    }

    /// Stores an unknown node's claim, unless a claim to a newer membership is already stored.
    pub fn hear_claim(&self, claim: MembershipClaim) {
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

    /// A member has restarted and may not know this boot.
    pub(super) fn reannounce_to(&self, node: u64) {
        self.lock().to_reannounce.insert(node);
        self.news.notify_one();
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
