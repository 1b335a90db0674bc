//! Read-only access to the log and snapshots of a node of a lost cluster.
//!
//! Only the lock file is touched, to detect a running node. The state store is ignored, since
//! snapshot and log can rebuild it. The end of the log may be uncommitted.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use consigner_base::bail;
use consigner_base::error::{Context as _, Error};

use super::overlay::OverlayDisk;
use crate::disk::{Disk, DiskLock, RealDisk};
use crate::identity::{LOCK, LOG, NodeIdentity, SNAPSHOTS, failed, identity_of};
use crate::log::{Wal, WalOptions};
use crate::snapshot::SnapshotStore;

/// A stopped node's data directory, open for reading.
pub struct Survivor {
    /// The node and cluster it belongs to.
    pub identity: NodeIdentity,
    /// The whole log, including the uncommitted end. Writes stay in memory.
    pub wal: Wal,
    /// The snapshots.
    pub snapshots: SnapshotStore,
    dir: PathBuf,
    _lock: Box<dyn DiskLock>,
}

impl fmt::Debug for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Survivor")
            .field("dir", &self.dir)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl Survivor {
    /// Opens the data directory of a stopped node.
    pub fn open(dir: &Path) -> Result<Survivor, Error> {
        let identity = identity_of(dir)?;
        let Some(lock) = RealDisk
            .lock(&dir.join(LOCK))
            .with_context(failed(dir, "locking it"))?
        else {
            bail!(
                "{} is in use: stop the node first and do not start it again. A cluster that is \
                 still running must not be restored",
                dir.display()
            );
        };

        let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::default());
        let options = WalOptions {
            create: false,
            ..WalOptions::default()
        };
        let wal = Wal::open(Arc::clone(&disk), &dir.join(LOG), options)
            .with_context(failed(dir, "reading the log"))?;
        let snapshots = SnapshotStore::open(disk, &dir.join(SNAPSHOTS))?;

        Ok(Survivor {
            identity,
            wal,
            snapshots,
            dir: dir.to_path_buf(),
            _lock: lock,
        })
    }

    /// The last modification time of its log or snapshots, in milliseconds since the Unix epoch.
    pub fn last_written_ms(&self) -> Result<u64, Error> {
        let failed = || failed(&self.dir, "reading modification times");
        let mut newest = UNIX_EPOCH;
        for name in [LOG, SNAPSHOTS] {
            for entry in std::fs::read_dir(self.dir.join(name)).with_context(failed())? {
                let modified = entry.and_then(|entry| entry.metadata()?.modified());
                newest = newest.max(modified.with_context(failed())?);
            }
        }

        let since = newest.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}
