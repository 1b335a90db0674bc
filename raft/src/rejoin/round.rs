//! Evaluates one round of the join handshake, and describes it to the operator.

use crate::clock;
use crate::consensus::raft_types::Vote;
use crate::due_floor::CLOCKS_APART_MAX;
use crate::rejoin::acked::Behind;
use crate::rejoin::guard::RejoinGuard;
use consigner_safety::admission::Holdings;
use consigner_safety::admission::Responses;
use consigner_storage::LogPosition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for a hello, which includes a check of the caller's address and a disk write. Distance is added here and
/// below.
pub const HELLO_DEADLINE: Duration = Duration::from_millis(600);

/// How far apart the clocks of members that kept running may be.
const CLOCKS_AGREE: Duration = Duration::from_secs(2);

/// How long a silent member's last report of its disk stays valid.
pub const HEARD_MAX: Duration = Duration::from_secs(10);

/// Each member's last report of its disk, and its time.
pub type ReportedHoldings = BTreeMap<u64, (clock::Instant, Holdings)>;

/// What one member answered.
pub enum HelloAnswer {
    /// It admits, or would admit, this node.
    Welcome,
    /// It answers, but does not admit this node yet.
    HeldBack(String),
    /// No answer, or one from a node that is not admitted itself.
    Silent(String),
    /// This node must stop.
    Expelled,
}

/// The result of one round.
#[derive(Default)]
pub struct Round {
    /// The members that admit, or would admit, this node.
    pub welcomed: BTreeSet<u64>,
    /// The members that did not answer, with reasons.
    pub silent: BTreeMap<u64, String>,
    /// The members that do not admit it yet, with reasons.
    pub held_back: BTreeMap<u64, String>,
    /// Whether this node must stop.
    pub is_expelled: bool,
}

impl Round {
    /// Adds one member's answer.
    pub fn take(&mut self, node: u64, answer: HelloAnswer) {
        match answer {
            HelloAnswer::Welcome => drop(self.welcomed.insert(node)),
            HelloAnswer::HeldBack(why) => drop(self.held_back.insert(node, why)),
            HelloAnswer::Silent(why) => drop(self.silent.insert(node, why)),
            HelloAnswer::Expelled => self.is_expelled = true,
        }
    }

    /// The reason for the wait, for the operator.
    pub fn describe(&self) -> String {
        let list = |nodes: &BTreeMap<u64, String>| {
            nodes.iter().map(|(node, why)| format!("node {node}: {why}")).collect::<Vec<_>>().join("; ")
        };
        let silent = list(&self.silent);
        let held_back = list(&self.held_back);
        let welcomed: Vec<_> = self.welcomed.iter().map(ToString::to_string).collect();
        format!(
            "this node has started and waits until enough members vouch for its disk (so far: {}){}{}",
            if welcomed.is_empty() { "none".to_owned() } else { welcomed.join(", ") },
            if held_back.is_empty() { String::new() } else { format!("; not let in yet by {held_back}") },
            if silent.is_empty() { String::new() } else { format!("; no answer from {silent}") },
        )
    }
}

/// Whether a member's clock is too far from this node's for a common floor.
fn is_apart(held: &Holdings) -> bool {
    u128::from(held.ahead_ms.unsigned_abs()) > CLOCKS_APART_MAX.as_millis()
}

/// The members that answer and can set a common floor with this node. One with a wrong clock counts as absent.
pub fn able_to_set_floor(heard: &Responses) -> BTreeSet<u64> {
    let is_able = |node: &u64| heard.holdings.get(node).is_some_and(|held| !held.is_legacy && !is_apart(held));
    heard.welcomed.iter().copied().filter(is_able).collect()
}

/// Why no floor can be set, and the ways out.
pub fn obstacle(heard: &Responses) -> String {
    let apart = heard.holdings.iter().filter(|(_, held)| is_apart(held));
    let apart: Vec<String> = apart.map(|(node, _)| node.to_string()).collect();
    if !apart.is_empty() {
        return format!(
            "its clock differs from that of node {}: set the clocks, or start the silent members",
            apart.join(", ")
        );
    }

    let has_legacy = heard.holdings.values().any(|held| held.is_legacy);
    let need = if has_legacy { "a quorum of upgraded members" } else { "genesis-time" };
    format!(
        "a floor needs {need}; start the silent members or, if no disk was restored, run `consigner cluster \
         accept-restart`"
    )
}

/// The reason for the wait while nobody can know whether records are lost. `left` is `None` if no floor can end it.
pub fn unsure(reason: &str, left: Option<Duration>, heard: &Responses) -> String {
    let next = match left {
        Some(left) => format!(
            "it continues in {} s, and validators sign from the next epoch on; start the silent members to end the wait",
            left.as_secs()
        ),
        None => obstacle(heard),
    };
    format!("{reason}; none of the members that answer can know whether records are lost: {next}")
}

/// Combines a round with recent reports.
pub fn sum_up(guard: &RejoinGuard, round: &Round, known: &mut ReportedHoldings) -> Responses {
    // A member that asked and was refused may be gone by now, but its disk's position is still known.
    for (id, (at, last)) in &guard.heard() {
        known.entry(*id).or_insert((*at, Holdings { last: *last, ..Holdings::default() }));
    }
    // Later it may have taken part in what this node did not see.
    known.retain(|_, (at, _)| at.elapsed() < HEARD_MAX);
    let is_refused = round.is_expelled || !round.held_back.is_empty();
    let mut holdings: BTreeMap<u64, Holdings> = known.iter().map(|(id, (_, held))| (*id, *held)).collect();
    doubt_clocks(&mut holdings);
    Responses { welcomed: round.welcomed.clone(), is_refused, holdings }
}

/// Handles member `node`'s claim that this disk is behind.
pub fn judge_behind(
    (node, behind): (u64, Behind),
    term_asked: u64,
    (last, vote): (Option<LogPosition>, Vote),
    reason: String,
) -> HelloAnswer {
    let here = vote.leader_id();
    if here.term > term_asked {
        // Another leader may have legitimately truncated what was acknowledged in that term.
        return HelloAnswer::HeldBack(reason);
    }
    // Two nodes can lead in one term, one after the other. The second may have legitimately truncated what this node
    // acknowledged to the first.
    if behind.floor.is_some_and(|floor| (floor.term, floor.node) == (here.term, node)) && here.node_id > node {
        return HelloAnswer::Silent(reason);
    }
    if behind.holds(last, here.term) { HelloAnswer::Expelled } else { HelloAnswer::HeldBack(reason) }
}

/// A member whose clock is far off may have been rolled back, and cannot know what happened since. But if another
/// member's clock agrees with it, this node's clock is the wrong one.
fn doubt_clocks(holdings: &mut BTreeMap<u64, Holdings>) {
    let most = i64::try_from((CLOCKS_AGREE + HELLO_DEADLINE).as_millis()).unwrap_or(i64::MAX);
    let clocks: Vec<(u64, i64)> = holdings.iter().map(|(node, held)| (*node, held.ahead_ms)).collect();
    for (node, held) in holdings {
        let agrees = |(other, ahead): &(u64, i64)| other != node && (ahead - held.ahead_ms).abs() <= most;
        held.is_complete &= held.ahead_ms.abs() <= most || clocks.iter().any(agrees);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_or_an_old_version_counts_as_one_absent_member() {
        let holdings = [
            (2, Holdings::default()),
            (3, Holdings { ahead_ms: 3_600_000, ..Holdings::default() }),
            (4, Holdings { is_legacy: true, ..Holdings::default() }),
        ];
        let heard = Responses { welcomed: [2, 3, 4].into(), is_refused: false, holdings: holdings.into() };

        assert_eq!(able_to_set_floor(&heard), [2].into());
        assert!(unsure("", None, &heard).contains("node 3: set the clocks"));
        assert!(unsure("", None, &Responses::default()).contains("genesis-time"));
    }
}
