//! The data directory: checks its owner and format, and locks it for one process (S5).
//!
//! ```text
//! DIR/lock          flock of the running process
//! DIR/initialized   format version, node id, cluster id, checksum; written last during initialisation
//! DIR/incarnation, DIR/boot, DIR/peers   detect a wiped, copied or rolled-back directory ([`crate::boot`])
//! DIR/past          written before the first log record is acknowledged: from then on an empty log is a lost log
//! DIR/restoring/    work in progress of `cluster restore`; without `initialized` beside it, the restore never finished
//! DIR/log/          the write-ahead log          DIR/snapshots/    snapshots          DIR/state/    sled
//! ```

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consigner_base::bail;
use consigner_base::error::{Context as _, Error};

use crate::boot::{Boot, BootFiles, PeerBook};
use crate::disk::{self, Disk, DiskLock, RealDisk};
use crate::log::{self, Wal, WalError, WalOptions};
use crate::note::{Note, unhex};
use crate::snapshot::SnapshotStore;

/// A node's identity. Node ids are never reused; the cluster id is random.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    /// The node's id in its cluster.
    pub node_id: u64,
    /// The cluster's id.
    pub cluster_id: [u8; 16],
}

/// A locked data directory of this node. Keep it as long as anything below it is open.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    boot: BootFiles,
    fresh: bool,
    incarnation: [u8; 16],
    _lock: Box<dyn DiskLock>,
}

impl fmt::Debug for DataDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataDir")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl DataDir {
    /// Locks `dir` and checks that it is ours. A fresh one is initialized durably, including its
    /// empty log.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, identity: NodeIdentity) -> Result<DataDir, Error> {
        disk::create_dir_durably(&*disk, dir).with_context(failed(dir, "creating it"))?;
        let Some(lock) = disk
            .lock(&dir.join(LOCK))
            .with_context(failed(dir, "locking it"))?
        else {
            bail!(
                "{} is in use by another process (its lock file is held); two nodes must never share a data directory",
                dir.display()
            );
        };

        let has_log = has_log(&*disk, dir)?;
        let marker = marker(&disk, dir);
        let fresh = !marker.exists()?;
        check_no_unfinished_restore(&*disk, dir)?;

        let boot = BootFiles::new(&disk, dir);
        let mut data = DataDir {
            disk,
            dir: dir.to_path_buf(),
            boot,
            fresh,
            incarnation: [0; 16],
            _lock: lock,
        };

        if fresh {
            data.incarnation = data.initialize(has_log)?;
            marker
                .write(&marker_body(identity))
                .with_context(failed(dir, "writing the marker"))?;
        } else {
            check_initialized(&data.disk, dir, identity)?;
            data.make_dirs()?;
            data.incarnation = data.boot.incarnation()?;
        }

        Ok(data)
    }

    /// Checks whether [`Self::open`] would accept `dir`, without locking or changing it. The log is
    /// not read.
    pub fn inspect(dir: &Path, identity: NodeIdentity) -> Result<(), Error> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        check_no_unfinished_restore(&*disk, dir)?;

        // Read the boot counter before the marker. A node that boots concurrently writes the marker
        // first, so this order never sees a counted boot without a marker.
        let has_started = BootFiles::new(&disk, dir).has_started().unwrap_or(false);
        if marker(&disk, dir).exists()? {
            return check_initialized(&disk, dir, identity);
        }

        if has_started {
            Err(missing_marker_error(dir))
        } else {
            Ok(())
        }
    }

    /// Creates everything that must exist before the `initialized` marker is written, and returns
    /// the new incarnation. Fails if the directory already holds data.
    fn initialize(&self, has_log: bool) -> Result<[u8; 16], Error> {
        self.make_dirs()?;
        let wal = self.open_or_create_wal(WalOptions::default(), true)?;
        // A crash may have come after creating the log but before writing the marker, so a
        // directory with an empty log still counts as fresh.
        if has_log && (wal.vote().is_some() || wal.last().is_some() || wal.committed().is_some()) {
            return Err(missing_marker_error(&self.dir));
        }
        drop(wal);

        for name in [SNAPSHOTS, STATE] {
            let entries = self
                .disk
                .list(&self.dir.join(name))
                .with_context(failed(&self.dir, "looking for data"))?;
            if !entries.is_empty() {
                return Err(missing_marker_error(&self.dir));
            }
        }

        if self.boot.has_started()? {
            return Err(missing_marker_error(&self.dir));
        }

        // Always generate a new incarnation, so that leftovers of an earlier one are not mistaken
        // for this one.
        self.boot.initialize()
    }

    fn make_dirs(&self) -> Result<(), Error> {
        for name in [LOG, SNAPSHOTS, STATE] {
            let result = disk::create_dir_durably(&*self.disk, &self.dir.join(name));
            result.with_context(failed(&self.dir, "creating a directory"))?;
        }
        Ok(())
    }

    /// Whether the directory was initialized by this call to [`Self::open`].
    pub fn is_fresh(&self) -> bool {
        self.fresh
    }

    /// Random, and fixed for the lifetime of the directory; a wiped one gets another.
    pub fn incarnation(&self) -> [u8; 16] {
        self.incarnation
    }

    /// Increments the boot counter; durable on return. Call this once per process, after checking
    /// the directory's content and before opening any socket.
    pub fn next_boot(&self) -> Result<Boot, Error> {
        self.boot.record_next_boot(self.incarnation)
    }

    /// The latest known boots of the other nodes.
    pub fn peers(&self) -> Result<PeerBook, Error> {
        self.boot.peers()
    }

    /// A handle to a small text file in the directory.
    pub fn note(&self, name: &str) -> Note {
        Note::new(Arc::clone(&self.disk), &self.dir, name)
    }

    /// Opens the log. An `initialized` directory without one is refused, regardless of
    /// `options.create`.
    pub fn open_wal(&self, options: WalOptions) -> Result<Wal, WalError> {
        self.open_or_create_wal(options, false)
    }

    fn open_or_create_wal(&self, options: WalOptions, create: bool) -> Result<Wal, WalError> {
        Wal::open(
            Arc::clone(&self.disk),
            &self.dir.join(LOG),
            WalOptions { create, ..options },
        )
    }

    /// Opens the snapshots.
    pub fn open_snapshots(&self) -> Result<SnapshotStore, Error> {
        SnapshotStore::open(Arc::clone(&self.disk), &self.dir.join(SNAPSHOTS))
    }

    /// Directory for [`crate::StateStore::open`].
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join(STATE)
    }

    /// The marker that shows whether the log ever held a record.
    pub fn past_marker(&self) -> Result<PastMarker, Error> {
        let path = self.dir.join(PAST);
        let written = self
            .disk
            .exists(&path)
            .with_context(failed(&self.dir, "looking for the file `past`"))?
            .into();

        Ok(PastMarker {
            disk: Arc::clone(&self.disk),
            path,
            written,
        })
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.dir
    }
}

/// Records, outside the log, whether this node ever voted or accepted an entry (S5).
///
/// Without this marker, a node that lost its log before applying any entry would look fresh. It
/// could then vote twice in a term, and acknowledge again what it had acknowledged and lost.
pub struct PastMarker {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    written: AtomicBool,
}

impl PastMarker {
    /// Whether the log ever held a record.
    pub fn is_written(&self) -> bool {
        self.written.load(Ordering::Acquire)
    }

    /// Records durably that the log holds a record; does no I/O after the first success. On an
    /// error the log record must not be acknowledged.
    pub fn write(&self) -> io::Result<()> {
        if !self.is_written() {
            disk::write_file_durably(&*self.disk, &self.path, PAST_TEXT)?;
            self.written.store(true, Ordering::Release);
        }
        Ok(())
    }
}

/// Fails if `cluster restore` was interrupted in `dir`.
///
/// A finished restore may also leave the [`RESTORING`] subdirectory behind. In that case the
/// subdirectory holds no `initialized` marker, and `dir` has snapshots. That case must not fail
/// here, even if `dir` has lost its own marker: the error would tell the operator to empty a
/// directory that holds data.
pub fn check_no_unfinished_restore(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let exists = |path: &Path| {
        disk.exists(path)
            .with_context(failed(dir, "looking for an unfinished restore"))
    };

    let restoring = dir.join(RESTORING);
    if exists(&restoring)?
        && !exists(&dir.join(INITIALIZED))?
        && (exists(&restoring.join(INITIALIZED))? || !exists(&dir.join(SNAPSHOTS))?)
    {
        bail!(
            "{} holds a restore that was interrupted, and nothing else: empty this directory and repeat `consigner \
             cluster restore`",
            dir.display()
        );
    }

    Ok(())
}

/// Reads the owner of `dir` without locking or changing it, so it works beside a running node or on
/// a copy.
pub fn identity_of(dir: &Path) -> Result<NodeIdentity, Error> {
    read_marker(&(Arc::new(RealDisk) as Arc<dyn Disk>), dir)
}

/// For `with_context`: names a directory and the operation that failed in it.
pub fn failed(dir: &Path, action: &str) -> impl FnOnce() -> String {
    move || format!("data directory {}: {action} failed", dir.display())
}

/// Checks that an initialized directory belongs to `expected` and still has its log.
fn check_initialized(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    expected: NodeIdentity,
) -> Result<(), Error> {
    let found = read_marker(disk, dir)?;
    let dir_name = dir.display();

    if found.cluster_id != expected.cluster_id {
        let [found, expected] = [found, expected].map(|identity| hex::encode(identity.cluster_id));
        bail!(
            "{dir_name} holds another cluster's data: it belongs to cluster {found}, but this \
             node is configured for cluster {expected}"
        );
    }
    if found.node_id != expected.node_id {
        bail!(
            "{dir_name} holds another node's data: node {}, configured {}",
            found.node_id,
            expected.node_id
        );
    }

    if !has_log(&**disk, dir)? {
        bail!(
            "{dir_name} is initialized but its log is missing: the disk lost data; replace this node"
        );
    }

    Ok(())
}

fn has_log(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    log::holds_segments(disk, &dir.join(LOG)).with_context(failed(dir, "looking for the log"))
}

fn marker(disk: &Arc<dyn Disk>, dir: &Path) -> Note {
    Note::new(Arc::clone(disk), dir, INITIALIZED).of_kind("data")
}

fn marker_body(identity: NodeIdentity) -> String {
    format!(
        "node {}\ncluster {}\n",
        identity.node_id,
        hex::encode(identity.cluster_id)
    )
}

/// The inverse of `marker_body`. Accepts only the exact text that it produces.
fn parse_marker_body(body: &str) -> Option<NodeIdentity> {
    let (node, cluster) = body
        .strip_prefix("node ")?
        .strip_suffix('\n')?
        .split_once("\ncluster ")?;
    let identity = NodeIdentity {
        node_id: node.parse().ok()?,
        cluster_id: unhex(cluster)?,
    };
    (body == marker_body(identity)).then_some(identity)
}

fn read_marker(disk: &Arc<dyn Disk>, dir: &Path) -> Result<NodeIdentity, Error> {
    let unusable = || {
        format!(
            "the `initialized` marker of {} cannot be used",
            dir.display()
        )
    };

    let Some(body) = marker(disk, dir).read().with_context(unusable)? else {
        bail!(
            "{} is not the data directory of a node: it has no `initialized` marker",
            dir.display()
        );
    };

    parse_marker_body(&body)
        .context("its content is malformed")
        .with_context(unusable)
}

fn missing_marker_error(dir: &Path) -> Error {
    Error::new(format!(
        "{} holds data but no `initialized` marker, so its owner is unknown",
        dir.display()
    ))
}

/// `cluster restore` builds a data directory in this subdirectory and then moves it up, the marker
/// last.
pub const RESTORING: &str = "restoring";
/// The file that a running process locks.
pub const LOCK: &str = "lock";
/// The marker that names the directory's owner.
pub const INITIALIZED: &str = "initialized";
/// The subdirectory for the outbox's segments.
pub const ARCHIVE: &str = "archive";
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const STATE: &str = "state";
const PAST: &str = "past";
const PAST_TEXT: &[u8] =
    b"this node has voted or taken entries; without its log it must not start\n";
