//! Removes every earlier form of the state from this node's data directory.
//!
//! A data key that was removed from the state is still present in the log entry that added it, in
//! older snapshots and in the state store. There a retired master key could decrypt it, and with it
//! the validator keys.

use crate::consensus::{Consensus, log_store};
use crate::disk::guard::DiskGuard;
use crate::disk::storage::OpenStorage;
use crate::proposals::barrier::Barriers;
use crate::tasks::Tasks;
use crate::types::Unavailable;
use consigner_base::error::{Error, one_line};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the snapshot and the purge are checked. openraft reports the end of neither.
const POLL: Duration = Duration::from_millis(50);

/// Rewrites the log, the snapshots and the state store.
pub struct Eraser {
    pub consensus: Consensus,
    pub disk: Arc<DiskGuard>,
    pub storage: Arc<OpenStorage>,
    pub tasks: Arc<Tasks>,
    pub barriers: Barriers,
}

impl Eraser {
    /// See [`crate::Committer::erase_earlier_states`].
    pub async fn erase_earlier_states(&self, timeout: Duration) -> Result<(), Unavailable> {
        let deadline = Instant::now() + timeout;
        self.disk.check_room_for_proposals()?;
        self.barriers.barrier_index(deadline).await?;
        replace_log_by_snapshot(&self.consensus, deadline).await?;

        let stores = self.storage.read(|recovered| {
            (
                Arc::clone(&recovered.snapshots),
                Arc::clone(&recovered.store),
            )
        });
        let (snapshots, store) =
            stores.ok_or_else(|| Unavailable::because("this node is stopping"))?;

        let on_fatal = Arc::clone(&self.tasks.on_fatal);
        let erasing = tokio::task::spawn_blocking(move || -> Result<(), Error> {
            snapshots.keep_only_latest()?;
            let erased = store.erase_records();
            Ok(erased.inspect_err(|error| on_fatal(&one_line(error)))?)
        });
        let erased = erasing.await.unwrap_or_else(|panic| Err(panic.into()));
        erased.map_err(|error| Unavailable::because(error.to_string()))?;

        tracing::info!("erased earlier states from the log, the snapshots and the state store");
        Ok(())
    }
}

/// Returns once a snapshot covers all entries so far, and no segment file holds any of them.
async fn replace_log_by_snapshot(
    consensus: &Consensus,
    deadline: Instant,
) -> Result<(), Unavailable> {
    let new_segment = log_store::end_segment(&consensus.wal).await;
    let new_segment = new_segment.map_err(|error| Unavailable::because(one_line(&error)))?;
    let Some(last_index) = consensus.wal.last().map(|position| position.index) else {
        return Ok(());
    };

    consensus.await_applied(Some(last_index), deadline).await?;

    loop {
        let snapshot = consensus.raft.metrics().borrow().snapshot;
        let pending_reason = if snapshot.is_none_or(|snapshot| snapshot.index < last_index) {
            // openraft ignores this request while it is building a snapshot, which may be an older
            // one. So repeat it on every pass.
            consensus.request_snapshot().await;
            "the snapshot is not written yet"
        } else if *consensus.wal.segment_numbers().start() < new_segment {
            consensus.purge_log(last_index).await;
            "the log is not purged yet: a member may still be catching up from it"
        } else {
            return Ok(());
        };

        if Instant::now() >= deadline {
            return Err(Unavailable::because(pending_reason));
        }
        tokio::time::sleep(POLL).await;
    }
}
