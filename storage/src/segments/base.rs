//! The file `base`: the state of the chain at the end of the rows that were removed on purpose.
//!
//! ```text
//! 0..8 magic CNSGNarb | 8..12 version | 12..16 zero | 16..32 cluster id | 32..40 index | 40..48 rows | 48..80 chain
//! 80..84 CRC32 of 0..80
//! ```

use std::path::Path;

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;

use super::error::{SegmentError, SegmentFault};
use super::format::{array_at, check_seal, cursor_at, seal};
use crate::disk::{Disk, OpenMode};
use crate::records::Directory;

const NAME: &str = "base";
const MAGIC: &[u8; 8] = b"CNSGNarb";
const LEN: usize = 84;

/// Replaces the file durably.
pub(crate) fn write_base(
    disk: &dyn Disk,
    dir: &Path,
    cluster_id: &ClusterId,
    cursor: &ArchiveCursor,
) -> Result<(), SegmentError> {
    let body: [&[u8]; 5] = [
        &[0; 4],
        cluster_id.as_bytes(),
        &cursor.index.to_le_bytes(),
        &cursor.rows.to_le_bytes(),
        cursor.chain.as_bytes(),
    ];
    let bytes = seal(MAGIC, &body.concat(), LEN);
    Directory::new(disk, dir).replace(NAME, &bytes, OpenMode::Replace)?;
    Ok(())
}

pub(super) fn read_base(
    dir: Directory<'_>,
    cluster_id: &ClusterId,
) -> Result<Option<ArchiveCursor>, SegmentFault> {
    let fault = |why| SegmentFault {
        name: NAME.to_owned(),
        after: 0,
        upto: 0,
        why,
    };

    let read = dir.read_optional(NAME);
    let Some(bytes) =
        read.map_err(|error| fault(format!("it cannot be read: {}", error.source)))?
    else {
        return Ok(None);
    };

    check_seal(&bytes, LEN, MAGIC, "content").map_err(fault)?;
    let found = ClusterId(array_at(&bytes, 16));
    if found != *cluster_id {
        return Err(fault(format!("it belongs to another cluster, {found}")));
    }

    Ok(Some(cursor_at(&bytes, 32, 40)))
}
