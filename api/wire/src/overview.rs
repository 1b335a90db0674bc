//! The facts of the status page and of `cluster status --watch`. Times are Unix milliseconds.

pub use consigner_status::activity::{Counts, Elected, Refusal};

use super::keys::IdleValidator;
use consigner_status::Role;
use serde::{Deserialize, Serialize};

/// The whole cluster, as far as one node can reach it. The response also has the fields of
/// [`super::ClusterStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// The clock of the node that was asked.
    pub time_ms: u64,
    /// The name of the chain.
    pub network: String,
    /// Whether everything is signing.
    pub verdict: OverallHealth,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
    /// Sorted by id.
    pub members: Vec<MemberRow>,
    /// The last hour, oldest first; the last minute is still running.
    pub minutes: Vec<Minute>,
    /// Whose counts are missing from `minutes`, and why.
    pub missing: Vec<String>,
    /// How many validators attest, and which do not.
    pub validators: Validators,
    /// Whether keys wait for a sealer.
    pub keys: Section,
    /// Whether the archive keeps up.
    pub archive: Section,
    /// Which nodes the sidecars and balancers reach.
    pub sidecars: Section,
    /// When the last backup was taken.
    pub backup: Section,
    /// The certificates that expire first.
    pub certificates: Vec<CertificateRow>,
    /// Newest first.
    pub elections: Vec<Elected>,
    /// Newest first, without the keys, clients and reasons that the caller may not see.
    pub refusals: Vec<Refusal>,
    /// Why names are left out, if any are.
    pub withheld: Option<String>,
}

impl Overview {
    /// The summed counts of the last `minutes` minutes.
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

/// The severity of a finding; greater is worse.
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
pub struct OverallHealth {
    pub level: Level,
    /// The answer in one line, such as "Everything is signing".
    pub headline: String,
    /// How many nodes serve, which one leads, and how many more may fail.
    pub summary: String,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub level: Level,
    /// The problem, as a clause that can continue the headline.
    pub what: String,
    /// The cause, as far as it is known.
    pub why: String,
    /// What to do; commands are enclosed in backticks.
    pub cure: String,
}

/// One member of the cluster. A member that does not answer has no figures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    pub id: u64,
    pub name: String,
    /// The name or address at which the other members reach it, if the answering node knows it.
    #[serde(default)]
    pub host: Option<String>,
    /// Whether the member is a voter.
    pub votes: bool,
    /// `None` if the member does not answer.
    pub role: Option<Role>,
    /// Why the member does not sign; `None` while it does.
    pub trouble: Option<String>,
    /// How many committed entries the member has not applied.
    pub lag: Option<u64>,
    /// When its process started; `None` if the member does not answer.
    pub started_ms: Option<u64>,
    /// Its sign requests of the last hour; `None` if the member does not answer.
    pub hour: Option<Counts>,
}

/// The sign requests of one minute, summed over the members that have counts for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minute {
    /// The start of the minute.
    pub time_ms: u64,
    pub counts: Counts,
    /// Whether `counts` includes every member.
    pub complete: bool,
}

/// Validators by their last attestation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validators {
    /// Keys that the cluster holds.
    pub total: u64,
    /// Validators that attested through this cluster within `idle_epochs`.
    pub attesting: u64,
    /// Validators whose last attestation through this cluster is older than that.
    pub stopped: u64,
    /// Validators whose slashing record lies in the future.
    pub ahead: u64,
    /// Validators that have not attested through this cluster yet.
    pub unused: u64,
    /// After this many whole epochs without an attestation, a validator counts as idle.
    pub idle_epochs: u64,
    /// The first few idle validators that the caller may list, beginning with the stopped ones.
    pub idle: Vec<IdleValidator>,
    /// The tags that the caller's `admin.status` covers, by name. Empty if the policy has no tag.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<TagCount>,
}

/// The keys of one tag, by their last attestation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagCount {
    /// `None` for the keys that belong to no tag of the policy.
    pub tag: Option<String>,
    /// Keys that attested through this cluster within the `idle_epochs` of [`Validators`].
    pub signing: u64,
    /// All its other keys.
    pub silent: u64,
}

impl TagCount {
    /// The tag for people. No tag's name has parentheses.
    #[must_use]
    pub fn label(&self) -> &str {
        self.tag.as_deref().unwrap_or("(no tag)")
    }
}

/// One section of the status page, such as keys or archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    pub level: Level,
    /// The state in one line.
    pub summary: String,
    pub details: Vec<String>,
}

/// A certificate and its expiry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CertificateRow {
    pub not_after_ms: u64,
    /// The name of the node or client.
    pub owner: String,
    /// What the certificate is used for.
    pub what: String,
    /// Rises as the expiry approaches.
    pub level: Level,
}
