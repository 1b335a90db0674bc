//! Which blocks of Gloas a node has signed lately, and which payloads it was asked for. A block and its
//! payload may go to different nodes, so only all members together show a payload that is missing.

use consigner_rules::Slot;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// More than an hour's blocks of a tenth of mainnet's validators.
const BLOCKS_MAX: usize = 32;

/// More, so that a block does not outlast its payload here.
const PAYLOADS_MAX: usize = 8 * BLOCKS_MAX;

/// One node's part of the recent proposals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentProposals {
    /// When each block was signed, by this node's clock.
    pub blocks: BTreeMap<Slot, u64>,
    pub payloads: BTreeSet<Slot>,
    /// Whether any client has asked for a type of message that Gloas adds.
    pub has_gloas_request: bool,
}

impl RecentProposals {
    pub fn record_block(&mut self, slot: Slot, now_ms: u64) {
        self.blocks.entry(slot).or_insert(now_ms);
        if self.blocks.len() > BLOCKS_MAX {
            self.blocks.pop_first();
        }
    }

    pub fn record_payload(&mut self, slot: Slot) {
        self.payloads.insert(slot);
        if self.payloads.len() > PAYLOADS_MAX {
            self.payloads.pop_first();
        }
    }
}
