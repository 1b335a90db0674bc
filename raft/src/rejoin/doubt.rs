//! The two cases in which this node may lack records although its log will show no gap. It then
//! signs nothing, and exports no history.

use crate::consensus::Consensus;
use crate::local::LocalNode;
use consigner_rules::command::RULES_WITH_TIMELINE;
use consigner_storage::Note;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

/// The file that marks a disk which may lack records. Stored data directories have it under this
/// name, from a time when it held a floor.
pub const DOUBTED: &str = "floor-due";

/// What the file holds: a floor that covers nothing. Only the file's presence counts.
const BODY: &str = "slot 0\nsource 0\ntarget 0\n";

const IS_COPY: &str = "this disk may lack records, so a floor is being set";

const AWAITS_GAP_RULE: &str = "this disk was written without the gap rule, so it may lack records unnoticed. The node signs \
     once the rule is on, for which the clocks must agree and every member must answer: start the \
     missing members, or remove them (`consigner cluster remove`)";

const IS_RESTORED: &str = "this restored cluster is about to write its first entry; if this lasts, check the \
     clocks and the disks";

/// What this node knows against its own records.
pub struct Doubt {
    file: Note,
    is_marked: AtomicBool,
    trusts_old_rules: AtomicBool,
}

impl Doubt {
    pub fn open(file: Note) -> io::Result<Self> {
        Ok(Self {
            is_marked: AtomicBool::new(file.read()?.is_some()),
            file,
            trusts_old_rules: AtomicBool::new(false),
        })
    }

    pub fn is_marked(&self) -> bool {
        self.is_marked.load(Ordering::Acquire)
    }

    /// Sets or removes the mark of this disk. Blocks for a disk write.
    pub fn set_marked(&self, is_marked: bool) -> io::Result<()> {
        if is_marked {
            self.file.write(BODY)?;
        } else {
            self.file.remove()?;
        }
        self.is_marked.store(is_marked, Ordering::Release);
        Ok(())
    }

    /// Lets this node sign without the gap rule, because a member keeps it off or the operator
    /// vouches for the disk.
    pub fn trust_old_rules(&self) {
        self.trusts_old_rules.store(true, Ordering::Release);
    }

    /// Whether this node waits for the gap rule to be turned on. Its disk may be a snapshot from
    /// before an upgrade, and only the entry that turns the rule on covers what it has lost.
    pub fn awaits_gap_rule(&self, local: &LocalNode, consensus: &Consensus) -> bool {
        local.time.is_enabled
            && local.time.clock.is_some()
            && !self.trusts_old_rules.load(Ordering::Acquire)
            && consensus
                .read(|state| state.timeline().rules().is_none() && state.validators().len() > 0)
    }

    /// Why this node must not rely on its records yet.
    pub fn reason(&self, local: &LocalNode, consensus: &Consensus) -> Option<&'static str> {
        if self.is_marked() {
            return Some(IS_COPY);
        }
        if !self.awaits_gap_rule(local, consensus) {
            return None;
        }

        // A restore writes the newest rules version, so no member can keep the rule off.
        let is_restored = consensus
            .read(|state| state.floor().is_some() && state.rules_version() >= RULES_WITH_TIMELINE);
        Some(if is_restored {
            IS_RESTORED
        } else {
            AWAITS_GAP_RULE
        })
    }
}
