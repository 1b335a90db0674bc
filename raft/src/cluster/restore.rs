//! Backups, and the checks before a floor is set or a history is exported.

use super::Cluster;
use crate::restore::backup::BackupSummary;
use crate::restore::old_members::Listeners;
use crate::restore::take_backup::{BackupError, take_backup};
use crate::types::Unavailable;
use consigner_base::error::Error;
use std::time::Duration;

impl Cluster {
    /// The content of a backup that covers everything acknowledged before the call. `now_ms` is
    /// written into it.
    pub async fn backup(
        &self,
        now_ms: u64,
        timeout: Duration,
    ) -> Result<(BackupSummary, Vec<u8>), BackupError> {
        take_backup(
            &self.local,
            &self.consensus,
            &self.parts.barriers,
            now_ms,
            timeout,
        )
        .await
    }

    /// If this node's records of what was signed may be incomplete, the reason.
    #[must_use]
    pub fn lacks_records(&self) -> Option<&'static str> {
        self.parts.readiness.lacks_records()
    }

    /// Names a peer whose clock has just been seen to differ from this node's, if there is one.
    #[must_use]
    pub fn clock_disagreement(&self) -> Option<String> {
        self.peers.links.clocks.disagreements().into_values().next()
    }

    /// Fails unless this node may compute floors from its configured genesis time.
    pub fn check_slot_clock(&self) -> Result<(), Unavailable> {
        self.network.check_slot_clock(&self.consensus)
    }

    /// Checks the record that the restore left (the file `restored`) for reasons not to sign yet.
    /// Call this before proposing the floor.
    pub async fn may_resume(&self, now_ms: u64, listeners: Listeners) -> Result<(), Error> {
        self.parts.resume_check.may_resume(now_ms, listeners).await
    }

    /// Fails while any member meets a node of another cluster that has the same keys.
    pub async fn check_sole_signer(&self) -> Result<(), Error> {
        self.parts.resume_check.check_sole_signer().await
    }
}
