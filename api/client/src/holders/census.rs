//! Asks the holders which keys the cluster has. Every command learns that here, because any one
//! member can add a key to the log or take one out.

use super::{Answers, HolderClient, Holders, refusal};
use crate::{CallError, ClusterClient, keys};
use consigner_api::wire::{Data, KeyEntry, ListHolderKeys, path};
use consigner_keys::keyholder::shares::{LISTED_KEYS_MAX, ORDER_KEYS_MAX, Order};
use consigner_rules::PublicKey;
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::census::{
    Standing, confirmed, may_finish_repair, may_trust_log, missed_deletion,
};
use consigner_rules::threshold::command::Report;
use consigner_rules::threshold::holder::Waivers;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The most validators that a holder may list, deleted ones included.
const KEYS_MAX: usize = 500_000;

const UNCONFIRMED: &str = "too few holders confirm this key, and any one node can put it into the log. If it may \
     sign elsewhere, run `consigner keys delete` for it. If it belongs here and has no other signer, \
     run `consigner keys import --pubkey-file` for it";

/// What the holders and the log say about every threshold key that any of them knows.
pub struct Census {
    pub keys: BTreeMap<PublicKey, CensusKey>,
    /// Each holder's state, or the first error of a call to it.
    pub holders: Answers,
    /// The holders that run 0.3.0, and so only count the keys that nobody has named.
    with_unnamed_keys: Vec<String>,
    /// The keys that the log calls whole.
    whole: BTreeSet<PublicKey>,
    are_others_stopped: bool,
}

pub struct CensusKey {
    pub standing: Standing,
    pub reports: Vec<Option<Report>>,
}

impl Holders<'_> {
    /// Covers the threshold keys among the `logged`, those that a holder lists, and the `named`.
    pub async fn census(&self, logged: &[KeyEntry], named: &[PublicKey]) -> Census {
        let whole = logged
            .iter()
            .filter(|it| !it.shared)
            .map(|it| it.pubkey)
            .collect();
        let logged = BTreeSet::from_iter(logged.iter().filter(|it| it.shared).map(|it| it.pubkey));
        let mut census = Census {
            keys: BTreeMap::new(),
            holders: self.inspect(&[], false).await,
            with_unnamed_keys: Vec::new(),
            whole,
            are_others_stopped: self.cluster.are_old_holders_stopped,
        };
        // Each refused call would add a line to every node's audit log.
        if census.is_forbidden() {
            return census;
        }

        let mut keys = logged.clone();
        keys.extend(named);
        let mut without_list = Vec::new();
        let lists = join_all(self.listed.iter().map(HolderClient::list)).await;
        for (position, list) in lists.into_iter().enumerate() {
            match list {
                Ok(list) => keys.extend(list),
                Err(error) if error.is_unknown_path() => without_list.push(position),
                Err(error) => census.record_failure(position, error),
            }
        }

        for batch in Vec::from_iter(keys).chunks(ORDER_KEYS_MAX) {
            let answers = self.inspect(batch, false).await;
            for (index, key) in batch.iter().enumerate() {
                let reports = answers.reports(index);
                let standing = Standing::of(&reports, logged.contains(key));
                census.keys.insert(*key, CensusKey { standing, reports });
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

        for position in without_list {
            if census.has_unnamed_keys(position) {
                census
                    .with_unnamed_keys
                    .push(self.listed[position].name.clone());
            }
        }
        census
    }

    /// Those of the keys that two nodes have open as whole keys.
    pub async fn confirm_whole(&self, mut whole: BTreeSet<PublicKey>) -> BTreeSet<PublicKey> {
        if whole.is_empty() {
            return whole;
        }

        let reachable = self.listed.iter().filter(|it| it.outage.get().is_none());
        let calls = reachable.map(async |holder| {
            // The list is longer than any answer to an order.
            let node = ClusterClient {
                http: self.cluster.http.only_to(&holder.name),
                ..holder.client.clone()
            };
            let entries = keys::list(&node).await.unwrap_or_default().into_iter();
            BTreeSet::from_iter(
                entries
                    .filter(|it| it.open && !it.shared)
                    .map(|it| it.pubkey),
            )
        });
        let lists = join_all(calls).await;
        whole.retain(|key| {
            confirmed(&Vec::from_iter(lists.iter().filter_map(|it| it.get(key)))).is_some()
        });
        whole
    }

    /// Tells each holder of the deletions that it has missed, because it is new or was away.
    pub async fn pass_on_deletions(&self, census: &Census) -> Result<(), CallError> {
        let calls = self
            .listed
            .iter()
            .enumerate()
            .map(async |(position, holder)| {
                let mut missed: HashMap<Stop, Vec<PublicKey>> = HashMap::new();
                for (key, entry) in &census.keys {
                    if let Some(stop) = missed_deletion(&entry.reports, position) {
                        missed.entry(stop).or_default().push(*key);
                    }
                }
                for (stop, keys) in missed {
                    for batch in keys.chunks(ORDER_KEYS_MAX) {
                        holder
                            .order(&stop_order(stop.clone(), batch, false))
                            .await?;
                    }
                }
                Ok(())
            });
        join_all(calls).await.into_iter().collect()
    }

    /// Has the holders expect shares of these keys. A later repair can then finish this one, although
    /// the holders are no longer new.
    pub async fn announce(&self, census: &Census, keys: &[PublicKey]) -> Result<(), CallError> {
        for batch in keys.chunks(ORDER_KEYS_MAX) {
            let stop = census.holders.new_import_stop()?;
            self.order_all(stop_order(stop, batch, census.are_others_stopped))
                .await
                .all()?;
        }
        Ok(())
    }
}

pub(super) fn stop_order(stop: Stop, keys: &[PublicKey], are_others_stopped: bool) -> Order {
    let waivers = Waivers {
        deleted_at_ms: None,
        are_others_stopped,
    };
    Order::Stop {
        stop,
        keys: keys.iter().map(|key| (*key, waivers)).collect(),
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
    pub fn select(&self, matches: impl Fn(&CensusKey) -> bool) -> Vec<PublicKey> {
        let matching = self.keys.iter().filter(|(_, entry)| matches(entry));
        matching.map(|(key, _)| *key).collect()
    }

    /// Why further keys might sign here. Unless this is empty, nothing may be called absent.
    #[must_use]
    pub fn doubts(&self) -> Vec<String> {
        let mut doubts = self.holders.failures(None);
        // One such holder cannot sign alone. Most likely it has only missed a deletion.
        if self.with_unnamed_keys.len() > 1 {
            doubts.push(format!(
                "the holders {} have shares of keys that the log lacks, and name them only after \
                 an upgrade",
                self.with_unnamed_keys.join(", ")
            ));
        }
        doubts
    }

    /// Whether this administrator may not ask the holders, as is usual for a viewer.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        let answers = || self.holders.0.iter().map(|(_, answer)| answer);
        let refusals = answers().filter(|it| it.as_ref().is_err_and(CallError::is_forbidden));
        answers().all(Result::is_err) && refusals.count() > 1
    }

    /// The keys that a repair may deal.
    #[must_use]
    pub fn repairable(&self) -> BTreeSet<PublicKey> {
        let reports = self.keys.values().map(|key| key.reports.as_slice());
        let trusts_log = may_trust_log(reports, self.are_others_stopped);
        BTreeSet::from_iter(self.select(|key| {
            key.standing
                .may_repair(trusts_log || may_finish_repair(&key.reports, self.are_others_stopped))
        }))
    }

    /// Says where the holders contradict the log about this key, and how to settle that.
    #[must_use]
    pub fn dispute(&self, key: &PublicKey) -> Option<String> {
        let CensusKey { standing, reports } = self.keys.get(key)?;
        let names = |matches: fn(&Report) -> bool| {
            let holders = self.holders.0.iter().zip(reports);
            let matching = holders.filter(|(_, report)| report.as_ref().is_some_and(matches));
            Vec::from_iter(matching.map(|((name, _), _)| name.as_str())).join(", ")
        };

        let with_record = names(|it| it.record.last_stop.is_some());
        if self.whole.contains(key) && !with_record.is_empty() {
            return Some(format!(
                "the log has this key whole, so it signs here, but according to {with_record} it was \
                 deleted or split, perhaps after a backup. Run `consigner keys delete` for it now. If \
                 it belongs here and has no other signer, then import it with that history"
            ));
        }

        Some(match standing {
            Standing::Held | Standing::Unknown | Standing::Absent => return None,
            Standing::Stray => format!(
                "the log lacks this key, but according to {} it can sign here. Run `consigner keys \
                 delete` for it before it signs elsewhere. If it belongs here and has no other \
                 signer, run `consigner keys import --pubkey-file` for it",
                names(|it| it.record.imported_among().is_some())
            ),
            Standing::PartlyDeleted => format!(
                "according to {}, the key was deleted here, so it may sign elsewhere. Run \
                 `consigner keys delete` for it, because the log still lists it. Only if it belongs \
                 here and has no other signer, run `consigner keys import` with --pubkey-file and \
                 --accept for it instead",
                names(|it| it.record.deleted_at_ms().is_some())
            ),
            Standing::Unconfirmed if self.are_others_stopped => UNCONFIRMED.to_owned(),
            Standing::Unconfirmed => format!(
                "{UNCONFIRMED}. After a restore, or if most holders are new, run `consigner keys \
                 repair --old-holders-stopped` instead"
            ),
        })
    }

    /// A line for each [`Self::dispute`].
    #[must_use]
    pub fn describe_disputes(&self) -> Vec<String> {
        let keys = self.keys.keys();
        keys.filter_map(|key| Some(format!("{key}: {}", self.dispute(key)?)))
            .collect()
    }

    fn record_failure(&mut self, position: usize, error: CallError) {
        let (_, answer) = &mut self.holders.0[position];
        if answer.is_ok() {
            *answer = Err(error);
        }
    }

    fn has_unnamed_keys(&self, position: usize) -> bool {
        let reports = self.keys.values().flat_map(|key| &key.reports[position]);
        let named = reports.filter(|it| it.record.imported_among().is_some());
        let (_, answer) = &self.holders.0[position];
        answer.as_ref().is_ok_and(|answer| {
            let counts = answer.counts;
            let counted = counts.open.saturating_add(counts.sealed);
            counted.saturating_add(counts.awaited) > named.count() as u64
        })
    }
}
