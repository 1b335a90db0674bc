//! The interface through which `/reload` has the node read its key sources again.

use std::time::SystemTime;

/// Reads the key sources again, in the background.
pub trait Reloader: Send + Sync {
    /// Starts a reload and returns at once.
    fn start(&self) -> Result<(), AlreadyRunning>;

    /// The last reload. Must not block.
    fn status(&self) -> ReloadStatus;

    /// Whether the first reading of the sources may still add keys to the cluster. Call it after a
    /// barrier. Must not block.
    fn are_keys_arriving(&self) -> bool;

    /// Whether a stand-in's launcher must still wait with its validator client. Must not block.
    fn delays_launcher(&self) -> bool {
        false
    }

    /// Whether the sources may have keys that are yet to be imported, as after a failure. Must not
    /// block.
    fn may_import_more(&self) -> bool {
        self.are_keys_arriving()
    }
}

/// The result for one source, for `/healthcheck`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BulkLoad {
    /// Web3Signer's id of the check, such as `aws-bulk-loading`.
    pub id: &'static str,
    /// The number of keys in this source that loaded without an error.
    pub loaded: usize,
    /// Keys that failed; 1 for a source that could not be read.
    pub errors: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a reload is running already")]
pub struct AlreadyRunning;

/// The status of the last reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReloadStatus {
    pub state: ReloadState,
    /// When the running reload started, or when the last one ended. `None` before the first reload.
    pub last_operation: Option<SystemTime>,
    /// The error, after [`ReloadState::CompletedWithErrors`] and [`ReloadState::Failed`]. Holds no
    /// secret.
    pub last_error: Option<String>,
    /// How many sources and keys the last finished reload could not import.
    pub failures: usize,
    /// The last reload's result for each source that Web3Signer loads in bulk.
    pub bulk_loads: Vec<BulkLoad>,
}

/// The states of Web3Signer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReloadState {
    /// There has been no reload since the process started.
    #[default]
    Idle,
    /// A reload is running.
    Running,
    /// Every key that was found is in the cluster.
    Completed,
    /// Some of what was found could not be imported.
    CompletedWithErrors,
    /// The reload failed as a whole.
    Failed,
}
