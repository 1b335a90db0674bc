//! Takes a census, which is every holder's report on each of many keys. Also tells holders about deletions
//! that they have missed, and about the keys that a repair will send.

use super::{Answers, HolderClient, Holders, refusal};
use crate::CallError;
use consigner_keys::keyholder::shares::{LISTED_KEYS_MAX, ORDER_KEYS_MAX, Order};
use consigner_rules::PublicKey;
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::agreement::WITNESSES;
use consigner_rules::threshold::command::Report;
use consigner_rules::threshold::holder::Waivers;
use consigner_rules::threshold::resume::ALL_KEYS;
use consigner_rules::threshold::view::KeyView;
use consigner_wire::{Data, ListHolderKeys, path};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The most validators that a holder may list, deleted ones included.
const KEYS_MAX: usize = 500_000;

/// What the listed holders report on a set of keys.
#[derive(Default)]
pub struct Census {
    /// For each key, one report per listed holder; `None` where the holder gave none.
    pub keys: BTreeMap<PublicKey, Vec<Option<Report>>>,
    /// Each holder's state, or the first error of a call to it.
    pub holders: Answers,
}

impl Holders<'_> {
    /// Takes a census of every key that any holder lists, and of the `named` keys.
    pub async fn census(&self, named: impl IntoIterator<Item = PublicKey>) -> Census {
        let mut census = self.census_of([]).await;
        // Stop here if the holders refuse this caller. Each further call would add a line to every node's
        // audit log.
        if census.is_forbidden() {
            return census;
        }

        let mut keys: BTreeSet<_> = named.into_iter().collect();
        let lists = join_all(self.listed.iter().map(HolderClient::list)).await;
        for (position, list) in lists.into_iter().enumerate() {
            match list {
                // `ALL_KEYS` is the record of the floor, not a validator. Only a dishonest holder lists it.
                Ok(list) => keys.extend(list.into_iter().filter(|key| *key != ALL_KEYS)),
                Err(error) => census.record_failure(position, error),
            }
        }
        self.add_reports(&mut census, keys).await;
        census
    }

    /// Takes a census of exactly these keys.
    pub(crate) async fn census_of(&self, keys: impl IntoIterator<Item = PublicKey>) -> Census {
        let mut census = Census {
            holders: self.inspect(&[], false).await,
            ..Census::default()
        };
        if !census.is_forbidden() {
            self.add_reports(&mut census, keys.into_iter().collect::<BTreeSet<_>>())
                .await;
        }
        census
    }

    async fn add_reports(&self, census: &mut Census, keys: BTreeSet<PublicKey>) {
        for batch in keys.into_iter().collect::<Vec<_>>().chunks(ORDER_KEYS_MAX) {
            let answers = self.inspect(batch, false).await;
            for (index, key) in batch.iter().enumerate() {
                census.keys.insert(*key, answers.reports(index));
            }
            for (position, (_, answer)) in answers.0.into_iter().enumerate() {
                match answer {
                    Ok(answer) if answer.keys.iter().all(Result::is_ok) => {}
                    Ok(_) => {
                        census.record_failure(position, refusal("it withholds a report".to_owned()))
                    }
                    Err(error) => census.record_failure(position, error),
                }
            }
        }
    }

    pub(crate) async fn pass_on_deletions(
        &self,
        keys: &BTreeMap<PublicKey, KeyView>,
    ) -> Result<(), CallError> {
        let calls = self
            .listed
            .iter()
            .enumerate()
            .map(async |(position, holder)| {
                let mut missed: HashMap<Stop, Vec<PublicKey>> = HashMap::new();
                for (key, view) in keys {
                    if let Some(stop) = view.missed_deletion(position) {
                        missed.entry(stop).or_default().push(*key);
                    }
                }
                for (stop, keys) in missed {
                    for batch in keys.chunks(ORDER_KEYS_MAX) {
                        holder.order(&stop_order(stop.clone(), batch)).await?;
                    }
                }
                Ok(())
            });
        join_all(calls).await.into_iter().collect()
    }

    pub(crate) async fn announce(
        &self,
        census: &Census,
        keys: &[PublicKey],
    ) -> Result<(), CallError> {
        for batch in keys.chunks(ORDER_KEYS_MAX) {
            let stop = census.holders.new_import_stop()?.into_announcement();
            self.order_all(stop_order(stop, batch)).await.all()?;
        }
        Ok(())
    }
}

pub(super) fn stop_order(stop: Stop, keys: &[PublicKey]) -> Order {
    Order::Stop {
        stop,
        keys: keys.iter().map(|key| (*key, Waivers::default())).collect(),
    }
}

impl HolderClient {
    async fn list(&self) -> Result<Vec<PublicKey>, CallError> {
        let mut keys = Vec::new();
        while keys.len() <= KEYS_MAX {
            let request = ListHolderKeys {
                after: keys.last().copied(),
            };
            let page: Data<PublicKey> = self.post(path::HOLDER_KEYS, &request).await?;
            let is_last = page.data.len() < LISTED_KEYS_MAX;
            keys.extend(page.data);
            if is_last {
                return Ok(keys);
            }
        }
        Err(refusal(format!(
            "it lists over {KEYS_MAX} validators; replace that host"
        )))
    }
}

impl Census {
    pub(crate) fn doubts(&self) -> Vec<String> {
        self.holders.failures(None)
    }

    /// Whether no holder has answered, and at least two have refused the caller. One refusal may be a lie.
    pub(crate) fn is_forbidden(&self) -> bool {
        let errors = self
            .holders
            .0
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().err());
        self.holders.received().next().is_none()
            && errors.filter(|error| error.is_forbidden()).count() >= WITNESSES
    }

    fn record_failure(&mut self, position: usize, error: CallError) {
        let (_, answer) = &mut self.holders.0[position];
        if answer.is_ok() {
            *answer = Err(error);
        }
    }
}
