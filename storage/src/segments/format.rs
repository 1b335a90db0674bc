//! The bytes of a segment file (format version 1). Integers are little-endian.
//!
//! ```text
//! header, 128:  0..8 magic CNSGNarc | 8..12 version | 12..16 zero | 16..32 cluster id | 32..40 after | 40..48 gap from
//!               48..56 rows before | 56..88 chain before | 88..124 zero | 124..128 CRC32 of 0..124
//! block:        0..4 magic | 4..8 compressed length | 8..12 plain length | 12..16 entries | 16..24 first index
//!               24..32 last index | 32..36 number | 36..40 CRC32 of cluster id, after, 0..36 and the compressed bytes
//!               then one zstd frame; plain: per entry its index (8), the length of its row (4), its row
//! directory:    per block 0..8 offset | 8..16 first index | 16..24 last index | 24..28 entries | 28..32 zero
//! footer, 192:  0..8 magic CNSGNare | 8..12 version | 12..16 blocks | 16..24 offset of the directory | 24..32 after
//!               32..40 upto | 40..48 entries | 48..56 rows until here | 56..88 chain | 88..96 oldest ms
//!               96..104 newest ms | 104..112 plain bytes | 112..120 first index | 120..128 last index
//!               128..136 length of the file | 136..168 SHA-256 of header, blocks and directory
//!               168..172 CRC32 of the directory | 172..188 zero | 188..192 CRC32 of 0..188
//! ```
//! Lengths are bounded before anything is allocated.

use bytes::BufMut as _;
use consigner_rules::Root;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;

use super::info::{ENTRY_HEADER, SegmentInfo};

const VERSION: u32 = 1;
pub(super) const HEADER: usize = 128;
pub(super) const BLOCK_HEADER: usize = 40;
pub(super) const DIRECTORY_ENTRY: usize = 32;
pub(super) const FOOTER: usize = 192;
/// A block ends at this size: large enough that the keys of some hundred validators repeat in it,
/// small enough that reading one row takes only milliseconds.
pub(super) const BLOCK_PLAIN: usize = 1024 * 1024;
/// The largest row. Far above the changes of one entry, which are bounded by the size of its
/// command (256 KiB).
pub(super) const ROW_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most bytes that are ever decompressed for one block, whatever its header claims.
pub(super) const BLOCK_PLAIN_MAX: usize = BLOCK_PLAIN + ROW_BYTES_MAX + ENTRY_HEADER;
/// The worst case of zstd.
const BLOCK_COMPRESSED_MAX: usize = BLOCK_PLAIN_MAX + BLOCK_PLAIN_MAX / 128 + 1024;
/// A sanity limit on blocks per segment; real segments have far fewer.
const BLOCKS_MAX: u32 = 1 << 20;

const HEADER_MAGIC: &[u8; 8] = b"CNSGNarc";
const FOOTER_MAGIC: &[u8; 8] = b"CNSGNare";
const BLOCK_MAGIC: &[u8; 4] = b"Sblk";

/// A row of the outbox: the log index of its entry, and
/// `codec::encode(&(proposed_at_ms, changes))`.
pub type Row = (u64, Vec<u8>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub(super) cluster_id: ClusterId,
    /// The chain at the start of the segment.
    pub(super) before: ArchiveCursor,
    /// The start of the gap that `before` skipped; equal to its index if there was none.
    pub(super) gap_from: u64,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = vec![0; 4];
        body.put_slice(self.cluster_id.as_bytes());
        [self.before.index, self.gap_from, self.before.rows]
            .into_iter()
            .for_each(|word| body.put_u64_le(word));
        body.put_slice(self.before.chain.as_bytes());
        seal(HEADER_MAGIC, &body, HEADER)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        check_seal(bytes, HEADER, HEADER_MAGIC, "header")?;
        Ok(Self {
            cluster_id: ClusterId(array_at(bytes, 16)),
            before: cursor_at(bytes, 32, 48),
            gap_from: u64_at(bytes, 40),
        })
    }
}

pub(super) struct Footer {
    pub(super) info: SegmentInfo,
    pub(super) blocks: u32,
    pub(super) directory_offset: u64,
    pub(super) directory_crc: u32,
    /// The hash of everything before the footer.
    pub(super) sha256: [u8; 32],
}

impl Footer {
    /// `first` and `last` are the indexes of the first and the last row.
    pub(super) fn encode(&self, first: u64, last: u64) -> Vec<u8> {
        let info = &self.info;
        let mut body = self.blocks.to_le_bytes().to_vec();
        for word in [
            self.directory_offset,
            info.after,
            info.upto,
            info.entries,
            info.end.rows,
        ] {
            body.put_u64_le(word);
        }
        body.put_slice(info.end.chain.as_bytes());

        for word in [
            info.oldest_ms,
            info.newest_ms,
            info.plain_bytes,
            first,
            last,
            info.bytes,
        ] {
            body.put_u64_le(word);
        }

        body.put_slice(&self.sha256);
        body.put_u32_le(self.directory_crc);
        seal(FOOTER_MAGIC, &body, FOOTER)
    }

    pub(super) fn decode(bytes: &[u8], name: &str, header: &Header) -> Result<Self, String> {
        check_seal(bytes, FOOTER, FOOTER_MAGIC, "footer")?;
        let blocks = u32_at(bytes, 12);
        if blocks > BLOCKS_MAX {
            return Err(format!("its footer claims {blocks} blocks"));
        }

        let info = SegmentInfo {
            after: u64_at(bytes, 24),
            upto: u64_at(bytes, 32),
            entries: u64_at(bytes, 40),
            end: cursor_at(bytes, 32, 48),
            oldest_ms: u64_at(bytes, 88),
            newest_ms: u64_at(bytes, 96),
            plain_bytes: u64_at(bytes, 104),
            bytes: u64_at(bytes, 128),
            ..SegmentInfo::empty(name, header.before)
        };
        let sha256 = array_at(bytes, 136);
        Ok(Self {
            info,
            blocks,
            directory_offset: u64_at(bytes, 16),
            directory_crc: u32_at(bytes, 168),
            sha256,
        })
    }
}

/// The entries that a block holds, as both the block and the directory state them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) entries: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct DirectoryEntry {
    pub(super) offset: u64,
    pub(super) extent: Extent,
}

impl DirectoryEntry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Extent {
            first,
            last,
            entries,
        } = self.extent;
        [self.offset, first, last, entries.into()]
            .into_iter()
            .flat_map(u64::to_le_bytes)
            .collect()
    }

    pub(super) fn decode(bytes: &[u8; DIRECTORY_ENTRY]) -> Self {
        let extent = Extent {
            first: u64_at(bytes, 8),
            last: u64_at(bytes, 16),
            entries: u32_at(bytes, 24),
        };
        Self {
            offset: u64_at(bytes, 0),
            extent,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct BlockHeader {
    pub(super) compressed: usize,
    pub(super) plain: usize,
    pub(super) extent: Extent,
    pub(super) number: usize,
}

impl BlockHeader {
    pub(super) fn encode(&self, header: &Header, content: &[u8]) -> Vec<u8> {
        let mut bytes = BLOCK_MAGIC.to_vec();
        bytes.put_u32_le(to_u32(self.compressed));
        bytes.put_u32_le(to_u32(self.plain));
        bytes.put_u32_le(self.extent.entries);
        bytes.put_u64_le(self.extent.first);
        bytes.put_u64_le(self.extent.last);
        bytes.put_u32_le(to_u32(self.number));
        bytes.put_u32_le(block_crc(header, &bytes, content));
        bytes
    }

    /// Bounds the lengths; [`Self::open`] checks the rest.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() < BLOCK_HEADER || !bytes.starts_with(BLOCK_MAGIC) {
            return Err("no block begins there".into());
        }

        let compressed = u32_at(bytes, 4) as usize;
        let plain = u32_at(bytes, 8) as usize;
        if plain > BLOCK_PLAIN_MAX || compressed > BLOCK_COMPRESSED_MAX {
            return Err(format!(
                "it declares implausible sizes: {plain} bytes uncompressed and {compressed} \
                 bytes compressed"
            ));
        }

        let extent = Extent {
            first: u64_at(bytes, 16),
            last: u64_at(bytes, 24),
            entries: u32_at(bytes, 12),
        };
        Ok(Self {
            compressed,
            plain,
            extent,
            number: u32_at(bytes, 32) as usize,
        })
    }

    /// Checks the block's header, given as `bytes`, and its content, and returns the rows.
    pub(super) fn open(
        &self,
        header: &Header,
        bytes: &[u8],
        content: &[u8],
    ) -> Result<Vec<Row>, String> {
        if u32_at(bytes, 36) != block_crc(header, bytes, content) {
            return Err("its checksum does not match".into());
        }

        let plain = zstd::bulk::decompress(content, self.plain)
            .map_err(|error| format!("zstd: {error}"))?;
        if plain.len() != self.plain {
            return Err(format!(
                "it holds {} bytes, not {}",
                plain.len(),
                self.plain
            ));
        }

        let rows = split_rows(&plain)?;
        let ends = rows.first().zip(rows.last());
        let found_extent = ends.map(|(first, last)| Extent {
            first: first.0,
            last: last.0,
            entries: to_u32(rows.len()),
        });
        if found_extent != Some(self.extent) {
            return Err("its entries do not match its header".into());
        }

        Ok(rows)
    }
}

pub(super) fn append_row(plain: &mut Vec<u8>, index: u64, row: &[u8]) {
    plain.put_u64_le(index);
    plain.put_u32_le(to_u32(row.len()));
    plain.put_slice(row);
}

fn split_rows(mut plain: &[u8]) -> Result<Vec<Row>, String> {
    let mut rows: Vec<Row> = Vec::new();
    while !plain.is_empty() {
        let (head, rest) = plain
            .split_at_checked(ENTRY_HEADER)
            .ok_or("an entry is cut off")?;
        let (row, rest) = rest
            .split_at_checked(u32_at(head, 8) as usize)
            .ok_or("a row is cut off")?;

        let index = u64_at(head, 0);
        if rows.last().is_some_and(|(before, _)| *before >= index) {
            return Err("its entries are not in log order".into());
        }

        rows.push((index, row.to_vec()));
        plain = rest;
    }

    Ok(rows)
}

/// The checksum covers the segment's identity too, so that a block from another file is rejected.
fn block_crc(header: &Header, bytes: &[u8], content: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(header.cluster_id.as_bytes());
    crc.update(&header.before.index.to_le_bytes());
    crc.update(bytes.get(..36).unwrap_or_default());
    crc.update(content);
    crc.finalize()
}

/// Makes `len` bytes of magic, version, body, zeros and a checksum.
pub(super) fn seal(magic: &[u8; 8], body: &[u8], len: usize) -> Vec<u8> {
    let mut bytes = [magic.as_slice(), &VERSION.to_le_bytes(), body].concat();
    bytes.resize(len - 4, 0);
    bytes.put_u32_le(crc32fast::hash(&bytes));
    bytes
}

/// Checks the version last, so that damage is not reported as a newer version.
pub(super) fn check_seal(
    bytes: &[u8],
    len: usize,
    magic: &[u8; 8],
    part: &str,
) -> Result<(), String> {
    if bytes.len() != len {
        return Err(format!("its {part} is cut off"));
    }
    if !bytes.starts_with(magic) {
        return Err(format!("it has no {part}"));
    }
    if u32_at(bytes, len - 4) != crc32fast::hash(&bytes[..len - 4]) {
        return Err(format!("the checksum of its {part} does not match"));
    }

    match u32_at(bytes, 8) {
        VERSION => Ok(()),
        found => Err(format!(
            "it has format {found}; this binary reads {VERSION}"
        )),
    }
}

pub(super) fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Reads a cursor from the given byte offsets. The chain hash is stored right after the row count.
pub(super) fn cursor_at(bytes: &[u8], index: usize, rows: usize) -> ArchiveCursor {
    ArchiveCursor {
        index: u64_at(bytes, index),
        rows: u64_at(bytes, rows),
        chain: Root(array_at(bytes, rows + 8)),
    }
}

pub(super) fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes
        .get(offset..)
        .and_then(|rest| rest.first_chunk())
        .copied()
        .unwrap_or([0; N])
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, offset))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, offset))
}
