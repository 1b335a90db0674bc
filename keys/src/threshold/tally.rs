//! Finds among the holders' answers a group that makes the signature, and the holders that lied.

use crate::bls::threshold::Combined;
use crate::bls::verify::verify_all;
use crate::keyholder::shares::Partial;
use consigner_rules::threshold::threshold;
use consigner_rules::{PublicKey, Root, Signature};
use std::collections::BTreeSet;

/// Bounds the search. Seven holders answer, and perhaps a few that are being replaced.
const PARTIALS_MAX: usize = 10;

/// Some of a tally's partial signatures, one bit for each.
type Group = u16;

/// The partial signatures for one message.
pub struct Tally {
    public_key: PublicKey,
    root: Root,
    /// With the node that gave each.
    partials: Vec<(u64, Partial)>,
    failed: Vec<Group>,
    signature: Option<Signature>,
}

impl Tally {
    #[must_use]
    pub const fn new(public_key: PublicKey, root: Root) -> Self {
        Self {
            public_key,
            root,
            partials: Vec::new(),
            failed: Vec::new(),
            signature: None,
        }
    }

    pub fn add(&mut self, node: u64, partial: Partial) {
        if self.partials.len() < PARTIALS_MAX {
            self.partials.push((node, partial));
        }
    }

    /// The signature, once it is verified.
    #[must_use]
    pub const fn signature(&self) -> Option<Signature> {
        self.signature
    }

    /// Whether [`combine_all`] has something to try.
    #[must_use]
    pub fn can_try(&self) -> bool {
        self.next_group(&BTreeSet::new()).is_some()
    }

    /// Whether the partial signatures so far include a wrong one, or are of several dealings.
    #[must_use]
    pub fn has_mismatch(&self) -> bool {
        let mut pairs = self.partials.windows(2);
        !self.failed.is_empty()
            || pairs.any(|pair| pair[0].1.share.dealing != pair[1].1.share.dealing)
    }

    fn members(&self, group: Group) -> impl Iterator<Item = &(u64, Partial)> {
        let numbered = self.partials.iter().enumerate();
        numbered.filter_map(move |(bit, partial)| (group >> bit & 1 == 1).then_some(partial))
    }

    /// An untried threshold of one dealing, with as few liars as possible.
    fn next_group(&self, liars: &BTreeSet<u64>) -> Option<Group> {
        let is_threshold = |group: &Group| {
            let mut shares = self.members(*group).map(|(_, partial)| partial.share);
            shares.next().is_some_and(|first| {
                group.count_ones() as usize == threshold(first.holders.into())
                    && shares.all(|share| {
                        (share.dealing, share.holders) == (first.dealing, first.holders)
                    })
            })
        };

        (1..1 << self.partials.len())
            .filter(|group| self.signature.is_none() && !self.failed.contains(group))
            .filter(is_threshold)
            .min_by_key(|group| {
                self.members(*group)
                    .filter(|partial| liars.contains(&partial.0))
                    .count()
            })
    }

    fn combine(&self, group: Group) -> Option<(PublicKey, Root, Combined)> {
        let holders = self.members(group).next()?.1.share.holders;
        let partials = self
            .members(group)
            .map(|(_, partial)| (partial.share.position, &partial.signature));
        let combined = Combined::of(holders, &partials.into_iter().collect::<Vec<_>>())?;
        Some((self.public_key, self.root, combined))
    }

    /// The nodes that each were the only member of a failed group not to be in the right one.
    fn liars(&self, right: Group) -> impl Iterator<Item = u64> {
        let unproved = self.failed.iter().map(move |failed| failed & !right);
        unproved
            .filter(|group| group.count_ones() == 1)
            .flat_map(|group| self.members(group))
            .filter(move |(_, partial)| !self.has_copy_of(right, partial))
            .map(|(node, _)| *node)
    }

    /// A holder can pass another's partial signature off as its own. A group with both fails, but
    /// that does not tell which of them is the copy.
    fn has_copy_of(&self, group: Group, partial: &Partial) -> bool {
        self.members(group).any(|(_, member)| {
            member.share == partial.share && member.signature.is_same_point(&partial.signature)
        })
    }
}

/// Makes every signature that the tallies allow, and returns the nodes whose partial signatures
/// turned out wrong. Call it on a blocking thread.
pub fn combine_all(tallies: &mut [&mut Tally]) -> BTreeSet<u64> {
    let mut liars = BTreeSet::new();
    loop {
        let mut attempts = Vec::new();
        for tally in tallies.iter_mut() {
            let Some(group) = tally.next_group(&liars) else {
                continue;
            };
            // Search for the liar with one message, and spare the others the wrong groups.
            let is_search = !tally.failed.is_empty() && liars.is_empty();
            attempts.push((tally.combine(group), group, tally));
            if is_search {
                break;
            }
        }
        if attempts.is_empty() {
            return liars;
        }

        let claims: Vec<_> = attempts.iter().filter_map(|(claim, ..)| *claim).collect();
        let are_all_right = verify_all(&claims);
        for (claim, group, tally) in attempts {
            match claim.filter(|claim| are_all_right || verify_all(&[*claim])) {
                Some((_, _, combined)) => {
                    tally.signature = Some(combined.signature());
                    liars.extend(tally.liars(group));
                }
                None => tally.failed.push(group),
            }
        }
    }
}
