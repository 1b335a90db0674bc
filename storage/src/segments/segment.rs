//! Reads one segment. Header, footer and directory are checked at open, a block when it is read.
//!
//! Files are not kept open, because an archive has thousands.

use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::path::{Path, PathBuf};

use consigner_rules::primitives::ClusterId;

use super::error::{SegmentError, SegmentFault};
use super::format::{
    BLOCK_HEADER, BlockHeader, DIRECTORY_ENTRY, DirectoryEntry, FOOTER, Footer, HEADER, Header, Row,
};
use super::info::{SegmentInfo, name_stem, range_of};
use super::ranges::Ranges;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::records::{Directory, failed};

/// A segment with a good header.
#[derive(Debug)]
pub(crate) struct Segment {
    path: PathBuf,
    pub(super) header: Header,
    pub(crate) info: SegmentInfo,
    /// The hash in the footer; `None` if the footer is damaged.
    pub(super) sha256: Option<[u8; 32]>,
    directory: Vec<DirectoryEntry>,
    faults: Mutex<Vec<SegmentFault>>,
}

impl Segment {
    /// Fails with [`SegmentError::Fault`] if the file is unusable.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &Path,
        name: &str,
        cluster_id: &ClusterId,
    ) -> Result<Self, SegmentError> {
        let path = dir.join(name);
        let (file, bytes) = Directory::new(disk, dir).open(name, OpenMode::Read)?;
        let header = match read(&*file, 0, HEADER).and_then(|bytes| Ok(Header::decode(&bytes)?)) {
            Ok(header) => header,
            Err(error) => return Err(whole_file_fault(name, error.into_damage(&path)?).into()),
        };

        if header.cluster_id != *cluster_id {
            let reason = format!(
                "it was written by another cluster, {}: it does not belong in this directory",
                header.cluster_id
            );
            return Err(SegmentFault {
                name: name.to_owned(),
                after: 0,
                upto: 0,
                why: reason,
            }
            .into());
        }

        let info = SegmentInfo {
            bytes,
            ..SegmentInfo::empty(name, header.before)
        };
        let segment = Self {
            path,
            header,
            info,
            sha256: None,
            directory: Vec::new(),
            faults: Mutex::default(),
        };

        let (Footer { info, sha256, .. }, directory) = match segment.read_footer(&*file) {
            Ok(found) => found,
            Err(error) => {
                let reason = error.into_damage(&segment.path)?;
                return segment.recover(&*file, reason);
            }
        };

        if info.after != header.before.index || !name.starts_with(&name_stem(info.after, info.upto))
        {
            return Err(whole_file_fault(
                name,
                "its file name, header and footer disagree about which log entries it holds".into(),
            )
            .into());
        }

        Ok(Self {
            info,
            sha256: Some(sha256),
            directory,
            ..segment
        })
    }

    fn read_footer(&self, file: &dyn DiskFile) -> Result<(Footer, Vec<DirectoryEntry>), ReadError> {
        let footer_offset = self
            .info
            .bytes
            .checked_sub(FOOTER as u64)
            .ok_or_else(|| "it is too short".to_owned())?;
        let footer = Footer::decode(
            &read(file, footer_offset, FOOTER)?,
            &self.info.name,
            &self.header,
        )?;
        let len = footer.blocks as usize * DIRECTORY_ENTRY;
        if footer.directory_offset.checked_add(len as u64) != Some(footer_offset)
            || footer.info.bytes != self.info.bytes
        {
            return Err(ReadError::Damaged(
                "its length does not match its footer".into(),
            ));
        }

        let directory = read(file, footer.directory_offset, len)?;
        if crc32fast::hash(&directory) != footer.directory_crc {
            return Err(ReadError::Damaged(
                "the checksum of its directory does not match".into(),
            ));
        }

        let (entries, _) = directory.as_chunks();
        let entries = entries.iter().map(DirectoryEntry::decode).collect();
        Ok((footer, entries))
    }

    /// Handles a file whose end is damaged, by rebuilding the directory from the intact leading
    /// blocks.
    fn recover(mut self, file: &dyn DiskFile, reason: String) -> Result<Self, SegmentError> {
        let fault = whole_file_fault(&self.info.name, reason);
        let Some((_, upto)) = range_of(&fault.name).filter(|(after, _)| *after == self.info.after)
        else {
            return Err(fault.into());
        };

        self.info.upto = upto;
        let mut offset = HEADER as u64;
        while let Ok((block, rows)) = self.block_at(file, offset) {
            let BlockHeader {
                extent,
                number,
                compressed,
                ..
            } = block;
            if number != self.directory.len()
                || extent.first <= self.info.end.index
                || extent.last > upto
            {
                break;
            }

            rows.iter()
                .try_for_each(|(index, row)| self.info.add(*index, row))?;
            self.directory.push(DirectoryEntry { offset, extent });
            offset += (BLOCK_HEADER + compressed) as u64;
        }

        self.faults().push(SegmentFault {
            after: self.info.end.index,
            ..fault
        });
        Ok(self)
    }

    /// The entries that can be read, as far as is known.
    pub(crate) fn coverage(&self) -> Ranges {
        let mut ranges = Ranges::default();
        ranges.add(self.info.after, self.info.upto);
        for fault in self.faults().iter() {
            ranges.remove(fault.after, fault.upto);
        }
        ranges
    }

    /// The damage found so far.
    pub(crate) fn faults(&self) -> MutexGuard<'_, Vec<SegmentFault>> {
        self.faults.lock()
    }

    /// The numbers of the blocks that may hold entries after `after`.
    pub(crate) fn blocks_after(&self, after: u64) -> std::ops::Range<usize> {
        let first_block = self
            .directory
            .partition_point(|entry| entry.extent.last <= after);
        first_block..self.directory.len()
    }

    /// The index of a block's first entry.
    pub(crate) fn first_index_of_block(&self, block: usize) -> u64 {
        self.directory
            .get(block)
            .map_or(u64::MAX, |entry| entry.extent.first)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the file for [`Self::read_block`].
    pub(crate) fn file(&self, disk: &dyn Disk) -> Result<Box<dyn DiskFile>, SegmentError> {
        Ok(disk
            .open(&self.path, OpenMode::Read)
            .map_err(failed("opening", &self.path))?)
    }

    /// The rows of a block; `None` if it is damaged, which is recorded as a fault.
    pub(crate) fn read_block(
        &self,
        file: &dyn DiskFile,
        block: usize,
    ) -> Result<Option<Vec<Row>>, SegmentError> {
        let Some(entry) = self.directory.get(block) else {
            return Ok(Some(Vec::new()));
        };

        let reason = match self.block_at(file, entry.offset) {
            Ok((found, rows)) if found.extent == entry.extent && found.number == block => {
                return Ok(Some(rows));
            }
            Ok(_) => "it does not match its directory entry".to_owned(),
            Err(error) => error.into_damage(&self.path)?,
        };

        // A damaged block loses the entries from the end of the previous block to its own end.
        let after = self.directory[..block]
            .last()
            .map_or(self.info.after, |before| before.extent.last);
        let upto = if block + 1 == self.directory.len() {
            self.info.upto
        } else {
            entry.extent.last
        };

        let mut faults = self.faults();
        if !faults
            .iter()
            .any(|known| known.after == after && known.upto == upto)
        {
            let fault = SegmentFault {
                name: self.info.name.clone(),
                after,
                upto,
                why: format!("block {block}: {reason}"),
            };
            tracing::error!(%fault, "a segment of the archive is damaged; it is kept, and its rows count as missing");
            faults.push(fault);
        }

        Ok(None)
    }

    fn block_at(
        &self,
        file: &dyn DiskFile,
        offset: u64,
    ) -> Result<(BlockHeader, Vec<Row>), ReadError> {
        let bytes = read(file, offset, BLOCK_HEADER)?;
        let block = BlockHeader::decode(&bytes)?;
        let content = read(
            file,
            offset.saturating_add(BLOCK_HEADER as u64),
            block.compressed,
        )?;
        Ok((block, block.open(&self.header, &bytes, &content)?))
    }
}

/// A fault that covers the whole range of entries given in the file's name.
pub(super) fn whole_file_fault(name: &str, why: String) -> SegmentFault {
    let (after, upto) = range_of(name).unwrap_or_default();
    SegmentFault {
        name: name.to_owned(),
        after,
        upto,
        why,
    }
}

pub(super) enum ReadError {
    /// The file is damaged.
    Damaged(String),
    /// An I/O error that does not indicate damage.
    Io(io::Error),
}

impl ReadError {
    pub(super) fn into_damage(self, path: &Path) -> Result<String, SegmentError> {
        match self {
            Self::Damaged(why) => Ok(why),
            Self::Io(source) => Err(failed("reading", path)(source).into()),
        }
    }
}

impl From<String> for ReadError {
    fn from(why: String) -> Self {
        Self::Damaged(why)
    }
}

/// A file that is too short and an unreadable sector count as damage.
pub(super) fn read(file: &dyn DiskFile, offset: u64, len: usize) -> Result<Vec<u8>, ReadError> {
    let mut bytes = vec![0; len];
    let Err(error) = file.read_exact_at(&mut bytes, offset) else {
        return Ok(bytes);
    };

    let is_bad_sector = error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
    if is_bad_sector || error.kind() == io::ErrorKind::UnexpectedEof {
        return Err(ReadError::Damaged(format!("it cannot be read: {error}")));
    }
    Err(ReadError::Io(error))
}
