//! One run over the sources that are due.
//!
//! Keys are imported in batches while later ones are still being decrypted, so an interrupted run
//! loses nothing.

use super::register::IMPORT_REASON;
use super::state::{SourceState, offered_keys};
use super::summary::{NAMED_MAX, Summary};
use super::{CATCH_UP_TIMEOUT, Sources, access};
use crate::source;
use consigner_api::audit::{self, AuditError};
use consigner_base::error::one_line;
use consigner_key_services::fetcher;
use consigner_keys::KeystoreError;
use consigner_keys::source::{Loaded, Loading, Outcome, Progress, SourceError};
use consigner_rules::PublicKey;
use consigner_signer::{ImportCandidate, ImportResult, ImportStatus};
use std::sync::Arc;
use std::time::Instant;

/// The number of secrets imported at a time. They fit in one command batch, and take a second or
/// two to decrypt from fast keystores.
const IMPORT_BATCH_SIZE: usize = 100;

/// A secret to import, with its origin.
type PendingImport = (String, ImportCandidate);

impl Sources {
    pub(super) async fn import_new(self: &Arc<Self>, sources: &mut [SourceState]) {
        let mut summary = Summary::default();
        for source in sources {
            if source.is_due() {
                self.import_from(source, &mut summary).await;
                source.record(std::mem::take(&mut summary.reading));
            }
        }

        summary.log();
    }

    pub(super) async fn register_keys(&self, sources: &[SourceState]) {
        if let Some(register) = &self.register
            && let Err(error) = register.add(&self.signer, &offered_keys(sources)).await
        {
            tracing::error!(%error, "the keys of the key sources cannot be registered");
        }
    }

    pub(super) async fn withhold_absent_keys(&self, sources: &[SourceState]) {
        let Some(register) = &self.register else {
            return;
        };

        // A node that is behind would withhold the right keys, but name the wrong ones.
        let _best_effort = self.cluster.barrier(CATCH_UP_TIMEOUT).await;
        let withheld = register.withhold_all_but(&self.signer, &offered_keys(sources));
        if let Err(error) = register.note_withheld(withheld.clone()).await {
            tracing::error!(%error, "the withheld keys cannot be noted, so a restore would bring them back");
        }
        for key in withheld.iter().take(NAMED_MAX) {
            tracing::error!(
                validator = %key,
                withheld = withheld.len(),
                "a key is no longer in the key sources, so this node does not sign with it: put it \
                 back, or remove it and get its history with `consigner keys delete`"
            );
        }
    }

    async fn import_from(self: &Arc<Self>, state: &SourceState, summary: &mut Summary) {
        let gathered = source::gather_except(
            &state.config,
            state.config.loose_files(),
            &state.settled_origins(),
        )
        .await;

        for read in &gathered.reads {
            access::record_source_read(&self.audit, read);
            summary.reading.check_id = read.check_id;
        }
        for leftover in gathered.leftovers.iter().take(NAMED_MAX) {
            tracing::warn!(%leftover, "a key source's directory contains files that were not read; see `consigner keys \
                 import`");
        }

        // An empty source is no failure: keys may be added later.
        for (source, error) in gathered
            .failures()
            .filter(|(_, error)| !matches!(error, SourceError::NoKeystores { .. }))
        {
            // Secret stores are not watched, so nothing signals that a store or its credentials
            // were fixed. Keep retrying them.
            let is_transient = !state.is_watched() || matches!(error, SourceError::Read(..));
            summary.record_source_failure(source, &one_line(error), is_transient);
        }

        let skips_decryption = {
            let sources = self.clone();
            move |public_key: &PublicKey| {
                sources.cluster_has_key(public_key)
                    || sources.was_deleted(public_key)
                    || sources.config.awaits_history
            }
        };
        let mut loading = Loading::new(
            gathered.candidates,
            self.decrypt.clone(),
            Some(fetcher()),
            skips_decryption,
        );

        let mut batch: Vec<PendingImport> = Vec::new();
        while let Some(loaded) = loading.next().await {
            batch.extend(self.select_for_import(loaded, summary));
            if batch.len() >= IMPORT_BATCH_SIZE {
                self.import_batch(std::mem::take(&mut batch), summary).await;
                let Progress { done, total, .. } = loading.progress();
                tracing::info!(
                    done,
                    total,
                    imported = summary.imported,
                    "key sources are being imported"
                );
            }
        }

        self.import_batch(batch, summary).await;
    }

    /// Returns the secret if it should be imported. Otherwise records in `summary` why it was
    /// skipped.
    fn select_for_import(&self, loaded: Loaded, summary: &mut Summary) -> Option<PendingImport> {
        let Loaded {
            origin,
            public_key,
            warnings,
            outcome,
        } = loaded;

        for warning in warnings {
            tracing::warn!(origin, "{warning}");
        }

        if self.register.is_some()
            && !matches!(outcome, Outcome::Failed(_))
            && let Some(key) = public_key
        {
            summary.reading.offered.insert(key);
            self.signer.stop_withholding(&key);
        }

        match (outcome, public_key) {
            // A keystore without a public key is identified only after decryption.
            (Outcome::Secret(_) | Outcome::Known, Some(key)) if self.cluster_has_key(&key) => {
                self.first_run.lock().record_progress(Instant::now());
                summary.held += 1;
            }
            (Outcome::Secret(_) | Outcome::Known, Some(key)) if self.was_deleted(&key) => {
                summary.left_alone += 1;
                if summary.left_alone <= NAMED_MAX {
                    let why = "it was deleted from the cluster and may now be signing elsewhere; \
                         `consigner keys import` imports it again";
                    tracing::info!(validator = %key, origin, why, "skipped a key from a key source");
                }
            }
            // Even if the history has been imported, the key must wait for `take-over`, because
            // only that command also disables the key in Web3Signer.
            (Outcome::Secret(_) | Outcome::Known, _) if self.config.awaits_history => {
                let why = "its history is still in Web3Signer's database: migrate the key and its \
                     history with `consigner keys take-over`. Once all keys are migrated, remove \
                     --slashing-protection-db-url";
                summary.record_key_failure(&origin, why, true);
                return None;
            }
            (Outcome::Secret(secret), _) => {
                self.expect_keys();
                let public_key = public_key.unwrap_or_else(|| secret.public_key());
                return Some((origin, ImportCandidate::without_history(public_key, secret)));
            }
            (Outcome::Duplicate { .. } | Outcome::Known, _) => summary.held += 1,
            (Outcome::Failed(error), _) => {
                let is_transient = matches!(
                    error,
                    SourceError::Remote {
                        is_transient: true,
                        ..
                    } | SourceError::InUse { .. }
                        | SourceError::Keystore(KeystoreError::InsufficientMemory(_))
                );
                summary.record_key_failure(&origin, &one_line(&error), is_transient);
                return None;
            }
        }

        summary.record_key_done(origin);
        None
    }

    async fn import_batch(self: &Arc<Self>, batch: Vec<PendingImport>, summary: &mut Summary) {
        if batch.is_empty() {
            return;
        }

        let (origins, keys): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        if let Some(register) = &self.register
            && let Err(error) = register.add(&self.signer, &summary.reading.offered).await
        {
            return origins
                .iter()
                .for_each(|origin| summary.record_key_failure(origin, &error.to_string(), true));
        }

        let actor = audit::Actor::node();
        let begun = audit::Event::new(
            &actor,
            audit::Operation::KeyImport,
            audit::Outcome::Begun,
            IMPORT_REASON,
        );
        let events = keys
            .iter()
            .map(|key| begun.with_key(Some(key.public_key())));
        if let Err(error) = self.audit.record_all_begun(events).await {
            return origins
                .iter()
                .for_each(|origin| summary.record_key_failure(origin, &one_line(&error), true));
        }

        let results = self.signer.import_keys(keys).await;
        let _logged_already = self.audit_results(&actor, &origins, &results).await;

        for (origin, result) in origins.into_iter().zip(results) {
            match result.status {
                ImportStatus::Imported => summary.imported += 1,
                ImportStatus::Duplicate => summary.held += 1,
                ImportStatus::Failed(error) => {
                    summary.record_key_failure(&origin, &error, true);
                    continue;
                }
            }
            summary.record_key_done(origin);
        }
    }

    /// Audits each import, with the node as the actor.
    async fn audit_results(
        &self,
        actor: &audit::Actor,
        origins: &[String],
        results: &[ImportResult],
    ) -> Result<(), AuditError> {
        let reasons: Vec<String> = origins
            .iter()
            .map(|origin| format!("from the source {origin}"))
            .collect();

        let events = reasons.iter().zip(results).map(|(reason, result)| {
            let outcome = match result.status {
                ImportStatus::Imported => audit::Outcome::Done,
                ImportStatus::Duplicate => audit::Outcome::Unchanged,
                ImportStatus::Failed(_) => audit::Outcome::Failed,
            };
            let event = audit::Event::new(actor, audit::Operation::KeyImport, outcome, reason);
            audit::Event {
                log_index: result.log_index,
                ..event.with_key(Some(&result.public_key))
            }
        });

        self.audit.record_outcomes(events).await
    }

    fn was_deleted(&self, public_key: &PublicKey) -> bool {
        self.cluster.read(|state| state.deletions(public_key) > 0)
    }

    fn cluster_has_key(&self, public_key: &PublicKey) -> bool {
        self.cluster.read(|state| {
            state
                .validator(public_key)
                .is_some_and(|validator| validator.key.is_some())
        })
    }
}
