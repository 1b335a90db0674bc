//! Moves one batch of keys from Web3Signer's database into the cluster.

use super::report::{ERROR, LEFT};
use crate::console::{Console, Event, MoveOutcome, Stage};
use crate::import::{Importer, OpenedKey};
use consigner_base::error::one_line;
use consigner_client::keys::ImportTerms;
use consigner_client::{RETRY_PAUSE, RETRY_TIMEOUT, retry};
use consigner_keys::SecretKey;
use consigner_postgres::web3signer::moves::{self, SwitchedOff};
use consigner_postgres::web3signer::{Web3SignerDb, Web3SignerError};
use consigner_rules::interchange::Interchange;
use consigner_rules::{PublicKey, Root};
use std::time::{Duration, Instant};

/// The deadline of one import call across all endpoints. Each import is announced in Web3Signer's
/// database first, and the move protocol relies on the import not being sent much later than that.
const IMPORT_CALL_TIMEOUT: Duration = Duration::from_secs(400);

/// The message for a key that left Web3Signer and that the cluster refused.
pub(super) const REFUSED: &str = "this validator may have no signer, but do not enable it anywhere by hand. Unless you have \
     moved it to another signer, repeat the command, or give it back with `consigner keys hand-back`";

/// The message for a key whose import got no answer.
const OUTCOME_UNKNOWN: &str = "this key is disabled in Web3Signer, and the cluster may have imported it. Do not enable it \
     anywhere by hand. Repeat the command, or give the key back with `consigner keys hand-back`";

/// The message for a key that is enabled on both sides.
const ENABLED_ON_BOTH_SIDES: &str = "IT MAY SIGN IN BOTH PLACES: somebody re-enabled it in Web3Signer while the cluster was \
     importing it; repeat the command now";

/// The context for moving a batch.
pub(super) struct Transfer<'a> {
    pub(super) database: &'a Web3SignerDb,
    pub(super) console: &'a dyn Console,
    pub(super) importer: &'a Importer,
    /// The cluster's instance id.
    pub(super) cluster: &'a str,
    /// The genesis validators root of both sides.
    pub(super) root: Root,
    /// The keys to move although the cluster has deleted them.
    pub(super) accept: &'a [PublicKey],
}

impl Transfer<'_> {
    /// Moves one batch, and returns an outcome for each key.
    pub(super) async fn move_batch(&self, batch: &[OpenedKey]) -> Vec<MoveOutcome> {
        let keys: Vec<PublicKey> = batch.iter().map(|opened| opened.public_key).collect();
        if let Err(reason) = self.check_cluster_ready().await {
            let reason =
                format!("not moved, because the cluster is not ready for an import: {reason}");
            return keys
                .iter()
                .map(|key| MoveOutcome::new(*key, LEFT, Some(reason.clone())))
                .collect();
        }

        let count = keys.len();
        self.console
            .tell(Event::Moving(count, Stage::DisablingInWeb3Signer));
        let switch_off = || moves::switch_off(self.database, self.cluster, &keys);
        let switched_off =
            match retry(RETRY_TIMEOUT, Web3SignerError::is_transient, switch_off).await {
                Ok(switched_off) => switched_off,
                Err(error) => {
                    let reason = one_line(&error);
                    let reason = format!(
                        "could not confirm that it is disabled in Web3Signer's database; repeat \
                     the command: {reason}"
                    );
                    return keys
                        .iter()
                        .map(|key| MoveOutcome::new(*key, ERROR, Some(reason.clone())))
                        .collect();
                }
            };

        self.console.tell(Event::Moving(count, Stage::Importing));
        let SwitchedOff {
            validators,
            stopped_now,
            histories,
            import_arrives,
        } = switched_off;

        let history = Interchange::minimal(self.root, histories).to_json();
        let (moving, disabled_by_others): (Vec<&OpenedKey>, Vec<&OpenedKey>) = batch
            .iter()
            .partition(|opened| validators.contains(&opened.public_key));
        // A key that an earlier command has disabled may have signed elsewhere since, even in this
        // cluster before it lost its records. So it gets a floor, like any other new key.
        let (fresh, interrupted): (Vec<&OpenedKey>, Vec<&OpenedKey>) = moving
            .into_iter()
            .partition(|opened| stopped_now.contains(&opened.public_key));
        let mut outcomes = Vec::new();
        for (group, is_signer_stopped) in [(fresh, true), (interrupted, false)] {
            let terms = ImportTerms {
                is_signer_stopped,
                ..self.importer.terms(Some(&history), self.accept)
            };
            if !group.is_empty() {
                outcomes.extend(self.import_with_retry(group, terms, import_arrives).await);
            }
        }

        let reason = "somebody else disabled it in Web3Signer's database during the move, so it may be \
             signing elsewhere";
        outcomes.extend(
            disabled_by_others
                .iter()
                .map(|opened| MoveOutcome::new(opened.public_key, LEFT, Some(reason.to_owned()))),
        );
        outcomes
    }

    /// Sends an import without keys, to prove that the cluster answers in time, lets this operator
    /// import, and signs for the same chain.
    async fn check_cluster_ready(&self) -> Result<(), String> {
        let justified = self.importer.refresh_justified().await;
        justified.map_err(|error| error.to_string())?;

        let history = Interchange::new(self.root).to_json();
        match tokio::time::timeout(RETRY_TIMEOUT, self.importer.send(&[], Some(&history), &[]))
            .await
        {
            Ok(result) => result.map(drop).map_err(|error| one_line(&error)),
            Err(_) => Err(format!(
                "an endpoint gave no answer within {} s; omit that endpoint",
                RETRY_TIMEOUT.as_secs()
            )),
        }
    }

    /// Retries the import until the cluster has all keys, or the time is up.
    async fn import_with_retry(
        &self,
        mut moving: Vec<&OpenedKey>,
        terms: ImportTerms<'_>,
        mut import_may_arrive: bool,
    ) -> Vec<MoveOutcome> {
        let started = Instant::now();
        let mut outcomes = Vec::new();
        loop {
            let results = self
                .try_import(&moving, terms, import_may_arrive)
                .await
                .unwrap_or_else(|reason| {
                    import_may_arrive = true;
                    let outcome = |opened: &&OpenedKey| {
                        MoveOutcome::new(
                            opened.public_key,
                            ERROR,
                            Some(format!("{OUTCOME_UNKNOWN}: {reason}")),
                        )
                    };
                    moving
                        .iter()
                        .map(|opened| AttemptResult::Retry(outcome(opened)))
                        .collect()
                });

            let mut failed = Vec::new();
            for result in results {
                match result {
                    AttemptResult::Final(outcome) => outcomes.push(outcome),
                    AttemptResult::Retry(outcome) => failed.push(outcome),
                }
            }

            if failed.is_empty() || started.elapsed() > RETRY_TIMEOUT {
                outcomes.extend(failed);
                return outcomes;
            }

            moving.retain(|opened| {
                failed
                    .iter()
                    .any(|outcome| outcome.pubkey == Some(opened.public_key))
            });
            // Give the cluster time to elect a new leader.
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes one import call and returns a result for each key. Fails if the outcome of the call is
    /// unknown.
    async fn try_import(
        &self,
        moving: &[&OpenedKey],
        terms: ImportTerms<'_>,
        import_may_arrive: bool,
    ) -> Result<Vec<AttemptResult>, String> {
        let keys: Vec<PublicKey> = moving.iter().map(|opened| opened.public_key).collect();
        let still_disabled = moves::record_import_request(self.database, self.cluster, &keys)
            .await
            .map_err(|error| one_line(&error))?;

        let to_import: Vec<&OpenedKey> = moving
            .iter()
            .copied()
            .filter(|opened| still_disabled.contains(&opened.public_key))
            .collect();

        let secrets: Vec<&SecretKey> = to_import.iter().map(|opened| &opened.secret).collect();
        let call = tokio::time::timeout(
            IMPORT_CALL_TIMEOUT,
            self.importer.send_once(&secrets, terms),
        )
        .await;
        let answers = call
            .map_err(|_| "the cluster gave no answer".to_owned())?
            .map_err(|error| one_line(&error))?;

        let has_arrived = |status: &str| matches!(status, "imported" | "duplicate");
        let arrived = to_import
            .iter()
            .zip(&answers)
            .filter(|(_, answer)| has_arrived(&answer.status));
        let arrived: Vec<PublicKey> = arrived.map(|(opened, _)| opened.public_key).collect();
        self.console
            .tell(Event::Moving(arrived.len(), Stage::Imported));

        let finished = moves::finish(self.database, &arrived, import_may_arrive)
            .await
            .map_err(|error| one_line(&error))?;

        let results = to_import.iter().zip(answers).map(|(opened, answer)| {
            let key = opened.public_key;
            if finished.doubled.contains(&key) {
                return AttemptResult::Final(MoveOutcome::new(
                    key,
                    ERROR,
                    Some(ENABLED_ON_BOTH_SIDES.to_owned()),
                ));
            }
            if !has_arrived(&answer.status) {
                let reason = answer.message.unwrap_or(answer.status);
                return AttemptResult::Retry(MoveOutcome::new(
                    key,
                    ERROR,
                    Some(format!("{REFUSED}: {reason}")),
                ));
            }
            // A duplicate was imported by a call whose answer was lost, so its time without a
            // signer is unknown.
            let without_signer = finished
                .without_signer
                .get(&key)
                .filter(|_| answer.status == "imported");
            AttemptResult::Final(MoveOutcome::moved(
                key,
                without_signer.copied(),
                answer.message,
            ))
        });

        let cancelled = keys
            .iter()
            .filter(|key| !still_disabled.contains(key))
            .map(|key| {
                let outcome = if import_may_arrive {
                    MoveOutcome::new(*key, ERROR, Some(ENABLED_ON_BOTH_SIDES.to_owned()))
                } else {
                    let reason =
                        "it was re-enabled in Web3Signer during the move, so it stays there";
                    MoveOutcome::new(*key, LEFT, Some(reason.to_owned()))
                };
                AttemptResult::Final(outcome)
            });

        Ok(results.chain(cancelled).collect())
    }
}

/// The result of one import call for one key.
enum AttemptResult {
    Final(MoveOutcome),
    /// A retry may succeed.
    Retry(MoveOutcome),
}
