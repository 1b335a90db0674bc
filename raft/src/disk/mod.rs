//! The data directory: recovering it at startup, erasing earlier states from it, and what happens
//! when it fills up.

pub mod erase;
pub mod guard;
pub mod recover;
pub mod storage;
pub mod watch;

use crate::disk::guard::DiskGuard;
use crate::types::Unavailable;

// Not in `guard`, because `types` depends on that file.
impl DiskGuard {
    /// Whether this node's disk has room for proposals.
    pub fn check_room_for_proposals(&self) -> Result<(), Unavailable> {
        match self.proposal_refusal() {
            Some(reason) => Err(Unavailable::because(reason)),
            None => Ok(()),
        }
    }
}
