//! Members whose address or name has changed, until the membership records that.

use crate::types::Member;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tokio::sync::Notify;

/// The members that have moved.
#[derive(Debug, Default)]
pub struct Moved {
    /// By node id: what the membership said when the node was found elsewhere, and how it is
    /// reached.
    found: Mutex<BTreeMap<u64, (Member, Member)>>,
    /// Notified when another is found.
    pub news: Notify,
}

impl Moved {
    /// Records that a member's disk answers at another address, or under another name, than
    /// `known`.
    pub fn note(&self, node: u64, known: Member, current: Member) {
        tracing::info!(
            node,
            address = current.peer_addr,
            name = current.name,
            "a member has moved"
        );

        self.found
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(node, (known, current));
        self.news.notify_one();
    }

    /// How a member is reached, if that differs from `known`. A later membership takes precedence.
    pub fn now(&self, node: u64, known: &Member) -> Option<Member> {
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        found
            .get(&node)
            .filter(|(before, _)| before == known)
            .map(|(_, current)| current.clone())
    }
}
