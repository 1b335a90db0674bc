//! Decides when a cluster turns doppelganger protection on or off, and when it takes no new key.
//!
//! The protection is on or off for the whole cluster, but each node has its own settings, and they
//! may disagree.

use serde::{Deserialize, Serialize};

/// What a node's settings ask for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wish {
    /// The operator has opted out, or a test network names no beacon node.
    #[default]
    Off,
    On,
}

impl Wish {
    /// What these settings amount to. `chosen` is the operator's explicit choice; without one, the
    /// protection is on for a public network and wherever beacon nodes are named. It is always off
    /// without a trusted clock, because no epoch could be watched.
    pub fn of(
        chosen: Option<bool>,
        has_clock: bool,
        has_beacon_nodes: bool,
        is_public: bool,
    ) -> Self {
        if has_clock && chosen.unwrap_or(has_beacon_nodes || is_public) {
            Self::On
        } else {
            Self::Off
        }
    }
}

/// Whether a node turns the protection on.
///
/// A cluster that `may_be_signing` waits for a usable answer from a beacon node. Otherwise, with a wrong URL,
/// the keys would stay held after the next outage until the operator steps in.
pub fn turns_on(wish: Wish, may_be_signing: bool, has_usable_beacon_node: bool) -> bool {
    wish == Wish::On && (has_usable_beacon_node || !may_be_signing)
}

/// Whether the leader turns the protection off, given the wishes of the members that answer. All
/// must agree, because turning it off ends holds, which one node with a wrong configuration must
/// not bring about.
pub fn turns_off(wishes: &[Wish]) -> bool {
    !wishes.is_empty() && wishes.iter().all(|wish| *wish == Wish::Off)
}

/// Whether a new key is refused, because it would start without the hold that the node asks for.
pub fn refuses_new_keys(wish: Wish, is_on: bool) -> bool {
    wish == Wish::On && !is_on
}
