//! The facts of the status page and of `cluster status --watch`. Times are Unix milliseconds.

pub use consigner_raft::activity::{Counts, Elected, Refusal};

use super::keys::IdleValidator;
use consigner_raft::Role;
use serde::{Deserialize, Serialize};

/// The whole cluster, as far as one node reaches it. The answer also has the fields of
/// [`super::ClusterStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// The clock of the node that was asked.
    pub time_ms: u64,
    /// The name of the chain.
    pub network: String,
    /// Whether everything is signing.
    pub verdict: Verdict,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
    /// By id.
    pub members: Vec<MemberRow>,
    /// The last hour, oldest first; the last minute is still running.
    pub minutes: Vec<Minute>,
    /// Whose counts are missing from `minutes`, and why.
    pub missing: Vec<String>,
    /// Who attests.
    pub validators: Validators,
    /// Whether keys wait for a sealer.
    pub keys: Section,
    /// Whether the archive keeps up.
    pub archive: Section,
    /// Those that end first.
    pub certificates: Vec<CertificateRow>,
    /// Newest first.
    pub elections: Vec<Elected>,
    /// Newest first, without the keys, clients and reasons that the caller may not see.
    pub refusals: Vec<Refusal>,
    /// Why names are left out, if any are.
    pub withheld: Option<String>,
}

impl Overview {
    /// The sum of the last `minutes`.
    #[must_use]
    pub fn total(&self, minutes: usize) -> Counts {
        self.minutes
            .iter()
            .rev()
            .take(minutes)
            .map(|minute| minute.counts)
            .sum()
    }

    /// The name of a member, or `node 4` for one that has left.
    #[must_use]
    pub fn name_of(&self, id: u64) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("node {id}"), |member| member.name.clone())
    }
}

/// How much something matters; greater is worse.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All is well.
    #[default]
    Ok,
    /// Worth knowing; it may be intended.
    Notice,
    /// Somebody should act soon.
    Warning,
    /// Duties are being missed.
    Critical,
}

impl Level {
    /// Its name in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The answer to "is everything signing?".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// How bad it is.
    pub level: Level,
    /// The answer.
    pub headline: String,
    /// The figures behind it.
    pub summary: String,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How bad it is.
    pub level: Level,
    /// What it is, as a clause.
    pub what: String,
    /// The cause, as far as it is known.
    pub why: String,
    /// What to do; commands stand in backticks.
    pub cure: String,
}

/// One member; one that does not answer has no figures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    pub id: u64,
    pub name: String,
    /// Whether it has a vote.
    pub votes: bool,
    /// `None` if it does not answer.
    pub role: Option<Role>,
    /// Why it does not sign; `None` while it does.
    pub trouble: Option<String>,
    /// Committed entries that it has not applied.
    pub lag: Option<u64>,
    /// When its process started; older versions do not say.
    pub started_ms: Option<u64>,
    /// What it answered in the last hour; older versions do not say.
    pub hour: Option<Counts>,
}

/// The sign requests of one minute, on all members that remember it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minute {
    /// Its start.
    pub time_ms: u64,
    /// The requests.
    pub counts: Counts,
    /// Whether every member's counts are in it.
    pub complete: bool,
}

/// Validators by their last attestation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validators {
    /// Keys that the cluster holds.
    pub total: u64,
    /// Those that attested here within `idle_epochs`.
    pub attesting: u64,
    /// Those that attested here, but earlier.
    pub stopped: u64,
    /// Those whose record lies in the future.
    pub ahead: u64,
    /// Those that have not attested here yet.
    pub unused: u64,
    /// Whole epochs without an attestation that count as idle.
    pub idle_epochs: u64,
    /// The first few idle ones that the caller may list, those that stopped first.
    pub idle: Vec<IdleValidator>,
}

/// The state of one part, in words.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// How bad it is.
    pub level: Level,
    /// The state.
    pub summary: String,
    pub details: Vec<String>,
}

/// A certificate and its expiry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CertificateRow {
    /// When it expires.
    pub not_after_ms: u64,
    /// Whose it is.
    pub owner: String,
    /// What it is for.
    pub what: String,
    /// How close it is to expiry.
    pub level: Level,
}
