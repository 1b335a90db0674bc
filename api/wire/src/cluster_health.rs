//! Judges the cluster's health from the members' reports.
//!
//! The status page, `consigner cluster status` and `consigner doctor` present these findings, each
//! with its own wording and severities. The only input is a [`ClusterStatus`], so the commands
//! judge a cluster just as its nodes do.

use crate::client_paths::ClientPaths;
use crate::hold_health::{beacon_findings, hold_findings};
use crate::holder_health::HolderHealth;
use crate::{ClusterStatus, Finding, Level, MemberStatus};
use consigner_rules::clock::SlotClock;
use consigner_rules::command::{
    RULES_WITH_BACKUP_RIGHT, RULES_WITH_HOLDS, RULES_WITH_KEY_SOURCES, RULES_WITH_SPLIT,
};
use consigner_rules::hold::KeyKind;
use consigner_rules::hold::outage::{self, KeyReport};
use consigner_safety::quorum::majority;
use consigner_status::{FloorStatus, HoldsStatus, NodeStatus, OtherSigner, Sealing};
use std::collections::{BTreeMap, BTreeSet};

/// A certificate with fewer days left should be renewed: the last third of a 90-day certificate.
pub const CERTIFICATE_RENEW_DAYS: u32 = 30;

/// With fewer days left, there is no time for an orderly renewal.
pub const CERTIFICATE_URGENT_DAYS: u32 = 7;

/// A larger lag means that the archive's database is down, or too slow for the signing rate.
pub const ARCHIVE_LAG_MAX_S: u64 = 300;

/// How many entries a member may lag. Under load, the members' reports are a few entries apart.
const MEMBER_LAG_MAX: u64 = 1_000;

/// The protections that a rules version brings, each as what happens without it. The rules before
/// these have checks of their own in the doctor.
const LACKING_BELOW_RULES: [(u32, &str); 4] = [
    (
        RULES_WITH_HOLDS,
        "no key is held while beacon nodes look for a second signer",
    ),
    (
        RULES_WITH_KEY_SOURCES,
        "a key signs on after its keystore has left its source",
    ),
    (
        RULES_WITH_BACKUP_RIGHT,
        "no role can be limited to taking backups",
    ),
    (RULES_WITH_SPLIT, "`keys repair --split` splits no key"),
];

/// The findings about a cluster, as one node sees it.
#[derive(Debug)]
pub struct ClusterHealth<'a> {
    /// The node that was asked.
    pub node: u64,
    /// In the order of [`ClusterStatus::nodes`].
    pub members: Vec<MemberHealth<'a>>,
    pub quorum: Quorum,
    /// `None` without threshold keys.
    pub holders: Option<HolderHealth>,
    /// The leader, while the quorum is confirmed. A leader that is cut off still claims its role.
    pub leader: Option<u64>,
    /// Why a floor needs the operator.
    pub floor_alert: Option<&'a str>,
    /// The floor in force, whether or not it needs the operator.
    pub floor: Option<&'a FloorStatus>,
    /// The held keys, according to the member that has applied the most.
    pub holds: Option<&'a HoldsStatus>,
    /// The sidecars and balancers that reach some member.
    pub clients: Vec<ClientPaths>,
    /// Lists each member's master key, if they differ.
    pub master_key_mismatch: Option<String>,
    /// The distinct versions of the members that answer.
    pub versions: BTreeSet<&'a str>,
    /// Whether `raft.lease` differs among the members that report it.
    pub leases_differ: bool,
    pub state: StateComparison<'a>,
}

impl<'a> ClusterHealth<'a> {
    #[must_use]
    pub fn of(status: &'a ClusterStatus) -> Self {
        let reports: Vec<&NodeStatus> = status.reports().collect();
        let own_report = reports.iter().find(|node| node.id == status.node);
        let voters = own_report.map_or(&[][..], |node| &node.voters);
        let commit_index = reports.iter().filter_map(|node| node.commit_index).max();

        let members = status
            .nodes
            .iter()
            .map(|member| MemberHealth::of(member, voters, commit_index))
            .collect();
        let quorum = Quorum::of(voters, &reports);

        let sealings = reports
            .iter()
            .filter_map(|node| Some((node.id, node.description.sealing.as_ref()?)));
        let leases: BTreeSet<u64> = reports
            .iter()
            .filter_map(|node| node.description.lease_us)
            .collect();

        // A node that is out of contact may have an old state or a wrong clock.
        let current_reports = || {
            let reports = reports.iter().copied();
            reports.filter(|node| node.description.is_in_contact != Some(false))
        };

        Self {
            node: status.node,
            members,
            quorum,
            holders: HolderHealth::of(&reports, voters.len(), slot_clock(status.reports())),
            leader: status.leader().filter(|_| quorum.is_confirmed),
            floor_alert: current_reports().find_map(|node| node.description.floor_alert()),
            floor: current_reports().find_map(|node| node.description.floor()),
            holds: current_reports()
                .filter(|node| node.description.beacon.is_some())
                .max_by_key(|node| node.applied_index)
                .map(|node| &node.description.holds),
            clients: ClientPaths::all(&reports),
            master_key_mismatch: Sealing::disagreement(sealings),
            versions: reports.iter().map(|node| node.version.as_str()).collect(),
            leases_differ: leases.len() > 1,
            state: StateComparison::of(&reports),
        }
    }

    /// The reports of the members that answer.
    pub fn reports(&self) -> impl Iterator<Item = &'a NodeStatus> {
        self.members.iter().filter_map(|member| member.report)
    }

    /// How many more members may fail. Threshold keys need both a quorum and enough holders.
    #[must_use]
    pub fn spare(&self) -> usize {
        let holders = self
            .holders
            .as_ref()
            .map_or(usize::MAX, HolderHealth::spare);
        self.quorum.spare().min(holders)
    }

    /// Whether the cluster has split keys, and can sign neither with those nor with a whole one.
    #[must_use]
    pub fn lacks_shares(&self) -> bool {
        let mut holders = self
            .reports()
            .filter_map(|node| node.description.holder.as_ref());
        holders.any(|holder| holder.keys > 0)
            && KeyKind::ALL
                .into_iter()
                .all(|kind| self.signs_nothing(kind))
    }

    /// Whether no key of this kind can sign, which is also so if the cluster has none.
    #[must_use]
    pub fn signs_nothing(&self, kind: KeyKind) -> bool {
        let holders = self.holders.as_ref();
        let key_report = |node: &NodeStatus| match holders {
            Some(holders) if holders.outdated.contains(&node.id) => KeyReport {
                shares: 0,
                ..node.key_report()
            },
            Some(_) | None => node.key_report(),
        };
        let reports: Vec<_> = self.reports().map(key_report).collect();
        let threshold = holders.map_or(1, |holders| holders.needed);
        outage::signs_nothing(kind, &reports, threshold, slot_clock(self.reports()))
    }

    #[must_use]
    pub fn holder_findings(&self) -> &[Finding] {
        self.holders.as_ref().map_or(&[], |holder| &holder.findings)
    }

    /// Says of each group of held keys why it waits, the most urgent first.
    #[must_use]
    pub fn hold_findings(&self) -> Vec<Finding> {
        self.holds.map(hold_findings).unwrap_or_default()
    }

    /// Names the members that lack a usable beacon node.
    #[must_use]
    pub fn beacon_findings(&self) -> Vec<Finding> {
        beacon_findings(self.reports())
    }

    /// Names the nodes of other clusters with the same keys that the members have met.
    #[must_use]
    pub fn other_signer_finding(&self) -> Option<Finding> {
        let met: Vec<_> = self
            .reports()
            .flat_map(|node| &node.description.other_signers)
            .collect();
        let is_running = met.iter().map(|signer| signer.is_running).max()?;
        let named = met.iter().filter(|signer| signer.is_running == is_running);
        // The members may know one node under different names.
        let identity = |signer: &OtherSigner| {
            (
                signer.cluster,
                signer.node,
                signer.is_unidentified().then(|| signer.host.clone()),
            )
        };
        let names: BTreeMap<_, _> = named
            .map(|signer| (identity(signer), signer.to_string()))
            .collect();
        let names = names.into_values().collect::<Vec<_>>().join(", ");

        let page = "docs/runbooks/restore.md#if-old-hosts-return";
        Some(if is_running {
            Finding {
                level: Level::Critical,
                what: "another cluster with the same keys runs".to_owned(),
                why: format!("This cluster has just met {names}"),
                cure: format!(
                    "Two signers get the keys slashed. Unless the old one stops by itself within half a minute, stop one of the clusters for good ({page})."
                ),
            }
        } else {
            Finding {
                level: Level::Warning,
                what: "another cluster with the same keys has run".to_owned(),
                why: format!("Within the last day, this cluster met {names}"),
                cure: format!("Make sure that those nodes never start again ({page})."),
            }
        })
    }

    /// Names the protections that wait for a higher rules version.
    #[must_use]
    pub fn pending_rules_finding(&self) -> Option<Finding> {
        // A node without a cluster has no rules yet, and version 0 stands for none.
        let members = self.reports().filter(|node| !node.voters.is_empty());
        let rules = members
            .map(|node| node.rules)
            .max()
            .filter(|version| *version > 0)?;
        let (versions, lacks): (Vec<u32>, Vec<&str>) = LACKING_BELOW_RULES
            .into_iter()
            .filter(|(version, _)| *version > rules)
            .unzip();

        Some(Finding {
            level: Level::Notice,
            what: format!(
                "rules version {} is not in force yet",
                versions.iter().max()?
            ),
            why: format!("At version {rules}, {}", lacks.join("; ")),
            cure: "Upgrade every member, and remove `raft.rules-max` once you will not downgrade \
                   (docs/runbooks/settings-and-upgrades.md#upgrade)."
                .to_owned(),
        })
    }

    /// How many members are ready to sign.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.members
            .iter()
            .filter(|member| member.readiness == Readiness::Ready)
            .count()
    }
}

fn slot_clock<'a>(mut reports: impl Iterator<Item = &'a NodeStatus>) -> Option<SlotClock> {
    reports.find_map(|node| node.description.network.as_ref()?.clock())
}

/// The findings about one member.
#[derive(Debug)]
pub struct MemberHealth<'a> {
    pub id: u64,
    /// `None` if the member does not answer.
    pub report: Option<&'a NodeStatus>,
    /// Whether the node that was asked knows this member as a voter.
    pub is_voter: bool,
    pub readiness: Readiness<'a>,
    /// How many committed entries the member has not applied.
    pub lag: Option<u64>,
}

impl<'a> MemberHealth<'a> {
    fn of(member: &'a MemberStatus, voters: &[u64], commit_index: Option<u64>) -> Self {
        let report = member.status.as_ref();
        let lag = report
            .zip(commit_index)
            .map(|(node, committed)| committed.saturating_sub(node.applied_index.unwrap_or(0)));

        Self {
            id: member.id,
            report,
            is_voter: voters.contains(&member.id),
            readiness: Readiness::of(member),
            lag,
        }
    }

    /// The lag, if it is more than load explains.
    #[must_use]
    pub fn excessive_lag(&self) -> Option<u64> {
        self.lag.filter(|lag| *lag > MEMBER_LAG_MAX)
    }
}

/// Whether a member signs, by the same rules as its `/ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness<'a> {
    Ready,
    /// The member answers, but does not sign for this reason.
    NotReady(&'a str),
    /// Asking the member failed with this error.
    Unreachable(&'a str),
}

impl<'a> Readiness<'a> {
    fn of(member: &'a MemberStatus) -> Self {
        let Some(node) = &member.status else {
            return Self::Unreachable(member.error.as_deref().unwrap_or("no answer"));
        };

        let description = &node.description;
        match node.not_ready.as_ref().or(description.not_ready.as_ref()) {
            Some(reason) => Self::NotReady(reason),
            None if !node.ready => Self::NotReady("no reason given"),
            // The key loader gives no reason until it has seen the keys.
            None if node.keys > description.holder.as_ref().map_or(0, |holder| holder.keys)
                && description.keys_open == 0 =>
            {
                Self::NotReady("none of its keys is open")
            }
            None => Self::Ready,
        }
    }

    /// Why the member does not sign; `None` while it does.
    #[must_use]
    pub const fn reason(self) -> Option<&'a str> {
        match self {
            Self::Ready => None,
            Self::NotReady(reason) | Self::Unreachable(reason) => Some(reason),
        }
    }
}

/// How many voters there are, and how many of them take part. Learners never count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    /// The voters that the asked node knows of; 0 if that node is in no cluster.
    pub voters: usize,
    /// The voters that answer.
    pub reachable: usize,
    /// The reachable voters that can acknowledge entries. A voter cannot if it has lost its data,
    /// waits to rejoin, has a full disk, or does not keep up with the leader.
    pub available: usize,
    /// Whether some member serves, which proves that a leader had a quorum within the lease. That
    /// can be so although the asked node reaches too few voters.
    pub is_confirmed: bool,
}

impl Quorum {
    fn of(voters: &[u64], reports: &[&NodeStatus]) -> Self {
        let reachable = reports.iter().filter(|node| voters.contains(&node.id));
        // Without a leader nobody acknowledges anything, which says nothing against a voter.
        let has_leader = reports
            .iter()
            .any(|node| node.ready || node.description.is_in_contact == Some(true));
        let available = reachable
            .clone()
            .filter(|node| node.voters.contains(&node.id) && node.agrees_to_nothing.is_none())
            .filter(|node| !has_leader || node.why_not_running().is_none());

        Self {
            voters: voters.len(),
            reachable: reachable.count(),
            available: available.count(),
            is_confirmed: reports.iter().any(|node| node.ready),
        }
    }

    /// The size of a majority.
    #[must_use]
    pub const fn needed(self) -> usize {
        majority(self.voters)
    }

    /// How many more voters may fail.
    #[must_use]
    pub const fn spare(self) -> usize {
        self.available.saturating_sub(self.needed())
    }
}

/// Whether members that have applied the same log index have the same state digest.
#[derive(Debug, PartialEq, Eq)]
pub enum StateComparison<'a> {
    /// No two members were at the same index.
    Unknown,
    /// All digests that could be compared are equal, the newest at `index`.
    Equal { index: u64, members: usize },
    /// The digests at `index` differ; they are listed by node id.
    Diverged {
        index: u64,
        digests: BTreeMap<u64, &'a str>,
    },
}

impl<'a> StateComparison<'a> {
    fn of(reports: &[&'a NodeStatus]) -> Self {
        let mut by_index: BTreeMap<u64, BTreeMap<u64, &str>> = BTreeMap::new();
        for node in reports {
            if let Some(index) = node.applied_index {
                let digests = by_index.entry(index).or_default();
                digests.insert(node.id, &node.digest);
            }
        }

        let mut comparison = Self::Unknown;
        for (index, digests) in by_index {
            if digests.values().collect::<BTreeSet<_>>().len() > 1 {
                return Self::Diverged { index, digests };
            }

            let members = digests.len();
            if members > 1 {
                comparison = Self::Equal { index, members };
            }
        }

        comparison
    }
}

/// The kind and the error of each sealer that fails on `node`.
pub fn failed_sealers(node: &NodeStatus) -> impl Iterator<Item = (&str, &str)> {
    let sealers = node.description.sealers.iter();
    sealers.filter_map(|sealer| Some((sealer.kind.as_str(), sealer.error.as_deref()?)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use consigner_status::HolderStatus;
    use serde_json::json;

    /// Ready members, of which 1 to 3 vote. They send only the fields that the first release knows.
    pub fn cluster(members: u64) -> ClusterStatus {
        let answers = (1..=members).map(|id| {
            let report = json!({
                "id": id, "member": {"name": format!("node{id}"), "peer_addr": "", "api_url": ""},
                "role": if id == 1 { "leader" } else { "follower" }, "term": 2, "leader": 1,
                "commit_index": 2_000, "applied_index": 2_000, "digest": "a", "keys": 4, "ready": true,
                "version": "0.1.0", "voters": [1, 2, 3], "description": {"keys_open": 4},
            });
            (id, Ok::<_, String>(serde_json::from_value(report).unwrap()))
        });
        ClusterStatus::new(1, answers.collect())
    }

    fn report(status: &mut ClusterStatus, id: usize) -> &mut NodeStatus {
        status.nodes[id - 1].status.as_mut().unwrap()
    }

    fn cut_off(status: &mut ClusterStatus, id: usize) {
        status.nodes[id - 1].status = None;
        status.nodes[id - 1].error = Some("refused".to_owned());
    }

    /// The reachable, available and spare voters.
    fn margin(status: &ClusterStatus) -> (usize, usize, usize) {
        let quorum = ClusterHealth::of(status).quorum;
        assert_eq!((quorum.voters, quorum.needed()), (3, 2));
        (quorum.reachable, quorum.available, quorum.spare())
    }

    #[test]
    fn a_cluster_of_the_first_release_is_healthy() {
        let status = cluster(3);

        let health = ClusterHealth::of(&status);

        assert_eq!((health.ready_count(), health.leader), (3, Some(1)));
        assert_eq!(margin(&status), (3, 3, 1));
        assert_eq!(health.floor_alert, None);
        assert_eq!(health.master_key_mismatch, None);
        assert_eq!(health.versions, BTreeSet::from(["0.1.0"]));
        assert!(!health.leases_differ);
    }

    #[test]
    fn what_waits_for_the_newest_rules_is_named_until_they_are_in_force() {
        let finding_at = |rules| {
            let mut status = cluster(3);
            (1..=3).for_each(|id| report(&mut status, id).rules = rules);
            ClusterHealth::of(&status).pending_rules_finding()
        };

        let pending = finding_at(7).unwrap();
        assert_eq!(pending.level, Level::Notice);
        assert_eq!(pending.what, "rules version 8 is not in force yet");
        assert!(pending.why.contains("source") && pending.why.contains("backups"));
        assert!(finding_at(consigner_rules::RULES_VERSION).is_none());
    }

    #[test]
    fn threshold_keys_count_holders_with_shares() {
        let judge = |change: fn(&mut ClusterStatus)| {
            let mut status = cluster(5);
            for id in 1..=5 {
                let node = report(&mut status, id);
                node.voters = vec![1, 2, 3, 4, 5];
                node.description.holder = Some(HolderStatus {
                    keys: 4,
                    open: 4,
                    holders: 5,
                    ..HolderStatus::default()
                });
            }
            change(&mut status);

            let health = ClusterHealth::of(&status);
            let findings = health
                .holder_findings()
                .iter()
                .map(|finding| format!(", {:?}: {}", finding.level, finding.what));
            format!(
                "{}{} ready, {} spare{}",
                if health.lacks_shares() {
                    "silent, "
                } else {
                    ""
                },
                health.ready_count(),
                health.spare(),
                findings.into_iter().collect::<String>()
            )
        };
        fn holder(status: &mut ClusterStatus, id: usize) -> &mut HolderStatus {
            report(status, id).description.holder.as_mut().unwrap()
        }

        assert_eq!(judge(|_| ()), "5 ready, 1 spare");
        assert_eq!(
            judge(|status| holder(status, 5).dealings = 7),
            "5 ready, 0 spare, Warning: node5 lacks shares"
        );
        assert_eq!(
            judge(|status| {
                holder(status, 2).open = 0;
                report(status, 2).description.keys_open = 0;
            }),
            "5 ready, 0 spare, Warning: node2 lacks shares"
        );
        assert_eq!(
            judge(|status| {
                let description = &mut report(status, 5).description;
                (description.holder, description.keys_open) = (None, 0);
            }),
            "4 ready, 0 spare"
        );
        assert_eq!(
            judge(|status| (4..=5).for_each(|id| cut_off(status, id))),
            "silent, 3 ready, 0 spare, Critical: too few holders can sign"
        );
        assert_eq!(
            judge(|status| {
                (4..=5).for_each(|id| cut_off(status, id));
                for id in 1..=3 {
                    report(status, id).keys += 1;
                }
                report(status, 1).description.keys_open += 1;
                assert!(ClusterHealth::of(status).signs_nothing(KeyKind::Shared));
            }),
            "3 ready, 0 spare, Critical: too few holders can sign"
        );
        assert_eq!(
            judge(|status| {
                cut_off(status, 5);
                holder(status, 4).refused = 4;
            }),
            "silent, 4 ready, 0 spare, Critical: too few holders can sign, Critical: node4 refuses attestations"
        );
        assert_eq!(
            judge(|status| {
                cut_off(status, 5);
                holder(status, 4).waits_to_rejoin = true;
                report(status, 4).agrees_to_nothing = Some("it waits".to_owned());
            }),
            "silent, 4 ready, 0 spare, Critical: too few holders can sign"
        );
        assert_eq!(
            judge(|status| for id in 1..=2 {
                holder(status, id).open = 3;
                holder(status, id).awaited = 1;
            }),
            "5 ready, 0 spare, Critical: an import is unfinished"
        );
        assert_eq!(
            judge(|status| holder(status, 2).refused = 1),
            "5 ready, 0 spare, Warning: node2 refuses attestations"
        );
        assert_eq!(
            judge(|status| holder(status, 2).open = 5),
            "5 ready, 1 spare"
        );
        assert_eq!(
            judge(|status| for id in 1..=5 {
                report(status, id).keys = 0;
                holder(status, id).keys = 0;
            }),
            "5 ready, 1 spare, Warning: keys that the log lacks can sign here"
        );
        assert_eq!(
            judge(|status| holder(status, 1).wrong_holders = vec![3]),
            "5 ready, 0 spare, Critical: node3 answers with wrong partial signatures"
        );
    }

    #[test]
    fn learners_do_not_count_towards_the_quorum() {
        let mut status = cluster(5);
        assert_eq!(margin(&status), (3, 3, 1));

        cut_off(&mut status, 2);
        cut_off(&mut status, 3);
        assert_eq!(margin(&status), (1, 1, 0));
    }

    #[test]
    fn a_voter_that_cannot_acknowledge_is_reachable_but_not_available() {
        let mut status = cluster(3);

        report(&mut status, 2).agrees_to_nothing = Some("its disk is full".to_owned());
        assert_eq!(margin(&status), (3, 2, 0));

        // A node that has lost its data knows no voters.
        report(&mut status, 3).voters.clear();
        assert_eq!(margin(&status), (3, 1, 0));
    }

    #[test]
    fn a_voter_that_does_not_keep_up_with_a_leader_is_no_spare() {
        let mut status = cluster(3);
        let lose_contact = |node: &mut NodeStatus| {
            node.ready = false;
            node.description.is_in_contact = Some(false);
        };

        lose_contact(report(&mut status, 3));
        assert_eq!(margin(&status), (3, 2, 0));

        // During an election.
        lose_contact(report(&mut status, 1));
        lose_contact(report(&mut status, 2));
        assert_eq!(margin(&status), (3, 3, 1));
    }

    #[test]
    fn a_leader_counts_only_while_some_member_serves() {
        let mut status = cluster(3);
        cut_off(&mut status, 2);
        cut_off(&mut status, 3);
        report(&mut status, 1).ready = false;

        assert_eq!(status.leader(), Some(1));
        assert_eq!(ClusterHealth::of(&status).leader, None);
    }

    #[test]
    fn each_member_that_does_not_sign_has_a_reason() {
        let mut status = cluster(6);
        cut_off(&mut status, 2);
        report(&mut status, 3).not_ready = Some("no leader".to_owned());
        report(&mut status, 3).description.not_ready = Some("stopping".to_owned());
        report(&mut status, 4).description.not_ready = Some("stopping".to_owned());
        report(&mut status, 5).description.keys_open = 0;
        report(&mut status, 6).ready = false;

        let health = ClusterHealth::of(&status);

        assert_eq!(
            health
                .members
                .iter()
                .map(|member| member.readiness)
                .collect::<Vec<_>>(),
            [
                Readiness::Ready,
                Readiness::Unreachable("refused"),
                Readiness::NotReady("no leader"),
                Readiness::NotReady("stopping"),
                Readiness::NotReady("none of its keys is open"),
                Readiness::NotReady("no reason given"),
            ]
        );
    }

    #[test]
    fn lag_is_measured_from_the_highest_commit_index() {
        let mut status = cluster(4);
        report(&mut status, 2).applied_index = Some(1_000);
        report(&mut status, 3).applied_index = Some(999);
        report(&mut status, 3).commit_index = Some(999);
        cut_off(&mut status, 4);

        let members = ClusterHealth::of(&status).members;

        assert_eq!(
            members.iter().map(|member| member.lag).collect::<Vec<_>>(),
            [Some(0), Some(1_000), Some(1_001), None]
        );
        assert_eq!(
            members
                .iter()
                .map(MemberHealth::excessive_lag)
                .collect::<Vec<_>>(),
            [None, None, Some(1_001), None]
        );
    }

    #[test]
    fn agreement_at_a_later_index_does_not_hide_a_divergence() {
        let mut status = cluster(4);
        report(&mut status, 1).applied_index = Some(5);
        report(&mut status, 2).applied_index = Some(5);
        assert_eq!(
            ClusterHealth::of(&status).state,
            StateComparison::Equal {
                index: 2_000,
                members: 2
            }
        );

        report(&mut status, 2).digest = "b".to_owned();
        assert_eq!(
            ClusterHealth::of(&status).state,
            StateComparison::Diverged {
                index: 5,
                digests: [(1, "a"), (2, "b")].into()
            }
        );
    }
}
