//! One round of asking to be let in, and how it is told to people.

use super::admission::Holdings;
use crate::due_floor::CLOCKS_APART_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What one member answered.
pub enum Answer {
    /// It would let, or has let, this node in.
    Welcome,
    /// It answers, and does not yet.
    HeldBack(String),
    /// No answer, or one of a node that is not listened to itself.
    Silent(String),
    /// This node is to stop.
    Expelled,
}

/// What a round of asking found.
#[derive(Default)]
pub struct Round {
    /// Who would let this node in, or has.
    pub welcomed: BTreeSet<u64>,
    /// Who gave no answer, and why.
    pub silent: BTreeMap<u64, String>,
    /// Who does not let it in yet, and why.
    pub held_back: BTreeMap<u64, String>,
    /// Whether it is to stop.
    pub is_expelled: bool,
}

impl Round {
    /// Adds the answer of one.
    pub fn take(&mut self, node: u64, answer: Answer) {
        match answer {
            Answer::Welcome => drop(self.welcomed.insert(node)),
            Answer::HeldBack(why) => drop(self.held_back.insert(node, why)),
            Answer::Silent(why) => drop(self.silent.insert(node, why)),
            Answer::Expelled => self.is_expelled = true,
        }
    }

    /// What people read meanwhile.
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

/// Whether its clock and this node's differ too much for a floor that both can go by.
pub fn is_apart(held: &Holdings) -> bool {
    u128::from(held.ahead_ms.unsigned_abs()) > CLOCKS_APART_MAX.as_millis()
}

/// What people read while nobody can know.
pub fn unsure(reason: &str, left: Duration, holdings: &BTreeMap<u64, Holdings>) -> String {
    let apart: Vec<String> =
        holdings.iter().filter(|(_, held)| is_apart(held)).map(|(node, _)| node.to_string()).collect();
    let next = if apart.is_empty() {
        let left = left.as_secs();
        format!("in {left} s it goes on, and validators sign from the next epoch on; with the silent members, at once")
    } else {
        format!("its clock differs from that of node {}: set the clocks, or start the silent members", apart.join(", "))
    };
    format!("{reason}; nobody who answers can know whether records are lost: {next}")
}
