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

type Validators = BTreeMap<PublicKey, Records>;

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

/// Counts the records that are added to a history, and condenses it whenever they become too many.
#[derive(Debug)]
pub struct RecordBudget {
    held: usize,
    limit: usize,
}

impl Default for RecordBudget {
    fn default() -> Self {
        Self {
            held: 0,
            limit: HELD_RECORDS_MAX,
        }
    }
}

impl RecordBudget {
    pub(super) fn add(
        &mut self,
        validators: &mut Validators,
        public_key: PublicKey,
        records: Records,
    ) -> Result<(), InterchangeError> {
        self.held += records.count();
        validators.entry(public_key).or_default().append(records);
        if validators.len() > VALIDATORS_MAX {
            return Err(InterchangeError::Invalid(format!(
                "there are more than {VALIDATORS_MAX} validators: import them in several parts"
            )));
        }

        if self.held > self.limit {
            // Half of the budget is freed, so that the time for condensing stays linear. If the maxima alone need
            // more than that, the budget grows.
            self.held = condense_alike(validators, self.limit / 2);
            self.limit = self.limit.max(self.held + self.limit / 2);
        }
        Ok(())
    }
}

/// Gives each validator the same part of `records_max`, but at least its maxima. Returns how many records remain.
fn condense_alike(validators: &mut Validators, records_max: usize) -> usize {
    let newest = records_max / (2 * validators.len());
    let condense = |(key, records): (&PublicKey, &mut Records)| {
        records.condense(*key, newest);
        records.count()
    };
    validators.iter_mut().map(condense).sum()
}

impl Interchange {
    /// Like [`Self::merge`], but drops older records once all files together exceed the `budget`.
    pub fn merge_within(
        &mut self,
        other: Self,
        budget: &mut RecordBudget,
    ) -> Result<(), InterchangeError> {
        other.check_genesis(&self.genesis_validators_root)?;
        let mut entries = other.validators.into_iter();
        entries.try_for_each(|(key, records)| budget.add(&mut self.validators, key, records))
    }

    /// Condenses the validators alike, if they have more than `records_max` records.
    pub fn condense(&mut self, records_max: usize) {
        if self.validators.values().map(Records::count).sum::<usize>() > records_max {
            condense_alike(&mut self.validators, records_max);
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
            let whole = report(KEY, &first);
            let short = report(KEY, &condensed);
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
        let mut budget = RecordBudget {
            held: 0,
            limit: 1000,
        };
        let mut validators = Validators::new();
        let keys = (0..10).map(|byte| PublicKey([byte; 48]));

        // The files have an entry for each validator and each ten epochs.
        for page in 0..50 {
            for key in keys.clone() {
                budget
                    .add(&mut validators, key, votes(page * 10 + 1..page * 10 + 11))
                    .unwrap();
            }
            let held: usize = validators.values().map(Records::count).sum();
            assert!(held <= 1000, "{held}");
            // Nothing is dropped before the budget is used up.
            assert_eq!(held as u64 == (page + 1) * 100, page < 10, "{page}");
        }

        for records in validators.values() {
            assert_eq!(records.count() + records.omitted.records, 500);
            assert_eq!(reduce(KEY, records), reduce(KEY, &votes(1..501)));
        }
    }
}
