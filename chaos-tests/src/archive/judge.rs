//! Checks the archive against the recorded requests and replies, independently of `archive verify`.
//!
//! | check | must hold |
//! |---|---|
//! | complete | every acknowledged signature is archived exactly once; every answered refusal is archived |
//! | nothing else | every other row belongs to a request whose outcome the client never learned |
//! | S1 | no slashable pair among the rows |
//! | live state | the highest slots and epochs of the rows are the watermarks that every node exports |
//! | export | `history export --complete` gives the same set |
//! | L2 | signatures were made during every database outage |

use super::rows::{Claim, Row};
use crate::invariants::{Violation, genuine, s1};
use crate::oracle::release::releases;
use crate::oracle::{Content, Evidence, Exchange, Marks, Release};
use consigner_rules::{PublicKey, Signature};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The names of the checks in reports; see the table above.
pub const COMPLETE: &str = "archive is complete";
pub const NOTHING_ELSE: &str = "archive has nothing else";
pub const SAFE: &str = "S1 in the archive";
pub const LIVE: &str = "archive agrees with the live state";
pub const EXPORT: &str = "export of the archive";
pub const L2: &str = "L2";

/// Violations of one kind that a report lists; the total is reported too.
const NAMED_MAX: usize = 10;

/// One in this many unslashable signatures is verified. Verifying all signatures of a soak run
/// would take minutes.
const VERIFIED_ONE_IN: usize = 10;

/// An outage of the database.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Outage {
    /// What was broken.
    pub what: &'static str,
    /// Signatures that clients got during the outage.
    pub signed: u64,
    /// Whether it blocks writes until it ends; otherwise it is momentary.
    pub lasts: bool,
}

/// The input of the checks.
#[derive(Debug, Default)]
pub struct ArchiveEvidence {
    /// Every request and answer.
    pub exchanges: Vec<Exchange>,
    /// Rows of signatures.
    pub signed: Vec<Row>,
    /// Rows of refusals.
    pub refused: Vec<Row>,
    /// The output of `history export --complete`.
    pub exported: Vec<Claim>,
    /// By node: the watermarks that it exports.
    pub live: BTreeMap<u64, BTreeMap<PublicKey, Marks>>,
    pub outages: Vec<Outage>,
}

/// The known outcomes of one message.
#[derive(Debug, Default, Clone)]
struct Outcomes {
    acknowledged: usize,
    refused: usize,
    /// Requests whose outcome the client never learned.
    open: usize,
    /// Nodes that were asked.
    nodes: BTreeSet<u64>,
}

/// Runs all checks.
#[must_use]
pub fn judge(evidence: &ArchiveEvidence) -> Vec<Violation> {
    [
        rows_match_requests(evidence),
        live(evidence),
        export(evidence),
        outages(evidence),
    ]
    .concat()
}

/// Runs the checks that need only the requests and the rows.
fn rows_match_requests(evidence: &ArchiveEvidence) -> Vec<Violation> {
    let fates = fates(&evidence.exchanges);
    [
        signatures(evidence, &fates),
        refusals(evidence, &fates),
        s1(evidence),
    ]
    .concat()
}

/// Checks the answers that a client got through a sidecar or a balancer, and the rows against them.
#[must_use]
pub fn judge_behind_proxy(
    exchanges: &[Exchange],
    signed: &[Row],
    refused: &[Row],
) -> Vec<Violation> {
    let is_verified = |(index, exchange): &(usize, &Exchange)| {
        exchange.message.content.is_slashable() || index % VERIFIED_ONE_IN == 0
    };
    let exchanges: Vec<Exchange> = exchanges
        .iter()
        .enumerate()
        .filter(is_verified)
        .map(|(_, exchange)| exchange.clone())
        .collect();
    let mut evidence = Evidence {
        releases: releases(&exchanges),
        exchanges,
        ..Evidence::default()
    };
    let mut violations = genuine::check(&evidence);

    evidence
        .exchanges
        .retain(|exchange| exchange.message.content.is_slashable());
    evidence
        .releases
        .retain(|release| release.content.is_slashable());
    violations.extend(s1::check(&evidence));

    // Such a client sees neither the operator's exits, nor which node it has asked.
    let without_node = |rows: &[Row]| {
        let slashable = rows.iter().filter(|row| row.claim.1.is_slashable());
        slashable.map(|row| Row { node: 0, ..*row }).collect()
    };
    violations.extend(rows_match_requests(&ArchiveEvidence {
        exchanges: evidence.exchanges,
        signed: without_node(signed),
        refused: without_node(refused),
        ..ArchiveEvidence::default()
    }));
    violations
}

/// The number of signature rows whose reply no client received.
#[must_use]
pub fn untold(evidence: &ArchiveEvidence) -> usize {
    let fates = fates(&evidence.exchanges);
    evidence
        .signed
        .iter()
        .filter(|row| {
            fates
                .get(&row.claim)
                .is_none_or(|outcomes| outcomes.acknowledged == 0)
        })
        .count()
}

fn fates(exchanges: &[Exchange]) -> BTreeMap<Claim, Outcomes> {
    let mut fates: BTreeMap<Claim, Outcomes> = BTreeMap::new();
    for exchange in exchanges {
        let message = &exchange.message;
        let outcomes = fates
            .entry((message.validator, message.content, message.root))
            .or_default();
        outcomes.nodes.insert(exchange.node);
        match exchange.status() {
            Some(200) => outcomes.acknowledged += 1,
            Some(412) => outcomes.refused += 1,
            // Answered without a decision: a redirect or a client error.
            Some(300..500) => {}
            Some(_) | None => outcomes.open += 1,
        }
    }

    fates
}

fn signatures(evidence: &ArchiveEvidence, fates: &BTreeMap<Claim, Outcomes>) -> Vec<Violation> {
    let counts = counts(evidence.signed.iter().map(|row| row.claim));
    let acknowledged = fates
        .iter()
        .filter(|(_, outcomes)| outcomes.acknowledged > 0);
    let missing = acknowledged
        .filter(|(claim, _)| !counts.contains_key(claim))
        .map(|(claim, _)| text(claim));
    let doubled = counts.iter().filter(|(_, count)| **count > 1);
    let doubled =
        doubled.map(|(claim, count)| format!("{} stands there {count} times", text(claim)));

    let unrequested = evidence.signed.iter().filter(|row| {
        fates
            .get(&row.claim)
            .is_none_or(|outcomes| outcomes.acknowledged == 0 && outcomes.open == 0)
    });
    let wrong_node = evidence.signed.iter().filter(|row| {
        row.node != 0
            && fates
                .get(&row.claim)
                .is_some_and(|outcomes| !outcomes.nodes.contains(&row.node))
    });

    [
        some(
            COMPLETE,
            "an acknowledged signature is not in the archive",
            missing,
        ),
        some(
            COMPLETE,
            "a signature is in the archive more than once",
            doubled,
        ),
        some(
            NOTHING_ELSE,
            "the archive has a signature that was never requested, or that was refused",
            unrequested.map(ToString::to_string),
        ),
        some(
            NOTHING_ELSE,
            "an archive row is attributed to a node that never received the request",
            wrong_node.map(ToString::to_string),
        ),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// A node may forward a refused request to the leader twice, so a refusal may be archived more
/// often than it was answered, but never less often.
fn refusals(evidence: &ArchiveEvidence, fates: &BTreeMap<Claim, Outcomes>) -> Vec<Violation> {
    let counts = counts(evidence.refused.iter().map(|row| row.claim));
    let answered = fates.iter().filter(|(_, outcomes)| outcomes.refused > 0);
    let missing = answered.filter(|(claim, outcomes)| {
        counts
            .get(claim)
            .is_none_or(|count| *count < outcomes.refused)
    });
    let missing = missing
        .map(|(claim, outcomes)| format!("{}, refused {} times", text(claim), outcomes.refused));

    let signed: BTreeMap<Claim, u64> = evidence
        .signed
        .iter()
        .map(|row| (row.claim, row.log_index))
        .collect();
    // An abandoned proposal can arrive after a retry of the same request was signed; it is refused,
    // and no client learns of it.
    let is_late = |row: &&Row| {
        signed
            .get(&row.claim)
            .is_some_and(|index| *index < row.log_index)
    };

    let unrequested = evidence.refused.iter().filter(|row| {
        fates
            .get(&row.claim)
            .is_none_or(|outcomes| outcomes.refused == 0 && outcomes.open == 0)
            && !is_late(row)
    });

    [
        some(
            COMPLETE,
            "a refusal that a client received is not in the archive",
            missing,
        ),
        some(
            NOTHING_ELSE,
            "an archived refusal matches neither a refused request nor an unanswered one",
            unrequested.map(ToString::to_string),
        ),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Runs the S1 check over the rows.
fn s1(archive: &ArchiveEvidence) -> Vec<Violation> {
    let release = |row: &Row| Release {
        exchange: 0,
        node: row.node,
        validator: row.claim.0,
        content: row.claim.1,
        root: row.claim.2,
        signature: Signature([0; Signature::LENGTH]),
        // What the archive says was signed counts as signed.
        is_genuine: true,
        is_acknowledged: true,
        sent_at: Duration::ZERO,
        at: Duration::ZERO,
    };

    let evidence = Evidence {
        releases: archive.signed.iter().map(release).collect(),
        ..Evidence::default()
    };

    s1::check(&evidence)
        .into_iter()
        .map(|violation| Violation {
            invariant: SAFE,
            ..violation
        })
        .collect()
}

fn live(evidence: &ArchiveEvidence) -> Vec<Violation> {
    let mut maxima: BTreeMap<PublicKey, Marks> = BTreeMap::new();
    for row in &evidence.signed {
        let (key, content, root) = row.claim;
        let marks = maxima.entry(key).or_default();
        match content {
            Content::Block { slot } => {
                if marks.block.is_none_or(|(greatest, _)| slot > greatest) {
                    marks.block = Some((slot, Some(root)));
                }
            }
            Content::Attestation { source, target } => {
                marks.source = marks.source.max(Some(source));
                if marks.target.is_none_or(|(greatest, _)| target > greatest) {
                    marks.target = Some((target, Some(root)));
                }
            }
            Content::Unslashable { .. } => {}
        }
    }

    let mut differing = Vec::new();
    for (node, live) in &evidence.live {
        // A key that has signed nothing is exported without records.
        let live: BTreeMap<_, _> = live
            .iter()
            .filter(|(_, marks)| **marks != Marks::default())
            .collect();

        for key in maxima
            .keys()
            .chain(live.keys().copied())
            .collect::<BTreeSet<_>>()
        {
            let archived = maxima.get(key);
            let known = live.get(key).copied();
            if archived != known {
                differing.push(format!(
                    "{key}: node {node} has {known:?}, the archive {archived:?}"
                ));
            }
        }
    }

    let no_nodes = evidence
        .live
        .is_empty()
        .then(|| Violation::new(LIVE, "no node's live state was queried", Vec::new()));
    no_nodes
        .into_iter()
        .chain(some(LIVE, "watermarks differ", differing.into_iter()))
        .collect()
}

fn export(evidence: &ArchiveEvidence) -> Vec<Violation> {
    let (archived, exported) = (
        counts(evidence.signed.iter().map(|row| row.claim)),
        counts(evidence.exported.iter().copied()),
    );

    let missing = archived
        .keys()
        .filter(|claim| !exported.contains_key(claim))
        .map(text);
    let extra = exported
        .keys()
        .filter(|claim| !archived.contains_key(claim))
        .map(text);
    let doubled = exported
        .iter()
        .filter(|(_, count)| **count > 1)
        .map(|(claim, _)| text(claim));

    [
        some(EXPORT, "the complete export lacks a signature", missing),
        some(
            EXPORT,
            "the complete export has a signature that is not in the archive",
            extra,
        ),
        some(EXPORT, "the complete export has a signature twice", doubled),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn outages(evidence: &ArchiveEvidence) -> Vec<Violation> {
    let silent = evidence
        .outages
        .iter()
        .filter(|outage| outage.lasts && outage.signed == 0);
    some(
        L2,
        "nothing was signed while the database was unavailable",
        silent.map(|outage| outage.what.to_owned()),
    )
    .into_iter()
    .collect()
}

fn counts(claims: impl Iterator<Item = Claim>) -> BTreeMap<Claim, usize> {
    let mut counts = BTreeMap::new();
    for claim in claims {
        *counts.entry(claim).or_insert(0) += 1;
    }
    counts
}

fn some(
    invariant: &'static str,
    what: &str,
    found: impl Iterator<Item = String>,
) -> Option<Violation> {
    let all: Vec<String> = found.collect();
    let what = format!("{what} ({} of them)", all.len());
    (!all.is_empty())
        .then(|| Violation::new(invariant, what, all.into_iter().take(NAMED_MAX).collect()))
}

fn text((key, content, root): &Claim) -> String {
    format!("{content} of {key} root {root}")
}

#[cfg(test)]
mod tests;
