//! Key imports through the admin and key manager APIs: decides which keys are accepted, and reports
//! a result for each.
//!
//! Histories are merged before any key is enabled.

use crate::admission::key_access::KeyAccess;
use crate::admission::{Admin, Audited};
use crate::app::App;
use crate::audit::{Event, Operation, Outcome};
use crate::cluster::wait_until_applied;
use crate::error::ApiError;
use crate::history::{check_not_far_ahead, find_conflicting_keys, merge, raises_watermark};
use crate::key_floor::{ImportCandidate, ImportSecret, KeyFloor};
use crate::key_import::{Deletions, ImportOrigin, ImportResult, ImportStatus, import_keys};
use consigner_base::error::one_line;
use consigner_rules::interchange::{Interchange, InterchangeError};
use consigner_rules::policy::{self, AdminVerb};
use consigner_rules::slashing::History;
use consigner_rules::state::Validator;
use consigner_rules::{Epoch, HistoryImport, PublicKey, Root, State};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const NEEDS_JUSTIFIED: &str = "every new key gets a floor. The records show that the chain is not justifying, so that floor \
     would stop the key's attestations. Set \"justified_epoch\" (--justified-epoch) to the \
     highest epoch that any of the validator's beacon nodes has justified. `keys import` reads it \
     there if you pass --beacon-url";

/// One key of a request.
pub(crate) enum Item {
    /// A keystore whose key the cluster already has, so it was not decrypted.
    Held(PublicKey),
    Secret(PublicKey, ImportSecret),
    /// An entry whose secret could not be read: its public key, if known, and the reason.
    Unreadable(Option<PublicKey>, String),
}

impl Item {
    const fn public_key(&self) -> Option<PublicKey> {
        match self {
            Self::Held(key) | Self::Secret(key, _) => Some(*key),
            Self::Unreadable(key, _) => *key,
        }
    }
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
        }
    }

    pub(crate) fn is_error(&self) -> bool {
        self.status == Status::Error
    }
}

/// Refused keys, with the reasons.
type Objections = BTreeMap<PublicKey, String>;

/// The slashing protection that comes with the keys of a request.
#[derive(Debug, Default)]
pub(crate) struct Protection {
    /// What the keys signed elsewhere.
    histories: BTreeMap<PublicKey, HistoryImport>,
    file: Option<Interchange>,
    /// Keys whose records prove that they were used by two signers at once.
    two_signers: BTreeSet<PublicKey>,
    /// Keys to import despite objections: the caller knows that no other signer has them.
    accepted: BTreeSet<PublicKey>,
    /// Whether the caller knows the same of every key that was deleted here. A history that proves
    /// two signers remains an objection.
    pub(crate) accepts_deleted: bool,
    /// The highest justified epoch, if the caller supplied it.
    justified: Option<Epoch>,
    /// Whether the caller could have supplied `justified` but did not. Always false for the key
    /// manager API, which has no such field.
    lacks_justified: bool,
    /// Whether `justified` may be below a source that the cluster has signed.
    allow_lower_source: bool,
    /// Whether the caller has itself just stopped the signer that wrote the histories.
    pub(crate) is_signer_stopped: bool,
}

impl Protection {
    /// Answers 400 for a text that is not EIP-3076, or is for another chain.
    pub(crate) fn parse(
        text: Option<&str>,
        accepted: BTreeSet<PublicKey>,
        root: &Root,
    ) -> Result<Self, ApiError> {
        // Scripts send an empty text where they have no history.
        let text = text.filter(|text| !text.trim().is_empty());
        let Some(text) = text else {
            return Ok(Self {
                accepted,
                ..Self::default()
            });
        };

        let bad_request = |error: InterchangeError| {
            ApiError::BadRequest(format!("slashing_protection: {}", one_line(&error)))
        };
        let file = Interchange::parse(text.as_bytes()).map_err(bad_request)?;
        file.check_genesis(root).map_err(bad_request)?;

        let two_signers = file
            .report()
            .into_iter()
            .filter(|report| report.two_signers);
        Ok(Self {
            histories: file
                .reduce()
                .into_iter()
                .map(|history| (history.public_key, history))
                .collect(),
            file: Some(file),
            two_signers: two_signers.map(|report| report.public_key).collect(),
            accepted,
            ..Self::default()
        })
    }

    /// Sets the justified epoch, for an API that has a field for it. If it is `None`, keys whose
    /// floor depends on that epoch are refused.
    pub(crate) fn with_justified(self, justified: Option<Epoch>, allow_lower_source: bool) -> Self {
        Self {
            justified,
            lacks_justified: justified.is_none(),
            allow_lower_source,
            ..self
        }
    }

    /// Compares the request with the cluster's records. Fails if they disprove its justified epoch,
    /// and adds to `two_signers` the keys whose imported history contradicts them.
    pub(crate) fn compare_with(mut self, app: &App) -> Result<Self, ApiError> {
        let cluster = &app.cluster;
        app.key_floor
            .check_justified(cluster, self.justified, self.allow_lower_source)?;

        self.two_signers.extend(
            self.file
                .iter()
                .flat_map(|file| find_conflicting_keys(cluster, file)),
        );
        Ok(self)
    }

    /// The keys among `keys` that the caller may not import or that may be signing elsewhere, each
    /// with the reason.
    pub(crate) fn objections(
        &self,
        admin: &Admin,
        keys: &[PublicKey],
    ) -> Result<Objections, ApiError> {
        let floor = &admin.app.key_floor;
        let access = admin.key_access()?;
        let allowed: BTreeSet<PublicKey> =
            access.filter_allowed(keys.to_vec()).into_iter().collect();

        Ok(admin.app.cluster.read(|state| {
            let highest_vote = floor.highest_vote(state);
            let mut objections = Objections::new();
            for key in keys {
                if !allowed.contains(key) {
                    objections.insert(*key, access.denial_reason(state, key));
                } else if let Some(objection) = self.objection(floor, state, key) {
                    objections.insert(*key, objection);
                } else if self.lacks_justified
                    && !state.holds(key)
                    && floor.needs_justified(
                        highest_vote,
                        self.histories.get(key),
                        self.is_signer_stopped,
                    )
                {
                    objections.insert(*key, NEEDS_JUSTIFIED.to_owned());
                }
            }
            objections
        }))
    }

    /// Finds the keys whose imported history is newer than the cluster's. Returns the keys whose
    /// history may be merged, and the keys for which merging is refused.
    ///
    /// Permission to import a key includes permission to import its history. But a history could
    /// stop a key that the cluster already has from signing, so that case requires
    /// `admin.history-import`.
    pub(crate) fn check_mergeable(
        &self,
        admin: &Admin,
        keys: &[PublicKey],
    ) -> Result<(Vec<PublicKey>, Objections), ApiError> {
        let cluster = &admin.app.cluster;
        let mut not_merged = Objections::new();
        let mut with_newer_history = BTreeSet::new();

        for history in keys.iter().filter_map(|key| self.histories.get(key)) {
            if !cluster.read(|state| raises_watermark(state, history)) {
                continue;
            }
            if let Err(reason) = check_not_far_ahead(&admin.app, [history]) {
                let advice = "if this is intended, import the history first: consigner history import \
                     --allow-future";
                not_merged.insert(history.public_key, format!("{reason}; {advice}"));
            } else {
                with_newer_history.insert(history.public_key);
            }
        }

        let (existing_keys, new_keys): (Vec<_>, Vec<_>) = cluster.read(|state| {
            with_newer_history
                .into_iter()
                .partition(|key| state.holds(key))
        });
        let mut permitted = admin.key_access()?.filter_allowed(new_keys);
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

        Ok((permitted, not_merged))
    }

    fn objection(&self, floor: &KeyFloor, state: &State, key: &PublicKey) -> Option<String> {
        if self.accepted.contains(key) || state.holds(key) {
            return None;
        }

        let is_up_to_date = |validator: &Validator| match self.histories.get(key) {
            Some(history) => {
                validator.history.is_covered_by(history) && !floor.is_long_ago(history)
            }
            // A key that never signed does not appear in the file that was exported when it was
            // deleted.
            None => {
                self.file.is_some() && state.history_with_floor(validator) == History::default()
            }
        };

        let may_have_signed_elsewhere = state
            .validator(key)
            .is_some_and(|validator| validator.deletions > 0 && !is_up_to_date(validator));
        if may_have_signed_elsewhere && !self.accepts_deleted {
            return Some(
                "the key was deleted here and may have signed elsewhere since: import it with \
                 its up-to-date signing history (slashing_protection). If no other signer has the \
                 key, list the key in \"accept\" (--accept), or start the tool's sidecar with \
                 --keymanager-accept-deleted"
                    .to_owned(),
            );
        }

        self.second_signer_warning(key).map(|warning| {
            format!(
                "{warning}, then list the key in \"accept\" (--accept). If your tool cannot, merge \
                 the data with `consigner history import`, and import the key without it"
            )
        })
    }

    fn second_signer_warning(&self, key: &PublicKey) -> Option<String> {
        let is_proved = self.two_signers.contains(key) && !self.accepted.contains(key);
        is_proved.then(|| {
            "the key's slashing protection data proves that two signers ran with this key: stop \
             the other signer"
                .to_owned()
        })
    }
}

/// What all batches of one request share.
pub(crate) struct ImportRequest {
    pub(crate) admin: Admin,
    protection: Protection,
    deletions: Deletions,
    /// Where the keys come from, for the audit log.
    source: &'static str,
}

impl ImportRequest {
    /// Starts an import. It records the deletions so far, so that a key deleted after this point
    /// stays deleted, however long the import takes.
    pub(crate) async fn begin(
        admin: Admin,
        protection: Protection,
        source: &'static str,
    ) -> Result<Self, ApiError> {
        admin.recheck_authorization().await?;

        let deletions = Deletions::seen(&admin.app.cluster);
        let protection = protection.compare_with(&admin.app)?;
        Ok(Self {
            admin,
            protection,
            deletions,
            source,
        })
    }

    /// Imports the keys that have no objection, and returns one result per item, in order. The
    /// caller must have just rechecked the authorization.
    pub(crate) async fn import(&self, items: Vec<Item>) -> Result<Vec<KeyResult>, ApiError> {
        let app = &self.admin.app;
        let origin = ImportOrigin {
            audit: &app.audit,
            actor: &self.admin.actor,
            reason: self.source,
        };

        let existing = items.iter().filter_map(|item| {
            if let Item::Held(key) = item {
                Some(key)
            } else {
                None
            }
        });
        origin.record_all_begun(existing).await?;

        let keys: Vec<PublicKey> = items.iter().filter_map(Item::public_key).collect();
        let not_merged = self.merge_histories(&keys).await?;
        let objections = self.protection.objections(&self.admin, &keys)?;

        let mut candidates = Vec::new();
        // One entry per item. `None` is a placeholder for the import result of the next candidate.
        let mut early_results = Vec::with_capacity(items.len());
        for item in items {
            let key = item.public_key();
            let merge_error = key.and_then(|key| not_merged.get(&key));
            let objection = merge_error.or_else(|| objections.get(&key?));
            early_results.push(match (item, objection) {
                (Item::Unreadable(_, reason), _) => {
                    let suffix = merge_error
                        .map(|reason| format!("; its signing history was not merged: {reason}"));
                    Some(KeyResult::error(None, reason + &suffix.unwrap_or_default()))
                }
                (_, Some(reason)) => Some(KeyResult::error(key, reason.clone())),
                (Item::Held(public_key), None) => {
                    let status = ImportStatus::Duplicate;
                    Some(self.to_key_result(ImportResult {
                        public_key,
                        status,
                        log_index: None,
                        note: None,
                    }))
                }
                (Item::Secret(public_key, secret), None) => {
                    let history = self.protection.histories.get(&public_key).cloned();
                    candidates.push(ImportCandidate {
                        public_key,
                        secret,
                        history,
                        justified: self.protection.justified,
                        is_signer_stopped: self.protection.is_signer_stopped,
                    });
                    None
                }
            });
        }

        let imported = import_keys(
            &app.cluster,
            &app.key_loader,
            &app.key_floor,
            &self.deletions,
            Some(&origin),
            candidates,
        );
        let mut imported = imported
            .await?
            .into_iter()
            .map(|result| self.to_key_result(result));

        let missing = || KeyResult::error(None, "no outcome".to_owned());
        let results = early_results
            .into_iter()
            .map(|result| result.or_else(|| imported.next()).unwrap_or_else(missing));

        self.audit_results(results.collect()).await
    }

    /// Reports and records every item as failed, importing none.
    pub(crate) async fn fail_all(
        &self,
        items: Vec<Item>,
        error: &ApiError,
    ) -> Result<Vec<KeyResult>, ApiError> {
        let result = |item| match item {
            Item::Unreadable(_, reason) => KeyResult::error(None, reason),
            Item::Held(key) | Item::Secret(key, _) => {
                KeyResult::error(Some(key), error.to_string())
            }
        };
        self.audit_results(items.into_iter().map(result).collect())
            .await
    }

    /// Merges the histories of `keys`, including keys whose keystore did not decrypt. Otherwise a
    /// retry without the interchange file would import those keys with no history. Returns the keys
    /// whose history was not merged.
    async fn merge_histories(&self, keys: &[PublicKey]) -> Result<Objections, ApiError> {
        let Self {
            admin, protection, ..
        } = self;
        let (permitted, mut not_merged) = protection.check_mergeable(admin, keys)?;
        if permitted.is_empty() {
            return Ok(not_merged);
        }

        let intent = format!("{} validators, with their keys", permitted.len());
        let histories = permitted
            .iter()
            .filter_map(|key| protection.histories.get(key))
            .cloned()
            .collect();
        let merged = admin.audited(Operation::HistoryImport, intent, |admin| async move {
            Ok(Audited::done(merge(&admin, histories).await?))
        });

        for (key, result) in merged.await? {
            if let Err(reason) = result {
                not_merged.insert(key, reason);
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

        let is_missing_from_file =
            self.protection.file.is_some() && !self.protection.histories.contains_key(&public_key);
        let no_record_note = is_missing_from_file
            .then(|| "the slashing protection data has no record of this key".to_owned());

        let (status, message) = match status {
            ImportStatus::Imported => (Status::Imported, note.or(no_record_note)),
            ImportStatus::Duplicate => (
                Status::Duplicate,
                self.protection.second_signer_warning(&public_key),
            ),
            ImportStatus::Failed(reason) => (Status::Error, Some(reason)),
        };

        KeyResult {
            pubkey: Some(public_key),
            status,
            message,
            log_index,
        }
    }

    /// Records the outcome of each key in the audit.
    async fn audit_results(&self, results: Vec<KeyResult>) -> Result<Vec<KeyResult>, ApiError> {
        let events = results.iter().map(|result| {
            let (outcome, reason) = match result.status {
                Status::Imported => (Outcome::Done, "imported"),
                Status::Duplicate => (Outcome::Unchanged, "held already"),
                Status::Error => (
                    Outcome::Failed,
                    result.message.as_deref().unwrap_or_default(),
                ),
            };
            let event = self.admin.event(Operation::KeyImport, outcome, reason);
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

        let Some(unseal_error) = app.key_loader.status().unavailable_reason() else {
            return Ok(());
        };

        for result in results
            .iter_mut()
            .filter(|result| result.status != Status::Error)
        {
            if result.pubkey.is_some_and(|key| !app.keyring.contains(&key)) {
                result.message = Some(format!(
                    "the key is stored in the cluster, but this node has not unsealed it: \
                     {unseal_error}"
                ));
            }
        }

        Ok(())
    }
}
