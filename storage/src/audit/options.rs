//! Settings of the audit log.

use std::path::PathBuf;
use std::time::Duration;

use super::error::AuditError;

/// A batch ends at this size, which bounds the write that one fsync waits for.
pub(super) const BATCH_BYTES: usize = 1024 * 1024;

/// Room for a file's own checkpoints and some lines.
const MIN_ROTATE_BYTES: u64 = 16 * 1024;

/// Settings of one audit log.
#[derive(Clone, Debug)]
pub struct AuditOptions {
    /// Created if missing.
    pub dir: PathBuf,
    /// The node that writes.
    pub node_id: u64,
    /// The cluster that the node belongs to.
    pub cluster_id: [u8; 16],
    /// A new file starts once the current one reaches this size.
    pub rotate_bytes: u64,
    /// Files to keep; 0 keeps all.
    pub files_max: usize,
    /// A checkpoint is signed after this many lines. It costs a signature and two small fsyncs.
    pub checkpoint_lines: u64,
    /// The longest time that a line stays unsigned. Until it is signed, its removal would go
    /// unnoticed.
    pub checkpoint_every: Duration,
    /// The first pause before a fresh file is tried after a failed write.
    pub retry_pause: Duration,
}

impl AuditOptions {
    /// The defaults.
    pub fn new(dir: PathBuf, node_id: u64, cluster_id: [u8; 16]) -> Self {
        Self {
            dir,
            node_id,
            cluster_id,
            // About 130,000 lines. Startup reads one whole file.
            rotate_bytes: 64 * 1024 * 1024,
            files_max: 0,
            checkpoint_lines: 1000,
            checkpoint_every: Duration::from_secs(10),
            retry_pause: Duration::from_secs(1),
        }
    }

    pub(super) fn check(&self) -> Result<(), AuditError> {
        let invalid = |reason: String| Err(AuditError::Options(reason));
        if self.rotate_bytes < MIN_ROTATE_BYTES {
            return invalid(format!(
                "files of {} bytes are too small; the minimum is {MIN_ROTATE_BYTES}",
                self.rotate_bytes
            ));
        }
        if self.files_max == 1 {
            return invalid("at least two files must be kept; use 0 to keep all files".to_owned());
        }
        if self.checkpoint_lines == 0 {
            return invalid("a checkpoint needs at least one line".to_owned());
        }

        Ok(())
    }
}
