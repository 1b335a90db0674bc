//! A report on an interchange file for the operator: record counts and slashable records.
//!
//! It never rejects a file: one that proves a double vote is still history that must be merged.

use super::warning::Warning;
use super::{Records, SignedAttestation, SignedBlock};
use crate::primitives::{PublicKey, Root};
use crate::slashing::History;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Maximum warnings per validator and kind. A file with more needs manual review anyway.
const WARNINGS_PER_KIND_MAX: usize = 8;

/// The report on one validator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatorReport {
    pub public_key: PublicKey,
    /// Block records, duplicates included.
    pub blocks: usize,
    /// Attestation records, duplicates included.
    pub attestations: usize,
    /// Suspicious records, at most a few of each kind; empty for an honest and complete file.
    pub warnings: Vec<Warning>,
    /// Whether the records prove that two signers used this key, since one correct signer never
    /// signs a slashable pair. Records without a root, or with a root of zeros, prove nothing.
    pub two_signers: bool,
}

pub(super) fn report(public_key: PublicKey, records: &Records) -> ValidatorReport {
    let mut warnings = double_blocks(&records.blocks);
    warnings.extend(double_votes(&records.attestations));
    warnings.extend(surround_votes(&records.attestations));

    let source_after_target = records
        .attestations
        .iter()
        .filter(|vote| vote.source_epoch > vote.target_epoch);
    warnings.extend(
        source_after_target
            .take(WARNINGS_PER_KIND_MAX)
            .map(|vote| Warning::SourceAfterTarget(*vote)),
    );

    if records.unusable_roots > 0 {
        warnings.push(Warning::UnusableRoots {
            count: records.unusable_roots,
        });
    }

    let blocks = records
        .blocks
        .iter()
        .map(|block| (block.slot, block.signing_root));
    let votes = records
        .attestations
        .iter()
        .map(|vote| (vote.target_epoch, vote.signing_root));
    let two_signers = records.omitted.two_signers
        || warnings.iter().any(Warning::is_proven_surround)
        || has_conflicting_roots(blocks)
        || has_conflicting_roots(votes);
    warnings.extend(&records.omitted.warnings);

    ValidatorReport {
        public_key,
        blocks: records.blocks.len(),
        attestations: records.attestations.len(),
        warnings,
        two_signers,
    }
}

/// Whether any slot or target has two different roots.
fn has_conflicting_roots(records: impl Iterator<Item = (u64, Option<Root>)>) -> bool {
    let mut first_roots = BTreeMap::new();
    let mut with_known_root =
        records.filter_map(|(slot_or_epoch, root)| Some((slot_or_epoch, known_root(root)?)));
    with_known_root.any(|(slot_or_epoch, root)| {
        let first_root = *first_roots.entry(slot_or_epoch).or_insert(root);
        first_root != root
    })
}

/// The root, unless it is all zeros: some signers export zeros for a root that they do not know.
fn known_root(root: Option<Root>) -> Option<Root> {
    root.filter(|root| *root != Root([0; 32]))
}

/// Whether `block` differs from the newest block in `history` and has the same slot. `None` if the
/// history has no block, or if a root that the comparison needs is unknown.
fn block_conflicts(block: &SignedBlock, history: &History) -> Option<bool> {
    let watermark = history.block?;
    Some(
        block.slot == watermark.max_slot
            && known_root(block.signing_root)? != watermark.signed_root?,
    )
}

/// Whether `vote` and the newest attestation in `history` are a double vote or a surround vote.
/// `None` if that attestation or the root of `vote` is unknown.
fn vote_conflicts(vote: &SignedAttestation, history: &History) -> Option<bool> {
    let watermark = history.attestation?;
    let newest = watermark.newest?;
    let root = known_root(vote.signing_root)?;
    Some(match vote.target_epoch.cmp(&watermark.max_target) {
        Ordering::Equal => root != newest.root,
        Ordering::Greater => vote.source_epoch < newest.source,
        Ordering::Less => vote.source_epoch > newest.source,
    })
}

impl Records {
    /// Whether one of these records is slashable together with the newest block or attestation that
    /// was signed here.
    ///
    /// Call this before merging the records into the history, because merging discards the roots
    /// that they contradict.
    #[must_use]
    pub fn conflicts_with(&self, history: &History) -> bool {
        self.blocks
            .iter()
            .any(|block| block_conflicts(block, history) == Some(true))
            || self
                .attestations
                .iter()
                .any(|vote| vote_conflicts(vote, history) == Some(true))
    }
}

impl Warning {
    fn is_proven_surround(&self) -> bool {
        let has_root = |vote: &SignedAttestation| known_root(vote.signing_root).is_some();
        matches!(self, Self::Surround { outer, inner } if has_root(outer) && has_root(inner))
    }
}

fn double_blocks(blocks: &[SignedBlock]) -> Vec<Warning> {
    let mut sorted = blocks.to_vec();
    sorted.sort_unstable();

    let doubles = sorted
        .chunk_by(|one, other| one.slot == other.slot)
        .filter(|group| may_differ(group, |block| block.signing_root.is_some()));
    doubles
        .filter_map(|group| group.first())
        .map(|block| Warning::DoubleBlock { slot: block.slot })
        .take(WARNINGS_PER_KIND_MAX)
        .collect()
}

fn double_votes(attestations: &[SignedAttestation]) -> Vec<Warning> {
    let mut sorted = attestations.to_vec();
    sorted.sort_unstable_by_key(|vote| vote.target_epoch);

    let doubles = sorted
        .chunk_by(|one, other| one.target_epoch == other.target_epoch)
        .filter(|group| may_differ(group, |vote| vote.signing_root.is_some()));
    doubles
        .filter_map(|group| group.first())
        .map(|vote| Warning::DoubleVote {
            target_epoch: vote.target_epoch,
        })
        .take(WARNINGS_PER_KIND_MAX)
        .collect()
}

//= EIP-3076 conditions 1 and 3
// Two messages at one slot or target count as slashable if either lacks a root.
fn may_differ<T: PartialEq>(group: &[T], has_root: impl Fn(&T) -> bool) -> bool {
    let Some((first, rest)) = group.split_first() else {
        return false;
    };
    !rest.is_empty() && (!has_root(first) || rest.iter().any(|other| other != first))
}

/// Finds surrounded votes: `outer.source < inner.source` and `inner.target < outer.target`.
///
/// Scans the votes in source order and tracks `widest`, the vote with the greatest target among
/// those with a smaller source. A vote is surrounded if and only if `widest` has a greater target.
/// This takes O(n log n), which matters because files are long.
fn surround_votes(attestations: &[SignedAttestation]) -> Vec<Warning> {
    let mut sorted = attestations.to_vec();
    sorted.sort_unstable_by_key(|vote| vote.source_epoch);

    let mut warnings = Vec::new();
    let mut widest: Option<SignedAttestation> = None;
    for group in sorted.chunk_by(|one, other| one.source_epoch == other.source_epoch) {
        if let Some(outer) = widest {
            let inner = group
                .iter()
                .filter(|inner| inner.target_epoch < outer.target_epoch);
            warnings.extend(inner.map(|inner| Warning::Surround {
                outer,
                inner: *inner,
            }));
        }

        if warnings.len() >= WARNINGS_PER_KIND_MAX {
            break;
        }
        widest = group
            .iter()
            .copied()
            .chain(widest)
            .max_by_key(|vote| vote.target_epoch);
    }

    warnings.truncate(WARNINGS_PER_KIND_MAX);
    warnings
}
