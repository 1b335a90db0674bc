//! The possible answers to a sign request.

use crate::types::{Logged, Unavailable};
use consigner_base::time::format_ms;
use consigner_rules::{Root, SignRequest, State, Verdict, Violation};

pub const NO_RECENT_ENTRY: &str = "this node has no recent log entry, so records may be missing; if \
    this persists, check the clocks and the disks";

/// What a follower does with a request that only the leader can order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// Answer with the leader's URL, if it has one.
    Redirect,
    /// Send the intent to the leader over the peer channel and sign here.
    Forward,
}

/// Checks that the applied state admits a request. Runs under the state lock: it must be short and
/// must not take the lock again.
pub type Admit<'a> = &'a (dyn Fn(&State, &SignRequest) -> Result<(), Denied> + Send + Sync);

/// Why a caller is not admitted to a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

/// Why there is no permit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthorizeError {
    /// Slashable, or of a held key (412).
    #[error("{violation}")]
    Refused {
        violation: Violation,
        /// The log index of the entry in which it was refused, if it needed one.
        log_index: Option<u64>,
    },
    /// The request is for another chain (412).
    #[error("the request has genesis validators root {got}, but the cluster's is {expected}")]
    OtherChain { expected: Root, got: Root },
    /// The policy does not allow this client the signature (403).
    #[error("{reason}")]
    Denied {
        /// The permission that the client lacks.
        reason: String,
    },
    /// The cluster holds no such key (404).
    #[error("no key {0} in this cluster")]
    UnknownKey(consigner_rules::PublicKey),
    /// Ask the leader (307).
    #[error("the leader is at {api_url}")]
    Redirect {
        /// The leader's advertised API URL.
        api_url: String,
    },
    /// A temporary failure; the same request may be retried (503).
    #[error("{reason}")]
    Unavailable {
        /// Why the request cannot be decided now.
        reason: String,
    },
}

impl AuthorizeError {
    pub(crate) fn unavailable(reason: &str) -> Self {
        Self::Unavailable {
            reason: reason.to_owned(),
        }
    }
}

impl From<Unavailable> for AuthorizeError {
    fn from(Unavailable { reason }: Unavailable) -> Self {
        Self::Unavailable { reason }
    }
}

/// The basis on which a permit is made.
pub enum Authorization {
    /// A committed verdict with a ruling that allows signing.
    Agreed(Logged<Verdict>),
    /// A message that cannot be slashed, under a live lease.
    Local,
}

/// If the cluster is waiting for its operator to resume it, the reason why it signs nothing.
pub fn awaited_resume(state: &State) -> Option<Unavailable> {
    if state.awaits_first_resume() {
        return Some(Unavailable::because(
            "the cluster was restored and signs nothing until `consigner cluster resume --at-epoch N` has set a floor",
        ));
    }

    if state.has_met_predecessor() {
        return Some(Unavailable::because(
            "the cluster has paused itself, because the cluster that it was restored from still signs \
             with the same keys. Stop one of the two for good. If this one is to sign, then run \
             `consigner cluster resume --at-epoch now` (docs/runbooks/restore.md#if-old-hosts-return)",
        ));
    }

    Some(Unavailable::because(format!(
        "the cluster is paused: its log has a gap of over an hour, from {}, and another signer \
         may be using its keys by now. Check the clocks, delete any key in `consigner keys list` \
         that was moved to another signer, then run `consigner cluster resume --at-epoch now`",
        format_ms(state.timeline().paused_since_ms()?)
    )))
}

/// Whether a signature may be released.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Release {
    Yes,
    /// The key was deleted while the request was in flight.
    KeyGone,
    /// The client is not, or no longer, admitted.
    Denied(String),
}
