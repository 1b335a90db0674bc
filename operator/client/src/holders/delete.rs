//! Deletes threshold keys. An intruder on one host can ignore a deletion in the log and still ask the holders to
//! sign. So the holders are always stopped first, and their watermarks are merged into the exported history.

use super::census::stop_order;
use super::nodes::{ELECTION_PATIENCE, LoggedKeys};
use super::{Holders, key_error, new_stop, parse_history, refusal};
use crate::{CallError, ClusterClient, keys, retry};
use consigner_base::error::one_line;
use consigner_keys::keyholder::shares::ORDER_KEYS_MAX;
use consigner_rules::interchange::Interchange;
use consigner_rules::threshold::census::Custody;
use consigner_rules::threshold::command::{
    Report, check_deletion, has_confirmed_history, has_witnesses, history_without_witnesses,
    is_timely, merge_logged,
};
use consigner_rules::{HistoryImport, PublicKey, Root};
use consigner_wire::{Deletion, HOLDERS_STOPPED, KeyStatus, path};
use std::collections::{BTreeMap, BTreeSet};

const IN_FUTURE: &str =
    "the history lies in the future, so the next signer will not sign until then";

const NOT_HELD: &str = "the holders did not have this key. Unless it was whole, or its deletion was \
     interrupted, it may have another signer already";

const NO_HISTORY: &str = "only the log says that this key has no history. If it signed here before a restore, \
     pass --old-holders-stopped and a new file, and give that history to the next signer";

/// A key that enough holders have stopped, so that it can no longer sign.
struct Stopped {
    history: HistoryImport,
    /// The holders that may still have their shares.
    missed: Vec<String>,
    reports: Vec<Option<Report>>,
    /// Whether the holders had the key until this command.
    was_held: bool,
    /// Whether the operator has stated that the key's earlier holders are stopped, as after a restore.
    is_after_loss: bool,
    /// The log's record of the key, if it lies too far in the future to be merged into `history`.
    untimely: Option<HistoryImport>,
}

/// The log's result of a deletion, as two nodes confirm it.
struct LoggedDeletion {
    root: Root,
    histories: BTreeMap<PublicKey, HistoryImport>,
    errors: BTreeMap<PublicKey, String>,
}

impl Holders<'_> {
    /// Implements [`keys::delete`] for threshold keys: stops the holders, and then deletes the keys from the log.
    pub(crate) async fn delete(&self, keys: &[PublicKey]) -> Result<Deletion, CallError> {
        if keys.is_empty() {
            self.inspect(&[], false).await.enough()?;
        }

        let mut outcomes = self.stop_for_deletion(keys).await?;
        let stopped: Vec<_> = outcomes
            .keys()
            .filter(|key| outcomes[key].is_ok())
            .copied()
            .collect();
        let listed = self.listed_before(&outcomes).await;
        let logged = retry(ELECTION_PATIENCE, CallError::is_transient, || {
            self.delete_from_log(&stopped)
        });
        let mut logged = logged.await.map_err(|error| CallError::Holders {
            reason: format!(
                "the holders have stopped {} keys, but the cluster has not given their history; \
                 repeat the command: {}",
                stopped.len(),
                one_line(&error)
            ),
            is_transient: error.is_transient(),
        })?;

        let mut statuses = BTreeMap::new();
        for (key, outcome) in &mut outcomes {
            let status = match (outcome, logged.errors.remove(key)) {
                (Err(reason), _) => key_error(key, reason.clone()),
                (Ok(_), Some(reason)) => key_error(key, reason),
                (Ok(stopped), None) => stopped.conclude(&listed, logged.histories.remove(key)),
            };
            statuses.insert(*key, status);
        }

        let histories = outcomes
            .into_values()
            .flatten()
            .map(|stopped| stopped.history);
        Ok(Deletion {
            data: keys.iter().map(|key| statuses[key].clone()).collect(),
            slashing_protection: Interchange::for_other_signers(logged.root, histories).to_json(),
        })
    }

    /// Implements [`keys::stop_holders`]: orders the holders to stop signing with these keys, without changing the log.
    pub(crate) async fn stop(&self, keys: &[PublicKey]) -> Result<(), CallError> {
        for (key, outcome) in self.stop_for_deletion(keys).await? {
            outcome.map_err(|reason| refusal(format!("{key}: {reason}")))?;
        }
        Ok(())
    }

    /// Reads the log's keys if the holders lacked one of the stopped keys, which may then be a whole key.
    /// Otherwise returns an empty list. Call it before the keys are deleted from the log.
    async fn listed_before(
        &self,
        outcomes: &BTreeMap<PublicKey, Result<Stopped, String>>,
    ) -> LoggedKeys {
        if outcomes.values().flatten().all(|stopped| stopped.was_held) {
            return LoggedKeys::default();
        }
        // An empty list is a safe fallback: no key then counts as whole, which can only raise its exported history.
        let listed = self.logged_keys().await.ok();
        listed
            .filter(|keys| keys.doubt.is_none())
            .unwrap_or_default()
    }

    /// Deletes the keys from the log. The call goes to every listed node, so that no single node can feign
    /// the deletion or hold it up.
    async fn delete_from_log(&self, keys: &[PublicKey]) -> Result<LoggedDeletion, CallError> {
        let path = format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE);
        let delete = async |node: &ClusterClient| {
            let deletion = keys::delete_from_log(node, &path, keys).await?;
            Ok((deletion.data, parse_history(deletion.slashing_protection)?))
        };
        let answers = self.ask_nodes(delete).await;
        answers.check_witnesses("the deletion")?;

        let (errors, _) = answers.agree(|(statuses, _)| {
            let failed = keys
                .iter()
                .zip(statuses)
                .filter(|(_, key)| key.status == "error");
            failed
                .map(|(key, outcome)| (*key, outcome.message.clone().unwrap_or_default()))
                .collect()
        });
        let (histories, doubt) = answers.agree(|(_, file)| {
            file.reduce()
                .into_iter()
                .map(|history| (history.public_key, history))
                .collect()
        });
        if let Some(reason) = doubt {
            return Err(CallError::Holders {
                reason,
                is_transient: true,
            });
        }
        Ok(LoggedDeletion {
            root: answers.agree_on(|(_, file)| *file.genesis_validators_root())?,
            histories,
            errors,
        })
    }

    async fn stop_for_deletion(
        &self,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<PublicKey, Result<Stopped, String>>, CallError> {
        let mut outcomes = BTreeMap::new();
        let distinct: BTreeSet<_> = keys.iter().copied().collect();
        for batch in distinct
            .into_iter()
            .collect::<Vec<_>>()
            .chunks(ORDER_KEYS_MAX)
        {
            let before = self.inspect(batch, false).await;
            let answers = self.order_all(stop_order(new_stop()?, batch)).await;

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
                        was_held: Custody::of(&before.reports(index), true) == Custody::Held,
                        is_after_loss: self.cluster.are_old_holders_stopped,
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

    /// Adds the log's record to the history, and says what has become of the key.
    fn conclude(&mut self, listed: &LoggedKeys, logged: Option<HistoryImport>) -> KeyStatus {
        let entry = listed.entries.get(&self.history.public_key);
        let is_logged = entry.is_some() || logged.is_some();
        // Holders that never had a share cannot check the log's records, so let the history cover
        // everything up to now. A whole key is exempt, because only the log ever has its records.
        if !entry.is_some_and(|entry| entry.open && !entry.shared)
            && let Some(history) =
                history_without_witnesses(&self.reports, &self.history, is_logged)
        {
            self.history = history;
        }
        if let Some(logged) = logged {
            self.merge(logged);
        }

        let is_known = is_logged || self.is_after_loss || has_confirmed_history(&self.reports);
        self.describe(if self.was_held || entry.is_some() {
            "deleted"
        } else if is_known && (self.has_records() || self.untimely.is_some()) {
            "not_active"
        } else {
            "not_found"
        })
    }

    fn describe(&self, status: &str) -> KeyStatus {
        let mut answer = KeyStatus {
            pubkey: None,
            status: status.to_owned(),
            message: None,
        };
        let mut remarks = Vec::new();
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
        let block = logged.block.map(|block| format!("slot {}", block.slot));
        let vote = logged.attestation.map(|vote| {
            format!(
                "source epoch {}, target epoch {}",
                vote.max_source_epoch, vote.max_target_epoch
            )
        });
        let record = block.into_iter().chain(vote).collect::<Vec<_>>().join(", ");
        let advice = if self.has_records() {
            "The history of `keys delete` has the holders' values instead, which cover all that they \
             have signed. Repeating the command changes nothing. The next signer can use this history, \
             unless an earlier signer has really signed that record: then give it that one's too"
        } else {
            "The holders have no record of the key, so this history lacks it. `consigner history export` \
             writes the log's record"
        };
        format!(
            "the holders have stopped, but the log's record lies in the future ({record}). {advice}"
        )
    }
}
