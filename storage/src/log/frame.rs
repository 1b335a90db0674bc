//! One frame: the records of one write and one fsync (format version 1).
//!
//! ```text
//! header, 64 bytes:  0..8 magic | 8..16 log nonce | 16..24 sequence | 24..28 chain: CRC of the frame before
//!                    28..32 body length | 32..36 records | 36..40 all-zero sectors | 40..44 version | zero | CRC32 of 0..60
//! body:              records, then zeros up to the trailer
//! trailer, 24 bytes: 0..8 log nonce | 8..16 sequence | 16..20 CRC32 of all before it | 20..24 end magic
//! ```
//! A frame is sector-aligned and fills whole sectors, so no write touches a sector with
//! acknowledged bytes. The header fits in one sector, the last byte is never zero, and the number
//! of all-zero sectors is recorded. These three properties let [`super::tail`] distinguish an
//! incomplete frame from one that was damaged later.

use bytes::Bytes;

use super::record::{BadRecord, Record, u32_at, u64_at};

/// The smallest unit that a disk writes atomically, in bytes.
pub(crate) const SECTOR: usize = 512;
/// Bytes of a frame header.
pub(crate) const FRAME_HEADER: usize = 64;
/// Bytes of a frame trailer.
pub(crate) const FRAME_TRAILER: usize = 24;
/// Version of the segment, frame and record layout; the only one that is read or written.
pub(crate) const FORMAT_VERSION: u32 = 1;

const FRAME_MAGIC: [u8; 8] = *b"CNSGNfrm";
/// The last byte, which ends every frame, has five bits set, so no single bit flip can make it
/// zero.
const END_MAGIC: [u8; 4] = [0x46, 0x6E, 0x65, 0xE5];

/// The values that the next frame must carry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    /// A random number that identifies this log, so that bytes of another log are never mistaken
    /// for ours.
    pub(crate) nonce: u64,
    /// Sequence number of the frame.
    pub(crate) sequence: u64,
    /// CRC of the frame before, 0 for the first.
    pub(crate) chain: u32,
}

/// The checked header of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    pub(crate) expected: Expected,
    pub(crate) body_len: usize,
    pub(crate) records: u32,
    pub(crate) zero_sectors: usize,
    pub(crate) version: u32,
}

impl Header {
    /// Bytes of the whole frame, a multiple of [`SECTOR`].
    pub(crate) fn extent(&self) -> usize {
        extent(self.body_len)
    }
}

/// The size of a frame with a body of this length.
pub(crate) const fn extent(body_len: usize) -> usize {
    FRAME_HEADER
        .saturating_add(body_len)
        .saturating_add(FRAME_TRAILER)
        .next_multiple_of(SECTOR)
}

/// Encodes a frame; returns its bytes and its CRC, the chain value of the next one.
pub(crate) fn encode(expected: Expected, records: &[Record]) -> (Vec<u8>, u32) {
    let body_len: usize = records.iter().map(Record::encoded_len).sum();
    let extent = extent(body_len);

    let mut bytes = Vec::with_capacity(extent);
    bytes.resize(FRAME_HEADER, 0);
    for record in records {
        record.encode(&mut bytes);
    }
    bytes.resize(extent - FRAME_TRAILER, 0);

    let mut trailer = [0; FRAME_TRAILER];
    trailer[..8].copy_from_slice(&expected.nonce.to_le_bytes());
    trailer[8..16].copy_from_slice(&expected.sequence.to_le_bytes());
    trailer[20..].copy_from_slice(&END_MAGIC);
    bytes.extend_from_slice(&trailer);

    let mut header = [0; FRAME_HEADER];
    header[..8].copy_from_slice(&FRAME_MAGIC);
    header[8..16].copy_from_slice(&expected.nonce.to_le_bytes());
    header[16..24].copy_from_slice(&expected.sequence.to_le_bytes());
    header[24..28].copy_from_slice(&expected.chain.to_le_bytes());
    header[28..32].copy_from_slice(&u32::try_from(body_len).unwrap_or(u32::MAX).to_le_bytes());
    header[32..36].copy_from_slice(
        &u32::try_from(records.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes(),
    );

    // Count the all-zero sectors now: the header and trailer sectors are never all zero, so the
    // fields filled in below cannot change the count.
    let zero_sector_count = zero_sectors(bytes.get(SECTOR..).unwrap_or_default());
    header[36..40].copy_from_slice(
        &u32::try_from(zero_sector_count)
            .unwrap_or(u32::MAX)
            .to_le_bytes(),
    );
    header[40..44].copy_from_slice(&FORMAT_VERSION.to_le_bytes());

    let crc = crc32fast::hash(&header[..60]);
    header[60..].copy_from_slice(&crc.to_le_bytes());
    if let Some(target) = bytes.get_mut(..FRAME_HEADER) {
        target.copy_from_slice(&header);
    }

    let crc = crc32fast::hash(bytes.get(..extent - 8).unwrap_or_default());
    if let Some(target) = bytes.get_mut(extent - 8..extent - 4) {
        target.copy_from_slice(&crc.to_le_bytes());
    }

    (bytes, crc)
}

/// Decodes the header at the start of `bytes` if magic and checksum are valid. The caller compares
/// nonce, sequence, chain and version.
pub(crate) fn decode_header(bytes: &[u8]) -> Option<Header> {
    let header = bytes.get(..FRAME_HEADER)?;
    if header.get(..8) != Some(&FRAME_MAGIC[..])
        || u32_at(header, 60) != crc32fast::hash(header.get(..60)?)
    {
        return None;
    }

    Some(Header {
        expected: Expected {
            nonce: u64_at(header, 8),
            sequence: u64_at(header, 16),
            chain: u32_at(header, 24),
        },
        body_len: usize::try_from(u32_at(header, 28)).ok()?,
        records: u32_at(header, 32),
        zero_sectors: usize::try_from(u32_at(header, 36)).ok()?,
        version: u32_at(header, 40),
    })
}

/// Checks the whole frame that follows a checked header; returns its CRC (the next chain value).
pub(crate) fn check_body(header: &Header, bytes: &[u8]) -> Option<u32> {
    let frame = bytes.get(..header.extent())?;
    let (covered, _) = frame.split_at_checked(frame.len() - 8)?;
    let trailer = frame.get(frame.len() - FRAME_TRAILER..)?;

    let crc = u32_at(trailer, 16);
    (is_trailer(trailer, header.expected) && crc == crc32fast::hash(covered)).then_some(crc)
}

/// Whether `bytes` is the trailer of the expected frame, ignoring its CRC.
pub(crate) fn is_trailer(bytes: &[u8], expected: Expected) -> bool {
    u64_at(bytes, 0) == expected.nonce
        && u64_at(bytes, 8) == expected.sequence
        && bytes.get(20..FRAME_TRAILER) == Some(&END_MAGIC[..])
}

/// Decodes the records of a checked frame, each with its offset in the frame.
pub(crate) fn decode_records(
    header: &Header,
    frame: &Bytes,
) -> Result<Vec<(usize, Record)>, BadRecord> {
    let end = FRAME_HEADER + header.body_len;

    let mut records = Vec::new();
    let mut offset = FRAME_HEADER;
    while offset < end {
        let rest = frame.slice(offset..end.min(frame.len()));
        let (record, len) = Record::decode(&rest)?;
        records.push((offset, record));
        offset += len;
    }

    if u32::try_from(records.len()) != Ok(header.records) {
        return Err(BadRecord(
            "the number of records does not match the frame header",
        ));
    }

    Ok(records)
}

/// How many whole sectors of `bytes` hold nothing but zeros.
pub(crate) fn zero_sectors(bytes: &[u8]) -> usize {
    bytes
        .chunks(SECTOR)
        .filter(|sector| sector.iter().all(|byte| *byte == 0))
        .count()
}

/// The Hamming distance between `bytes` and the expected header, over the 224 bits known in advance
/// (magic, nonce, sequence, chain). Random bytes differ in about half.
pub(crate) fn header_distance(bytes: &[u8], expected: Expected) -> u32 {
    let known = [
        (u64_at(bytes, 0), u64::from_le_bytes(FRAME_MAGIC)),
        (u64_at(bytes, 8), expected.nonce),
        (u64_at(bytes, 16), expected.sequence),
        (u64::from(u32_at(bytes, 24)), u64::from(expected.chain)),
    ];

    known
        .iter()
        .map(|(found, expected_bits)| (found ^ expected_bits).count_ones())
        .sum()
}
