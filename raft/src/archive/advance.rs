//! The replicated cursor: the archive has everything up to its log index, so nodes may purge up to
//! there.

use crate::consensus::Consensus;
use crate::proposals::propose::{ProposeError, Proposer};
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::Rejection;
use consigner_rules::{Command, Outcome};
use std::time::Duration;

/// The timeout for moving the cursor, an election included. A proposal that commits late is noticed
/// on the next try.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(10);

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

/// See [`crate::Maintenance::advance_archive`].
pub async fn advance_archive(
    consensus: &Consensus,
    proposer: &Proposer,
    after: u64,
    cursor: ArchiveCursor,
) -> Result<(), AdvanceError> {
    let applied = consensus.applied_index();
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
    let outcome = proposer
        .propose(vec![command], ADVANCE_TIMEOUT)
        .await?
        .pop();
    match outcome {
        Some(Outcome::ArchiveAdvanced) => Ok(()),
        Some(Outcome::Rejected(Rejection::ArchiveMoved { index })) => {
            Err(AdvanceError::Moved { index })
        }
        other => Err(AdvanceError::Unexpected(format!("{other:?}"))),
    }
}
