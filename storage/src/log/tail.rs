//! Classifies the bytes after the last valid frame as clean, torn by a crash, or corrupt.
//!
//! The rules rely on how the log writes: segments are zero-filled and synced beforehand, one frame
//! is in flight at a time, a frame fills whole sectors, and a disk writes each sector atomically.
//!
//! | found | verdict |
//! |---|---|
//! | zeros only | clean |
//! | a frame header of this log anywhere later | corrupt: a later frame means that this one was acknowledged |
//! | first sector zero, or nothing behind a piece of a header | torn |
//! | header good; last byte zero, or more all-zero sectors than were written | torn |
//! | header good, everything there, checksum wrong | corrupt: it was wholly written, then went bad |
//! | header bad; its first byte and most of it are there, or the frame's trailer is | corrupt (a flipped length, ...) |
//! | anything else (junk) | torn |
//!
//! Limitation: if the *last* acknowledged frame has whole sectors zeroed, or is overwritten
//! entirely, it cannot be distinguished from a torn write. Peers detect that case: the node comes
//! back with less than it acknowledged.

use super::frame::{self, Expected, FRAME_HEADER, FRAME_TRAILER, SECTOR};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Tail {
    /// Nothing was written here.
    Clean,
    /// An unacknowledged write, interrupted; `used` bytes of it are not zero.
    Torn { used: usize, why: &'static str },
    /// Acknowledged bytes are damaged: refuse to open.
    Corrupt(String),
}

/// A damaged header differs from the expected one in a few bits; random junk differs in about 112
/// of 224 (standard deviation 7.5). This threshold is far from both cases.
const DAMAGED_HEADER_BITS: u32 = 64;

/// Classifies `tail`, which is sector-aligned and does not start with a valid frame.
pub(crate) fn classify(tail: &[u8], expected: Expected) -> Tail {
    let Some(last_used) = last_nonzero(tail) else {
        return Tail::Clean;
    };
    let used = last_used + 1;

    if let Some((offset, sequence)) = later_frame(tail, expected) {
        return Tail::Corrupt(format!(
            "frame {sequence} starts {offset} bytes after the broken frame {}",
            expected.sequence
        ));
    }

    let torn = |why| Tail::Torn { used, why };
    if frame::zero_sectors(tail.get(..SECTOR).unwrap_or(tail)) == 1 {
        return torn("the frame's first sector was never written");
    }
    if used < FRAME_HEADER {
        return torn("the write ended inside the frame header");
    }

    match frame::decode_header(tail) {
        Some(header) => classify_with_header(tail, used, &header, expected),
        // A leading zero means that an earlier repair was interrupted while zeroing this tail. It
        // cannot be a single bit flip, because the correct first byte has three bits set.
        None if tail.first() != Some(&0)
            && frame::header_distance(tail, expected) < DAMAGED_HEADER_BITS =>
        {
            Tail::Corrupt(format!(
                "the header of frame {} is damaged",
                expected.sequence
            ))
        }
        None if has_trailer(tail, expected) => Tail::Corrupt(format!(
            "frame {} was written completely, but its header is damaged",
            expected.sequence
        )),
        None => torn("bytes that are not a frame"),
    }
}

fn classify_with_header(
    tail: &[u8],
    used: usize,
    header: &frame::Header,
    expected: Expected,
) -> Tail {
    let sequence = expected.sequence;
    if header.expected != expected {
        return Tail::Corrupt(format!(
            "expected frame {sequence}, but found a frame of another log or position: {:?}",
            header.expected
        ));
    }

    let extent = header.extent();
    let Some(bytes) = tail.get(..extent) else {
        return Tail::Corrupt(format!(
            "frame {sequence} claims {extent} bytes, more than its segment has"
        ));
    };
    if used > extent {
        return Tail::Corrupt(format!(
            "unexpected bytes after the broken frame {sequence}"
        ));
    }

    if bytes.last() == Some(&0) {
        return Tail::Torn {
            used,
            why: "the frame's end was never written",
        };
    }
    if frame::zero_sectors(bytes) > header.zero_sectors {
        return Tail::Torn {
            used,
            why: "sectors of the frame were never written",
        };
    }

    Tail::Corrupt(format!(
        "frame {sequence} was written completely, but its checksum is wrong"
    ))
}

/// Finds a frame header of this log in a later sector, and returns its offset and sequence number.
fn later_frame(tail: &[u8], expected: Expected) -> Option<(usize, u64)> {
    (1..tail.len() / SECTOR)
        .map(|sector| sector * SECTOR)
        .find_map(|offset| {
            let header = frame::decode_header(tail.get(offset..)?)?;
            (header.expected.nonce == expected.nonce).then_some((offset, header.expected.sequence))
        })
}

/// Whether some sector ends with the trailer of the expected frame.
fn has_trailer(tail: &[u8], expected: Expected) -> bool {
    tail.as_chunks::<SECTOR>()
        .0
        .iter()
        .filter_map(|sector| sector.get(SECTOR - FRAME_TRAILER..))
        .any(|end| frame::is_trailer(end, expected))
}

/// The tail is mostly megabytes of preallocated zeros, so it is compared a page at a time.
fn last_nonzero(bytes: &[u8]) -> Option<usize> {
    static ZEROS: [u8; 4096] = [0; 4096];

    let mut used = bytes;
    while let Some(shorter) = used.strip_suffix(&ZEROS) {
        used = shorter;
    }

    used.iter().rposition(|byte| *byte != 0)
}

#[cfg(test)]
mod tests {
    use super::last_nonzero;

    #[test]
    fn a_single_byte_is_found_wherever_it_lies() {
        let mut bytes = vec![0; 2 * 4096 + 7];
        assert_eq!(last_nonzero(&bytes), None);

        for position in 0..bytes.len() {
            bytes[position] = 1;
            assert_eq!(last_nonzero(&bytes), Some(position));
            bytes[position] = 0;
        }
    }
}
