//! A node's recent activity, for the status page: answers by minute, refusals and elections.

use crate::proposals::RecentProposals;
use consigner_rules::PublicKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The length of a minute.
pub const MINUTE_MS: u64 = 60_000;

/// How many minutes are kept, including the current one.
pub const MINUTES: u64 = 60;

/// Sign requests by their answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// With a signature.
    pub signed: u64,
    /// With 4xx: slashable, forbidden, malformed, or for an unknown key.
    pub refused: u64,
    /// Those of the refused whose duty was signed for another request.
    #[serde(default)]
    pub rivals: u64,
    /// With 5xx, or not at all because the client gave up first.
    pub failed: u64,
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, more| Self {
            signed: sum.signed.saturating_add(more.signed),
            refused: sum.refused.saturating_add(more.refused),
            rivals: sum.rivals.saturating_add(more.rivals),
            failed: sum.failed.saturating_add(more.failed),
        })
    }
}

/// The last of a series of similar sign requests that got no signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Unix time in milliseconds.
    pub time_ms: u64,
    /// The node that answered.
    pub node: u64,
    /// The length of the series.
    pub times: u64,
    /// The kind of reason, in words that name no key, client or slot.
    pub cause: String,
    /// Whether slashing protection refused it.
    pub slashable: bool,
    /// Whether the node was at fault, rather than the request.
    pub failed: bool,
    /// The signing type, if the body was read.
    pub signing_type: Option<String>,
    /// The validator, if the caller was admitted.
    pub pubkey: Option<PublicKey>,
    /// The caller, if it was admitted.
    pub client: Option<String>,
    /// What the caller was told.
    pub reason: Option<String>,
    /// The epoch of the message, if it has one.
    #[serde(default)]
    pub epoch: Option<u64>,
}

/// The election of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elected {
    /// When this node learned of it, in Unix milliseconds.
    pub time_ms: u64,
    /// Its term.
    pub term: u64,
    /// Its node id.
    pub leader: u64,
}

/// What a node adds to its status for the status page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// Its clock, in Unix milliseconds.
    pub now_ms: u64,
    /// When the process started, in Unix milliseconds. Nothing earlier is recorded.
    pub since_ms: u64,
    /// By minutes since 1970; those without requests are left out.
    pub minutes: BTreeMap<u64, Counts>,
    /// The last refusals.
    pub refusals: Vec<Refusal>,
    /// The last elections.
    pub elections: Vec<Elected>,
    pub proposals: RecentProposals,
    /// Whether its disk is past `disk.warn-percent`.
    pub is_disk_filling: bool,
    /// What is wrong with its export to the archive.
    pub export_trouble: Option<String>,
}
