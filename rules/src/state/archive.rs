//! The archive cursor: one record that only advances.
//!
//! Every node purges its outbox up to the cursor, so moving it back or skipping ahead would lose
//! rows. The proposer ensures beforehand that the rows are archived. Advancing emits no
//! [`crate::Change`]: that change would itself have to be archived, which would advance the cursor
//! again, without end.

use super::State;
use super::apply::BatchApplier;
use super::records;
use crate::archive::ArchiveCursor;
use crate::command::{Outcome, Rejection};

impl State {
    /// The archive cursor; `None` if nothing is archived.
    #[must_use]
    pub const fn archive_cursor(&self) -> Option<&ArchiveCursor> {
        self.archive_cursor.as_ref()
    }
}

impl BatchApplier<'_> {
    /// Advances the cursor if it is still at `expected_index`. Of two concurrent exporters, the
    /// later is rejected.
    pub(super) fn advance_archive(
        &mut self,
        expected_index: u64,
        new_cursor: &ArchiveCursor,
    ) -> Outcome {
        let current = self.state.archive_cursor;
        // A retry of the same proposal after a lost response.
        if current.as_ref() == Some(new_cursor) {
            return Outcome::ArchiveAdvanced;
        }

        let current_index = current.map_or(0, |current| current.index);
        // The row count is not checked, because it may fall: an archive that was lost and started
        // again counts from zero.
        if expected_index != current_index || new_cursor.index <= expected_index {
            return Outcome::Rejected(Rejection::ArchiveMoved {
                index: current_index,
            });
        }

        self.state.digest.replace(
            current.as_ref().map(records::archive_cursor_record),
            records::archive_cursor_record(new_cursor),
        );
        self.state.archive_cursor = Some(*new_cursor);

        Outcome::ArchiveAdvanced
    }
}

#[cfg(test)]
mod tests;
