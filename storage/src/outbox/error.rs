//! Errors of the outbox. None of them stops signing.

use thiserror::Error;

use crate::segments::SegmentError;
use crate::state::StateError;

/// Why rows were not read, moved or removed.
#[derive(Debug, Error)]
pub enum OutboxError {
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StateError),
    /// An operation on a segment or on the directory failed. Rows that were to be spilled are still
    /// in the store.
    #[error(transparent)]
    Segment(#[from] SegmentError),
}
