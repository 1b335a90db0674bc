//! Payloads of the cluster lifecycle commands (join tokens, node positions, the archive cursor),
//! and the rules version that each command needs.

use super::Command;
use crate::message::SigningType;
use crate::policy::{AdminVerb, Grant, KeyScope, Operation, Policy, Role};
use crate::primitives::Root;
use serde::{Deserialize, Serialize};

/// The first rules version that has a timeline, and keeps floors apart from histories.
pub const RULES_WITH_TIMELINE: u32 = 5;

/// The first rules version that has threshold keys.
pub const RULES_WITH_SHARED_KEYS: u32 = 7;

/// The first rules version in which the import of a threshold key replaces the whole key.
pub const RULES_WITH_SPLIT: u32 = 8;

/// The first rules version that withholds a key which has left its sources.
pub const RULES_WITH_KEY_SOURCES: u32 = 8;

/// The first rules version with doppelganger protection, and with [`Command::Pause`].
pub const RULES_WITH_HOLDS: u32 = 8;

/// The first rules version whose nodes can decode a policy that grants
/// [`SigningType::CommitBoost`].
const RULES_WITH_COMMIT_BOOST: u32 = 5;

/// The first rules version whose nodes can decode a policy that names [`AdminVerb::Backup`].
pub const RULES_WITH_BACKUP_RIGHT: u32 = 8;

/// The first rules version in which keys have tags of their own, and a role may pin withdrawal credentials.
pub const RULES_WITH_TAGS: u32 = 8;

/// Maximum number of anchored audit logs. Each node has one, and starts a new one when it loses its
/// disk.
pub const AUDIT_ANCHORS_MAX: usize = 1_024;

/// Maximum number of join tokens held at once. An operator creates one per node, just before it
/// joins.
pub const JOIN_TOKENS_MAX: usize = 64;

/// Maximum number of nodes, present and past. Ids are never reused; a cluster of seven that
/// replaces a node every week reaches this in twenty years.
pub const NODES_MAX: usize = 1_024;

/// Permission for one new node to join. The cluster stores only the token's hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The token's public part.
    #[serde(with = "serde_bytes")]
    pub id: [u8; 8],
    /// The only node id that may join with it.
    pub node: u64,
    /// SHA-256 of the whole token text.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; 32],
    /// Creation time in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Expiry in milliseconds since the Unix epoch. Checked on admission, not when the command is
    /// applied.
    pub expires_ms: u64,
}

/// A log position that a node's disk is known to have reached. It always names a committed entry,
/// because uncommitted entries may legitimately be truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodePosition {
    /// Term of the entry.
    pub term: u64,
    /// The leader that proposed it.
    pub leader: u64,
    /// Index of the entry.
    pub index: u64,
}

/// The archive cursor: progress of the archive for one cluster id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveCursor {
    /// All entries up to and including this log index are archived or fall in a recorded gap.
    pub index: u64,
    /// Number of rows for this cluster id. Restarts from zero if the archive is lost and started
    /// again.
    pub rows: u64,
    /// The chain over these rows and gaps.
    pub chain: Root,
}

impl Command {
    /// The minimum rules version for this command. Under an older one, every node rejects it.
    #[must_use]
    pub fn rules_needed(&self) -> u32 {
        match self {
            Self::SetPolicy { policy, .. } if policy.roles.values().any(needs_rules_with_tags) => {
                RULES_WITH_TAGS
            }
            Self::SetPolicy { policy, .. }
                if names(policy, Operation::Admin(AdminVerb::Backup)) =>
            {
                RULES_WITH_BACKUP_RIGHT
            }
            Self::SetPolicy { policy, .. }
                if names(policy, Operation::Sign(SigningType::CommitBoost)) =>
            {
                RULES_WITH_COMMIT_BOOST
            }
            Self::ImportKey { sealed, .. } | Self::ImportKeyWithFloor { sealed, .. }
                if sealed.is_shared() =>
            {
                RULES_WITH_SHARED_KEYS
            }
            Self::Initialise(_)
            | Self::Sign(_)
            | Self::AddDataKey(_)
            | Self::ImportKey { .. }
            | Self::ImportHistory(_)
            | Self::SetHighWatermark(_)
            | Self::RenewPolicy
            | Self::DeleteKey { .. }
            | Self::Reseal(_)
            | Self::RemoveDataKey(_)
            | Self::SetPolicy { .. }
            | Self::AddToken { .. }
            | Self::RevokeToken { .. }
            | Self::AnchorAudit(_)
            | Self::RaiseRules { .. } => 1,
            Self::AddJoinToken(_)
            | Self::RevokeJoinToken { .. }
            | Self::AdmitNode { .. }
            | Self::RetireNode { .. }
            | Self::NotePositions(_)
            | Self::Resume(_) => 2,
            Self::AdvanceArchive { .. } => 3,
            Self::SetInstance(_) => 4,
            Self::NoteTime(_)
            | Self::RaiseFloor(_)
            | Self::CorrectFloors(_)
            | Self::VotersReturned { .. }
            | Self::ImportKeyWithFloor { .. } => RULES_WITH_TIMELINE,
            Self::NoteKeySource { .. } => RULES_WITH_KEY_SOURCES,
            Self::SetProtection(_) | Self::ChangeHolds(_) | Self::Pause => RULES_WITH_HOLDS,
            Self::ImportKeyWithTag { .. } | Self::TagKeys { .. } => RULES_WITH_TAGS,
        }
    }
}

fn needs_rules_with_tags(role: &Role) -> bool {
    role.keys == Some(KeyScope::Untagged) || role.withdrawal_credentials.is_some()
}

fn names(policy: &Policy, operation: Operation) -> bool {
    let grant = Grant::One(operation);
    policy
        .roles
        .values()
        .any(|role| role.operations.contains(&grant))
}
