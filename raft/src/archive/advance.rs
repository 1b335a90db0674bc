//! The replicated cursor: the archive has everything up to its log index, so nodes may purge up to
//! there.

use crate::cluster::Cluster;
use crate::proposals::propose::ProposeError;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::Rejection;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Command, Outcome};
use std::time::Duration;

/// The timeout for moving the cursor, an election included. A proposal that commits late is noticed
/// on the next try.
const ADVANCE_DEADLINE: Duration = Duration::from_secs(10);

/// Why the cursor did not move.
#[derive(Debug, thiserror::Error)]
pub enum AdvanceError {
    /// The cursor is not where the caller expected, or would not move forward: another exporter
    /// moved it.
    #[error("cannot move the archive cursor: it is already at log index {index}")]
    Moved {
        /// Its log index; 0 before anything was archived.
        index: u64,
    },
    /// Nothing was proposed: this node cannot have archived an entry that it has not applied.
    #[error(
        "cannot move the archive cursor to log index {asked}: this node has only applied up to \
         {applied}"
    )]
    NotApplied {
        /// The requested log index.
        asked: u64,
        /// The last applied index.
        applied: u64,
    },
    /// The cursor may or may not have moved; retrying is safe.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The leader returned an unexpected outcome.
    #[error("unexpected outcome when moving the archive cursor: {0}")]
    Unexpected(String),
}

impl Cluster {
    /// The cursor in the applied state; `None` before anything was archived.
    #[must_use]
    pub fn archive_cursor(&self) -> Option<ArchiveCursor> {
        self.read(|state| state.archive_cursor().copied())
    }

    /// The id of the cluster that the rows belong to. A restored cluster has a new id and a new
    /// log.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.peers.links.me().cluster_id
    }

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
        let applied = self.applied_index();
        if cursor.index > applied {
            return Err(AdvanceError::NotApplied {
                asked: cursor.index,
                applied,
            });
        }

        let command = Command::AdvanceArchive {
            after,
            mark: cursor,
        };
        let outcome = self.propose(vec![command], ADVANCE_DEADLINE).await?.pop();
        match outcome {
            Some(Outcome::ArchiveAdvanced) => Ok(()),
            Some(Outcome::Rejected(Rejection::ArchiveMoved { index })) => {
                Err(AdvanceError::Moved { index })
            }
            other => Err(AdvanceError::Unexpected(format!("{other:?}"))),
        }
    }
}
