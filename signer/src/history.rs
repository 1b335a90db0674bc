//! Checks, merges and exports signing histories.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use consigner_base::error::{Error, one_line};
use consigner_base::time::now_ms;
use consigner_raft::ProposeError;
use consigner_raft::restore::{FarAhead, check_ahead};
use consigner_rules::command::proposal;
use consigner_rules::interchange::Interchange;
use consigner_rules::{HistoryImport, PublicKey, Root, State};
use std::collections::{BTreeMap, BTreeSet};

/// Histories proposed at one time. Each takes about 250 bytes, so a batch stays far below the size
/// limit of a log entry, and sign intents can pass between two batches.
const BATCH: usize = 200;

/// Whether a watermark rose, or why the merge could not be confirmed.
pub type Merged = Result<bool, Error>;

/// The newest records of some validators, for another signer.
pub struct Export {
    pub(crate) root: Root,
    pub histories: Vec<HistoryImport>,
}

impl Export {
    /// The minimal interchange (EIP-3076), in the form that other signers accept. Slow for many
    /// keys.
    #[must_use]
    pub fn into_json(self) -> String {
        Interchange::for_other_signers(self.root, self.histories).to_json()
    }
}

impl Signer {
    /// The histories of these validators, or of all. They cover everything that was acknowledged
    /// before the call (invariant S2).
    pub async fn export_histories(
        &self,
        only: Option<&BTreeSet<PublicKey>>,
    ) -> Result<Export, SignerError> {
        self.cluster.barrier(BARRIER_DEADLINE).await?;
        self.check_records_complete()?;
        let root = self.genesis_root(SignerError::Conflict)?;

        let is_requested =
            |history: &HistoryImport| only.is_none_or(|keys| keys.contains(&history.public_key));
        let histories = self
            .cluster
            .read(|state| state.covered_histories().filter(is_requested).collect());
        Ok(Export { root, histories })
    }

    /// Fails if this node may lack records. A signer that trusted an incomplete export could sign
    /// a slashable message.
    pub fn check_records_complete(&self) -> Result<(), SignerError> {
        match self.cluster.lacks_records() {
            Some(reason) => Err(SignerError::Conflict(reason.to_owned())),
            None => Ok(()),
        }
    }

    /// Refuses histories that end far ahead of the clock and would raise a watermark.
    pub fn check_not_far_ahead<'h>(
        &self,
        histories: impl IntoIterator<Item = &'h HistoryImport>,
    ) -> Result<(), FarAhead> {
        let floor = &self.floor;
        // The keys of a development cluster may sign any epoch.
        let clock = floor.clock.as_deref().filter(|_| !floor.is_development);
        let genesis_s = clock
            .and_then(|clock| clock.genesis_time())
            .unwrap_or_default();

        self.cluster.read(|state| {
            let rising = histories
                .into_iter()
                .filter(|history| raises_watermark(state, history));
            check_ahead(&self.network, genesis_s, now_ms(), rising)
        })
    }

    /// The validators for which a file contradicts what this cluster signed last. Call it before
    /// the file is merged.
    pub fn find_conflicting_keys(&self, file: &Interchange) -> BTreeSet<PublicKey> {
        let mut keys = BTreeSet::new();
        for (key, records) in file.validators() {
            let local_history = self
                .cluster
                .read(|state| state.validator(key).map(|validator| validator.history));
            if local_history.is_some_and(|local_history| records.conflicts_with(&local_history)) {
                keys.insert(*key);
            }
        }

        // Log the conflict, because the merge erases the evidence and the response may never reach
        // the caller.
        if let Some(first) = keys.first() {
            tracing::warn!(validators = keys.len(), %first, "an imported history conflicts with what this cluster signed: two signers ran with \
             the same key");
        }
        keys
    }

    /// Merges the histories. Returns, for each key, whether a watermark rose or why the merge
    /// failed. The call itself fails only if the first batch does, so that nothing was merged.
    ///
    /// `readmit` checks before each further batch that the caller is still admitted.
    pub async fn merge_histories(
        &self,
        histories: &[HistoryImport],
        readmit: impl Fn() -> Result<(), Error>,
    ) -> Result<BTreeMap<PublicKey, Merged>, ProposeError> {
        let mut results = BTreeMap::new();
        let mut abort_reason: Option<Error> = None;

        for batch in histories.chunks(BATCH) {
            let keys = batch.iter().map(|history| history.public_key);
            if abort_reason.is_none() && !results.is_empty() {
                abort_reason = readmit().err();
            }

            if abort_reason.is_none() {
                let proposals = batch
                    .iter()
                    .cloned()
                    .map(proposal::import_history)
                    .collect();
                let committed = self.cluster.commit_all(proposals, COMMIT_DEADLINE).await;
                match committed {
                    Ok(answers) => {
                        let merged = answers
                            .into_iter()
                            .map(|logged| logged.answer.map_err(Error::from));
                        results.extend(keys.clone().zip(merged));
                    }
                    Err(error) if results.is_empty() => return Err(error),
                    Err(error) => {
                        abort_reason = Some(Error::new(format!(
                            "could not confirm the merge; import the file again: {}",
                            one_line(&error)
                        )))
                    }
                }
            }

            if let Some(error) = &abort_reason {
                results.extend(keys.map(|key| (key, Err(error.clone()))));
            }
        }

        Ok(results)
    }
}

/// Whether a history ends later than what is known of its validator.
pub(crate) fn raises_watermark(state: &State, history: &HistoryImport) -> bool {
    let Some(validator) = state.validator(&history.public_key) else {
        return true;
    };

    let local_history = &validator.history;
    let block = history.block.map(|block| block.slot);
    let source = history.attestation.map(|votes| votes.max_source_epoch);
    let target = history.attestation.map(|votes| votes.max_target_epoch);

    block > local_history.block.map(|mark| mark.max_slot)
        || source > local_history.attestation.map(|mark| mark.max_source)
        || target > local_history.attestation.map(|mark| mark.max_target)
}
