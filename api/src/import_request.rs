//! Key imports through the admin and key manager APIs: admission, audit lines, and a result for
//! each key.
//!
//! Histories are merged before any key is enabled.

use crate::admission::key_access::KeyAccess;
use crate::admission::{Admin, Audited};
use crate::audit::{Event, Operation, Outcome};
use crate::error::ApiError;
use crate::history::merge;
use crate::import_admission::{Admitted, admit, needing_proof};
use consigner_rules::PublicKey;
use consigner_rules::policy::{self, AdminVerb};
use consigner_signer::waits::wait_until_applied;
use consigner_signer::{Import, ImportResult, ImportSecret, ImportStatus, Objections, Protection};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio_util::sync::CancellationToken;

/// One key of a request.
pub(crate) enum Item {
    /// A keystore whose key the cluster already has, so it was not decrypted.
    Held(PublicKey),
    Secret(PublicKey, ImportSecret),
    /// An entry whose secret could not be read: its public key, if known, and the reason.
    Unreadable(Option<PublicKey>, String),
    /// Like [`Self::Unreadable`], but the fault lies with this node.
    NotOpened(Option<PublicKey>, String),
}

impl Item {
    const fn public_key(&self) -> Option<PublicKey> {
        match self {
            Self::Held(key) | Self::Secret(key, _) => Some(*key),
            Self::Unreadable(key, _) | Self::NotOpened(key, _) => *key,
        }
    }
}

fn keys_without_secret(items: &[Item]) -> BTreeSet<PublicKey> {
    let (with, without): (Vec<_>, Vec<_>) = items
        .iter()
        .partition(|item| matches!(item, Item::Secret(..)));
    let keys = |items: Vec<&Item>| -> BTreeSet<_> {
        items.into_iter().filter_map(Item::public_key).collect()
    };
    &keys(without) - &keys(with)
}

/// What happened to one key. Only the admin API shows `pubkey`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct KeyResult {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pubkey: Option<PublicKey>,
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    /// The log index of the import, for the audit log.
    #[serde(skip)]
    log_index: Option<u64>,
    #[serde(skip)]
    obstacle: Option<Obstacle>,
}

/// The cause of an error that lies neither in the key nor in its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The caller may not import the key.
    Policy,
    /// The cluster or this node has failed.
    Outage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Imported,
    Duplicate,
    Error,
}

impl KeyResult {
    pub(crate) const fn error(pubkey: Option<PublicKey>, reason: String) -> Self {
        Self {
            pubkey,
            status: Status::Error,
            message: Some(reason),
            log_index: None,
            obstacle: None,
        }
    }

    const fn caused_by(mut self, obstacle: Obstacle) -> Self {
        self.obstacle = Some(obstacle);
        self
    }

    pub(crate) fn is_error(&self) -> bool {
        self.status == Status::Error
    }
}

/// Fails the whole call after an outage, and if the policy has left it nothing to import.
///
/// Some tools read only the HTTP status, and erase their keystores after a 200.
pub(crate) fn check_call_worked(results: &[KeyResult]) -> Result<(), ApiError> {
    let reason_of = |obstacle| {
        let failed = results
            .iter()
            .find(|result| result.obstacle == Some(obstacle))?;
        failed.message.clone()
    };
    let stored_count = results.iter().filter(|result| !result.is_error()).count();

    if let Some(reason) = reason_of(Obstacle::Outage) {
        return Err(ApiError::Unavailable(format!(
            "the import has stopped with {stored_count} keys of this call stored, so keep the \
             keystores: {reason}"
        )));
    }
    match reason_of(Obstacle::Policy) {
        Some(reason) if stored_count == 0 => Err(ApiError::Forbidden(reason)),
        Some(_) | None => Ok(()),
    }
}

/// What all batches of one request share.
pub(crate) struct ImportRequest {
    pub(crate) admin: Admin,
    import: Import,
    /// The tag that the caller has named.
    tag: Option<String>,
    /// Where the keys come from, for the audit log.
    source: &'static str,
    /// Once this is cancelled, no further key is proposed.
    pub(crate) abandoned: CancellationToken,
}

impl ImportRequest {
    pub(crate) async fn begin(
        admin: Admin,
        protection: Protection,
        tag: Option<String>,
        source: &'static str,
    ) -> Result<Self, ApiError> {
        admin.recheck_authorization().await?;
        if let Some(tag) = &tag {
            admin.app.signer.check_tag(tag).await?;
        }

        let import = admin.app.signer.begin_import(protection).await?;
        Ok(Self {
            admin,
            import,
            tag,
            source,
            abandoned: CancellationToken::new(),
        })
    }

    /// The keys that [`Self::import`] would refuse, each with the reason.
    pub(crate) fn objections(&self, keys: &[PublicKey]) -> Result<Objections, ApiError> {
        let (_, mut objections) = self.check_mergeable(keys);
        let screening = self.import.screen();
        objections.extend(
            keys.iter()
                .filter_map(|key| Some((*key, screening.check(key).err()?.to_string()))),
        );
        objections.extend(admit(&self.admin, self.tag.as_deref(), keys)?.denied);
        Ok(objections)
    }

    /// Returns the keys whose newer history may be merged, and the keys for which merging is
    /// refused.
    ///
    /// Permission to import a key includes permission to import its history. But a history could
    /// stop a key that the cluster already has from signing, so that case requires
    /// `admin.history-import`.
    fn check_mergeable(&self, keys: &[PublicKey]) -> (Vec<PublicKey>, Objections) {
        let admin = &self.admin;
        let (with_newer_history, mut not_merged) = self.import.newer_histories(keys);

        let (existing_keys, mut permitted): (Vec<_>, Vec<_>) = admin.app.cluster.read(|state| {
            with_newer_history
                .into_iter()
                .partition(|key| state.signs_with(key))
        });
        let history_import = KeyAccess::new(
            admin.authorizer(),
            policy::Operation::Admin(AdminVerb::HistoryImport),
        );
        permitted.extend(history_import.filter_allowed(existing_keys.clone()));

        let reason = "the cluster already has this key, and merging a history into an existing key \
             requires admin.history-import. The key keeps signing without the supplied history";
        not_merged.extend(
            existing_keys
                .into_iter()
                .filter(|key| !permitted.contains(key))
                .map(|key| (key, reason.to_owned())),
        );

        (permitted, not_merged)
    }

    /// Imports the keys that have no objection, and returns one result per item, in order. The
    /// caller must have just rechecked the authorization.
    pub(crate) async fn import(&self, items: Vec<Item>) -> Result<Vec<KeyResult>, ApiError> {
        let app = &self.admin.app;
        let begun = self
            .admin
            .event(Operation::KeyImport, Outcome::Begun, self.source);

        let existing = items.iter().filter_map(|item| {
            if let Item::Held(key) = item {
                Some(key)
            } else {
                None
            }
        });
        app.audit
            .record_all_begun(existing.map(|key| begun.with_key(Some(key))))
            .await?;

        let mut keys: Vec<PublicKey> = items.iter().filter_map(Item::public_key).collect();
        let Admitted { tags, denied } = admit(&self.admin, self.tag.as_deref(), &keys)?;
        // Even the reason why a history is not merged would tell something of a foreign key's records.
        keys.retain(|key| !denied.contains_key(key));
        let unproven = needing_proof(&self.admin, keys_without_secret(&items))?;
        keys.retain(|key| !unproven.contains(key));
        let mut not_merged = self.merge_histories(&keys).await?;
        let with_history = unproven
            .into_iter()
            .filter(|key| self.import.history(key).is_some());
        not_merged
            .extend(with_history.map(|key| (key, "send it again with the keystore".to_owned())));
        let screening = self.import.screen();

        let mut candidates = Vec::new();
        // One entry per item. `None` is a placeholder for the import result of the next candidate.
        let mut early_results = Vec::with_capacity(items.len());
        for item in items {
            let key = item.public_key();
            let merge_error = key.and_then(|key| not_merged.get(&key));
            let denial = key.and_then(|key| denied.get(&key));
            let unread = |reason: String| {
                let suffix = merge_error
                    .map(|reason| format!("; its signing history was not merged: {reason}"));
                KeyResult::error(None, reason + &suffix.unwrap_or_default())
            };
            early_results.push(match (item, merge_error.or(denial)) {
                (Item::Unreadable(_, reason), _) => Some(unread(reason)),
                (Item::NotOpened(_, reason), _) => Some(unread(reason).caused_by(Obstacle::Outage)),
                (_, Some(reason)) => Some(KeyResult {
                    obstacle: denial.map(|_| Obstacle::Policy),
                    ..KeyResult::error(key, reason.clone())
                }),
                (Item::Held(public_key), None) => Some(match screening.check(&public_key) {
                    Ok(()) => self.to_key_result(ImportResult {
                        public_key,
                        status: ImportStatus::Duplicate,
                        log_index: None,
                        note: None,
                    }),
                    Err(objection) => KeyResult::error(key, objection.to_string()),
                }),
                (Item::Secret(public_key, secret), None) => {
                    match screening.admit(public_key, secret) {
                        Ok(candidate) => {
                            candidates.push(candidate.with_tag(tags.get(&public_key).cloned()));
                            None
                        }
                        Err(objection) => Some(KeyResult::error(key, objection.to_string())),
                    }
                }
            });
        }

        let new_keys: Vec<_> = candidates
            .iter()
            .map(|candidate| *candidate.public_key())
            .collect();
        app.audit
            .record_all_begun(new_keys.iter().map(|key| begun.with_key(Some(key))))
            .await?;
        let importing = app.signer.import_keys(candidates);
        let imported = match self.abandoned.run_until_cancelled(importing).await {
            Some(results) => results
                .into_iter()
                .map(|result| self.to_key_result(result))
                .collect::<Vec<_>>(),
            None => {
                let reason = "the caller has left before the import was confirmed";
                new_keys
                    .into_iter()
                    .map(|key| KeyResult::error(Some(key), reason.to_owned()))
                    .collect::<Vec<_>>()
            }
        };
        let mut imported = imported.into_iter();

        let missing = || KeyResult::error(None, "no outcome".to_owned());
        let results = early_results
            .into_iter()
            .map(|result| result.or_else(|| imported.next()).unwrap_or_else(missing));

        self.audit_results(results.collect(), &tags).await
    }

    /// Reports and records every item as failed, importing none.
    pub(crate) async fn fail_all(
        &self,
        items: Vec<Item>,
        error: &ApiError,
    ) -> Result<Vec<KeyResult>, ApiError> {
        let result = |item| match item {
            Item::Unreadable(_, reason) | Item::NotOpened(_, reason) => {
                KeyResult::error(None, reason)
            }
            Item::Held(key) | Item::Secret(key, _) => {
                KeyResult::error(Some(key), error.to_string())
            }
        };
        self.audit_results(items.into_iter().map(result).collect(), &BTreeMap::new())
            .await
    }

    /// Merges the histories of `keys`, including keys whose keystore did not decrypt. Otherwise a
    /// retry without the interchange file would import those keys with no history. Returns the keys
    /// whose history was not merged.
    async fn merge_histories(&self, keys: &[PublicKey]) -> Result<Objections, ApiError> {
        let admin = &self.admin;
        let (permitted, mut not_merged) = self.check_mergeable(keys);
        if permitted.is_empty() {
            return Ok(not_merged);
        }

        let intent = format!("{} validators, with their keys", permitted.len());
        let histories = permitted
            .iter()
            .filter_map(|key| self.import.history(key))
            .cloned()
            .collect();
        let merged = admin.audited(Operation::HistoryImport, intent, |admin| async move {
            Ok(Audited::done(merge(&admin, histories).await?))
        });

        for (key, result) in merged.await? {
            if let Err(error) = result {
                not_merged.insert(key, error.to_string());
            }
        }
        Ok(not_merged)
    }

    fn to_key_result(&self, result: ImportResult) -> KeyResult {
        let ImportResult {
            public_key,
            status,
            log_index,
            note,
        } = result;

        let no_record_note = self
            .import
            .omits(&public_key)
            .then(|| "the slashing protection data has no record of this key".to_owned());

        let (status, message) = match status {
            ImportStatus::Imported => (Status::Imported, note.or(no_record_note)),
            ImportStatus::Duplicate => (
                Status::Duplicate,
                self.import.second_signer_warning(&public_key),
            ),
            ImportStatus::Failed(reason) => (Status::Error, Some(reason)),
        };

        let is_outage = status == Status::Error && !self.import.was_deleted_meanwhile(&public_key);
        KeyResult {
            pubkey: Some(public_key),
            status,
            message,
            log_index,
            obstacle: is_outage.then_some(Obstacle::Outage),
        }
    }

    /// Records the outcome of each key in the audit.
    async fn audit_results(
        &self,
        results: Vec<KeyResult>,
        tags: &BTreeMap<PublicKey, String>,
    ) -> Result<Vec<KeyResult>, ApiError> {
        let describe = |result: &KeyResult| {
            let tag = result.pubkey.and_then(|key| tags.get(&key));
            match (result.status, tag) {
                (Status::Imported, Some(tag)) => {
                    (Outcome::Done, format!("imported with tag {tag}"))
                }
                (Status::Imported, None) => (Outcome::Done, "imported".to_owned()),
                (Status::Duplicate, _) => (Outcome::Unchanged, "held already".to_owned()),
                (Status::Error, _) => (Outcome::Failed, result.message.clone().unwrap_or_default()),
            }
        };
        let outcomes: Vec<_> = results.iter().map(describe).collect();
        let events = results
            .iter()
            .zip(&outcomes)
            .map(|(result, (outcome, reason))| {
                let event = self.admin.event(Operation::KeyImport, *outcome, reason);
                Event {
                    key: result.pubkey.as_ref(),
                    log_index: result.log_index,
                    ..event
                }
            });

        self.admin.app.audit.record_outcomes(events).await?;
        Ok(results)
    }

    /// Waits until every member in contact holds the keys, so that the next request may go to any
    /// of them. A member whose sealer is down does not hold up the others; the results say which
    /// keys this node could not unseal.
    pub(crate) async fn wait_until_members_hold(
        &self,
        results: &mut [KeyResult],
    ) -> Result<(), ApiError> {
        let app = &self.admin.app;
        let stored_count = results
            .iter()
            .filter(|result| result.status != Status::Error)
            .count();
        if stored_count == 0 {
            return Ok(());
        }

        wait_until_applied(&app.cluster, "import")
            .await
            .map_err(|reason| {
                ApiError::Unavailable(format!(
                    "{stored_count} keys are stored in the cluster, but not every reachable member has \
                 unsealed them yet; repeat the call: {reason}"
                ))
            })?;

        let Some(unseal_error) = app.signer.keys().status().unavailable_reason() else {
            return Ok(());
        };

        for result in results
            .iter_mut()
            .filter(|result| result.status != Status::Error)
        {
            if result
                .pubkey
                .is_some_and(|key| !app.signer.keys().is_open(&key))
            {
                result.message = Some(format!(
                    "the key is stored in the cluster, but this node has not unsealed it: \
                     {unseal_error}"
                ));
            }
        }

        Ok(())
    }
}
