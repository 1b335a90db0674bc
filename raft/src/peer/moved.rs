//! Members whose address or name has changed, until the membership records that.

use consigner_status::Member;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// The members that have moved.
#[derive(Debug, Default)]
pub struct Moved {
    /// By node id: the member as the membership listed it when the move was detected, and the
    /// member as it is reached now.
    found: Mutex<BTreeMap<u64, (Member, Member)>>,
    /// Notified when a move is detected.
    pub changed: Notify,
}

impl Moved {
    /// Records that a member's disk answers at another address, or under another name, than
    /// `known`.
    pub fn record(&self, node: u64, known: Member, current: Member) {
        tracing::info!(
            node,
            address = current.peer_addr,
            name = current.name,
            "a member's peer address has changed"
        );

        self.found.lock().insert(node, (known, current));
        self.changed.notify_one();
    }

    /// The member's current address and name, if it has moved from `known`. Once the membership
    /// lists anything else than it did at the move, the membership takes precedence.
    pub fn current(&self, node: u64, known: &Member) -> Option<Member> {
        let found = self.found.lock();
        found
            .get(&node)
            .filter(|(before, _)| before == known)
            .map(|(_, current)| current.clone())
    }
}
