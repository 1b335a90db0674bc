//! The errors of starting a node, and the callback for fatal errors.

use crate::config::ListenerName;
use consigner_net::BindError;
use consigner_storage::AuditError;
use std::sync::Arc;

/// Called with the reason when the node must not go on; must not return to normal operation.
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// Why a node cannot run.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// No signing threads.
    #[error("signing threads cannot be started")]
    Keyring(#[source] std::io::Error),
    /// Cannot happen after the preflight; a listener must never open without its TLS or its address rules.
    #[error("the TLS files or address rules of the {0} listener were not loaded")]
    NotPrepared(ListenerName),
    /// The data must not be used, or Raft does not start.
    #[error("the node's data: {0}")]
    Open(consigner_base::error::Error),
    /// The audit cannot be written.
    #[error("the audit of this node")]
    Audit(#[from] AuditError),
    /// A port is taken.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The pid file cannot be written.
    #[error("node.pid-file: {} cannot be written", .0.display())]
    PidFile(std::path::PathBuf, #[source] std::io::Error),
    /// Signals cannot be caught.
    #[error("signals cannot be caught")]
    Signals(#[source] std::io::Error),
}
