//! Takes a consistent backup on any node, while the cluster signs.

use crate::consensus::{Consensus, raft_types};
use crate::local::LocalNode;
use crate::proposals::barrier::Barriers;
use crate::restore::backup::{BackupMember, BackupSummary, Maxima};
use crate::types::Unavailable;
use consigner_rules::codec;
use consigner_storage::backup;
use std::time::Duration;

/// Why a node makes no backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Nothing to back up.
    #[error("the cluster is not initialised yet")]
    NotInitialised,
    /// No leader confirmed that this node has everything.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// A bug.
    #[error("making the backup panicked")]
    Panicked,
}

/// See [`crate::Cluster::backup`].
pub async fn take_backup(
    local: &LocalNode,
    consensus: &Consensus,
    barriers: &Barriers,
    now_ms: u64,
    timeout: Duration,
) -> Result<(BackupSummary, Vec<u8>), BackupError> {
    barriers.barrier(timeout).await?;
    let (state, applied_meta) = consensus
        .applied
        .read_with_meta(|state, applied_meta| (state.clone(), applied_meta.clone()));
    let identity = state
        .identity()
        .cloned()
        .ok_or(BackupError::NotInitialised)?;

    let membership = applied_meta.membership.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(id, member)| {
        let member = BackupMember {
            name: member.name.clone(),
            peer_addr: member.peer_addr.clone(),
            api_url: member.api_url.clone(),
            voter: voters.contains(id),
        };
        (*id, member)
    });

    let mut summary = BackupSummary {
        identity,
        position: applied_meta.applied.as_ref().map(raft_types::position),
        digest: state.digest(),
        rules_version: state.rules_version(),
        members: members.collect(),
        node: consensus.node_id,
        taken_at_ms: now_ms,
        version: local.version.to_owned(),
        records: 0,
        keys: state.key_count(),
        maxima: Maxima::default(),
    };

    let encoded = tokio::task::spawn_blocking(move || {
        summary.records = state.records().count() as u64;
        summary.maxima = Maxima::of(&state);
        let content = backup::encode(&codec::encode(&summary), state.records());
        (summary, content)
    });
    encoded.await.map_err(|_| BackupError::Panicked)
}
