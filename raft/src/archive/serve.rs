//! Answers a member's request for outbox rows.
//!
//! An answer is complete only in `(since, upto]`. That range is worked out per request, because a
//! node with holes may still have rows between them that nobody else has.

use super::{OutboxTaskError, with_outbox_blocking};
use crate::archive::guard::OutboxGuard;
use crate::consensus::Consensus;
use crate::disk::storage::OpenStorage;
use crate::peer::wire::{AskRows, Row, Rows};
use consigner_storage::{Outbox, OutboxError};
use std::sync::Arc;

/// Rows in one answer.
pub(super) const ROWS_MAX: u32 = 8_192;

/// An answer is full at this many bytes of rows. Even with one more row (the changes of one entry)
/// it stays below [`crate::peer::wire::BODY_BYTES_MAX`].
const BYTES_MAX: usize = 1024 * 1024;

/// Rows read at once: entries are small, but the limit must hold for large ones, too.
const READ_ROWS: usize = 128;

/// Answers a member's request for rows. The disk is read on a blocking thread.
pub(crate) async fn rows_for_peer(
    consensus: &Consensus,
    outbox: &OutboxGuard,
    storage: &OpenStorage,
    request: AskRows,
) -> Result<Rows, OutboxTaskError> {
    let permit = Arc::clone(&outbox.answers)
        .try_acquire_owned()
        .map_err(|_| OutboxTaskError::Busy)?;

    // Read the applied index before the rows, so that every entry up to it already has its row
    // in the store.
    let applied = consensus.applied_index();
    with_outbox_blocking(storage, move |outbox| {
        // Held until the disk has answered, even if the caller gives up before.
        let _permit = permit;
        read_rows(outbox, request, applied)
    })
    .await
}

pub(super) fn read_rows(
    outbox: &Outbox,
    request: AskRows,
    applied: u64,
) -> Result<Rows, OutboxError> {
    let empty_response = |since| Rows {
        since,
        applied,
        upto: request.after,
        rows: Vec::new(),
    };

    let Some((since, end)) = outbox.covered_after(request.after)? else {
        return Ok(empty_response(u64::MAX));
    };

    let max_rows = request.max.min(ROWS_MAX) as usize;
    if max_rows == 0 || since > request.after {
        // The caller only asked where the rows begin, or they begin later; its next request starts
        // there.
        return Ok(empty_response(since));
    }

    let mut response = Rows {
        upto: request.upto.min(applied).min(end),
        ..empty_response(since)
    };
    let mut after = request.after;
    let mut bytes = 0;

    'read: loop {
        let rows = outbox.read_after(after, READ_ROWS)?;
        if rows.is_empty() {
            break;
        }

        for (index, content) in rows {
            if index > response.upto {
                break 'read;
            }
            if response.rows.len() >= max_rows || bytes >= BYTES_MAX {
                // The answer is complete up to the previous row; this one comes with the next
                // request.
                response.upto = after;
                break 'read;
            }

            bytes += content.len();
            after = index;
            response.rows.push(Row { index, content });
        }
    }

    // Rows may have been purged, found damaged or filled in during the read, so only the range that
    // was complete both before and after it counts.
    match outbox.covered_after(request.after)? {
        Some((since, end)) if since == request.after => {
            response.upto = response.upto.min(end);
            response.rows.retain(|row| row.index <= response.upto);
            Ok(response)
        }
        Some((since, _)) => Ok(empty_response(since)),
        None => Ok(empty_response(u64::MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::primitives::ClusterId;
    use consigner_rules::{Change, codec};
    use consigner_storage::StateStore;

    fn content(index: u64) -> Vec<u8> {
        codec::encode(&(index, Vec::<Change>::new()))
    }

    /// Complete from 10 up to 20 and after 40, with a row for every second entry.
    fn with_an_island(dir: &std::path::Path) -> Outbox {
        let (store, _) = StateStore::open(&dir.join("state")).unwrap();
        store.begin_outbox_coverage(10).unwrap();
        let write = |index| {
            store.outbox_put(index, &content(index)).unwrap();
        };
        (6..=10).map(|half| 2 * half).for_each(write);
        store.record_outbox_gap(20, 40).unwrap();
        (21..=25).map(|half| 2 * half).for_each(write);
        Outbox::open(Arc::new(store), &dir.join("archive"), ClusterId([7; 16])).unwrap()
    }

    fn told(outbox: &Outbox, after: u64, upto: u64, max: u32) -> (u64, u64, Vec<u64>) {
        let answer = read_rows(outbox, AskRows { after, upto, max }, 49).unwrap();
        (
            answer.since,
            answer.upto,
            answer.rows.iter().map(|row| row.index).collect(),
        )
    }

    #[test]
    fn who_misses_rows_answers_with_those_that_it_has() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = with_an_island(dir.path());

        assert_eq!(outbox.since().unwrap(), 40);
        assert_eq!(
            told(&outbox, 0, 60, 0),
            (10, 0, vec![]),
            "the next entries that it has"
        );
        assert_eq!(
            told(&outbox, 0, 60, 9),
            (10, 0, vec![]),
            "what was asked for is not there"
        );
        assert_eq!(
            told(&outbox, 10, 60, 9),
            (10, 20, vec![12, 14, 16, 18, 20]),
            "up to the end of the island"
        );
        assert_eq!(told(&outbox, 13, 17, 9), (13, 17, vec![14, 16]));
        assert_eq!(
            told(&outbox, 10, 60, 2),
            (10, 14, vec![12, 14]),
            "the rest comes next"
        );
        assert_eq!(
            told(&outbox, 20, 60, 9),
            (40, 20, vec![]),
            "and from there on"
        );
        assert_eq!(
            told(&outbox, 40, 60, 9),
            (40, 49, vec![42, 44, 46, 48]),
            "up to what is applied"
        );
    }
}
