//! Judges the holders of threshold keys from the members' reports. These findings inform the
//! operator; no order relies on them.

use crate::{Finding, Level};
use consigner_rules::clock::SlotClock;
use consigner_rules::threshold::{HOLDERS, threshold};
use consigner_status::{HolderStatus, NodeStatus};

pub const REPAIR: &str = "Run `consigner apply`. If it does not manage these hosts, run `consigner keys repair` with the keystores.";

/// A client that asks for all its keys in one loop gives up at the first failure.
pub const CLIENTS_STOP: &str = "Some validator clients, such as Lodestar and Grandine, stop all their votes until every such key \
     is repaired or deleted; restart them afterwards";

pub const STRAYS: &str = "keys that the log lacks can sign here";

const WHY_REFUSED: &str = "Its own floors, records or clock forbid what the cluster allows. If no holder is to spare, \
     that can also keep held keys from starting";

/// The way out for a holder that refuses votes.
pub const CORRECT_FLOORS: &str = "Check the hosts' clocks. While all hosts run, repeat `consigner cluster resume`: with \
     `--beacon-url` if the chain has stalled, or with `--at-epoch now` if clocks were ahead.";

/// How many holders can sign, and what is wrong with the others.
#[derive(Debug)]
pub struct HolderHealth {
    /// The names of the members that answer and sign for every key.
    pub signers: Vec<String>,
    /// How many of them count.
    pub available: usize,
    /// The threshold.
    pub needed: usize,
    /// Among how many holders the keys are split.
    pub holders: usize,
    /// Whether several holders have shares of keys that the log lacks.
    pub has_strays: bool,
    /// The members whose shares are from other imports than those of most holders.
    pub outdated: Vec<u64>,
    /// How many keys can sign, and of how many, if that is only some of them.
    signing_keys: Option<(u64, u64)>,
    /// The worst comes first.
    pub findings: Vec<Finding>,
}

impl HolderHealth {
    /// `None` unless a member is a holder and there are threshold keys.
    pub(crate) fn of(
        reports: &[&NodeStatus],
        voters: usize,
        clock: Option<SlotClock>,
    ) -> Option<Self> {
        let statuses = || {
            reports
                .iter()
                .filter_map(|node| node.description.holder.as_ref())
        };
        statuses().find(|holder| holder.keys > 0 || holder.awaited > 0 || holder.open > 0)?;

        // Shares from other imports than those of most holders combine with nothing. A holder that
        // has missed a deletion cannot be compared.
        let comparable = || statuses().filter(|holder| holder.open == holder.keys);
        let usual = comparable().max_by_key(|one| {
            comparable()
                .filter(|holder| holder.dealings == one.dealings)
                .count()
        });
        let is_outdated = |holder: &HolderStatus| {
            holder.open == holder.keys
                && usual.is_some_and(|usual| usual.dealings != holder.dealings)
        };

        let dealt_among = statuses()
            .filter(|holder| holder.holders > 0 && !is_outdated(holder))
            .map(|holder| holder.holders)
            .max();
        let holders = dealt_among.unwrap_or(voters).max(*HOLDERS.start());
        let needed = threshold(holders);
        let is_wrong =
            |node: &NodeStatus| statuses().any(|holder| holder.wrong_holders.contains(&node.id));
        let key_reports: Vec<_> = reports.iter().map(|node| node.key_report()).collect();
        // While the keys are held, no vote reaches a holder whose clock would refuse it.
        let refuses_votes = |node: &NodeStatus, holder: &HolderStatus| {
            holder.refused > 0
                || clock.is_some_and(|clock| node.key_report().lags(&key_reports, clock))
        };
        let is_working = |node: &NodeStatus, holder: &HolderStatus| {
            !refuses_votes(node, holder)
                && !is_outdated(holder)
                && node.agrees_to_nothing.is_none()
                && !is_wrong(node)
        };
        let can_sign = |node: &NodeStatus, holder: &HolderStatus| {
            holder.open >= holder.keys && is_working(node, holder)
        };
        let signers: Vec<_> = names(reports, can_sign)
            .into_iter()
            .map(str::to_owned)
            .collect();
        let available = signers.len().min(holders);
        let working = reports.iter().filter_map(|node| {
            node.description
                .holder
                .as_ref()
                .filter(|holder| is_working(node, holder))
        });
        let signing_keys = count_signing_keys(working.collect(), needed);
        let silent_keys = describe_silent_keys(signing_keys);

        let outdated = reports
            .iter()
            .filter(|node| node.description.holder.as_ref().is_some_and(is_outdated))
            .map(|node| node.id)
            .collect();

        let mut findings = Vec::new();
        let mut report = |level, what: String, why: String, cure: &str| {
            findings.push(Finding {
                level,
                what,
                why,
                cure: cure.to_owned(),
            });
        };
        let level = if available < needed {
            Level::Critical
        } else {
            Level::Warning
        };

        for name in names(reports, |node, _| is_wrong(node)) {
            report(
                Level::Critical,
                format!("{name} answers with wrong partial signatures"),
                "Its host is faulty or was broken into. No wrong signature reaches a client"
                    .to_owned(),
                "Reinstall that host, and replace its node (docs/runbooks/members.md#replace-a-host).",
            );
        }

        let waiting = names(reports, |_, holder| holder.awaited > 0);
        if !waiting.is_empty() {
            report(
                level,
                "an import is unfinished".to_owned(),
                format!(
                    "It has stopped keys on {}, and has not brought their new shares{silent_keys}",
                    waiting.join(", ")
                ),
                "Unless the command is still running, repeat it. `consigner keys repair` is enough \
                 for the keys that the cluster had before.",
            );
        } else if available < needed {
            report(
                level,
                "too few holders can sign".to_owned(),
                format!("{available} sign for every key, and {needed} are needed{silent_keys}"),
                "Bring back the missing nodes and keyholders. If their shares are lost, run \
                 `consigner apply` or `consigner keys repair` with the keystores.",
            );
        }

        let lacks_shares = |node: &NodeStatus, holder: &HolderStatus| {
            (holder.open + holder.awaited < holder.keys || is_outdated(holder))
                && node.description.not_ready.is_none()
        };
        for name in names(reports, lacks_shares) {
            let why =
                "It is new, has lost its shares, or has only those of an earlier import".to_owned();
            report(Level::Warning, format!("{name} lacks shares"), why, REPAIR);
        }

        for name in names(reports, refuses_votes) {
            let why = WHY_REFUSED.to_owned();
            report(
                level,
                format!("{name} refuses attestations"),
                why,
                CORRECT_FLOORS,
            );
        }

        // A deletion may miss the spare holders, so extra shares on that many are normal.
        let with_strays = names(reports, |_, holder| holder.open > holder.keys);
        let has_strays = with_strays.len() > holders - needed;
        if has_strays {
            report(
                Level::Warning,
                STRAYS.to_owned(),
                format!("{} have their shares", with_strays.join(", ")),
                "Unless an import is still running, `consigner keys list` names them. Let none of \
                 them sign elsewhere before `consigner keys delete`.",
            );
        }

        Some(Self {
            signers,
            available,
            needed,
            holders,
            has_strays,
            outdated,
            signing_keys,
            findings,
        })
    }

    /// Says how the keys are split, and who can sign.
    #[must_use]
    pub fn describe(&self) -> String {
        let signers = if let Some((signing, keys)) = self.signing_keys {
            format!("enough holders for {signing} of {keys} keys")
        } else if self.signers.is_empty() {
            "none".to_owned()
        } else {
            self.signers.join(", ")
        };
        format!(
            "Keys are split, and {} of {} holders must sign. Able to sign: {signers}.",
            self.needed, self.holders
        )
    }

    /// How many more holders may fail.
    #[must_use]
    pub const fn spare(&self) -> usize {
        self.available.saturating_sub(self.needed)
    }
}

/// See [`HolderHealth::signing_keys`]. An import takes the keys in the same order at all holders.
fn count_signing_keys(mut holders: Vec<&HolderStatus>, needed: usize) -> Option<(u64, u64)> {
    holders.sort_by_key(|holder| holder.open);
    let weakest = holders.into_iter().nth_back(needed - 1)?;
    (1..weakest.keys)
        .contains(&weakest.open)
        .then_some((weakest.open, weakest.keys))
}

fn describe_silent_keys(signing_keys: Option<(u64, u64)>) -> String {
    signing_keys.map_or_else(String::new, |(signing, keys)| {
        format!(
            ". {} of {keys} keys cannot sign. {CLIENTS_STOP}",
            keys - signing
        )
    })
}

/// The names of the holders that match.
fn names<'a>(
    reports: &[&'a NodeStatus],
    matches: impl Fn(&NodeStatus, &HolderStatus) -> bool,
) -> Vec<&'a str> {
    let is_match = |node: &NodeStatus| {
        node.description
            .holder
            .as_ref()
            .is_some_and(|holder| matches(node, holder))
    };
    let matching = reports.iter().filter(|node| is_match(node));
    matching.map(|node| node.member.name.as_str()).collect()
}
