//! One run over the sources that are due.
//!
//! Keys are imported in batches while later ones are still being decrypted, so an interrupted run
//! loses nothing.

use super::register::IMPORT_REASON;
use super::state::SourceState;
use super::summary::{NAMED_MAX, Summary};
use super::{Sources, access};
use crate::source;
use consigner_api::audit::{self, AuditError};
use consigner_base::error::one_line;
use consigner_key_services::fetcher;
use consigner_keys::KeystoreError;
use consigner_keys::source::{Candidate, Loaded, Loading, Outcome, Progress, SourceError};
use consigner_rules::PublicKey;
use consigner_rules::key_sources::SourceKind;
use consigner_signer::{ImportCandidate, ImportResult, ImportStatus};
use std::sync::Arc;
use std::time::Instant;

/// The number of secrets imported at a time. They fit in one command batch, and take a second or
/// two to decrypt from fast keystores.
const IMPORT_BATCH_SIZE: usize = 100;

/// A secret to import, with its origin.
type PendingImport = (String, ImportCandidate);

/// What a run does with a keystore in a directory, if it names a key that the cluster lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewKeystores {
    Import,
    /// Leaves its source due, so that the next run imports it.
    Defer,
}

impl Sources {
    pub(super) async fn import_new(
        self: &Arc<Self>,
        sources: &mut [SourceState],
        new: NewKeystores,
    ) {
        let mut summary = Summary::default();
        for source in sources {
            if source.is_due() {
                self.import_from(source, new, &mut summary).await;
                source.record(std::mem::take(&mut summary.reading));
                if !source.contents().is_complete {
                    tracing::warn!(
                        source = ?source.kind,
                        "a key source was not read in full, so the keys that leave it sign on: mend \
                         or remove what failed"
                    );
                }
            }
        }

        summary.log();
    }

    async fn import_from(
        self: &Arc<Self>,
        state: &SourceState,
        new: NewKeystores,
        summary: &mut Summary,
    ) {
        let mut gathered = source::gather_except(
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
                sources.cluster_signs_with(public_key)
                    || sources.was_deleted(public_key)
                    || sources.config.awaits_history
            }
        };
        if new == NewKeystores::Defer && state.is_watched() {
            let is_new = |candidate: &mut Candidate| {
                candidate
                    .public_key
                    .is_some_and(|key| !skips_decryption(&key))
            };
            for candidate in gathered.candidates.extract_if(.., is_new) {
                summary
                    .reading
                    .defer(candidate.origin, candidate.public_key);
            }
        }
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
                self.import_batch(state.kind, std::mem::take(&mut batch), summary)
                    .await;
                let Progress { done, total, .. } = loading.progress();
                tracing::info!(
                    done,
                    total,
                    imported = summary.imported,
                    "key sources are being imported"
                );
            }
        }

        self.import_batch(state.kind, batch, summary).await;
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

        if !matches!(outcome, Outcome::Failed(_)) {
            summary.reading.contents.offered.extend(public_key);
        }

        match (outcome, public_key) {
            // A keystore without a public key is identified only after decryption.
            (Outcome::Secret(_) | Outcome::Known, Some(key)) if self.cluster_signs_with(&key) => {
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
                summary.record_key_failure(&origin, public_key, why, true);
                return None;
            }
            (Outcome::Secret(secret), _) => {
                self.expect_keys();
                let public_key = public_key.unwrap_or_else(|| secret.public_key());
                let candidate = ImportCandidate::without_history(public_key, secret);
                let candidate = match self.deletions_if_held(&public_key) {
                    Some(deletions) => candidate.returning(deletions),
                    None => candidate.with_tag(self.config.tag.clone()),
                };
                return Some((origin, candidate));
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
                summary.record_key_failure(&origin, public_key, &one_line(&error), is_transient);
                return None;
            }
        }

        summary.record_key_done(origin);
        None
    }

    async fn import_batch(
        self: &Arc<Self>,
        kind: SourceKind,
        batch: Vec<PendingImport>,
        summary: &mut Summary,
    ) {
        if batch.is_empty() {
            return;
        }

        let (origins, keys): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let public_keys: Vec<_> = keys.iter().map(|key| *key.public_key()).collect();
        let mut fail_all = |reason: &str| {
            for (origin, key) in origins.iter().zip(&public_keys) {
                summary.record_key_failure(origin, Some(*key), reason, true);
            }
        };
        if let Some(tag) = &self.config.tag
            && let Err(error) = self.signer.check_tag(tag).await
        {
            return fail_all(&format!("keys.source.tag: {error}"));
        }
        if let Err(error) = self.report_offers(kind, &public_keys).await {
            return fail_all(&error.to_string());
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
            return fail_all(&one_line(&error));
        }

        let results = self.signer.import_keys(keys).await;
        let _logged_already = self.audit_results(&actor, &origins, &results).await;

        for (origin, result) in origins.into_iter().zip(results) {
            match result.status {
                ImportStatus::Imported => summary.imported += 1,
                ImportStatus::Duplicate => summary.held += 1,
                ImportStatus::Failed(error) => {
                    summary.record_key_failure(&origin, Some(result.public_key), &error, true);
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
        let tags = self.cluster.read(|state| state.key_tags().clone());
        let reason = |(origin, result): (&String, &ImportResult)| match tags.of(&result.public_key)
        {
            Some(tag) => format!("from the source {origin}, with tag {tag}"),
            None => format!("from the source {origin}"),
        };
        let reasons: Vec<String> = origins.iter().zip(results).map(reason).collect();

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
        self.cluster
            .read(|state| state.deletions(public_key) > 0 && !state.holds(public_key))
    }

    fn deletions_if_held(&self, public_key: &PublicKey) -> Option<u64> {
        self.cluster
            .read(|state| state.holds(public_key).then(|| state.deletions(public_key)))
    }

    /// A withheld key is imported like a new one.
    fn cluster_signs_with(&self, public_key: &PublicKey) -> bool {
        self.cluster.read(|state| state.signs_with(public_key))
    }
}
