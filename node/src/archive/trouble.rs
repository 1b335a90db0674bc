//! What keeps the export from going on, with the class that metrics and alerts tell apart.
//!
//! In: errors of database, cluster and disk. Out: a [`Trouble`]. Deliberately absent: troubles that end by giving up.
//! Each is looked at again, so that the export resumes by itself when its cause is gone.

use consigner_base::error::one_line;
use consigner_raft::{AdvanceError, ProposeError, RecordedError};
use consigner_rules::primitives::ClusterId;
use consigner_storage::archive::ArchiveError;
use std::time::Duration;

/// A newer cluster that has not written for so long is over: each validator votes once in an epoch.
pub const SUCCESSOR_SILENT: Duration = Duration::from_secs(15 * 60);

/// Why nothing moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// Of [`ArchiveError::class`], or `hole`, `cluster`, `rules`, `superseded`.
    pub(super) class: &'static str,
    /// What exactly, for people.
    pub(super) reason: String,
    /// What follows.
    pub(super) cure: Cure,
}

/// What follows from a trouble.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cure {
    /// Try again after a pause, with a new connection.
    Retry,
    /// Somebody else wrote meanwhile, as happens when leadership moves: look again at once.
    LookAgain,
    /// Nobody's fault: it comes by itself.
    Wait,
}

/// The class of the one trouble that is not about the archive: two clusters may sign with the same keys.
pub(super) const SUPERSEDED: &str = "superseded";

impl Trouble {
    /// A cluster that was adopted later writes to the archive, too.
    pub(super) fn superseded(newer: &ClusterId) -> Self {
        let reason = format!(
            "cluster {newer} was restored from this one, or adopted in its place, and writes to the archive: stop one of \
             the two at once, for two clusters that sign with the same keys get them slashed; this one exports again {} \
             minutes after the last record of the other",
            SUCCESSOR_SILENT.as_secs() / 60
        );
        Self::new(SUPERSEDED, reason)
    }

    pub(super) fn new(class: &'static str, reason: impl Into<String>) -> Self {
        Self { class, reason: reason.into(), cure: Cure::Retry }
    }

    /// Something that another look may find otherwise.
    pub(super) fn look_again(class: &'static str, reason: impl Into<String>) -> Self {
        Self { cure: Cure::LookAgain, ..Self::new(class, reason) }
    }

    /// Something that is not wrong, only not there yet.
    pub(super) fn waiting(class: &'static str, reason: impl Into<String>) -> Self {
        Self { cure: Cure::Wait, ..Self::new(class, reason) }
    }
}

impl From<ArchiveError> for Trouble {
    fn from(error: ArchiveError) -> Self {
        let cure = if matches!(error, ArchiveError::HeadMoved { .. }) { Cure::LookAgain } else { Cure::Retry };
        Self { cure, ..Self::new(error.class(), one_line(&error)) }
    }
}

impl From<AdvanceError> for Trouble {
    fn from(error: AdvanceError) -> Self {
        let reason = one_line(&error);
        match error {
            AdvanceError::Moved { .. } => Self { cure: Cure::LookAgain, ..Self::new("cluster", reason) },
            AdvanceError::Propose(ProposeError::NeedsRules { .. }) => Self::waiting("rules", reason),
            AdvanceError::NotApplied { .. } | AdvanceError::Propose(_) | AdvanceError::Unexpected(_) => {
                Self::new("cluster", reason)
            }
        }
    }
}

impl From<RecordedError> for Trouble {
    fn from(error: RecordedError) -> Self {
        Self::new("other", one_line(&error))
    }
}
