//! What the caller is told of each key of an import.

use consigner_raft::Logged;
use consigner_rules::PublicKey;
use consigner_rules::command::Rejection;

/// The result of importing one secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportResult {
    pub public_key: PublicKey,
    pub status: ImportStatus,
    /// The log index of the import, if known.
    pub log_index: Option<u64>,
    /// Tells the operator when a new key starts signing.
    pub note: Option<String>,
}

/// Whether the cluster holds a key after its import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportStatus {
    /// The key is new.
    Imported,
    /// The key was held already; the history that came with it was merged.
    Duplicate,
    /// The import failed or could not be confirmed; it may be repeated.
    Failed(String),
}

/// The result for one key of a batch.
pub(super) enum KeyAttempt {
    Committed(Logged<Result<(), Rejection>>),
    /// The key could not be sealed, so it was not proposed.
    NotSealed {
        why: String,
        /// Whether the cause is that this node does not have the data key unsealed.
        is_closed: bool,
    },
    /// It may or may not have been committed.
    Unknown(String),
}

impl KeyAttempt {
    /// A batch is proposed again if its response is lost, and the retry finds all of its keys
    /// present. So a key counts as a duplicate only if the cluster had it before the call.
    pub(super) fn into_status(self, was_held: bool) -> ImportStatus {
        match self {
            Self::Committed(Logged { answer: Ok(()), .. }) if was_held => ImportStatus::Duplicate,
            Self::Committed(Logged { answer: Ok(()), .. }) => ImportStatus::Imported,
            Self::Committed(Logged {
                answer: Err(rejection),
                ..
            }) => ImportStatus::Failed(rejection.to_string()),
            Self::NotSealed { why, .. } | Self::Unknown(why) => ImportStatus::Failed(why),
        }
    }
}

pub(super) const fn failed_result(public_key: PublicKey, reason: String) -> ImportResult {
    ImportResult {
        public_key,
        status: ImportStatus::Failed(reason),
        log_index: None,
        note: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_counts_is_whether_the_key_was_held_before_the_call() {
        let status = |answer, was_held| {
            KeyAttempt::Committed(Logged { index: 7, answer }).into_status(was_held)
        };
        assert_eq!(status(Ok(()), false), ImportStatus::Imported);
        assert_eq!(status(Ok(()), true), ImportStatus::Duplicate);
        assert!(matches!(
            status(Err(Rejection::UnknownDataKey), true),
            ImportStatus::Failed(_)
        ));
    }
}
