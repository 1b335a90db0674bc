//! The election driver behind its lock, and the state that follows from its decisions.

use crate::clock;
use crate::consensus::raft_types::Vote;
use crate::election::driver::{Driver, REPORT_INTERVAL};
use crate::election::messages::{Action, Input, Now, PreVote, Settings};
use crate::types::Timing;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// A duty that has waited this long for the log is reported to the driver. Most are through before.
const DUTY_WAIT_MIN: Duration = Duration::from_millis(20);

/// The driver and what it has decided.
pub struct Elections {
    me: u64,
    driver: Mutex<Driver>,
    origin: clock::Instant,
    /// Wakes the election task.
    pub(super) wake: Notify,
    /// Wakes the task that watches for [isolation](super::isolation).
    pub(super) duty_waits: Notify,
    is_isolated: AtomicBool,
    /// This node is, or was, a leader without a quorum.
    pub(super) without_quorum: AtomicBool,
    /// Leadership is being transferred: nothing new is proposed meanwhile.
    pub handing_over: AtomicBool,
    /// This node is stopping and never stands again.
    pub(super) is_leaving: AtomicBool,
    has_resigned: AtomicBool,
    pub(super) is_probing: AtomicBool,
    /// An operator chose this node as leader, so placement does not move leadership away.
    pub is_operator_choice: AtomicBool,
    /// When this node last stood for election.
    stood_at: Mutex<Option<clock::Instant>>,
    /// When a quorum last acknowledged an append of this leader; initially, when it became leader.
    quorum_acked: Mutex<Option<clock::Instant>>,
    pub(super) established_leader: watch::Sender<Option<u64>>,
    /// The beginning of the last write for which this node has stepped aside.
    stalled_write: Mutex<Option<tokio::time::Instant>>,
    /// See [`Self::until_sidelined`].
    is_sidelined: watch::Sender<bool>,
}

impl Elections {
    pub fn new(me: u64, timing: &Timing) -> Self {
        let mut seed = [0; 8];
        // Without randomness, the node ids alone desynchronize the nodes.
        let seed = if getrandom::fill(&mut seed).is_ok() {
            u64::from_le_bytes(seed)
        } else {
            me.wrapping_mul(7_919)
        };

        let settings = Settings {
            me,
            silence: timing.lease,
            lease: timing.voter_lease(),
            seed,
        };

        Self {
            me,
            driver: Mutex::new(Driver::new(settings, Duration::ZERO)),
            origin: clock::Instant::now(),
            wake: Notify::new(),
            duty_waits: Notify::new(),
            is_isolated: AtomicBool::new(false),
            without_quorum: AtomicBool::new(false),
            handing_over: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            has_resigned: AtomicBool::new(false),
            is_probing: AtomicBool::new(false),
            is_operator_choice: AtomicBool::new(false),
            stood_at: Mutex::default(),
            quorum_acked: Mutex::default(),
            established_leader: watch::channel(None).0,
            stalled_write: Mutex::default(),
            is_sidelined: watch::Sender::default(),
        }
    }

    /// Now, by the driver's clock.
    pub fn now(&self) -> Now {
        self.origin.elapsed()
    }

    /// Whether this node, if it leads, must neither propose entries nor confirm its leadership: it
    /// has no quorum, or is transferring leadership.
    pub fn is_suspended(&self) -> bool {
        self.lacks_quorum() || self.is_handing_over()
    }

    /// Whether Raft considers this node the leader although it has no quorum.
    pub fn lacks_quorum(&self) -> bool {
        self.without_quorum.load(Ordering::Relaxed)
    }

    /// Returns once this node is cut off from the other voters, is a leader that has lost its quorum, or
    /// has stepped aside and still waits for its disk. Then another node serves a request sooner.
    pub async fn until_sidelined(&self) {
        // `self` has the sender, so this cannot fail.
        drop(
            self.is_sidelined
                .subscribe()
                .wait_for(|is_sidelined| *is_sidelined)
                .await,
        );
    }

    pub(super) fn record_stall(&self, write_began: tokio::time::Instant) {
        *self.stalled_write.lock() = Some(write_began);
        self.wake.notify_one();
    }

    pub(super) fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.store(is_isolated, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// `write_began` is the beginning of the present write, if there is one.
    pub(super) fn update_sidelined(&self, write_began: Option<tokio::time::Instant>) {
        let is_stalled = write_began.is_some() && write_began == *self.stalled_write.lock();
        let is_isolated = self.is_isolated.load(Ordering::Relaxed);
        let is_sidelined = is_stalled || is_isolated || self.lacks_quorum();
        self.is_sidelined
            .send_if_modified(|was| std::mem::replace(was, is_sidelined) != is_sidelined);
    }

    /// Tells the driver that a duty waits for the log, until the future is dropped.
    pub async fn report_waiting_duty(&self) -> ! {
        tokio::time::sleep(DUTY_WAIT_MIN).await;
        loop {
            self.record_input(Input::DutyWaits(self.me));
            self.wake.notify_one();
            self.duty_waits.notify_one();
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// See [`Driver::hears_leader`].
    pub fn hears_leader(&self) -> bool {
        self.lock().hears_leader(self.now())
    }

    /// Whether leadership is being transferred.
    pub fn is_handing_over(&self) -> bool {
        self.handing_over.load(Ordering::Relaxed)
    }

    /// A resigned leader falls silent as if it had no quorum, and does not stand again.
    pub fn set_resigned(&self, has_resigned: bool) {
        self.has_resigned.store(has_resigned, Ordering::Relaxed);
    }

    /// See [`Elections::set_resigned`].
    pub fn has_resigned(&self) -> bool {
        self.has_resigned.load(Ordering::Relaxed)
    }

    /// Changes whenever a different node, or none, is the established leader.
    pub fn watch_leader(&self) -> watch::Receiver<Option<u64>> {
        self.established_leader.subscribe()
    }

    /// Records that a quorum acknowledged an append sent after `since`.
    pub fn record_quorum_ack(&self, since: clock::Instant) {
        let mut quorum_acked = self.quorum_acked.lock();
        *quorum_acked = quorum_acked.map(|previous| previous.max(since));
    }

    /// Time since a quorum acknowledged an append of this leader. The lease does not show this:
    /// openraft may hang on the disk while voters still name this node as their leader.
    pub fn quorum_silence(&self) -> Duration {
        if self.has_resigned() {
            return Duration::MAX;
        }

        let mut quorum_acked = self.quorum_acked.lock();
        quorum_acked.get_or_insert_with(clock::Instant::now).age()
    }

    /// Called while this node does not lead, so that [`Elections::quorum_silence`] starts from zero
    /// when it next does.
    pub(super) fn forget_quorum(&self) {
        *self.quorum_acked.lock() = None;
    }

    /// When this node last stood for election.
    pub(super) fn stood_at(&self) -> MutexGuard<'_, Option<clock::Instant>> {
        self.stood_at.lock()
    }

    /// Records an append or a snapshot chunk that arrived under this vote.
    pub fn record_leader_call(&self, vote: &Vote, arrived: Now, accepted: bool) {
        let leader = vote.leader_id();
        self.record_input(Input::Heard {
            leader: leader.node_id,
            term: leader.term,
            arrived,
            accepted,
        });
    }

    /// Answers a peer's pre-vote. Without `peer_answer`, the call is only a poll of this voter's
    /// state.
    pub fn pre_vote(&self, node: u64, peer_answer: Option<PreVote>, has_duty: bool) -> PreVote {
        let Some(answer) = peer_answer else {
            return self.lock().answer_poll(self.now());
        };

        if has_duty {
            self.record_input(Input::DutyWaits(node));
        }
        self.record_input(Input::Asked { node, answer });
        self.wake.notify_one();
        self.answer()
    }

    /// Delays a vote request while openraft would refuse it in favour of a leader that this node
    /// has given up on.
    pub async fn wait_for_voter_lease_end(&self) {
        let PreVote {
            agrees,
            lease_left_us,
            ..
        } = self.answer();
        if agrees && lease_left_us > 0 {
            tokio::time::sleep(Duration::from_micros(lease_left_us)).await;
        }
    }

    /// Delays an append of a leader that this node has just given up on, so that an election can
    /// finish first.
    pub async fn wait_for_pending_election(&self, sender: u64) {
        let delay = self.lock().append_delay(self.now(), sender);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }

    pub(super) fn answer(&self) -> PreVote {
        self.lock().answer(self.now())
    }

    /// Stops standing for election, because this node is shutting down.
    pub fn retire(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
        self.record_input(Input::Retire);
    }

    /// Records that a peer is down: its port is closed, or it announced that it is stopping.
    pub fn record_peer_gone(&self, node: u64) {
        self.record_input(Input::Gone(node));
        self.wake.notify_one();
    }

    /// Passes on an input that causes no action before the next poll.
    pub(super) fn record_input(&self, input: Input) {
        let actions = self.step(input);
        debug_assert!(actions.is_empty(), "{actions:?} are lost");
    }

    pub(super) fn step(&self, input: Input) -> Vec<Action> {
        let mut driver = self.lock();
        let now = self.now();
        driver.step(now, input)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Driver> {
        self.driver.lock()
    }
}
