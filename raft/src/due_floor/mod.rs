//! A cluster that continues although records may be lost sets a floor at the current epoch before
//! it signs.
//!
//! This happens when a quorum restarts and none of its nodes can know that it has the newest log:
//! one member is gone, and another was down or rolled back. Whatever the lost records cover was
//! signed in the past, so it cannot conflict with a signature above the floor. The cost is one
//! epoch of duties.
//!
//! The gap rule covers this case too, but not during an upgrade from rules version 4, nor in a
//! cluster that has turned the gap rule off.

pub mod raise;

use consigner_base::time::now_ms;
use consigner_rules::command::Floor;
use consigner_safety::admission::handshake::FLOOR_MARGIN_MS;
use consigner_storage::Note;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The file that keeps a due floor across restarts.
pub const FLOOR_DUE: &str = "floor-due";

/// The reason given for refusing requests while a floor is due.
pub const FLOOR_IS_DUE: &str = "records may be lost: a floor is being set at the current epoch";

/// Maps a time in Unix milliseconds to the floor for that time; `None` if the network's genesis
/// time is unknown.
pub type FloorAt = Arc<dyn Fn(u64) -> Option<Floor> + Send + Sync>;

/// The floor that this node must set before it signs as leader.
pub struct DueFloor {
    floor_at: FloorAt,
    note: Note,
    due: RwLock<Option<Floor>>,
    /// Held while the file changes.
    writing: Mutex<()>,
    /// The newest floor that each member has accepted from this node.
    announced: Mutex<BTreeMap<u64, Floor>>,
}

impl DueFloor {
    /// Loads the floor that was still due when the node last stopped, if any.
    pub fn open(note: Note, floor_at: FloorAt) -> io::Result<Self> {
        let due = match note.read()? {
            Some(body) => {
                let floor = parse(&body)
                    .ok_or_else(|| io::Error::other("the file does not contain a valid floor"))?;
                Some(floor)
            }
            None => None,
        };
        Ok(Self {
            floor_at,
            note,
            due: RwLock::new(due),
            writing: Mutex::default(),
            announced: Mutex::default(),
        })
    }

    /// Whether this node must not sign as a leader yet.
    pub fn is_due(&self) -> bool {
        self.get().is_some()
    }

    /// Whether a floor can be computed, which requires the genesis time.
    pub fn has_genesis_time(&self) -> bool {
        self.floor_from_clock(0).is_some()
    }

    /// The floor for this machine's time plus `margins` times [`FLOOR_MARGIN_MS`].
    fn floor_from_clock(&self, margins: u64) -> Option<Floor> {
        let ahead_ms = FLOOR_MARGIN_MS.saturating_mul(margins);
        (self.floor_at)(now_ms().saturating_add(ahead_ms))
    }

    /// The highest floor that a correct clock can have produced, allowing for skew between nodes.
    fn highest_plausible_floor(&self) -> Option<Floor> {
        self.floor_from_clock(3)
    }

    /// Whether `floor` lies in the future by this machine's clock.
    fn is_in_future(&self, floor: Floor) -> bool {
        self.highest_plausible_floor()
            .is_some_and(|limit| floor.slot > limit.slot)
    }

    /// Durably records that `floor` must be set. Blocks for a disk write.
    fn make_due(&self, floor: Floor) -> io::Result<()> {
        let _guard = self.writing.lock();
        let due = self.get().map_or(floor, |existing| existing.max(floor));
        if self.get() == Some(due) {
            return Ok(());
        }

        self.store(due)
    }

    /// Lowers a due floor that lies in the future to [`Self::highest_plausible_floor`], which still
    /// covers every floor that this node has accepted from a peer since. Blocks for a disk write.
    fn lower_to_limit(&self) -> io::Result<()> {
        let _guard = self.writing.lock();
        match (self.get(), self.highest_plausible_floor()) {
            (Some(due), Some(limit)) if due.slot > limit.slot => self.store(limit),
            _ => Ok(()),
        }
    }

    /// The caller holds `writing`.
    fn store(&self, due: Floor) -> io::Result<()> {
        self.note.write(&format!(
            "slot {}\nsource {}\ntarget {}\n",
            due.slot, due.source, due.target
        ))?;
        *self.due.write() = Some(due);
        Ok(())
    }

    fn get(&self) -> Option<Floor> {
        *self.due.read()
    }

    /// Clears the due floor, unless a higher one became due meanwhile. Blocks for a disk write.
    fn clear_if_unchanged(&self, raised: Floor) -> io::Result<()> {
        let _guard = self.writing.lock();
        if self.get() == Some(raised) {
            self.note.remove()?;
            *self.due.write() = None;
        }
        Ok(())
    }
}

fn parse(body: &str) -> Option<Floor> {
    let mut lines = body.lines();
    let mut next_number = |name: &str| lines.next()?.strip_prefix(name)?.trim().parse().ok();
    Some(Floor {
        slot: next_number("slot")?,
        source: next_number("source")?,
        target: next_number("target")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_storage::{DataDir, NodeIdentity, RealDisk};

    fn floor(epoch: u64) -> Floor {
        Floor {
            slot: epoch * 32,
            source: epoch,
            target: epoch,
        }
    }

    #[test]
    fn the_highest_is_due_until_it_is_done_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let identity = NodeIdentity {
            node_id: 1,
            cluster_id: [1; 16],
        };
        let data = DataDir::open(Arc::new(RealDisk), dir.path(), identity).unwrap();
        let start = || DueFloor::open(data.note(FLOOR_DUE), Arc::new(|_| None)).unwrap();

        let first = start();
        assert!(!first.is_due());
        for epoch in [7, 9, 8] {
            first.make_due(floor(epoch)).unwrap();
        }

        let next = start();
        assert_eq!(next.get(), Some(floor(9)));
        next.clear_if_unchanged(floor(8)).unwrap();
        assert!(next.is_due(), "a higher one became due meanwhile");
        next.clear_if_unchanged(floor(9)).unwrap();
        assert!(!next.is_due() && !start().is_due());
    }

    #[test]
    fn a_member_of_before_names_no_floor() {
        use consigner_rules::codec;
        assert_eq!(
            codec::decode::<Option<Floor>>(&codec::encode(&())).unwrap(),
            None
        );
        assert_eq!(
            codec::decode::<Option<Floor>>(&codec::encode(&Some(floor(7)))).unwrap(),
            Some(floor(7))
        );
    }
}
