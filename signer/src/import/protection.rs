//! Decides which keys of an operator's import may come in, from their histories and the cluster's.

use super::candidate::{ImportCandidate, ImportSecret};
use crate::error::SignerError;
use crate::history::raises_watermark;
use crate::keys::held::Deletions;
use crate::signer::Signer;
use crate::waits::BARRIER_DEADLINE;
use consigner_base::error::one_line;
use consigner_rules::command::RULES_WITH_SPLIT;
use consigner_rules::interchange::{Interchange, InterchangeError};
use consigner_rules::slashing::History;
use consigner_rules::state::Validator;
use consigner_rules::{Epoch, HistoryImport, PublicKey, Root, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NEEDS_JUSTIFIED: &str = "every new key gets a floor. The records show that the chain is not justifying, so that floor \
     would stop the key's attestations. Set \"justified_epoch\" (--justified-epoch) to the \
     highest epoch that any of the validator's beacon nodes has justified. `keys import` reads it \
     there if you pass --beacon-url";

const HELD_WHOLE: &str = "the cluster has this key whole, and it keeps signing. To split it, run `consigner keys \
     repair --split`";

const NOT_HELD: &str = "the cluster no longer signs with this key, and a split starts none. If no other \
     signer has it, run `consigner keys delete` for it, and import it";

const ACCEPT: &str = "list the key in \"accept\" (--accept), or start the tool's sidecar with \
     --keymanager-accept-deleted";

const ACCEPT_IN_STAND_IN: &str = "create the container with CONSIGNER_STAND_IN_ACCEPT_DELETED=true, repeat the import \
     through its key manager, and take the variable out again";

/// Refused keys, with the reasons.
pub type Objections = BTreeMap<PublicKey, String>;

/// Why one key may not be imported. The text names the way out.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Objection(String);

/// The slashing protection that comes with the keys of a request.
#[derive(Debug, Default)]
pub struct Protection {
    /// What the keys signed elsewhere.
    histories: BTreeMap<PublicKey, HistoryImport>,
    file: Option<Interchange>,
    /// Keys whose records prove that they were used by two signers at once.
    two_signers: BTreeSet<PublicKey>,
    /// Keys to import despite objections: the caller knows that no other signer has them.
    accepted: BTreeSet<PublicKey>,
    /// Whether the caller knows the same of every key that was deleted here. A history that proves
    /// two signers remains an objection.
    pub accepts_deleted: bool,
    /// The highest justified epoch, if the caller supplied it.
    justified: Option<Epoch>,
    /// Whether the caller could have supplied `justified` but did not. Always false for the key
    /// manager API, which has no such field.
    lacks_justified: bool,
    /// Whether `justified` may be below a source that the cluster has signed.
    allow_lower_source: bool,
    /// Whether the caller has itself just stopped the signer that wrote the histories.
    pub is_signer_stopped: bool,
    /// Whether a key that the log lists is judged as any other.
    pub doubts_listing: bool,
    /// Whether threshold keys are to replace whole keys. Such an import adds no key.
    pub splits_whole_keys: bool,
}

impl Protection {
    /// Refuses a text that is not EIP-3076, or is for another chain.
    pub fn parse(
        text: Option<&str>,
        accepted: BTreeSet<PublicKey>,
        root: &Root,
    ) -> Result<Self, SignerError> {
        // Scripts send an empty text where they have no history.
        let text = text.filter(|text| !text.trim().is_empty());
        let Some(text) = text else {
            return Ok(Self {
                accepted,
                ..Self::default()
            });
        };

        let invalid = |error: InterchangeError| {
            SignerError::Invalid(format!("slashing_protection: {}", one_line(&error)))
        };
        let file = Interchange::parse(text.as_bytes()).map_err(invalid)?;
        file.check_genesis(root).map_err(invalid)?;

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
    #[must_use]
    pub fn with_justified(self, justified: Option<Epoch>, allow_lower_source: bool) -> Self {
        Self {
            justified,
            lacks_justified: justified.is_none(),
            allow_lower_source,
            ..self
        }
    }

    fn objection(&self, signer: &Signer, state: &State, key: &PublicKey) -> Option<String> {
        if self.accepted.contains(key) || (state.signs_with(key) && !self.doubts_listing) {
            return None;
        }

        let is_up_to_date = |validator: &Validator| match self.histories.get(key) {
            Some(history) => {
                validator.history.is_covered_by(history)
                    && !history.predates(validator.floor)
                    && !signer.floor.is_long_ago(history)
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
            let way_out = if signer.is_stand_in {
                ACCEPT_IN_STAND_IN
            } else {
                ACCEPT
            };
            return Some(format!(
                "the key was deleted here and may have signed elsewhere since: import it with \
                 its up-to-date signing history (slashing_protection). If no other signer has the \
                 key, {way_out}"
            ));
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

/// An import whose protection has been compared with the cluster's records.
pub struct Import {
    signer: Arc<Signer>,
    protection: Protection,
    deletions: Deletions,
}

impl Signer {
    /// Starts an import, and changes no key yet. A key that is deleted after this point stays
    /// deleted, however long the import takes.
    ///
    /// Fails if the cluster's records disprove the justified epoch.
    pub async fn begin_import(
        self: &Arc<Self>,
        mut protection: Protection,
    ) -> Result<Import, SignerError> {
        self.cluster.barrier(BARRIER_DEADLINE).await?;
        self.turn_protection_on().await?;
        // Holders set the floor whatever the caller says.
        protection.is_signer_stopped &= self.threshold.is_none();
        let deletions = Deletions::seen(&self.cluster);
        self.floor.check_justified(
            &self.cluster,
            protection.justified,
            protection.allow_lower_source,
        )?;

        if let Some(file) = &protection.file {
            protection
                .two_signers
                .extend(self.find_conflicting_keys(file));
        }
        Ok(Import {
            signer: Arc::clone(self),
            protection,
            deletions,
        })
    }
}

impl Import {
    /// What the key has signed elsewhere.
    #[must_use]
    pub fn history(&self, key: &PublicKey) -> Option<&HistoryImport> {
        self.protection.histories.get(key)
    }

    /// Whether there is slashing protection data, but none for this key.
    #[must_use]
    pub fn omits(&self, key: &PublicKey) -> bool {
        self.protection.file.is_some() && self.history(key).is_none()
    }

    /// Whether the key was deleted after this import had begun.
    #[must_use]
    pub fn was_deleted_meanwhile(&self, key: &PublicKey) -> bool {
        self.signer.cluster.read(|state| state.deletions(key)) > self.deletions.of(key)
    }

    /// The warning for a key that two signers have used.
    #[must_use]
    pub fn second_signer_warning(&self, key: &PublicKey) -> Option<String> {
        self.protection.second_signer_warning(key)
    }

    /// Finds the keys whose imported history is newer than the cluster's. Returns those whose
    /// history may be merged, and those whose history lies too far ahead.
    #[must_use]
    pub fn newer_histories(&self, keys: &[PublicKey]) -> (BTreeSet<PublicKey>, Objections) {
        let mut newer = BTreeSet::new();
        let mut far_ahead = Objections::new();

        for history in keys.iter().filter_map(|key| self.history(key)) {
            if let Err(reason) = self.check_not_far_ahead(history) {
                far_ahead.insert(history.public_key, reason);
            } else if self
                .signer
                .cluster
                .read(|state| raises_watermark(state, history))
            {
                newer.insert(history.public_key);
            }
        }
        (newer, far_ahead)
    }

    fn check_not_far_ahead(&self, history: &HistoryImport) -> Result<(), String> {
        self.signer
            .check_not_far_ahead([history])
            .map_err(|reason| {
                format!(
                    "{reason}; if this is intended, import the history first: consigner history \
                     import --allow-future"
                )
            })
    }

    /// Prepares to judge one batch of keys. This reads every validator.
    #[must_use]
    pub fn screen(&self) -> Screening<'_> {
        let Signer { cluster, floor, .. } = &*self.signer;
        Screening {
            import: self,
            highest_vote: cluster.read(|state| floor.highest_vote(state)),
        }
    }
}

fn check_split(state: &State, key: &PublicKey) -> Result<(), Objection> {
    if state.rules_version() < RULES_WITH_SPLIT {
        return Err(Objection(format!(
            "a split needs rules version {RULES_WITH_SPLIT}: upgrade every member, and remove raft.rules-max"
        )));
    }
    if !state.signs_with(key) {
        return Err(Objection(NOT_HELD.to_owned()));
    }
    Ok(())
}

/// Judges the keys of one batch.
pub struct Screening<'a> {
    import: &'a Import,
    highest_vote: Option<(Epoch, Epoch)>,
}

impl Screening<'_> {
    /// Refuses a key that may be signing elsewhere, or whose floor would stop its attestations.
    pub fn check(&self, key: &PublicKey) -> Result<(), Objection> {
        let Signer { cluster, floor, .. } = &*self.import.signer;
        let protection = &self.import.protection;

        cluster.read(|state| {
            if protection.splits_whole_keys {
                check_split(state, key)?;
            } else if self.import.signer.threshold.is_some() && state.holds_whole(key) {
                return Err(Objection(HELD_WHOLE.to_owned()));
            }
            if let Some(objection) = self.import.signer.objection_to_new_keys(state)
                && !state.signs_with(key)
            {
                return Err(Objection(objection.to_owned()));
            }
            if let Some(objection) = protection.objection(&self.import.signer, state, key) {
                return Err(Objection(objection));
            }

            let history = self.import.history(key);
            if protection.lacks_justified
                && (protection.splits_whole_keys || !state.holds_whole(key) || state.withholds(key))
                && floor.needs_justified(self.highest_vote, history, protection.is_signer_stopped)
            {
                return Err(Objection(NEEDS_JUSTIFIED.to_owned()));
            }
            Ok(())
        })
    }

    /// Joins a key with its history, unless there is an objection to either.
    pub fn admit(
        &self,
        public_key: PublicKey,
        secret: ImportSecret,
    ) -> Result<ImportCandidate, Objection> {
        let import = self.import;
        let history = import.history(&public_key);
        if let Some(history) = history {
            import.check_not_far_ahead(history).map_err(Objection)?;
        }
        self.check(&public_key)?;
        if matches!(secret, ImportSecret::Shared) && import.signer.threshold.is_none() {
            return Err(Objection(
                "this node has no threshold keys: set keys.threshold.admins".to_owned(),
            ));
        }

        Ok(ImportCandidate {
            public_key,
            secret,
            history: history.cloned(),
            justified: import.protection.justified,
            is_signer_stopped: import.protection.is_signer_stopped,
            deletions_seen: import.deletions.of(&public_key),
            tag: None,
        })
    }
}
