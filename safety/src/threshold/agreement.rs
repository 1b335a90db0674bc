//! What several hosts say together, if any one of them may lie. Each function takes at most one
//! answer from each host.

use std::collections::{BTreeMap, BTreeSet};

/// How many hosts must say the same before it is believed. At most one host lies, so one of two is
/// honest.
pub const WITNESSES: usize = 2;

/// The answer on which two hosts agree.
pub fn confirmed<T: Clone + PartialEq>(answers: &[T]) -> Option<T> {
    let is_shared =
        |answer: &&T| answers.iter().filter(|other| other == answer).count() >= WITNESSES;
    answers.iter().find(is_shared).cloned()
}

/// The highest value that at least `hosts` of the `values` reach.
pub fn reached(hosts: usize, values: impl IntoIterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_unstable();
    values.into_iter().nth_back(hosts.checked_sub(1)?)
}

/// The hosts' copies of one table, compared entry by entry. Honest copies differ only in the
/// entries that changed while they were read.
#[derive(Debug, PartialEq, Eq)]
pub struct Agreement<K, V> {
    pub entries: BTreeMap<K, V>,
    /// The keys on whose entry no two hosts agree.
    pub unconfirmed: BTreeSet<K>,
}

impl<K: Ord + Clone, V: Clone + PartialEq> Agreement<K, V> {
    pub fn of(tables: &[BTreeMap<K, V>]) -> Self {
        let mut agreement = Self {
            entries: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
        };
        for key in tables
            .iter()
            .flat_map(BTreeMap::keys)
            .collect::<BTreeSet<_>>()
        {
            let answers: Vec<_> = tables.iter().map(|table| table.get(key)).collect();
            let entry = confirmed(&answers).unwrap_or_else(|| {
                agreement.unconfirmed.insert(key.clone());
                answers.iter().copied().flatten().next()
            });
            agreement
                .entries
                .extend(entry.map(|entry| (key.clone(), entry.clone())));
        }
        agreement
    }
}
