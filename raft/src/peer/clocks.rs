//! The time stamps that nodes exchange with every call and every answer.

use crate::clock::{millis, since_boot};
use crate::consensus::raft_types::Vote;
use crate::peer::headers::header_value;
use crate::peer::wire;
use consigner_base::time::{Ticker, now_ms};
use consigner_rules::codec;
use consigner_safety::clock::clocks_agree;
use consigner_safety::lineage::{is_on_later_branch, must_trust_rollback_claim};
use consigner_safety::witness::{PAUSE_MAX_MS, Report, Witness};
use consigner_storage::log::Wal;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The content of [`wire::HEADER_TIME`].
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    pub report: Report,
    /// The term in which the sender's log ends.
    log_term: u64,
}

impl Stamp {
    /// Reads the sender's stamp; `None` if the header is missing or malformed.
    pub fn read(headers: &HeaderMap) -> Option<Self> {
        let mut numbers = headers.get(wire::HEADER_TIME)?.to_str().ok()?.split('/');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self {
            report: Report {
                clock_ms: next()?,
                running_since_ms: next()?,
                quiet_since_ms: next()?,
            },
            log_term: next()?,
        })
    }
}

/// This node's witness, and the latest stamps of its peers.
pub struct Clocks {
    wal: Arc<Wal>,
    state: Mutex<State>,
}

struct State {
    witness: Witness,
    /// Each peer's latest stamp, with this node's time when it arrived.
    stamps: BTreeMap<u64, (Stamp, u64)>,
    /// Taken only from answers to Raft calls, because only a peer that takes part in Raft answers
    /// those.
    reports: BTreeMap<u64, Report>,
}

impl State {
    /// The time that each peer has just reported, and this node's time when that report arrived.
    fn recent_readings(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.stamps
            .iter()
            .filter(|(_, (_, arrived_ms))| clocks_agree(*arrived_ms, now_ms()))
            .map(|(node, (stamp, arrived_ms))| (*node, stamp.report.clock_ms, *arrived_ms))
    }
}

impl Clocks {
    pub fn new(wal: Arc<Wal>) -> Self {
        let witness = Witness::new(now_ms(), millis(since_boot()));
        Self {
            wal,
            state: Mutex::new(State {
                witness,
                stamps: BTreeMap::new(),
                reports: BTreeMap::new(),
            }),
        }
    }

    /// Keeps the witness informed that this process is running, even while it sends nothing. Runs
    /// until it is cancelled.
    pub async fn keep_witness_running(self: Arc<Self>) {
        let mut ticker = Ticker::new(Duration::from_millis(PAUSE_MAX_MS / 8));
        loop {
            ticker.tick().await;
            self.own_report();
        }
    }

    /// See [`Witness::stored`].
    pub fn record_stored_entry(&self, entry_ms: u64) {
        self.state.lock().witness.stored(entry_ms);
    }

    pub fn own_report(&self) -> Report {
        self.state
            .lock()
            .witness
            .report(now_ms(), millis(since_boot()))
    }

    pub fn peer_reports(&self) -> BTreeMap<u64, Report> {
        self.state.lock().reports.clone()
    }

    pub fn header(&self) -> (HeaderName, HeaderValue) {
        let Report {
            clock_ms,
            running_since_ms,
            quiet_since_ms,
        } = self.own_report();
        (
            HeaderName::from_static(wire::HEADER_TIME),
            header_value(&format!(
                "{clock_ms}/{running_since_ms}/{quiet_since_ms}/{}",
                self.log_term()
            )),
        )
    }

    /// Records the stamp of a member's message.
    pub fn record_stamp(&self, node: u64, headers: &HeaderMap, is_raft_answer: bool) {
        let mut state = self.state.lock();
        let Some(stamp) = Stamp::read(headers) else {
            state.stamps.remove(&node);
            return;
        };

        let arrived_ms = now_ms();
        state.stamps.insert(node, (stamp, arrived_ms));
        if !clocks_agree(stamp.report.clock_ms, arrived_ms) {
            let readings = state.recent_readings();
            let readings: Vec<_> = readings
                .map(|(_, peer_ms, own_ms)| (peer_ms, own_ms))
                .collect();
            state.witness.compare_clocks(arrived_ms, &readings);
        }
        if is_raft_answer {
            state.reports.insert(node, stamp.report);
        }
    }

    /// Whether to trust this peer's claims about rollbacks: see [`must_trust_rollback_claim`].
    pub fn trusts_rollback_claims(&self, node: u64) -> bool {
        let vote = self
            .wal
            .vote()
            .and_then(|bytes| codec::decode::<Vote>(&bytes).ok())
            .unwrap_or_default();
        let own_vote_term = vote.leader_id().term;
        let own_log_term = self.log_term();

        self.state
            .lock()
            .stamps
            .get(&node)
            .is_none_or(|(stamp, _)| {
                must_trust_rollback_claim(own_log_term, own_vote_term, stamp.log_term)
            })
    }

    /// Whether the sender of a message has left this node behind: see [`is_on_later_branch`].
    pub fn is_left_behind_by(&self, headers: &HeaderMap) -> bool {
        Stamp::read(headers)
            .is_some_and(|stamp| is_on_later_branch(self.log_term(), stamp.log_term))
    }

    /// For how long a peer had stored no entry when it last sent a message; 0 if it does not say.
    pub fn quiet_for_ms(&self, node: u64) -> u64 {
        let stamp = self.state.lock().stamps.get(&node).copied();
        stamp.map_or(0, |(stamp, arrived_ms)| {
            stamp.report.quiet_for_ms(arrived_ms)
        })
    }

    /// How far each peer's clock has just been seen to be ahead of this node's.
    pub fn offsets_ms(&self) -> BTreeMap<u64, i64> {
        let state = self.state.lock();
        state
            .recent_readings()
            .map(|(node, peer_ms, own_ms)| (node, peer_ms.wrapping_sub(own_ms).cast_signed()))
            .collect()
    }

    /// A warning for each peer whose clock has just been seen to differ from this node's.
    pub fn disagreements(&self) -> BTreeMap<u64, String> {
        let state = self.state.lock();
        state
            .recent_readings()
            .filter(|(_, peer_ms, own_ms)| !clocks_agree(*peer_ms, *own_ms))
            .map(|(node, peer_ms, own_ms)| {
                let seconds = peer_ms.abs_diff(own_ms) / 1_000;
                let warning = format!(
                    "the clocks of this node and node {node} are {seconds} s apart: correct the \
                     one that is wrong"
                );
                (node, warning)
            })
            .collect()
    }

    fn log_term(&self) -> u64 {
        self.wal.last().map_or(0, |last| last.term)
    }
}
