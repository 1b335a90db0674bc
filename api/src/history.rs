//! Checks, merges and exports of signing histories that several endpoints share.

use crate::admission::Admin;
use crate::app::App;
use crate::audit::Outcome;
use crate::cluster::COMMIT_DEADLINE;
use crate::error::ApiError;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_raft::restore::{FarAhead, ahead, check_ahead};
use consigner_raft::{Cluster, ProposeError};
use consigner_rules::command::proposal;
use consigner_rules::interchange::Interchange;
use consigner_rules::timeline::operator::RESUME_MARGIN;
use consigner_rules::{HistoryImport, PublicKey, Root, State};
use std::collections::{BTreeMap, BTreeSet};

/// Histories proposed at one time. Each takes about 250 bytes, so a batch stays far below the size
/// limit of a log entry, and sign intents can pass between two batches.
const BATCH: usize = 200;

/// Refuses histories that end far ahead of the clock and would raise a watermark.
pub(crate) fn check_not_far_ahead<'h>(
    app: &App,
    histories: impl IntoIterator<Item = &'h HistoryImport>,
) -> Result<(), FarAhead> {
    let floor = &app.key_floor;
    // The keys of a development cluster may sign any epoch.
    let clock = floor.clock.as_deref().filter(|_| !floor.is_development);
    let genesis_s = clock
        .and_then(|clock| clock.genesis_time())
        .unwrap_or_default();

    app.cluster.read(|state| {
        let rising = histories
            .into_iter()
            .filter(|history| raises_watermark(state, history));
        check_ahead(&app.network, genesis_s, now_ms(), rising)
    })
}

/// The warning about a history that is merged although it ends in the future.
pub(crate) fn future_warning(app: &App, history: &HistoryImport) -> Option<String> {
    let clock = app.key_floor.clock.as_deref()?;
    let current_epoch = clock.epoch_at_time(now_ms())?;
    // An operator who moves a validator raises its history a little ahead on purpose.
    let ahead = ahead(
        clock,
        history,
        current_epoch.saturating_add(RESUME_MARGIN + 1),
    )?;
    Some(format!(
        "warning: epoch {} lies in the future, at {} (the current epoch is {current_epoch}): the \
         validator will sign nothing before that epoch",
        ahead.epoch, ahead.date
    ))
}

/// Answers 409 if this node may lack records. A signer that trusted an incomplete export could sign
/// a slashable message.
pub(crate) fn check_records_complete(cluster: &Cluster) -> Result<(), ApiError> {
    match cluster.lacks_records() {
        Some(reason) => Err(ApiError::Conflict(reason.to_owned())),
        None => Ok(()),
    }
}

/// The minimal interchange, in the form that other signers accept.
pub(crate) fn minimal_interchange_json(root: Root, histories: Vec<HistoryImport>) -> String {
    Interchange::for_other_signers(root, histories).to_json()
}

/// The validators for which a file contradicts what this cluster signed last. Call it before the
/// file is merged.
pub(crate) fn find_conflicting_keys(cluster: &Cluster, file: &Interchange) -> BTreeSet<PublicKey> {
    let mut keys = BTreeSet::new();
    for (key, records) in file.validators() {
        let local_history =
            cluster.read(|state| state.validator(key).map(|validator| validator.history));
        if local_history.is_some_and(|local_history| records.conflicts_with(&local_history)) {
            keys.insert(*key);
        }
    }

    // Log the conflict, because the merge erases the evidence and the response may never reach the
    // caller.
    if let Some(first) = keys.first() {
        tracing::warn!(validators = keys.len(), %first, "an imported history conflicts with what this cluster signed: two signers ran with \
             the same key");
    }
    keys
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

/// Whether a watermark rose, or why the merge could not be confirmed.
pub(crate) type Merged = Result<bool, String>;

/// Merges the histories. Returns, for each key, whether a watermark rose or why the merge failed.
/// The call itself fails only if the first batch does, so that nothing was merged.
///
/// The caller must have just rechecked the authorization. It is checked again before each further
/// batch.
pub(crate) async fn merge(
    admin: &Admin,
    histories: Vec<HistoryImport>,
) -> Result<BTreeMap<PublicKey, Merged>, ProposeError> {
    let mut results = BTreeMap::new();
    let mut abort_reason: Option<String> = None;

    for batch in histories.chunks(BATCH) {
        let keys = batch.iter().map(|history| history.public_key);
        if abort_reason.is_none() && !results.is_empty() {
            abort_reason = admin.recheck_locally().err().map(|error| error.to_string());
        }

        if abort_reason.is_none() {
            let proposals = batch
                .iter()
                .cloned()
                .map(proposal::import_history)
                .collect();
            let committed = admin
                .app
                .cluster
                .commit_all(proposals, COMMIT_DEADLINE)
                .await;
            match committed {
                Ok(answers) => {
                    let merged = answers
                        .into_iter()
                        .map(|logged| logged.answer.map_err(|error| error.to_string()));
                    results.extend(keys.clone().zip(merged));
                }
                Err(error) if results.is_empty() => return Err(error),
                Err(error) => {
                    abort_reason = Some(format!(
                        "could not confirm the merge; import the file again: {}",
                        one_line(&error)
                    ))
                }
            }
        }

        if let Some(error) = &abort_reason {
            results.extend(keys.map(|key| (key, Err(error.clone()))));
        }
    }

    Ok(results)
}

/// The audit outcome and summary of a merge. `success_status` is the status that means success; the
/// other statuses are "unchanged" and "error".
pub(crate) fn summarise_merge<'a>(
    success_status: &str,
    statuses: impl Iterator<Item = &'a str> + Clone,
) -> (Outcome, String) {
    let count = |wanted: &str| statuses.clone().filter(|status| *status == wanted).count();
    let failed = count("error");
    let outcome = if failed > 0 {
        Outcome::Failed
    } else {
        Outcome::Done
    };

    (
        outcome,
        format!(
            "{success_status} {}, unchanged {}, failed {failed}",
            count(success_status),
            count("unchanged")
        ),
    )
}
