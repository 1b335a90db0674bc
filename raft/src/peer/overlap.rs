//! Resends entries that the follower seems to hold, so that its guard compares their content.
//!
//! A leader that was rolled back with its memory may write different entries under log ids that it
//! has already used, before it is stopped. After a restart they would pass for the committed ones,
//! because Raft compares only ids.

use crate::consensus::log_store::APPEND_BYTES_MAX;
use crate::consensus::raft_types::{self, AppendRequest, Entry};
use consigner_storage::log::Wal;
use std::ops::RangeInclusive;

/// How many entries to resend. More than can be pipelined, because a follower may have accepted
/// pipelined entries after one that it refused.
const ENTRIES: u64 = 8;

/// Prepends earlier entries to an append, if its previous entry was written by this leader or by
/// `follower` under an earlier vote. `follower_end` is the index at which the follower's log ended when this
/// leader first asked. `read_entries` may omit entries at the start of the range.
pub fn prepend_entries(
    request: &mut AppendRequest,
    (follower, follower_end): (u64, u64),
    read_entries: impl FnOnce(RangeInclusive<u64>) -> Vec<Entry>,
) {
    // An append that starts past the follower's end must be left to conflict: starting it earlier
    // could make it match an entry whose content was never compared.
    let Some(previous) = request
        .prev_log_id
        .filter(|previous| previous.index <= follower_end)
    else {
        return;
    };

    let author = previous.leader_id;
    let leader = request.vote.leader_id;
    if author == leader || ![leader.node_id, follower].contains(&author.node_id) {
        return;
    }

    let entries = read_entries(previous.index.saturating_sub(ENTRIES)..=previous.index);
    if let [first, repeated @ ..] = &entries[..]
        && repeated.last().is_some_and(|last| last.log_id == previous)
    {
        request.prev_log_id = Some(first.log_id);
        request.entries.splice(..0, repeated.iter().cloned());
    }
}

/// Reads the newest entries in `indexes` that fit into one append, plus the entry before them.
pub fn read(wal: &Wal, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut size = 0;

    // Read errors are left to openraft.
    for (position, bytes) in wal
        .read(indexes, usize::MAX)
        .unwrap_or_default()
        .iter()
        .rev()
    {
        let Ok(entry) = raft_types::decode_entry(position, bytes) else {
            break;
        };
        entries.insert(0, entry);
        size += bytes.len();
        if size > APPEND_BYTES_MAX {
            break;
        }
    }

    entries
}
