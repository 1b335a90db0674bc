//! Snapshots of the state, one file each: `NNNNNNNNNNNNNNNNNNNN.snapshot`, numbered in the order
//! they were written.
//!
//! ```text
//! 0..8 magic | 8..12 version | 12..16 zero | 16..24 number | 24 has position | 25..32 zero | 32..40 term | 40..48 node
//! 48..56 index | 56..64 meta length | 64..72 body length | 72..76 CRC32 of meta and body | 76..80 CRC32 of 0..76
//! meta | body
//! ```
//! Meta and body are opaque, and not streamed: the state is O(validators) and in memory anyway. A
//! snapshot is written with temporary file, fdatasync, rename and fsync of the directory. The
//! newest two are kept. A damaged one is never served: [`SnapshotStore::latest`] returns the newest
//! good one, and [`crate::check_start`] refuses to start if the log does not continue from there.

use parking_lot::Mutex;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BufMut as _;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};

use crate::disk::{self, Disk, TEMPORARY_EXTENSION};
use crate::log::{LogPosition, u32_at, u64_at};
use crate::progress::Phase;

/// The header of one snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotInfo {
    /// Rises with every snapshot written here.
    pub number: u64,
    /// The last log position it covers; `None` before any entry.
    pub position: Option<LogPosition>,
    /// Bytes of meta.
    pub meta_len: u64,
    /// Bytes of body.
    pub body_len: u64,
}

/// A snapshot read back.
#[derive(Clone, PartialEq, Eq)]
pub struct Snapshot {
    pub info: SnapshotInfo,
    /// The caller's metadata, opaque.
    pub meta: Vec<u8>,
    /// The state, opaque; may hold sealed keys, so it is never printed.
    pub body: Vec<u8>,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("info", &self.info)
            .finish_non_exhaustive()
    }
}

/// The snapshots of one node.
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    inner: Mutex<Inner>,
}

struct Inner {
    /// The undamaged snapshots, oldest first.
    good: Vec<SnapshotInfo>,
    next: u64,
}

impl SnapshotStore {
    /// Opens the snapshots in the existing `dir`. Removes half-written ones, checks every byte of
    /// the others and syncs them, since a crash may have left them in the page cache only. A
    /// damaged file is logged and ignored.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<SnapshotStore, Error> {
        let names = disk.list(dir).with_context(failed("listing", dir))?;

        let mut good = Vec::new();
        let mut next = 1;
        for name in names {
            let path = dir.join(&name);
            if name.ends_with(&format!(".{TEMPORARY_EXTENSION}")) {
                disk.remove(&path).with_context(failed("removing", &path))?;
                continue;
            }

            let Some(number) = name
                .strip_suffix(SUFFIX)
                .and_then(|number| number.parse::<u64>().ok())
            else {
                continue;
            };
            next = next.max(number.saturating_add(1));

            let bytes = disk::read_file(&*disk, &path).with_context(failed("reading", &path))?;
            Phase::Snapshots.step();
            match decode(&bytes, number) {
                Ok(info) => {
                    disk::sync_file(&*disk, &path).with_context(failed("syncing", &path))?;
                    good.push(info);
                }
                Err(why) => {
                    tracing::error!(name, why, "a snapshot is damaged and will not be used")
                }
            }
        }

        disk.sync_dir(dir).with_context(failed("syncing", dir))?;
        Ok(SnapshotStore {
            disk,
            dir: dir.to_path_buf(),
            inner: Mutex::new(Inner { good, next }),
        })
    }

    /// Writes a snapshot durably, then removes all but the newest two. After an error the earlier
    /// snapshots are intact, but the node should stop, because an fsync may have failed.
    pub fn write(
        &self,
        position: Option<LogPosition>,
        meta: &[u8],
        body: &[u8],
    ) -> Result<SnapshotInfo, Error> {
        let mut inner = self.inner.lock();
        let number = inner.next;
        let info = SnapshotInfo {
            number,
            position,
            meta_len: meta.len() as u64,
            body_len: body.len() as u64,
        };

        let path = self.path(number);
        let bytes = encode(&info, meta, body);
        disk::write_file_durably(&*self.disk, &path, &bytes)
            .with_context(failed("writing", &path))?;

        inner.next = number.saturating_add(1);
        inner.good.push(info);
        self.remove_old(&mut inner)?;
        Ok(info)
    }

    fn remove_old(&self, inner: &mut Inner) -> Result<(), Error> {
        while inner.good.len() > KEPT {
            let oldest = inner.good.remove(0);
            let path = self.path(oldest.number);
            self.disk
                .remove(&path)
                .with_context(failed("removing", &path))?;
        }

        // An old snapshot that reappears after a crash is harmless, but keep the directory in sync
        // anyway.
        self.disk
            .sync_dir(&self.dir)
            .with_context(failed("syncing", &self.dir))
    }

    /// Removes every snapshot file but the newest good one, durably. Damaged files go too.
    pub fn keep_only_latest(&self) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        let Some(latest) = inner.good.last().copied() else {
            return Ok(());
        };
        inner.good = vec![latest];

        for name in self
            .disk
            .list(&self.dir)
            .with_context(failed("listing", &self.dir))?
        {
            let path = self.dir.join(&name);
            if name.ends_with(SUFFIX) && path != self.path(latest.number) {
                self.disk
                    .remove(&path)
                    .with_context(failed("removing", &path))?;
            }
        }

        self.disk
            .sync_dir(&self.dir)
            .with_context(failed("syncing", &self.dir))
    }

    /// Reads the newest good snapshot.
    pub fn latest(&self) -> Result<Option<Snapshot>, Error> {
        // Locked throughout, so that the file is not superseded and removed before it is read.
        let inner = self.inner.lock();
        inner.good.last().map(|info| self.read(*info)).transpose()
    }

    /// The last log position that the newest good snapshot covers.
    pub fn position(&self) -> Option<LogPosition> {
        self.inner.lock().good.last()?.position
    }

    /// All good snapshots, oldest first.
    pub fn list(&self) -> Vec<SnapshotInfo> {
        self.inner.lock().good.clone()
    }

    fn read(&self, info: SnapshotInfo) -> Result<Snapshot, Error> {
        let path = self.path(info.number);
        let mut bytes =
            disk::read_file(&*self.disk, &path).with_context(failed("reading", &path))?;
        match decode(&bytes, info.number) {
            Ok(found) if found == info => {}
            Ok(_) => bail!("{} was replaced by another snapshot", path.display()),
            Err(reason) => bail!("{} is damaged: {reason}", path.display()),
        }

        // Reuse the buffer instead of copying the body, which may be tens of megabytes.
        let body_offset = usize::try_from(info.meta_len)
            .unwrap_or(usize::MAX)
            .saturating_add(HEADER)
            .min(bytes.len());
        let meta = bytes.drain(..body_offset).skip(HEADER).collect();
        Ok(Snapshot {
            info,
            meta,
            body: bytes,
        })
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:020}{SUFFIX}"))
    }
}

fn failed(action: &str, path: &Path) -> impl FnOnce() -> String {
    move || format!("{action} {} failed", path.display())
}

fn encode(info: &SnapshotInfo, meta: &[u8], body: &[u8]) -> Vec<u8> {
    let LogPosition { term, node, index } = info.position.unwrap_or(LogPosition {
        term: 0,
        node: 0,
        index: 0,
    });

    let mut bytes = MAGIC.to_vec();
    for word in [
        VERSION.into(),
        info.number,
        info.position.is_some().into(),
        term,
        node,
        index,
    ] {
        bytes.put_u64_le(word);
    }
    bytes.put_u64_le(info.meta_len);
    bytes.put_u64_le(info.body_len);

    let mut content_crc = crc32fast::Hasher::new();
    content_crc.update(meta);
    content_crc.update(body);
    bytes.put_u32_le(content_crc.finalize());
    let header_crc = crc32fast::hash(&bytes);
    bytes.put_u32_le(header_crc);

    [&bytes, meta, body].concat()
}

/// Checks a whole file.
fn decode(bytes: &[u8], number: u64) -> Result<SnapshotInfo, &'static str> {
    let header: &[u8; HEADER] = bytes.first_chunk().ok_or("shorter than its header")?;
    let word = |offset| u64_at(header, offset);
    if header[..8] != MAGIC {
        return Err("not a snapshot");
    }
    if u32_at(header, 76) != crc32fast::hash(&header[..76]) {
        return Err("its header checksum does not match");
    }
    if u32_at(header, 8) != VERSION {
        return Err("unsupported format version");
    }
    if word(16) != number {
        return Err("its number does not match its file name");
    }

    let position = (header[24] == 1).then(|| LogPosition {
        term: word(32),
        node: word(40),
        index: word(48),
    });
    let info = SnapshotInfo {
        number,
        position,
        meta_len: word(56),
        body_len: word(64),
    };

    let content = bytes.get(HEADER..).unwrap_or_default();
    if info.meta_len.checked_add(info.body_len) != Some(content.len() as u64) {
        return Err("its length does not match its header");
    }
    if u32_at(header, 72) != crc32fast::hash(content) {
        return Err("its content checksum does not match");
    }

    Ok(info)
}

const HEADER: usize = 80;
const MAGIC: [u8; 8] = *b"CNSGNsnp";
/// Version of the file layout; the only one that is read or written.
const VERSION: u32 = 1;
const SUFFIX: &str = ".snapshot";
/// How many snapshots to keep: the newest, and the previous one as a fallback in case the newest is
/// damaged and the log still reaches back to the previous one.
const KEPT: usize = 2;
