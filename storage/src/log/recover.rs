//! Reads a log back, checking every byte and every invariant, and finds the valid end of the last
//! segment.
//!
//! Repairs are left to [`super::repair`], which runs only once the whole log is known to be good.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::frame::{self, Expected, FORMAT_VERSION, SECTOR};
use super::index::Location;
use super::options::WalOptions;
use super::record::Record;
use super::replay::{Checkpoint, Replay};
use super::segment::{self, FRAMES_START, SegmentHeader};
use super::tail::{self, Tail};
use super::{WalError, index::Index};
use crate::disk::{self, Disk, DiskFile, OpenMode, TEMPORARY_EXTENSION};
use crate::progress::Phase;

/// A marker file that is created in the log directory after a failed write or fsync, and removed
/// once the next startup has rewritten the live segments.
pub(super) const SUSPECT_MARK: &str = "suspect";

/// One segment of an open log.
pub(crate) struct Segment {
    pub(crate) number: u64,
    /// Size according to its header, in bytes.
    pub(crate) size: u64,
    /// Highest index of an entry in it that was not truncated.
    pub(crate) max_index: Option<u64>,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// The bytes of an interrupted write, to be cut.
pub(crate) struct Torn {
    /// From the start of the broken frame to the last non-zero byte.
    pub(crate) bytes: Bytes,
    pub(crate) why: &'static str,
}

/// The recovered log.
pub(crate) struct Recovered {
    pub(crate) index: Index,
    pub(crate) checkpoint: Checkpoint,
    /// Oldest first; writing continues in the last one.
    pub(crate) segments: VecDeque<Segment>,
    /// Where the next frame of the last segment goes.
    pub(crate) valid_end: u64,
    pub(crate) next: Expected,
    /// The valid bytes of the last segment, to be written and synced again.
    pub(crate) valid: Bytes,
    pub(crate) torn: Option<Torn>,
    /// The previous process had a disk failure, so no page of the live segments is known to be on
    /// the disk.
    pub(crate) suspect: bool,
}

/// Reads the log in `dir`; creates it when it is empty and `options.create` says so.
pub(crate) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    options: &WalOptions,
) -> Result<Recovered, WalError> {
    let numbers = prepare_directory(disk, dir, options)?;
    Phase::Log.begin(Some(numbers.len() as u64));

    let suspect = disk
        .exists(&dir.join(SUSPECT_MARK))
        .map_err(WalError::io("looking for the `suspect` marker file"))?;

    let mut scan = Scan {
        replay: Replay::new(options),
        next: None,
        segments: VecDeque::new(),
    };
    let mut end = None;
    for (i, number) in numbers.iter().enumerate() {
        if let Some(previous) = numbers[..i].last()
            && previous.checked_add(1) != Some(*number)
        {
            return Err(WalError::Incomplete(format!(
                "segment {} is missing",
                number.saturating_sub(1)
            )));
        }

        let is_last = i + 1 == numbers.len();
        end = Some(scan.replay_segment(disk, dir, *number, is_last)?);
        Phase::Log.step();
    }

    let (Some(end), Some(next)) = (end, scan.next) else {
        return Err(WalError::Incomplete(format!(
            "no segment in {}",
            dir.display()
        )));
    };

    let (index, checkpoint) = scan.replay.finish()?;
    let Scan { segments, .. } = scan;
    Ok(Recovered {
        index,
        checkpoint,
        segments,
        valid_end: end.at,
        next,
        valid: end.valid,
        torn: end.torn,
        suspect,
    })
}

/// Removes temporary files and lists the segments; creates the first one in a new log.
fn prepare_directory(
    disk: &dyn Disk,
    dir: &Path,
    options: &WalOptions,
) -> Result<Vec<u64>, WalError> {
    let io_error = |action: &'static str| WalError::io(format!("{action} {}", dir.display()));
    for name in disk.list(dir).map_err(io_error("listing"))? {
        if name.ends_with(&format!(".{TEMPORARY_EXTENSION}")) {
            disk.remove(&dir.join(name))
                .map_err(io_error("removing a temporary file in"))?;
        }
    }

    let numbers = segment::list(disk, dir).map_err(io_error("listing"))?;
    if !numbers.is_empty() {
        return Ok(numbers);
    }

    if !options.create {
        return Err(WalError::Incomplete(format!(
            "no segment in {}, yet this node was initialized: its log is lost; replace the node",
            dir.display()
        )));
    }

    create_first(disk, dir, options.segment_bytes)?;
    Ok(vec![FIRST_SEGMENT])
}

fn create_first(disk: &dyn Disk, dir: &Path, size: u64) -> Result<(), WalError> {
    let first = Expected {
        nonce: new_nonce(),
        sequence: 1,
        chain: 0,
    };
    let (checkpoint, _) = frame::encode(first, &Checkpoint::default().records());
    segment::create(
        disk,
        dir,
        SegmentHeader {
            number: FIRST_SEGMENT,
            size,
            first,
        },
        &checkpoint,
    )?;
    Ok(())
}

/// A unique number, so that bytes of another log in one of our files are never mistaken for ours.
/// Not a secret.
fn new_nonce() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id()) | 1
}

/// Where the last segment's valid part ends.
struct ValidEnd {
    at: u64,
    valid: Bytes,
    torn: Option<Torn>,
}

struct Scan {
    replay: Replay,
    /// The values that the next frame must carry; `None` before the first segment.
    next: Option<Expected>,
    segments: VecDeque<Segment>,
}

impl Scan {
    fn replay_segment(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        number: u64,
        is_last: bool,
    ) -> Result<ValidEnd, WalError> {
        let (file, bytes) = load_segment(disk, dir, number)
            .map_err(WalError::io(format!("reading segment {number}")))?;
        let head = SegmentHeader::decode(&bytes, number)?;
        self.check_head(&head, &bytes, is_last)?;

        let mut next = head.first;
        self.segments.push_back(Segment {
            number,
            size: head.size,
            max_index: None,
            file,
        });

        let mut offset = usize::try_from(FRAMES_START).unwrap_or(usize::MAX);
        let size = usize::try_from(head.size).unwrap_or(usize::MAX);
        while let Some((extent, chain)) = self.replay_frame(&bytes, size, offset, next, number)? {
            offset += extent;
            next = Expected {
                nonce: next.nonce,
                sequence: next.sequence.saturating_add(1),
                chain,
            };
        }
        self.next = Some(next);

        if offset == usize::try_from(FRAMES_START).unwrap_or(usize::MAX) {
            return Err(WalError::Corrupt(format!(
                "segment {number} has no checkpoint"
            )));
        }

        let torn = match tail::classify(bytes.get(offset..).unwrap_or_default(), next) {
            Tail::Clean => None,
            Tail::Torn { used, why: reason } if is_last => Some(Torn {
                bytes: bytes.slice(offset..offset + used),
                why: reason,
            }),
            Tail::Torn { why: reason, .. } => {
                return Err(WalError::Corrupt(format!(
                    "segment {number} at {offset}: {reason}, and later segments exist"
                )));
            }
            Tail::Corrupt(reason) => {
                return Err(WalError::Corrupt(format!(
                    "segment {number} at {offset}: {reason}"
                )));
            }
        };

        Ok(ValidEnd {
            at: offset as u64,
            valid: bytes.slice(..offset),
            torn,
        })
    }

    fn check_head(
        &self,
        head: &SegmentHeader,
        bytes: &[u8],
        is_last: bool,
    ) -> Result<(), WalError> {
        let number = head.number;
        if self.next.is_some_and(|next| next != head.first) {
            return Err(WalError::Corrupt(format!(
                "segment {number} does not continue the previous segment: frames between them \
                 are lost"
            )));
        }

        let len = bytes.len() as u64;
        if len < head.size || (len > head.size && !is_last) {
            let size = head.size;
            return Err(WalError::Incomplete(format!(
                "segment {number} has {len} bytes instead of {size}"
            )));
        }

        if segment::is_sealed(bytes, head)? && is_last {
            return Err(WalError::Incomplete(format!(
                "segment {number} is sealed, which means that it has a successor, but that \
                 segment is missing"
            )));
        }

        Ok(())
    }

    /// Replays the frame at `frame_offset`, and returns its length and its CRC; `None` if no valid
    /// frame starts there.
    fn replay_frame(
        &mut self,
        bytes: &Bytes,
        segment_size: usize,
        frame_offset: usize,
        expected: Expected,
        segment_number: u64,
    ) -> Result<Option<(usize, u32)>, WalError> {
        let rest = bytes.get(frame_offset..segment_size).unwrap_or_default();
        let Some(header) = frame::decode_header(rest) else {
            return Ok(None);
        };

        if header.version != FORMAT_VERSION {
            return Err(WalError::Format {
                found: header.version,
                supported: FORMAT_VERSION,
            });
        }

        if header.expected != expected {
            return Ok(None);
        }
        let Some(chain) = frame::check_body(&header, rest) else {
            return Ok(None);
        };

        let corrupt = |reason: String| {
            WalError::Corrupt(format!(
                "segment {segment_number}, frame {}: {reason}",
                expected.sequence
            ))
        };
        let frame = bytes.slice(frame_offset..frame_offset + header.extent());
        let records = frame::decode_records(&header, &frame)
            .map_err(|record| corrupt(record.0.to_owned()))?;

        if frame_offset as u64 == FRAMES_START {
            let records = records.into_iter().map(|(_, record)| record);
            self.replay
                .apply_checkpoint(records, self.segments.len() == 1)
                .map_err(corrupt)?;
        } else {
            for (offset, record) in records {
                let location = Location {
                    segment: segment_number,
                    offset: (frame_offset + offset) as u64,
                };
                update_max_indexes(&mut self.segments, &record);
                self.replay
                    .apply_record(record, location)
                    .map_err(corrupt)?;
            }
        }

        Ok(Some((header.extent(), chain)))
    }
}

/// Updates each segment's highest live index, which determines when a purge can delete the segment.
/// `record` must belong to the last segment in the list.
pub(crate) fn update_max_indexes(segments: &mut VecDeque<Segment>, record: &Record) {
    match record {
        Record::Entry(position, _) => {
            if let Some(segment) = segments.back_mut() {
                segment.max_index = segment.max_index.max(Some(position.index));
            }
        }
        Record::Truncate(from) => {
            for segment in segments.iter_mut() {
                let last_kept = from.checked_sub(1);
                segment.max_index = segment.max_index.min(last_kept);
            }
        }
        Record::Vote(_) | Record::Purge(_) | Record::Committed(_) | Record::Last(_) => {}
    }
}

fn load_segment(
    disk: &dyn Disk,
    dir: &Path,
    number: u64,
) -> io::Result<(Arc<dyn DiskFile>, Bytes)> {
    let path = segment::path(dir, number);
    let bytes = disk::read_file(disk, &path)?;
    Ok((
        Arc::from(disk.open(&path, OpenMode::ReadWrite)?),
        Bytes::from(bytes),
    ))
}

const FIRST_SEGMENT: u64 = 1;
const _: () = assert!(FRAMES_START.is_multiple_of(SECTOR as u64));

/// Writes the suspect marker file. This may fail on a disk that just failed, which is why startup
/// always rewrites the last segment, even without the marker.
pub(crate) fn mark_suspect(disk: &dyn Disk, dir: &Path, reason: &str) {
    if let Err(error) = disk::write_file_durably(disk, &dir.join(SUSPECT_MARK), reason.as_bytes()) {
        tracing::error!(%error, reason, "could not write the marker that flags the log as suspect after a disk failure");
    }
}
