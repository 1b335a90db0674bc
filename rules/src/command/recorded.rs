//! Views of signed and refused messages that do not depend on the rules version.
//!
//! Changes written before rules version 3 do not name the node that received the request. Consumers
//! use [`SignedRecord`] and [`RefusedRecord`] instead of matching [`Change`] variants, so that they
//! handle both forms.

use super::Change;
use crate::primitives::{PublicKey, Root};
use crate::slashing::{AgreedDuty, Violation};

/// A recorded message, whose signature may have been released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedRecord<'a> {
    pub public_key: PublicKey,
    /// What was recorded.
    pub duty: AgreedDuty,
    /// What the signature covers.
    pub signing_root: Root,
    /// The client that asked.
    pub peer: &'a str,
    /// The node that received the request; `None` before rules version 3.
    pub node: Option<u64>,
}

/// A permanently refused message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedRecord<'a> {
    pub public_key: PublicKey,
    /// The duty that was requested.
    pub duty: AgreedDuty,
    /// What the signature would have covered.
    pub signing_root: Root,
    /// The client that asked.
    pub peer: &'a str,
    pub violation: Violation,
    /// The node that received the request; `None` before rules version 3.
    pub node: Option<u64>,
}

impl Change {
    /// The signed message, if this change records one.
    #[must_use]
    pub fn signed(&self) -> Option<SignedRecord<'_>> {
        let (public_key, duty, signing_root, peer, node) = match self {
            Self::Signed {
                public_key,
                duty,
                signing_root,
                peer,
            } => (public_key, duty, signing_root, peer, None),
            Self::SignedVia {
                public_key,
                duty,
                signing_root,
                peer,
                node,
            } => (public_key, duty, signing_root, peer, Some(*node)),
            Self::Refused { .. }
            | Self::RefusedVia { .. }
            | Self::ClusterInitialised(_)
            | Self::DataKeyAdded(_)
            | Self::KeyAdded(_)
            | Self::HistoryMerged(_)
            | Self::HighWatermarkSet(_)
            | Self::PolicyRenewed(_)
            | Self::KeyRemoved(_)
            | Self::KeyTagged { .. }
            | Self::KeysResealed { .. }
            | Self::DataKeyRemoved(_)
            | Self::TokenAdded { .. }
            | Self::TokenRevoked { .. }
            | Self::AuditAnchored(_)
            | Self::RulesRaised(_)
            | Self::JoinTokenAdded { .. }
            | Self::JoinTokenRevoked { .. }
            | Self::NodeAdmitted { .. }
            | Self::NodeRetired { .. }
            | Self::FloorSet { .. }
            | Self::KeyFloorsCorrected { .. }
            | Self::Resumed(_) => return None,
        };

        Some(SignedRecord {
            public_key: *public_key,
            duty: *duty,
            signing_root: *signing_root,
            peer,
            node,
        })
    }

    /// The refused message, if this change records one.
    #[must_use]
    pub fn refused(&self) -> Option<RefusedRecord<'_>> {
        let (public_key, duty, signing_root, peer, violation, node) = match self {
            Self::Refused {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
            } => (public_key, duty, signing_root, peer, violation, None),
            Self::RefusedVia {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
                node,
            } => (public_key, duty, signing_root, peer, violation, Some(*node)),
            Self::Signed { .. }
            | Self::SignedVia { .. }
            | Self::ClusterInitialised(_)
            | Self::DataKeyAdded(_)
            | Self::KeyAdded(_)
            | Self::HistoryMerged(_)
            | Self::HighWatermarkSet(_)
            | Self::PolicyRenewed(_)
            | Self::KeyRemoved(_)
            | Self::KeyTagged { .. }
            | Self::KeysResealed { .. }
            | Self::DataKeyRemoved(_)
            | Self::TokenAdded { .. }
            | Self::TokenRevoked { .. }
            | Self::AuditAnchored(_)
            | Self::RulesRaised(_)
            | Self::JoinTokenAdded { .. }
            | Self::JoinTokenRevoked { .. }
            | Self::NodeAdmitted { .. }
            | Self::NodeRetired { .. }
            | Self::FloorSet { .. }
            | Self::KeyFloorsCorrected { .. }
            | Self::Resumed(_) => return None,
        };

        let public_key = *public_key;
        let duty = *duty;
        let signing_root = *signing_root;
        let violation = *violation;
        Some(RefusedRecord {
            public_key,
            duty,
            signing_root,
            peer,
            violation,
            node,
        })
    }
}
