//! A holder's local limits on what it signs.
//!
//! Some messages are not slashable, but do harm long after an intruder has lost access: an exit, a
//! deposit, or a builder registration dated in the future. Any member can change the cluster's
//! policy, so each holder limits these by its own host's configuration.

use crate::clock::is_dated_ahead;
use crate::primitives::PublicKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a signature can be used for, judging by its domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A block, a vote, or another duty of one slot or epoch.
    Duty,
    Exit,
    /// A registration with builders, and its time in seconds.
    Registration {
        timestamp: u64,
    },
    /// A commitment of a Commit-Boost module.
    Commitment,
    /// A deposit, an unknown domain, or a message that hides its fields.
    Other,
}

/// The validators that may exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exits {
    All,
    Only(BTreeSet<PublicKey>),
}

/// What the host's own configuration allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    pub exits: Exits,
    pub allows_commitments: bool,
}

/// The limit that refuses a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Forbidden {
    #[error(
        "the validator may not exit: list it in keys.threshold.exits on each host \
         (docs/runbooks/keys.md#exit-a-validator)"
    )]
    Exit,
    #[error(
        "the registration is dated in the future; check the clocks of the client and the nodes"
    )]
    FutureRegistration,
    #[error(
        "commitments are not allowed: set keys.threshold.commit-boost on each host, and restart \
         the nodes one by one"
    )]
    Commitment,
    #[error("threshold keys sign no deposit and no unknown message; sign it with the keystore")]
    Other,
}

impl Limits {
    pub fn check(&self, key: &PublicKey, purpose: Purpose, now_ms: u64) -> Result<(), Forbidden> {
        match purpose {
            Purpose::Exit if matches!(&self.exits, Exits::Only(keys) if !keys.contains(key)) => {
                Err(Forbidden::Exit)
            }
            Purpose::Registration { timestamp } if is_dated_ahead(timestamp, now_ms) => {
                Err(Forbidden::FutureRegistration)
            }
            Purpose::Commitment if !self.allows_commitments => Err(Forbidden::Commitment),
            Purpose::Other => Err(Forbidden::Other),
            Purpose::Duty | Purpose::Exit | Purpose::Registration { .. } | Purpose::Commitment => {
                Ok(())
            }
        }
    }
}
