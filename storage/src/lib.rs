//! Durable storage for the log, state, snapshots, outbox and audit log.
//!
//! Nothing is reported as done before it would survive a power cut. After the first failed write or
//! fsync the Raft log poisons itself and tells the node to stop.

pub mod audit;
pub mod backup;
pub mod boot;
pub mod disk;
pub mod disk_space;
pub mod identity;
pub mod log;
pub mod network;
mod note;
pub mod outbox;
pub mod progress;
pub mod records;
pub mod segments;
pub mod snapshot;
pub mod snapshot_body;
pub mod start;
pub mod state;

pub use audit::{AuditError, AuditLog, AuditOptions, AuditStats};
pub use boot::{Boot, PeerBook};
pub use disk::{Disk, DiskFile, RealDisk, SimDisk};
pub use disk_space::{DataUse, DiskSpace, SpaceProbe, data_use, disk_space};
pub use identity::{DataDir, NodeIdentity, PastMarker, identity_of};
pub use log::{Done, FatalHook, LogPosition, Wal, WalError, WalOptions, WalStats};
pub use note::Note;
pub use outbox::{Outbox, OutboxError};
pub use segments::{SegmentError, SegmentFault, SegmentReader, SegmentsReport, verify_segments};
pub use snapshot::{SnapshotInfo, SnapshotStore};
pub use start::{StartFacts, check_start};
pub use state::{Loaded, Opened, StateError, StateStore};
