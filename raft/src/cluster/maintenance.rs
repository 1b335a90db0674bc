//! The handle for a node's own background tasks.

use super::Cluster;
use crate::archive::AdvanceError;
use crate::archive::advance::advance_archive;
use crate::election::transfer::TransferError;
use crate::keyring::relay::ask_keyholder;
use crate::peer::wire;
use crate::proposals::propose::ProposeError;
use crate::types::Unavailable;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::AuditAnchor;
use consigner_rules::{Command, Outcome};
use consigner_status::Member;
use std::ops::Deref;
use std::time::Duration;

/// Moves the archive's cursor, anchors the audit log, hands over leadership and stops the node.
/// None of that changes what may be signed.
#[derive(Clone)]
pub struct Maintenance(pub(super) Cluster);

impl Deref for Maintenance {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl Maintenance {
    /// Moves the cursor to `cursor`, provided it is still at log index `after` (0 if there is
    /// none).
    ///
    /// All entries up to and including `cursor` must already be durable in the archive: every node
    /// may purge them afterwards. The proposal is admitted even on a full disk, because it is what
    /// empties the outbox.
    pub async fn advance_archive(
        &self,
        after: u64,
        cursor: ArchiveCursor,
    ) -> Result<(), AdvanceError> {
        advance_archive(&self.consensus, &self.parts.proposer, after, cursor).await
    }

    /// Records the end of this node's audit log.
    pub async fn anchor_audit(
        &self,
        anchor: AuditAnchor,
        timeout: Duration,
    ) -> Result<Option<Outcome>, ProposeError> {
        let commands = vec![Command::AnchorAudit(anchor)];
        Ok(self.parts.proposer.propose(commands, timeout).await?.pop())
    }

    /// Moves leadership from this node to `to`, or to the first voter that has caught up. Returns
    /// the new leader.
    pub async fn hand_over(
        &self,
        to: Option<u64>,
        timeout: Duration,
    ) -> Result<u64, TransferError> {
        self.parts.handover.hand_over(to, timeout).await
    }

    /// Prepares this node to stop: it no longer stands for election, and hands over leadership
    /// while it can still serve as a follower.
    pub async fn step_aside(&self, timeout: Duration) {
        self.parts.handover.step_aside(timeout).await
    }

    /// While this is set on the leader, followers sign for their clients instead of redirecting
    /// them.
    pub fn set_lacks_keys(&self, lacks_keys: bool) {
        self.liveness.set_lacks_keys(lacks_keys)
    }

    /// Asks the keyholder of another member.
    pub async fn ask_keyholder(
        &self,
        member: (u64, &Member),
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Unavailable> {
        ask_keyholder(&self.peers, member, wire::KEYHOLDER, request).await
    }
}
