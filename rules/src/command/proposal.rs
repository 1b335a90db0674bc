//! Typed proposals: each command paired with its expected outcome.

use super::{
    Command, DataKey, Floor, HighWatermark, HistoryImport, JoinToken, KeyDeletion, Outcome,
    ResealedKey, SealedKey,
};
use crate::hold::HoldChange;
use crate::key_sources::{Finding, Source};
use crate::policy::{Policy, TokenRecord};
use crate::primitives::PublicKey;
use crate::timeline::Correction;

/// A command whose outcome, unless it is a rejection, yields a `T`.
#[derive(Debug)]
pub struct Proposal<T> {
    /// The command to append to the log.
    pub command: Command,
    /// Extracts the result; `None` for an outcome of the wrong kind.
    pub answer: fn(Outcome) -> Option<T>,
}

/// [`Command::AddDataKey`].
pub fn add_data_key(data_key: DataKey) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::DataKeyHeld).then_some(());
    Proposal {
        command: Command::AddDataKey(data_key),
        answer,
    }
}

/// [`Command::RemoveDataKey`]; yields whether it was held.
pub fn remove_data_key(id: [u8; 16]) -> Proposal<bool> {
    let answer = |outcome| {
        if let Outcome::DataKeyRemoved { was_held } = outcome {
            Some(was_held)
        } else {
            None
        }
    };

    Proposal {
        command: Command::RemoveDataKey(id),
        answer,
    }
}

/// [`Command::ImportKey`], [`Command::ImportKeyWithFloor`] or [`Command::ImportKeyWithTag`].
pub fn import_key(
    sealed: SealedKey,
    history: Option<HistoryImport>,
    floor: Option<Floor>,
    deletions_seen: u64,
    tag: Option<String>,
) -> Proposal<()> {
    let answer = |outcome| matches!(outcome, Outcome::KeyImported { .. }).then_some(());
    let command = match (tag, floor) {
        (Some(tag), floor) => Command::ImportKeyWithTag {
            sealed,
            history,
            deletions_seen,
            floor,
            tag,
        },
        (None, Some(floor)) => Command::ImportKeyWithFloor {
            sealed,
            history,
            deletions_seen,
            floor,
        },
        (None, None) => Command::ImportKey {
            sealed,
            history,
            deletions_seen,
        },
    };
    Proposal { command, answer }
}

/// [`Command::TagKeys`].
pub fn tag_keys(tag: Option<String>, keys: Vec<PublicKey>) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::KeysTagged).then_some(());
    Proposal {
        command: Command::TagKeys { tag, keys },
        answer,
    }
}

/// [`Command::DeleteKey`].
pub fn delete_key(public_key: PublicKey, deletions_seen: u64) -> Proposal<KeyDeletion> {
    let answer = |outcome| {
        if let Outcome::KeyDeleted { status, .. } = outcome {
            Some(status)
        } else {
            None
        }
    };

    Proposal {
        command: Command::DeleteKey {
            public_key,
            deletions_seen,
        },
        answer,
    }
}

/// [`Command::NoteKeySource`].
pub fn note_key_source(source: Source, finding: Finding, keys: Vec<PublicKey>) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::KeySourceNoted).then_some(());
    Proposal {
        command: Command::NoteKeySource {
            source,
            finding,
            keys,
        },
        answer,
    }
}

/// [`Command::ChangeHolds`].
pub fn change_holds(change: HoldChange) -> Proposal<()> {
    Proposal {
        command: Command::ChangeHolds(change),
        answer: holds_changed,
    }
}

/// [`Command::SetProtection`].
pub fn set_protection(is_on: bool) -> Proposal<()> {
    Proposal {
        command: Command::SetProtection(is_on),
        answer: holds_changed,
    }
}

fn holds_changed(outcome: Outcome) -> Option<()> {
    (outcome == Outcome::HoldsChanged).then_some(())
}

/// [`Command::Reseal`].
pub fn reseal(keys: Vec<ResealedKey>) -> Proposal<()> {
    let answer = |outcome| matches!(outcome, Outcome::Resealed { .. }).then_some(());
    Proposal {
        command: Command::Reseal(keys),
        answer,
    }
}

/// [`Command::ImportHistory`]; yields whether a watermark rose.
pub fn import_history(history: HistoryImport) -> Proposal<bool> {
    let answer = |outcome| {
        if let Outcome::HistoryMerged { raised, .. } = outcome {
            Some(raised)
        } else {
            None
        }
    };

    Proposal {
        command: Command::ImportHistory(history),
        answer,
    }
}

/// [`Command::SetHighWatermark`].
pub fn set_high_watermark(limit: Option<HighWatermark>) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::HighWatermarkSet).then_some(());
    Proposal {
        command: Command::SetHighWatermark(limit),
        answer,
    }
}

/// [`Command::SetPolicy`]; yields the new policy version.
pub fn set_policy(policy: Box<Policy>, replaces: u64) -> Proposal<u64> {
    let answer = |outcome| {
        if let Outcome::PolicyRenewed(version) = outcome {
            Some(version)
        } else {
            None
        }
    };

    Proposal {
        command: Command::SetPolicy { policy, replaces },
        answer,
    }
}

/// [`Command::AddToken`].
pub fn add_token(token: TokenRecord, policy_version: u64) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::TokenHeld).then_some(());
    Proposal {
        command: Command::AddToken {
            token,
            policy_version,
        },
        answer,
    }
}

/// [`Command::RevokeToken`]; yields whether it was held, and the resulting policy version.
pub fn revoke_token(id: [u8; 8]) -> Proposal<(bool, u64)> {
    let answer = |outcome| {
        let Outcome::TokenRevoked { was_held, version } = outcome else {
            return None;
        };
        Some((was_held, version))
    };

    Proposal {
        command: Command::RevokeToken { id },
        answer,
    }
}

/// [`Command::AddJoinToken`].
pub fn add_join_token(token: JoinToken) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::JoinTokenHeld).then_some(());
    Proposal {
        command: Command::AddJoinToken(token),
        answer,
    }
}

/// [`Command::RevokeJoinToken`]; yields whether it was held.
pub fn revoke_join_token(id: [u8; 8]) -> Proposal<bool> {
    let answer = |outcome| {
        if let Outcome::JoinTokenRevoked { was_held } = outcome {
            Some(was_held)
        } else {
            None
        }
    };

    Proposal {
        command: Command::RevokeJoinToken { id },
        answer,
    }
}

/// [`Command::AdmitNode`].
pub fn admit_node(node: u64, name: String, incarnation: [u8; 16], token: [u8; 8]) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::NodeAdmitted).then_some(());
    Proposal {
        command: Command::AdmitNode {
            node,
            name,
            incarnation,
            token,
        },
        answer,
    }
}

/// [`Command::RetireNode`].
pub fn retire_node(node: u64) -> Proposal<()> {
    let answer = |outcome| (outcome == Outcome::NodeRetired).then_some(());
    Proposal {
        command: Command::RetireNode { node },
        answer,
    }
}

/// [`Command::Resume`]; yields how many validators were raised to the floor.
pub fn resume(floor: Floor) -> Proposal<u64> {
    let answer = |outcome| {
        if let Outcome::Resumed { raised } = outcome {
            Some(raised)
        } else {
            None
        }
    };

    Proposal {
        command: Command::Resume(floor),
        answer,
    }
}

/// [`Command::CorrectFloors`]; yields how many validators have a history below their floor.
pub fn correct_floors(correction: Correction) -> Proposal<u64> {
    Proposal {
        command: Command::CorrectFloors(correction),
        ..resume(correction.limit)
    }
}
