//! Decrypts the keys of the sources, and gathers them into batches. Decryption is slow, so a key that will
//! not be sent is skipped if its public key is known beforehand.

use super::batch::{BATCH, OpenedKey};
use super::report::{DUPLICATE, TWO_SIGNERS};
use super::selection::Selection;
use crate::console::{Console, Event, KeyOutcome};
use consigner_base::error::one_line;
use consigner_key_services::fetcher;
use consigner_keys::DecryptPool;
use consigner_keys::source::{Candidate, Loaded, Loading, Material, Outcome, SourceError};
use consigner_rules::PublicKey;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A partial batch is sent after this long, so that less decryption work is lost if the command is
/// interrupted.
const BATCH_AGE_MAX: Duration = Duration::from_secs(5);

/// The decryption in progress. It yields only the keys that the selection sends.
pub(super) struct KeyOpener<'a> {
    /// The keys to send whose public keys are known so far, each with the file or secret that it comes from.
    /// The map is complete only after [`Self::name_all`].
    pub(super) named: BTreeMap<PublicKey, String>,
    /// The keys in `named` that must not be sent after all, with the reasons.
    pub(super) refused: BTreeMap<PublicKey, String>,
    /// Whether some source reveals its public keys only when it is decrypted.
    has_unnamed: bool,
    /// The results that `name_all` has decrypted, and that are not forwarded yet.
    opened_early: VecDeque<Result<OpenedKey, KeyOutcome>>,
    loading: Loading,
    console: &'a dyn Console,
}

impl<'a> KeyOpener<'a> {
    pub(super) fn new(
        mut candidates: Vec<Candidate>,
        pool: DecryptPool,
        selection: Arc<Selection>,
        console: &'a dyn Console,
    ) -> Self {
        candidates.sort_by_key(|candidate| {
            !candidate
                .public_key
                .is_some_and(|key| selection.is_silent(&key))
        });

        // Leave out a key that its validator client has disabled, because it is expected to sign elsewhere.
        let enabled = candidates.iter().filter(|candidate| {
            !matches!(
                candidate.material,
                Material::Failed(SourceError::Disabled(_))
            )
        });
        let named = enabled
            .filter_map(|candidate| Some((candidate.public_key?, candidate.origin.clone())))
            .filter(|(key, _)| selection.sends(key))
            .collect();
        let has_unnamed = candidates.iter().any(|candidate| {
            candidate.public_key.is_none() && !matches!(candidate.material, Material::Failed(_))
        });

        let stays = move |key: &PublicKey| !selection.sends(key);
        Self {
            named,
            refused: BTreeMap::new(),
            has_unnamed,
            opened_early: VecDeque::new(),
            loading: Loading::new(candidates, pool, Some(fetcher()), stays),
            console,
        }
    }

    /// Completes `named`. A wallet or a remote secret reveals its public keys only when it is decrypted, so
    /// if there is such a source, this decrypts all keys now.
    pub(super) async fn name_all(&mut self) {
        while self.has_unnamed
            && let Some(opened) = decrypt_next(&mut self.loading, self.console).await
        {
            if let Ok(key) = &opened {
                self.named.insert(key.public_key, key.origin.clone());
            }
            self.opened_early.push_back(opened);
        }
    }

    async fn next(&mut self) -> Option<Result<OpenedKey, KeyOutcome>> {
        match self.opened_early.pop_front() {
            Some(opened) => Some(opened),
            None => decrypt_next(&mut self.loading, self.console).await,
        }
    }

    /// Decrypts the keys and forwards them in batches, until `abort_reason` is set. Returns the
    /// outcomes of the keys that were not forwarded.
    pub(super) async fn forward(
        mut self,
        conflicting: &BTreeSet<PublicKey>,
        batches: mpsc::Sender<Vec<OpenedKey>>,
        abort_reason: &OnceLock<String>,
    ) -> Vec<KeyOutcome> {
        let mut unsent = Vec::new();
        let mut batch = Vec::new();
        let mut last_sent = Instant::now();

        while abort_reason.get().is_none()
            && let Some(opened) = self.next().await
        {
            match opened {
                Ok(key) if conflicting.contains(&key.public_key) => {
                    let reason = format!("{TWO_SIGNERS}, then pass the key with --accept");
                    unsent.push(KeyOutcome {
                        had_two_signers: true,
                        ..KeyOutcome::failed(key.origin, Some(key.public_key), reason)
                    });
                }
                Ok(key) => match self.refused.get(&key.public_key) {
                    Some(reason) => unsent.push(KeyOutcome::failed(
                        key.origin,
                        Some(key.public_key),
                        reason.clone(),
                    )),
                    None => batch.push(key),
                },
                Err(mut outcome) => {
                    if outcome.status == DUPLICATE
                        && outcome.pubkey.is_some_and(|key| conflicting.contains(&key))
                    {
                        outcome.note_two_signers();
                    }
                    unsent.push(outcome);
                }
            }

            if batch.len() >= BATCH || (!batch.is_empty() && last_sent.elapsed() > BATCH_AGE_MAX) {
                let _receiver_outlives_us = batches.send(std::mem::take(&mut batch)).await;
                last_sent = Instant::now();
            }
        }

        if !batch.is_empty() {
            let _receiver_outlives_us = batches.send(batch).await;
        }
        unsent
    }
}

/// Returns the next decrypted key, or why it is skipped.
pub async fn decrypt_next(
    loading: &mut Loading,
    console: &dyn Console,
) -> Option<Result<OpenedKey, KeyOutcome>> {
    let Loaded {
        origin,
        public_key,
        warnings,
        outcome,
    } = loading.next().await?;

    console.tell(Event::Decrypted(&loading.progress()));
    for warning in warnings {
        console.tell(Event::Warning(&warning.to_string()));
    }

    Some(match outcome {
        Outcome::Secret(secret) => {
            let public_key = public_key.unwrap_or_else(|| secret.public_key());
            Ok(OpenedKey {
                origin,
                public_key,
                secret,
            })
        }
        Outcome::Known => Err(KeyOutcome::duplicate(
            origin,
            public_key,
            "already in the cluster".to_owned(),
        )),
        Outcome::Duplicate { of } => Err(KeyOutcome::duplicate(
            origin,
            public_key,
            format!("same as {of}"),
        )),
        Outcome::Failed(error) => Err(KeyOutcome::failed(origin, public_key, one_line(&error))),
    })
}
