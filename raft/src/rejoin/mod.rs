//! Whether this node may take part as who it was, and which starts of the others may (DESIGN 9, S5).
//!
//! ```text
//! this node starts -> hello to all members: my start, my newest position, my vote's term
//!   a member       -> not let in: another disk, an older start, a copy, a position below what it acknowledged
//!                  -> let in: its start is remembered on the member's disk; back come floor and known starts
//! enough voters to form a quorum with this node have let it in, and none that answers has not
//!   -> one of them holds every agreed record, or all voters were heard -> the gate opens ([`admission`])
//!   -> nobody can know -> after a while the gate opens, and every history is raised first ([`crate::due_floor`])
//! ```
//! Until then this node grants no vote, does not stand, takes no append and no snapshot. A node that is not let in stops
//! with the reason and the way out. Nothing here needs a leader: all nodes may start at once.
//!
//! What no peer can know: that every disk with a record went back, and that a single node did. `restore` and its floor
//! are for that.
//!
//! | module | what it owns |
//! |---|---|
//! | [`admission`] | the rule: who may vote after a start |
//! | [`completeness`] | whether this node holds every record that was agreed |
//! | [`incarnations`] | the newest start of each peer, durable, and the judgement of any other |
//! | [`acked`] | what each peer is known to have acknowledged |
//! | [`quorum`] | how many must let a node in |
//! | [`handshake`] | both sides of the question |
//! | [`round`] | what one round of asking found, in words |
//! | [`single_node`] | whether the disk of a single node is a copy |
//! | [`positions`] | the leader notes everybody's position in the replicated state |

pub mod acked;
pub mod admission;
pub mod completeness;
pub mod handshake;
pub mod incarnations;
pub mod positions;
pub mod quorum;
pub mod round;
pub mod single_node;

use crate::clock;
use crate::cluster::Cluster;
use crate::consensus::raft_types::LogId;
use crate::types::Member;
use consigner_storage::LogPosition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The gate of this node.
#[derive(Debug, Default)]
pub struct EntryGate {
    is_open: AtomicBool,
    waiting: Mutex<Waiting>,
    /// The gate opened or shut for good, or somebody is to be told again.
    news: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// What the gate waits for, for people.
    reason: String,
    /// Members that gave no answer in the last round.
    silent: BTreeSet<u64>,
    /// A member answers and does not let this node in yet.
    is_held_back: bool,
    /// Why it will never open again.
    expelled: Option<String>,
    /// Members that may have forgotten this start.
    to_tell: BTreeSet<u64>,
    /// See [`EntryGate::tell_all_again`].
    tell_all: bool,
    /// The end of the log of each member that said hello, let in or not.
    heard: BTreeMap<u64, (clock::Instant, Option<LogPosition>)>,
    /// Who a stranger says that the members are.
    claim: Option<Claim>,
    /// Until this node's log reaches this, it votes for and follows only one that does, and does not stand.
    reach: Option<LogPosition>,
}

/// What a node says that knows this disk, but joined while this node was away: only an operator knows whether it did.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {by}, by its certificate {certificate}, says that it joined while this node was away, and that the members are \
     {}: if that is right, `consigner cluster accept-restart --id {here}`",
    members.values().map(|member| &*member.name).collect::<Vec<_>>().join(", ")
)]
pub struct Claim {
    /// This node.
    pub here: u64,
    /// Who says so.
    pub by: u64,
    /// The name in its certificate.
    pub certificate: String,
    /// Where the log says so.
    pub since: Option<LogId>,
    /// The members.
    pub members: BTreeMap<u64, Member>,
}

/// Why there is nothing to override.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AcceptRestartError {
    /// The node takes part already.
    #[error("this node waits for nobody: it takes part already")]
    NotWaiting,
    /// A member answers, and its answer is not to be overridden.
    #[error("a member that answers does not let this node in: {0}")]
    Refused(String),
}

impl EntryGate {
    /// Closed until it is opened, unless there is nobody to ask.
    pub fn new(is_open: bool) -> Self {
        let gate = Self { is_open: AtomicBool::new(is_open), ..Self::default() };
        let reason = "this node has started and has not asked the other members yet".to_owned();
        // Nor can an operator's word stand for answers that nobody has asked for.
        gate.wait(reason, BTreeSet::new(), true);
        gate
    }

    /// Whether this node may vote, stand, and take appends.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// What it waits for; `None` when it is open.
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

    /// Whether it will never open again.
    pub fn is_expelled(&self) -> bool {
        self.lock().expelled.is_some()
    }

    /// Shuts it for good.
    pub fn expel(&self, reason: &str) {
        let mut waiting = self.lock();
        waiting.expelled.get_or_insert_with(|| reason.to_owned());
        self.is_open.store(false, Ordering::Release);
        drop(waiting);
        self.news.notify_one();
    }

    /// Opens it, unless it is shut for good. See [`admission::Admission::Enter`] for `reach`.
    pub fn open(&self, reach: Option<LogPosition>) {
        let mut waiting = self.lock();
        if waiting.expelled.is_none() {
            waiting.reach = reach;
            self.is_open.store(true, Ordering::Release);
        }
        drop(waiting);
        self.news.notify_one();
    }

    fn wait(&self, reason: String, silent: BTreeSet<u64>, is_held_back: bool) {
        let mut waiting = self.lock();
        (waiting.reason, waiting.silent, waiting.is_held_back) = (reason, silent, is_held_back);
    }

    /// Opens the gate although too few answer. Answers who was silent, and what else the operator vouches for.
    fn accept(&self) -> Result<(BTreeSet<u64>, Option<Claim>), AcceptRestartError> {
        let mut waiting = self.lock();
        let is_open = self.is_open();
        match &waiting.expelled {
            Some(reason) => return Err(AcceptRestartError::Refused(reason.clone())),
            None if is_open && waiting.claim.is_none() => return Err(AcceptRestartError::NotWaiting),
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

    /// Whether this node's log, which ends at `last`, has just come to what it must reach. True once.
    fn reaches(&self, last: Option<LogPosition>) -> bool {
        let mut waiting = self.lock();
        let is_there = waiting.reach.is_some_and(|reach| last >= Some(reach));
        if is_there {
            waiting.reach = None;
        }
        is_there
    }

    /// A member that has started says where its log ends.
    pub fn hear(&self, node: u64, last: Option<LogPosition>) {
        self.lock().heard.insert(node, (clock::Instant::now(), last));
    }

    /// Whether this node's log, which ends at `last`, still lacks what it must reach.
    pub fn lags(&self, last: Option<LogPosition>) -> bool {
        self.lock().reach.is_some_and(|reach| last < Some(reach))
    }

    /// Whether this node, whose log ends at `last`, may vote for or follow one whose log ends at `theirs`.
    pub fn may_back(&self, theirs: Option<LogPosition>, last: Option<LogPosition>) -> bool {
        !self.lags(last) || !self.lags(theirs)
    }

    /// Keeps what a stranger says, unless another one knows more.
    pub fn hear_claim(&self, claim: Claim) {
        let mut waiting = self.lock();
        if waiting.claim.as_ref().is_none_or(|known| known.since < claim.since) {
            tracing::warn!(claim = claim.to_string(), "a stranger calls");
            waiting.claim = Some(claim);
        }
    }

    /// What an operator may judge, in words.
    pub fn claim(&self) -> Option<String> {
        self.lock().claim.as_ref().map(ToString::to_string)
    }

    fn forget_claim(&self) {
        self.lock().claim = None;
    }

    /// A member has started anew: it may not know this start.
    fn tell_again(&self, node: u64) {
        self.lock().to_tell.insert(node);
        self.news.notify_one();
    }

    /// There is news of the members, or somebody called whom this node does not know. All are told and asked with the next
    /// round: a stranger must not set the pace.
    pub fn tell_all_again(&self) {
        self.lock().tell_all = true;
    }

    fn take_tell_all(&self) -> bool {
        std::mem::take(&mut self.lock().tell_all)
    }

    fn take_to_tell(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.lock().to_tell)
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cluster {
    /// Lets this node take part although too few members answer to vouch for its disk: the operator vouches. To be
    /// audited. Members that come back later still judge it, and stop it if its disk went back.
    ///
    /// Answers the members, by node id, that gave no answer, and whom this node follows to a newer membership.
    ///
    /// # Errors
    /// [`AcceptRestartError`]; what a member that answers has refused is not overridden.
    pub fn accept_restart(&self) -> Result<(BTreeSet<u64>, Option<Claim>), AcceptRestartError> {
        let (silent, claim) = self.inner.entry.accept()?;
        if let Some(Claim { by, members, .. }) = &claim {
            // This disk lacks what was agreed while the node was away.
            self.guard().learn_members(*by, members.clone());
        } else {
            // Whoever starts next may go by this node's disk.
            self.inner.witness.complete(clock::Instant::now());
        }
        let follows = claim.as_ref().map(|claim| claim.by);
        tracing::warn!(?silent, ?follows, "this node takes part by the operator's word");
        self.entered();
        Ok((silent, claim))
    }

    /// What this node waits for before it takes part as who it was; `None` when it does.
    #[must_use]
    pub fn entry_waits_for(&self) -> Option<String> {
        self.inner.entry.waits_for()
    }
}

/// What to do with a node that must not go on as who it was.
pub fn way_out(node: u64) -> String {
    format!(
        "keep its data directory aside, give it a new one, a new id and a join token (`consigner cluster join-token --id \
         NEW_ID`), start it, and `consigner cluster replace --id {node} --with NEW_ID`"
    )
}

#[cfg(test)]
mod tests;
