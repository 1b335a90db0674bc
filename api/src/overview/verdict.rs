//! Answers "is everything signing?", and if not, why and what to do.

use super::record::{BELOW_FLOOR, DOUBLE_BLOCK, DOUBLE_VOTE, HELD, SOURCE_BELOW_FLOOR};
use consigner_status::NodeStatus;
use consigner_wire::client_paths;
use consigner_wire::cluster_health::{
    ClusterHealth, MemberHealth, Readiness, StateComparison, failed_sealers,
};
use consigner_wire::hold_health::group_problem;
use consigner_wire::words::{count, format_relative, number, singular_or_plural};
use consigner_wire::{Finding, Level, Minute, OverallHealth, Overview, Refusal};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How many minutes without a signature indicate a problem. One validator attests once per epoch,
/// so its attestations may be nearly two epochs apart. The attestations of many validators spread
/// over all slots, so the limit for them is shorter.
const QUIET_MINUTES: usize = 14;
const QUIET_MINUTES_OF_MANY: usize = 4;
const MANY_VALIDATORS: u64 = 32;

/// Requests without a signature are reported for this many minutes.
const RECENT_MINUTES: usize = 5;

/// Fewer refusals or failures than this are a warning only if nothing is signed.
const UNSIGNED_WARNING_MIN: u64 = 10;

/// How long the first start of a restored node may take before it counts as an outage.
const FIRST_START_MS: u64 = 10_000;

const CHECK_CLIENTS: &str = "Check the validator clients and their balancer. `consigner keys list --idle` lists the \
     affected keys.";
const CHECK_SEALER: &str =
    "The nodes keep retrying. If this lasts, check `keys.sealer` and the key service behind it.";

fn finding(
    level: Level,
    problem: impl Into<String>,
    cause: impl Into<String>,
    advice: &str,
) -> Finding {
    Finding {
        level,
        what: problem.into(),
        why: cause.into(),
        cure: advice.to_owned(),
    }
}

/// The verdict, and the findings behind it.
pub(super) fn judge(
    health: &ClusterHealth<'_>,
    overview: &Overview,
) -> (OverallHealth, Vec<Finding>) {
    let facts = Facts { health, overview };
    let outage = facts.outage_finding();
    // Nodes stay ready when other holders lack their shares.
    let is_outage = outage.is_some() || health.lacks_shares();

    let mut findings = match outage {
        Some(outage) => vec![outage],
        None => [
            health.holder_findings().to_vec(),
            facts.member_findings(),
            facts.validator_findings(),
            facts.request_findings(),
        ]
        .concat(),
    };
    findings.extend(facts.maintenance_findings());
    findings.extend(facts.whole_keys_finding());
    findings.extend(health.beacon_findings());
    findings.extend(client_paths::finding(&health.clients));
    let activities: Vec<_> = health
        .reports()
        .filter_map(|node| node.activity.as_deref())
        .collect();
    findings.extend(super::payloads::finding(&activities));
    findings.extend(health.pending_rules_finding());
    let other_signer = health.other_signer_finding();
    let has_rival = other_signer
        .as_ref()
        .is_some_and(|finding| finding.level == Level::Critical);
    let place = if has_rival { 0 } else { findings.len() };
    findings.splice(place..place, other_signer);
    findings.sort_by_key(|finding| Reverse(finding.level));

    let validators = &overview.validators;
    let is_signing = overview.total(QUIET_MINUTES).signed > 0 || validators.attesting > 0;
    let is_signing = is_signing && facts.quiet_minutes().is_none();

    let hold_of_all = facts.hold_of_all();
    let (level, headline) = match findings.first() {
        Some(worst) if has_rival => (worst.level, format!("Risk of slashing: {}", worst.what)),
        Some(worst) if is_outage => (worst.level, format!("Not signing: {}", worst.what)),
        Some(worst) if let Some(headline) = hold_of_all => (worst.level, headline),
        Some(worst) if facts.does_floor_hold_all() => {
            (worst.level, format!("Waiting: {}", facts.floor_problem()))
        }
        Some(worst) if validators.total == 0 && worst.level == Level::Notice => (
            Level::Notice,
            "Nothing to sign: the cluster holds no keys".to_owned(),
        ),
        Some(worst) if !is_signing => (worst.level, format!("Ready to sign, but {}", worst.what)),
        Some(worst) if worst.level == Level::Critical => {
            (worst.level, format!("Signing in part: {}", worst.what))
        }
        Some(worst) if worst.level == Level::Warning => {
            (worst.level, format!("Signing, but {}", worst.what))
        }
        Some(worst) if validators.attesting == 0 => {
            (Level::Notice, format!("Signing, but {}", worst.what))
        }
        // A node's counts are missing while it is down, and for the time before it started. It is
        // then unknown whether anything was signed.
        _ if facts.minutes_without_signature(|_| true).is_some() => (
            Level::Notice,
            "Ready to sign, but no signature was counted lately".to_owned(),
        ),
        Some(_) if validators.unused > 0 => (
            Level::Ok,
            format!(
                "Signing for {} of {}",
                number(validators.attesting),
                count(validators.total, "validator")
            ),
        ),
        Some(_) | None => (Level::Ok, "Everything is signing".to_owned()),
    };

    (
        OverallHealth {
            level,
            headline,
            summary: facts.summary(),
        },
        findings,
    )
}

struct Facts<'a> {
    health: &'a ClusterHealth<'a>,
    overview: &'a Overview,
}

impl Facts<'_> {
    /// How many minutes have passed without a signature although validators attested recently;
    /// `None` if that is still normal. Only minutes with complete counts are considered.
    fn quiet_minutes(&self) -> Option<usize> {
        self.minutes_without_signature(|minute| minute.complete)
    }

    fn minutes_without_signature(&self, is_usable: fn(&Minute) -> bool) -> Option<usize> {
        let attesting = self.overview.validators.attesting;
        let minutes = self.overview.minutes.iter().rev();
        let quiet = minutes
            .take_while(|minute| is_usable(minute) && minute.counts.signed == 0)
            .count();

        // Leave out the current minute, which may have only just begun.
        let whole_minutes = quiet.saturating_sub(1);
        let limit = if attesting >= MANY_VALIDATORS {
            QUIET_MINUTES_OF_MANY
        } else {
            QUIET_MINUTES
        };
        (attesting > 0 && whole_minutes >= limit).then_some(whole_minutes)
    }

    /// Whether every validator waits for a floor that ends by itself.
    fn does_floor_hold_all(&self) -> bool {
        let total = self.overview.validators.total;
        self.health
            .floor
            .is_some_and(|floor| floor.until.is_some() && floor.waiting_keys >= total)
    }

    /// The headline, if doppelganger protection holds every validator.
    fn hold_of_all(&self) -> Option<String> {
        let holds = self.health.holds?;
        let worst = holds.groups.first()?;
        let state = if holds.needs_operator() {
            "Not signing"
        } else {
            "Waiting"
        };
        (holds.held() >= self.overview.validators.total)
            .then(|| format!("{state}: {}", group_problem(worst)))
    }

    fn floor_problem(&self) -> String {
        let waiting = self.health.floor.and_then(|floor| {
            let until = floor.until.as_ref()?;
            let validators = count(floor.waiting_keys, "validator");
            Some(format!("a floor holds back {validators} until {until}"))
        });
        waiting.unwrap_or_else(|| "a floor keeps validators from attesting".to_owned())
    }

    fn floor_finding(&self) -> Option<Finding> {
        let problem = self.floor_problem();
        match (self.health.floor, self.health.floor_alert) {
            (None, None) => None,
            (Some(floor), None) => Some(finding(Level::Warning, problem, &floor.why, &floor.cure)),
            (Some(floor), Some(_)) if floor.until.is_none() => {
                Some(finding(Level::Critical, problem, &floor.why, &floor.cure))
            }
            // An alert without a floor that needs the operator. The two may come from different
            // members, of which one lags.
            (_, Some(alert)) => {
                let advice = "Check the beacon nodes and the clocks, then correct the floor with `consigner cluster resume`.";
                Some(finding(Level::Critical, problem, alert, advice))
            }
        }
    }

    fn summary(&self) -> String {
        let members = self.health.members.len() as u64;
        let ready = self.health.ready_count() as u64;
        if members == 1 {
            return format!(
                "The only node {}.",
                singular_or_plural(ready, "serves", "does not serve")
            );
        }

        let verb = singular_or_plural(ready, "serves", "serve");
        let serving = format!("{ready} of {} {verb}", count(members, "node"));
        let Some(leader) = self.health.leader else {
            return format!("{serving}.");
        };

        let quorum = self.health.quorum;
        let lacks_holders = self
            .health
            .holders
            .as_ref()
            .is_some_and(|holder| holder.available < holder.needed);
        let margin = match self.health.spare() {
            0 if lacks_holders => "Too few holders can sign".to_owned(),
            0 if quorum.voters == 1 => "It is the only voter".to_owned(),
            0 => "One more failure stops all signing".to_owned(),
            spare => format!("The cluster can lose {}", count(spare as u64, "node")),
        };
        let summary = format!(
            "{serving}, and {} leads. {margin}.",
            self.overview.name_of(leader)
        );
        match &self.health.holders {
            Some(holders) => format!("{summary} {}", holders.describe()),
            None => summary,
        }
    }

    /// Why no member signs, if none does.
    fn outage_finding(&self) -> Option<Finding> {
        if self.health.ready_count() > 0 {
            return None;
        }

        let quorum = self.health.quorum;
        let own_name = self.overview.name_of(self.health.node);
        if quorum.voters == 0 {
            let cause = format!("{own_name} is new, or has lost its data");
            let advice = "If your cluster exists, bring this host in with `consigner init node` and \
                 `consigner apply`, or with `consigner cluster add`. Only if no cluster exists yet, \
                 form one with `consigner apply`, or by running `consigner cluster init` once.";
            return Some(finding(
                Level::Critical,
                "this node is in no cluster",
                cause,
                advice,
            ));
        }

        if let Some(starting) = self.first_start_finding() {
            return Some(starting);
        }

        let mut unreachable = Vec::new();
        let mut reasons = BTreeSet::new();
        for member in &self.health.members {
            match member.readiness {
                Readiness::Ready => {}
                Readiness::NotReady(reason) => {
                    reasons.insert(reason);
                }
                Readiness::Unreachable(_) => unreachable.push(self.overview.name_of(member.id)),
            }
        }

        // A node that has not applied its membership yet asks nobody, and cannot judge the quorum.
        if !quorum.is_confirmed && quorum.reachable < quorum.needed() && !unreachable.is_empty() {
            let cause = format!(
                "{own_name} reaches {} of {} and needs {}. No answer from {}",
                quorum.reachable,
                count(quorum.voters as u64, "voter"),
                quorum.needed(),
                unreachable.join(", ")
            );
            let advice = "Start the missing nodes, or repair the network to their peer ports. If only this node is cut \
                        off, the others still sign: ask one of them. Never start a node from a copy of its disk. If \
                        their disks are lost, restore the cluster (docs/runbooks/restore.md).";
            return Some(finding(Level::Critical, "no quorum", cause, advice));
        }

        let (problem, advice) = if quorum.is_confirmed
            && self.health.reports().all(has_keyholder_error)
        {
            (
                "no keyholder is working",
                "Check each keyholder's process, memory and disk.",
            )
        } else if let Some(worst) = self
            .health
            .holder_findings()
            .first()
            .filter(|finding| quorum.is_confirmed && finding.level == Level::Critical)
        {
            (worst.what.as_str(), worst.cure.as_str())
        } else if quorum.is_confirmed && self.overview.keys.level >= Level::Warning {
            ("keys are waiting for a sealer", CHECK_SEALER)
        } else {
            let advice = "An election or a restart takes only seconds. If this lasts, read the nodes' logs \
                        and run `consigner doctor`.";
            ("no node is ready", advice)
        };
        let cause = reasons.into_iter().collect::<Vec<_>>().join("; ");
        Some(finding(Level::Critical, problem, cause, advice))
    }

    /// A restore leaves a single node, which needs a moment to open its keys and elect itself.
    fn first_start_finding(&self) -> Option<Finding> {
        let [member] = &self.health.members[..] else {
            return None;
        };

        let node = member.report?;
        let activity = node.activity.as_ref()?;
        let uptime_ms = activity.now_ms.checked_sub(activity.since_ms)?;
        let time = node.description.time.as_ref()?;
        if node.boot_counter != 1 || uptime_ms >= FIRST_START_MS || time.awaits_resume {
            return None;
        }

        Some(finding(
            Level::Warning,
            format!("{} is starting", node.member.name),
            member.readiness.reason()?,
            "This takes a few seconds. `consigner cluster status --wait 2min` waits for it.",
        ))
    }

    fn member_finding(&self, member: &MemberHealth<'_>) -> Option<Finding> {
        let id = member.id;
        let name = self.overview.name_of(id);

        Some(match member.readiness {
            Readiness::Unreachable(error) => {
                let advice = format!(
                    "Start it, or repair the network to it. If its disk is lost, run `consigner init node \
                     HOST --replaces {id}` and `consigner apply`; on Kubernetes, follow \
                     docs/runbooks/members.md."
                );
                finding(
                    Level::Warning,
                    format!("{name} does not answer"),
                    error,
                    &advice,
                )
            }
            Readiness::NotReady(reason) => {
                let advice = "The other nodes sign meanwhile. If this lasts, read its log and run `consigner doctor`.";
                finding(
                    Level::Warning,
                    format!("{name} is not ready"),
                    reason,
                    advice,
                )
            }
            Readiness::Ready => {
                let cause = format!(
                    "It has {} entries to apply",
                    number(member.excessive_lag()?)
                );
                let advice =
                    "If the lag does not shrink, check its disk and its link to the leader.";
                finding(Level::Warning, format!("{name} lags behind"), cause, advice)
            }
        })
    }

    /// The keys from before `consigner init update --threshold`.
    fn whole_keys_finding(&self) -> Option<Finding> {
        let whole_on = |node: &NodeStatus| {
            let holder = node.description.holder.as_ref()?;
            Some(node.keys.saturating_sub(holder.keys))
        };
        let whole = self.health.reports().filter_map(whole_on).min()?;

        let verb = singular_or_plural(whole, "is", "are");
        let problem = format!("{} {verb} still whole", count(whole, "key"));
        let cause = "Root on any one host can steal a key that is not split";
        let advice = "Run `consigner keys repair --split` with their keystores.";
        (whole > 0).then(|| finding(Level::Warning, problem, cause, advice))
    }

    fn member_findings(&self) -> Vec<Finding> {
        let members = self.health.members.iter();
        let mut findings: Vec<Finding> = members
            .filter_map(|member| self.member_finding(member))
            .collect();

        // A node whose closed keys make it not ready has a finding already.
        let keys = &self.overview.keys;
        let is_unreported = |node: &NodeStatus| {
            node.description.not_ready.is_none()
                && (node.description.keys_waiting > 0 || failed_sealers(node).next().is_some())
        };
        if self.health.reports().any(is_unreported) {
            findings.push(finding(
                keys.level,
                keys.summary.to_lowercase(),
                keys.details.join("; "),
                CHECK_SEALER,
            ));
        }

        findings
    }

    fn validator_findings(&self) -> Vec<Finding> {
        let validators = &self.overview.validators;
        let out_of_total = |part: u64| {
            format!(
                "{} of {}",
                number(part),
                count(validators.total, "validator")
            )
        };

        let mut findings = Vec::new();
        let has_strays = self
            .health
            .holders
            .as_ref()
            .is_some_and(|holder| holder.has_strays);
        if validators.total == 0 && !has_strays {
            let advice = "Import keys with `consigner keys import`, or create new ones with `consigner \
                 keys generate`.";
            findings.push(finding(
                Level::Notice,
                "the cluster holds no keys",
                "The cluster is ready for keys to be imported",
                advice,
            ));
        }

        findings.extend(self.health.hold_findings());
        // The clients are not at fault, and the end of a floor is not when the keys start.
        if self.hold_of_all().is_some() {
            findings.extend(
                self.floor_finding()
                    .filter(|floor| floor.level == Level::Critical),
            );
            return findings;
        }
        findings.extend(self.floor_finding());

        if let Some(minutes) = self.quiet_minutes() {
            let problem = format!("nothing was signed for {minutes} minutes");
            findings.push(finding(
                Level::Critical,
                problem,
                "Validators were attesting until then",
                CHECK_CLIENTS,
            ));
        }

        if validators.stopped > 0 {
            let level = if validators.attesting == 0 {
                Level::Critical
            } else {
                Level::Warning
            };
            let cause = format!(
                "No attestation for more than {}",
                count(validators.idle_epochs, "epoch")
            );
            findings.push(finding(
                level,
                format!("{} stopped attesting", out_of_total(validators.stopped)),
                cause,
                CHECK_CLIENTS,
            ));
        }

        if validators.ahead > 0 {
            let problem = format!("{} cannot attest", out_of_total(validators.ahead));
            let cause = "Their slashing protection records lie in the future, and forbid every \
                 attestation until that epoch";
            let advice =
                "Check the clocks of nodes and clients, and `consigner history watermark show`.";
            findings.push(finding(Level::Warning, problem, cause, advice));
        }

        if validators.unused > 0 && !self.does_floor_hold_all() {
            let problem = match validators.unused {
                all if all == validators.total => "no validator has attested yet".to_owned(),
                some => format!(
                    "{} {} not attested yet",
                    out_of_total(some),
                    singular_or_plural(some, "has", "have")
                ),
            };
            let cause = "That is normal just after an import, and before activation";
            findings.push(finding(Level::Notice, problem, cause, CHECK_CLIENTS));
        }

        findings
    }

    fn request_findings(&self) -> Vec<Finding> {
        let recent = self.overview.total(RECENT_MINUTES);
        let mut findings = Vec::new();

        if recent.failed > 0 {
            let problem = format!("{} failed", count(recent.failed, "request"));
            let cause = self.unsigned_cause(recent.signed, |refusal| refusal.failed);
            let advice = "Clients may retry. If the failures continue, look for `a duty is not answered` \
                 in the nodes' logs.";
            findings.push(finding(
                unsigned_level(recent.failed, recent.signed),
                problem,
                cause,
                advice,
            ));
        }

        // With two validator clients, the slower one's requests are refused all day.
        let refused = recent.refused.saturating_sub(recent.rivals);
        if refused > 0 {
            let verb = singular_or_plural(refused, "was refused", "were refused");
            let problem = format!("{} {verb}", count(refused, "request"));
            let is_rival = |refusal: &Refusal| {
                recent.rivals > 0 && [DOUBLE_BLOCK, DOUBLE_VOTE].contains(&&*refusal.cause)
            };
            let is_counted = |refusal: &Refusal| !refusal.failed && !is_rival(refusal);
            let cause = self.unsigned_cause(recent.signed, is_counted);
            let mut refusals = self.overview.refusals.iter();
            let last = refusals.find(|refusal| is_counted(refusal));
            let advice = match last.map(|refusal| &*refusal.cause) {
                Some(BELOW_FLOOR | SOURCE_BELOW_FLOOR) => {
                    "A floor is the cluster's own precaution, and no sign of a fault in a client."
                }
                Some(HELD) => {
                    "A hold is the cluster's own precaution. The finding on held keys says why it began."
                }
                Some(_) | None => {
                    "See the last refusals, and check the client that they name, its beacon node and its clock."
                }
            };
            findings.push(finding(
                unsigned_level(refused, recent.signed),
                problem,
                cause,
                advice,
            ));
        }

        findings
    }

    /// Gives the number of signatures for comparison, and the cause of the newest matching refusal.
    fn unsigned_cause(&self, signed: u64, matches: impl Fn(&Refusal) -> bool) -> String {
        let caveat = if self.overview.missing.is_empty() {
            ""
        } else {
            " (not counting what a node did before it stopped)"
        };
        let comparison = format!(
            "That was in the last {RECENT_MINUTES} minutes, during which the cluster made {}{caveat}",
            count(signed, "signature")
        );

        match self
            .overview
            .refusals
            .iter()
            .find(|refusal| matches(refusal))
        {
            Some(last) => format!(
                "{comparison}. The most recent cause: {}",
                last.cause.to_lowercase()
            ),
            None => comparison,
        }
    }

    /// Findings that do not stop signing yet.
    fn maintenance_findings(&self) -> Vec<Finding> {
        let Overview {
            certificates,
            archive,
            time_ms,
            ..
        } = self.overview;

        let mut findings = Vec::new();
        if let Some(soonest) = certificates
            .first()
            .filter(|soonest| soonest.level != Level::Ok)
        {
            let verb = if soonest.not_after_ms > *time_ms {
                "ends"
            } else {
                "ended"
            };
            let problem = format!(
                "a certificate {verb} {}",
                format_relative(soonest.not_after_ms, *time_ms)
            );
            let advice = "Renew it, as `consigner init renew` and `consigner apply` do. Nodes read new \
                 files without a restart.";
            findings.push(finding(
                soonest.level,
                problem,
                format!("{}: {}", soonest.owner, soonest.what),
                advice,
            ));
        }

        if archive.level != Level::Ok {
            let advice = "Signing does not wait for the archive, but its rows fill the nodes' disks. Run \
                 `consigner archive status`.";
            findings.push(finding(
                archive.level,
                "the archive needs attention",
                archive.details.join(" "),
                advice,
            ));
        }

        let all_answer = self
            .health
            .members
            .iter()
            .all(|member| member.report.is_some());
        for node in self.health.reports() {
            let name = &node.member.name;
            if node
                .activity
                .as_ref()
                .is_some_and(|activity| activity.is_disk_filling)
            {
                let cause = format!(
                    "{} % of the disk is used",
                    node.description.disk_used_percent.unwrap_or(100)
                );
                let advice = "Free some disk space: the node stops signing when usage reaches \
                     `disk.stop-percent`.";
                findings.push(finding(
                    Level::Warning,
                    format!("the disk of {name} is filling up"),
                    cause,
                    advice,
                ));
            }

            // While a member is down, every node warns about its link to that member, so show
            // warnings only if all members respond.
            if all_answer && !node.description.warnings.is_empty() {
                let cause = node.description.warnings.join("; ");
                findings.push(finding(
                    Level::Notice,
                    format!("{name} reports warnings"),
                    cause,
                    "Run `consigner doctor`.",
                ));
            }
        }

        if let StateComparison::Diverged { index, .. } = self.health.state {
            findings.push(finding(
                Level::Warning,
                "the nodes' states differ",
                format!("Their digests differ at log index {index}"),
                "Run `consigner doctor`, stop the node that differs from the majority, and report it.",
            ));
        }

        if let Some(cause) = &self.health.master_key_mismatch {
            findings.push(finding(
                Level::Notice,
                "the master keys differ",
                cause,
                "Give all nodes the same `keys.sealer`.",
            ));
        }

        findings
    }
}

/// Requests without a signature are a warning if nothing was signed, or if they are more than a
/// few and exceed 1 % of the signatures.
fn unsigned_level(unsigned: u64, signed: u64) -> Level {
    if signed == 0 || (unsigned >= UNSIGNED_WARNING_MIN && unsigned.saturating_mul(100) > signed) {
        Level::Warning
    } else {
        Level::Notice
    }
}

fn has_keyholder_error(node: &NodeStatus) -> bool {
    let sealing = node.description.sealing.as_ref();
    sealing.is_some_and(|sealing| sealing.keyholder_error.is_some())
}
