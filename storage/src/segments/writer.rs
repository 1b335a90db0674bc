//! Writes one segment: temporary file, fdatasync, rename, fsync of the directory. Only then may its
//! rows leave the store.

use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;

use super::error::SegmentError;
use super::format::{
    BLOCK_PLAIN, BlockHeader, DirectoryEntry, Extent, FOOTER, Footer, Header, ROW_BYTES_MAX,
    append_row, to_u32,
};
use super::info::{SUFFIX, SegmentInfo, name_stem};
use crate::disk::{Disk, OpenMode, TEMPORARY_EXTENSION};
use crate::records::{Directory, FileWriter, failed, numbered};

/// zstd's default. Three levels higher would take twice the time and save only 5%.
const COMPRESSION_LEVEL: i32 = 3;

pub(crate) struct SegmentWriter<'a> {
    dir: Directory<'a>,
    temporary: String,
    file: FileWriter,
    header: Header,
    /// The summary of the rows added so far.
    info: SegmentInfo,
    /// The uncompressed content of the block that is being filled.
    plain: Vec<u8>,
    extent: Extent,
    directory: Vec<DirectoryEntry>,
    hash: Context,
}

impl<'a> SegmentWriter<'a> {
    /// Starts a segment after `after` that continues the chain `cursor`. Entries in between become
    /// a gap in the chain.
    pub(crate) fn begin(
        disk: &'a dyn Disk,
        dir: &'a Path,
        cluster_id: ClusterId,
        cursor: ArchiveCursor,
        after: u64,
    ) -> Result<Self, SegmentError> {
        let mut header = Header {
            cluster_id,
            before: cursor,
            gap_from: cursor.index,
        };
        header.before.skip(after);

        let temporary = format!("{after:020}.{TEMPORARY_EXTENSION}");
        let dir = Directory::new(disk, dir);
        let mut writer = Self {
            dir,
            file: FileWriter::create(dir, &temporary, OpenMode::Replace)?,
            temporary,
            header,
            info: SegmentInfo::empty("", header.before),
            plain: Vec::new(),
            extent: Extent::default(),
            directory: Vec::new(),
            hash: Context::new(&SHA256),
        };

        writer.write(&header.encode())?;
        Ok(writer)
    }

    /// Adds the row of a later entry.
    pub(crate) fn add(&mut self, index: u64, row: &[u8]) -> Result<(), SegmentError> {
        if index <= self.info.end.index {
            return Err(SegmentError::Misplaced {
                index,
                after: self.info.end.index,
                upto: u64::MAX,
            });
        }
        if row.len() > ROW_BYTES_MAX {
            return Err(SegmentError::TooLong(index));
        }

        self.info.add(index, row)?;
        if self.plain.is_empty() {
            self.extent.first = index;
        }
        self.extent.last = index;
        self.extent.entries += 1;
        append_row(&mut self.plain, index, row);

        if self.plain.len() >= BLOCK_PLAIN {
            self.end_block()
        } else {
            Ok(())
        }
    }

    /// Ends the segment at `upto` and returns its name. Content and name are durable.
    pub(crate) fn finish(mut self, upto: u64) -> Result<String, SegmentError> {
        self.write_footer(upto)
            .and_then(|()| self.publish(upto))
            .inspect_err(|_| self.abort_segment())
    }

    /// Removes the temporary file. If that fails, the file is removed at the next startup.
    pub(crate) fn abort_segment(self) {
        let _removed = self.dir.remove(&self.temporary);
    }

    fn write_footer(&mut self, upto: u64) -> Result<(), SegmentError> {
        self.end_block()?;
        self.info.end.pass(upto);

        let directory_offset = self.file.len;
        let directory: Vec<u8> = self
            .directory
            .iter()
            .flat_map(DirectoryEntry::encode)
            .collect();
        self.write(&directory)?;

        let footer = Footer {
            info: SegmentInfo {
                upto: self.info.end.index,
                bytes: self.file.len + FOOTER as u64,
                ..self.info.clone()
            },
            blocks: to_u32(self.directory.len()),
            directory_offset,
            directory_crc: crc32fast::hash(&directory),
            sha256: self
                .hash
                .clone()
                .finish()
                .as_ref()
                .try_into()
                .unwrap_or_default(),
        };

        let first = self.directory.first().map_or(0, |entry| entry.extent.first);
        let last = self.directory.last().map_or(0, |entry| entry.extent.last);
        Ok(self.file.append_durably(&footer.encode(first, last))?)
    }

    fn publish(&self, upto: u64) -> Result<String, SegmentError> {
        let name = self
            .dir
            .first_unused_name(numbered(&name_stem(self.info.after, upto), SUFFIX))?;
        if let Err(error) = self.dir.rename(&self.temporary, &name) {
            // The name may not survive a power cut, so nothing may rely on it.
            let _removed = self.dir.remove(&name);
            return Err(error.into());
        }

        Ok(name)
    }

    fn end_block(&mut self) -> Result<(), SegmentError> {
        let plain = std::mem::take(&mut self.plain);
        if plain.is_empty() {
            return Ok(());
        }

        let extent = std::mem::take(&mut self.extent);
        let content = zstd::bulk::compress(&plain, COMPRESSION_LEVEL);
        let content = content.map_err(failed("compressing for", &self.file.path))?;
        let block = BlockHeader {
            compressed: content.len(),
            plain: plain.len(),
            extent,
            number: self.directory.len(),
        };

        self.directory.push(DirectoryEntry {
            offset: self.file.len,
            extent,
        });
        self.write(&block.encode(&self.header, &content))?;
        self.write(&content)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SegmentError> {
        self.hash.update(bytes);
        Ok(self.file.append(bytes)?)
    }
}
