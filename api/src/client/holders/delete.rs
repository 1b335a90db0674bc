//! Deletes threshold keys. A deletion in the log stops no intruder, so the holders are always
//! stopped first, and their watermarks join the exported history.

use super::{Holders, key_error, new_stop, refusal};
use crate::client::{CallError, keys};
use crate::wire::{Deletion, HOLDERS_STOPPED, path};
use consigner_base::error::one_line;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order};
use consigner_rules::interchange::Interchange;
use consigner_rules::slashing::History;
use consigner_rules::threshold::command::check_deletion;
use consigner_rules::threshold::holder::Waivers;
use consigner_rules::threshold::threshold;
use consigner_rules::{HistoryImport, PublicKey};
use std::collections::{BTreeMap, BTreeSet};

/// A key that can no longer sign.
struct Stopped {
    history: HistoryImport,
    /// The holders that may still have their shares.
    missed: Vec<String>,
}

impl Holders<'_> {
    /// See [`keys::delete`].
    pub(in crate::client) async fn delete(
        &self,
        keys: &[PublicKey],
    ) -> Result<Deletion, CallError> {
        if keys.is_empty() {
            self.inspect(&[], false)
                .await
                .at_least(threshold(self.listed.len()))?;
        }

        let outcomes = self.stop_for_deletion(keys).await?;
        let stopped = Vec::from_iter(keys.iter().filter(|key| outcomes[key].is_ok()).copied());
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

        let mut answers = logged.data.into_iter();
        let data = keys.iter().filter_map(|key| match &outcomes[key] {
            Ok(Stopped { history, missed }) => {
                let mut answer = answers.next()?;
                // An import may have died before the log heard of the key.
                if answer.status == "not_found" && has_records(history) {
                    "not_active".clone_into(&mut answer.status);
                }
                if answer.message.is_none() && !missed.is_empty() {
                    let missed = missed.join("; ");
                    answer.message = Some(format!(
                        "repeat the command later, to erase the last shares: {missed}"
                    ));
                }
                Some(answer)
            }
            Err(reason) => Some(key_error(key, reason.clone())),
        });

        Ok(Deletion {
            data: data.collect(),
            slashing_protection: export(
                &logged.slashing_protection,
                outcomes.into_values().flatten(),
            )?,
        })
    }

    async fn stop_for_deletion(
        &self,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<PublicKey, Result<Stopped, String>>, CallError> {
        let mut outcomes = BTreeMap::new();
        for batch in Vec::from_iter(BTreeSet::from_iter(keys)).chunks(ORDER_KEYS_MAX) {
            let order = Order::Stop {
                stop: new_stop()?,
                keys: batch
                    .iter()
                    .map(|key| (**key, Waivers::default()))
                    .collect(),
            };
            let answers = self.order_all(order).await;

            for (index, key) in batch.iter().enumerate() {
                let reports = answers.reports(index);
                let outcome = match check_deletion(
                    &reports,
                    **key,
                    self.cluster.are_old_holders_stopped,
                ) {
                    Ok(history) => Ok(Stopped {
                        history,
                        missed: answers.failures(Some(index)),
                    }),
                    Err(obstacle) => Err(format!(
                        "too few holders have stopped; do not sign with the key elsewhere yet, and \
                         repeat the command: {}",
                        answers.describe(index, &obstacle)
                    )),
                };
                outcomes.insert(**key, outcome);
            }
        }
        Ok(outcomes)
    }
}

/// The log's export, raised to what the holders have signed.
fn export(logged: &str, stopped: impl Iterator<Item = Stopped>) -> Result<String, CallError> {
    let file = Interchange::parse(logged).map_err(|error| refusal(one_line(&error)))?;
    let logged = BTreeMap::from_iter(file.reduce().into_iter().map(|it| (it.public_key, it)));

    // Merging drops the log's roots. A forged one would let the next signer repeat a rival message.
    let histories = stopped.map(|Stopped { history, .. }| {
        let mut merged = History::default();
        for part in logged
            .get(&history.public_key)
            .into_iter()
            .chain([&history])
        {
            merged.merge(part);
        }
        merged.as_import(history.public_key)
    });
    let root = *file.genesis_validators_root();
    Ok(Interchange::for_other_signers(root, histories.filter(has_records)).to_json())
}

const fn has_records(history: &HistoryImport) -> bool {
    history.block.is_some() || history.attestation.is_some()
}
