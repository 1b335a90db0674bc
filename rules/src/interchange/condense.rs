//! Keeps a history of any length within a fixed amount of memory.
//!
//! A cluster stores only the maxima of a history. The older records serve to find out whether two signers have
//! run, so they are checked first, and then dropped.

use super::report::report;
use super::{Interchange, InterchangeError, Records, VALIDATORS_MAX, Warning};
use crate::primitives::PublicKey;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many records are held at most while files are read, at 56 bytes each. Until then none is dropped.
const HELD_RECORDS_MAX: usize = 1 << 21;

/// As many warnings as a report can have of the records that it sees.
const WARNINGS_MAX: usize = 32;

/// The findings about a validator's records that are no longer held.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Omitted {
    pub records: usize,
    /// The warnings that the remaining records do not give.
    pub warnings: Vec<Warning>,
    /// Whether the records have proved two signers.
    pub two_signers: bool,
}

impl Omitted {
    pub(super) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.two_signers |= other.two_signers;
        for warning in other.warnings {
            if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}

impl Records {
    /// How many blocks and attestations are held.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.blocks.len() + self.attestations.len()
    }

    /// Keeps the `newest` blocks and as many attestations, and whatever else decides the maxima. What the other
    /// records have shown stays in [`Self::omitted`].
    pub fn condense(&mut self, public_key: PublicKey, newest: usize) {
        if self.blocks.len().max(self.attestations.len()) <= newest {
            return;
        }
        let count = self.count();
        let mut before = report(public_key, self);

        let highest_source = self.attestations.iter().max().copied();
        keep_newest(&mut self.blocks, newest, |block| block.slot);
        keep_newest(&mut self.attestations, newest, |vote| vote.target_epoch);
        // The vote with the highest source may be too old to be among the newest targets.
        if let Some(vote) = highest_source.filter(|vote| !self.attestations.contains(vote)) {
            self.attestations.push(vote);
        }
        self.blocks.shrink_to_fit();
        self.attestations.shrink_to_fit();

        if !before.warnings.is_empty() {
            let remaining = report(public_key, self).warnings;
            before
                .warnings
                .retain(|warning| !remaining.contains(warning));
        }
        self.omitted.add(Omitted {
            records: count - self.count(),
            warnings: before.warnings,
            two_signers: before.two_signers,
        });
    }
}

fn keep_newest<T: Copy + Ord>(records: &mut Vec<T>, newest: usize, time_of: fn(&T) -> u64) {
    records.sort_unstable_by_key(|record| Reverse((time_of(record), *record)));
    records.dedup();
    // If the newest record has a rival, neither may be signed again, so both must stay.
    let has_rival =
        matches!(&records[..], [first, second, ..] if time_of(first) == time_of(second));
    records.truncate(newest.max(1 + usize::from(has_rival)));
}

/// Adds `records` to those of a validator, and condenses every validator that has more than its part of
/// [`HELD_RECORDS_MAX`].
pub(super) fn absorb(
    validators: &mut BTreeMap<PublicKey, Records>,
    public_key: PublicKey,
    records: Records,
) -> Result<(), InterchangeError> {
    let part_of = |count: usize| HELD_RECORDS_MAX / count.next_power_of_two();
    let former_part = part_of(validators.len());
    validators.entry(public_key).or_default().append(records);
    if validators.len() > VALIDATORS_MAX {
        return Err(InterchangeError::Invalid(format!(
            "there are more than {VALIDATORS_MAX} validators: import them in several parts"
        )));
    }

    // The parts are halved only when the validators have doubled, so visiting them all then takes linear time.
    let part = part_of(validators.len());
    let visited = if part < former_part {
        validators.range_mut(..)
    } else {
        validators.range_mut(public_key..=public_key)
    };
    for (key, records) in visited.filter(|(_, records)| records.count() > part) {
        // Half of the part stays free, so that the next entry does not cause another sort.
        records.condense(*key, part / 4);
    }
    Ok(())
}

impl Interchange {
    /// Like [`Self::merge`], but drops older records where the memory would otherwise grow with the files.
    pub fn merge_condensed(&mut self, other: Self) -> Result<(), InterchangeError> {
        other.check_genesis(&self.genesis_validators_root)?;
        let mut entries = other.validators.into_iter();
        entries.try_for_each(|(key, records)| absorb(&mut self.validators, key, records))
    }

    /// Condenses the validators alike, if they have more than `records_max` records. Each keeps at least its maxima.
    pub fn condense(&mut self, records_max: usize) {
        if self.validators.values().map(Records::count).sum::<usize>() <= records_max {
            return;
        }
        let newest = records_max / (2 * self.validators.len());
        for (key, records) in &mut self.validators {
            records.condense(*key, newest);
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::interchange::reduce::reduce;
    use crate::interchange::{SignedAttestation, SignedBlock};
    use crate::primitives::Root;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const KEY: PublicKey = PublicKey([1; 48]);

    /// Few slots, epochs and roots, so that rivals are common.
    fn records() -> impl Strategy<Value = Records> {
        let root = || proptest::option::of((0..3_u8).prop_map(|byte| Root([byte; 32])));
        let block =
            (0..6_u64, root()).prop_map(|(slot, signing_root)| SignedBlock { slot, signing_root });
        let vote =
            (0..6_u64, 0..6_u64, root()).prop_map(|(source_epoch, target_epoch, signing_root)| {
                SignedAttestation {
                    source_epoch,
                    target_epoch,
                    signing_root,
                }
            });
        (vec(block, 0..6), vec(vote, 0..6)).prop_map(|(blocks, attestations)| Records {
            blocks,
            attestations,
            ..Records::default()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2000) })]

        #[test]
        fn condensing_keeps_the_maxima_and_the_findings(first in records(), second in records(), newest in 0..4_usize) {
            let mut condensed = first.clone();
            condensed.condense(KEY, newest);
            let (whole, short) = (report(KEY, &first), report(KEY, &condensed));
            prop_assert_eq!(short.two_signers, whole.two_signers);
            prop_assert!(whole.warnings.iter().all(|warning| short.warnings.contains(warning)));
            prop_assert_eq!(condensed.count() + condensed.omitted.records, first.count());

            let mut all = first;
            all.append(second.clone());
            condensed.append(second);
            condensed.condense(KEY, newest);
            prop_assert_eq!(reduce(KEY, &condensed), reduce(KEY, &all));
        }
    }

    #[test]
    fn the_records_that_are_held_do_not_grow_with_the_history() {
        let votes = |targets: std::ops::Range<u64>| Records {
            attestations: targets
                .map(|target_epoch| SignedAttestation {
                    source_epoch: target_epoch - 1,
                    target_epoch,
                    signing_root: None,
                })
                .collect(),
            ..Records::default()
        };
        let key = |number: u32| {
            let mut key = KEY;
            key.0[..4].copy_from_slice(&number.to_le_bytes());
            key
        };

        // The first validator's part shrinks while the others come, and it has no further entry.
        let mut validators = BTreeMap::new();
        absorb(&mut validators, key(0), votes(1..1001)).unwrap();
        assert_eq!(validators[&key(0)].count(), 1000);
        for number in 1..5000 {
            absorb(&mut validators, key(number), Records::default()).unwrap();
        }
        for page in 0..10 {
            absorb(
                &mut validators,
                key(1),
                votes(page * 100 + 1..page * 100 + 101),
            )
            .unwrap();
        }

        for records in [0, 1].map(|number| &validators[&key(number)]) {
            assert!(
                records.count() <= HELD_RECORDS_MAX / 5000,
                "{}",
                records.count()
            );
            assert_eq!(records.count() + records.omitted.records, 1000);
            assert_eq!(reduce(KEY, records), reduce(KEY, &votes(1..1001)));
        }
    }
}
