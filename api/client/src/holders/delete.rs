//! Deletes threshold keys. A deletion in the log stops no intruder, so the holders are always
//! stopped first, and their watermarks join the exported history.

use super::census::stop_order;
use super::{Holders, key_error, new_stop, refusal};
use crate::{CallError, keys, retry};
use consigner_api::wire::{DeleteKeys, Deletion, HOLDERS_STOPPED, KeyStatus, path};
use consigner_base::error::one_line;
use consigner_keys::keyholder::shares::ORDER_KEYS_MAX;
use consigner_rules::interchange::Interchange;
use consigner_rules::threshold::census::{Standing, confirmed};
use consigner_rules::threshold::command::{
    Report, check_deletion, has_witnesses, history_without_witnesses, is_timely, merge_logged,
};
use consigner_rules::threshold::threshold;
use consigner_rules::{HistoryImport, PublicKey, Root};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Outlasts an election.
const ROOT_PATIENCE: Duration = Duration::from_secs(15);

const IN_FUTURE: &str =
    "the history lies in the future, so the next signer will not sign until then";

const NOT_HELD: &str = "the holders did not have this key. Unless it was whole, or its deletion was \
     interrupted, it may have another signer already";

const NO_HISTORY: &str = "only one node says that this key has no history. If it signed here before a restore, \
     pass --old-holders-stopped and a new file, and give that history to the next signer";

/// A key that can no longer sign.
struct Stopped {
    history: HistoryImport,
    /// The holders that may still have their shares.
    missed: Vec<String>,
    reports: Vec<Option<Report>>,
    /// Whether the holders had the key until this command.
    was_held: bool,
    /// The log's record, if the holders cannot account for it.
    untimely: Option<HistoryImport>,
}

impl Holders<'_> {
    /// See [`keys::delete`].
    pub(crate) async fn delete(&self, keys: &[PublicKey]) -> Result<Deletion, CallError> {
        if keys.is_empty() {
            self.inspect(&[], false)
                .await
                .at_least(threshold(self.listed.len()))?;
        }

        let mut outcomes = self.stop_for_deletion(keys).await?;
        let stopped = Vec::from_iter(keys.iter().filter(|key| outcomes[key].is_ok()).copied());
        let whole = self.whole_keys(&outcomes).await;
        let path = format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE);
        let logged = keys::delete_from_log(self.cluster, &path, &stopped).await;
        let logged = logged.map_err(|error| CallError::Holders {
            reason: format!(
                "the holders have stopped {} keys, but the cluster has not given their history; \
                 repeat the command: {}",
                stopped.len(),
                one_line(&error)
            ),
            is_transient: error.is_transient(),
        })?;

        let file = Interchange::parse(&logged.slashing_protection)
            .map_err(|error| refusal(one_line(&error)))?;
        let logged_histories = file.reduce();
        let in_file = BTreeSet::from_iter(logged_histories.iter().map(|it| it.public_key));
        for (key, answer) in stopped.iter().zip(&logged.data) {
            // A lying node can answer `not_found`, and still put an old record into the file.
            let is_logged = answer.status != "not_found" || in_file.contains(key);
            if let Some(Ok(stopped)) = outcomes.get_mut(key)
                && !whole.contains(key)
                && let Some(history) =
                    history_without_witnesses(&stopped.reports, &stopped.history, is_logged)
            {
                stopped.history = history;
            }
        }
        for history in logged_histories {
            if let Some(Ok(stopped)) = outcomes.get_mut(&history.public_key) {
                stopped.merge(history);
            }
        }

        let mut answers = logged.data.into_iter();
        let data = keys
            .iter()
            .filter_map(|key| match &outcomes[key] {
                Ok(stopped) => Some(stopped.amend(answers.next()?)),
                Err(reason) => Some(key_error(key, reason.clone())),
            })
            .collect();

        let histories = outcomes
            .into_values()
            .flatten()
            .filter(Stopped::has_records)
            .map(|it| it.history);
        let root = retry(ROOT_PATIENCE, CallError::is_transient, || {
            self.confirmed_root()
        })
        .await?;
        let export = Interchange::for_other_signers(root, histories);
        Ok(Deletion {
            data,
            slashing_protection: export.to_json(),
        })
    }

    /// The keys whose records only the log ever has. Call it while the log lists them.
    async fn whole_keys(
        &self,
        outcomes: &BTreeMap<PublicKey, Result<Stopped, String>>,
    ) -> BTreeSet<PublicKey> {
        let unwitnessed = outcomes
            .iter()
            .filter(|(_, outcome)| outcome.as_ref().is_ok_and(|it| !has_witnesses(&it.reports)));
        self.confirm_whole(unwitnessed.map(|(key, _)| *key).collect())
            .await
    }

    /// The chain, by the word of two nodes. The next signer would refuse a history of another.
    async fn confirmed_root(&self) -> Result<Root, CallError> {
        let nothing = DeleteKeys {
            pubkeys: Vec::new(),
        };
        let answers = self
            .listed
            .iter()
            .map(|it| it.post::<Deletion>(path::KEYS_DELETE, &nothing));
        let files = join_all(answers)
            .await
            .into_iter()
            .flatten()
            .flat_map(|it| Interchange::parse(it.slashing_protection));
        let roots = Vec::from_iter(files.map(|it| *it.genesis_validators_root()));
        confirmed(&roots).ok_or_else(|| CallError::Holders {
            reason: "the keys have stopped, but no two nodes confirm the chain of their history; \
                     see `consigner cluster status`, and repeat the command"
                .to_owned(),
            is_transient: true,
        })
    }

    async fn stop_for_deletion(
        &self,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<PublicKey, Result<Stopped, String>>, CallError> {
        let mut outcomes = BTreeMap::new();
        let distinct = BTreeSet::from_iter(keys.iter().copied());
        for batch in Vec::from_iter(distinct).chunks(ORDER_KEYS_MAX) {
            let before = self.inspect(batch, false).await;
            let answers = self.order_all(stop_order(new_stop()?, batch, false)).await;

            for (index, key) in batch.iter().enumerate() {
                let reports = answers.reports(index);
                let outcome = match check_deletion(
                    &reports,
                    *key,
                    self.cluster.are_old_holders_stopped,
                ) {
                    Ok(history) => Ok(Stopped {
                        history,
                        missed: answers.failures(Some(index)),
                        reports,
                        was_held: Standing::of(&before.reports(index), true) == Standing::Held,
                        untimely: None,
                    }),
                    Err(obstacle) => Err(format!(
                        "too few holders have stopped; do not sign with the key elsewhere yet, and \
                         repeat the command: {}",
                        answers.describe(index, &obstacle)
                    )),
                };
                outcomes.insert(*key, outcome);
            }
        }
        Ok(outcomes)
    }
}

impl Stopped {
    fn merge(&mut self, logged: HistoryImport) {
        match merge_logged(&self.reports, &self.history, &logged) {
            Some(merged) => self.history = merged,
            None => self.untimely = Some(logged),
        }
    }

    const fn has_records(&self) -> bool {
        self.history.block.is_some() || self.history.attestation.is_some()
    }

    /// Adds what the holders know to the log's answer.
    fn amend(&self, mut answer: KeyStatus) -> KeyStatus {
        // An import may have died before the log heard of the key.
        if answer.status == "not_found" && self.has_records() {
            "not_active".clone_into(&mut answer.status);
        }

        let mut remarks = Vec::from_iter(answer.message.take());
        if answer.status == "deleted" && !self.was_held {
            remarks.push(NOT_HELD.to_owned());
        }
        if answer.status == "not_found" && !has_witnesses(&self.reports) {
            remarks.push(NO_HISTORY.to_owned());
        }
        if let Some(logged) = &self.untimely {
            "error".clone_into(&mut answer.status);
            remarks.push(self.describe_untimely(logged));
        } else if !is_timely(&self.reports, &self.history) {
            remarks.push(IN_FUTURE.to_owned());
        }
        if !self.missed.is_empty() {
            let missed = self.missed.join("; ");
            remarks.push(format!(
                "repeat the command later, to erase the last shares: {missed}"
            ));
        }
        answer.message = (!remarks.is_empty()).then(|| remarks.join("; "));
        answer
    }

    fn describe_untimely(&self, logged: &HistoryImport) -> String {
        let block = logged.block.map(|it| format!("slot {}", it.slot));
        let vote = logged.attestation.map(|it| {
            format!(
                "source epoch {}, target epoch {}",
                it.max_source_epoch, it.max_target_epoch
            )
        });
        let record = Vec::from_iter(block.into_iter().chain(vote)).join(", ");
        let advice = if self.has_records() {
            "The history of `keys delete` has the holders' values instead, which cover all that they \
             have signed. Repeating the command changes nothing. The next signer can use this history, \
             unless an earlier signer has really signed that record: then give it that one's too"
        } else {
            "The holders have no record of the key, so this history lacks it. Get one with \
             `consigner history export` from another node"
        };
        format!(
            "the holders have stopped, but the log's record lies in the future ({record}). {advice}"
        )
    }
}
