//! Histories on their way into the cluster, whatever call brings them.

use crate::admission::now_ms;
use crate::app::App;
use crate::error::ApiError;
use consigner_base::error::one_line;
use consigner_raft::restore::{FarAhead, RESUME_MARGIN, ahead, check_ahead};
use consigner_raft::{Cluster, ProposeError};
use consigner_rules::interchange::Interchange;
use consigner_rules::{Command, HistoryImport, Outcome, PublicKey, Root, State};
use std::collections::BTreeMap;
use std::time::Duration;

/// Histories proposed at one time: about 250 bytes each, so a batch stays far below the bound of an entry and lets
/// intents to sign pass between two batches.
const BATCH: usize = 200;

/// For one batch, an election included.
const BATCH_DEADLINE: Duration = Duration::from_secs(10);

/// Refuses histories that end far ahead of the clock and would raise anything, by the one bound of every call.
///
/// # Errors
/// [`FarAhead`] of the first.
pub(crate) fn check_future<'h>(
    app: &App,
    histories: impl IntoIterator<Item = &'h HistoryImport>,
) -> Result<(), FarAhead> {
    let floor = &app.key_floor;
    // The keys of a development cluster may sign any epoch.
    let clock = floor.clock.as_deref().filter(|_| !floor.is_development);
    let begun_s = clock.and_then(|clock| clock.genesis_time()).unwrap_or_default();
    app.cluster.read(|state| {
        let rising = histories.into_iter().filter(|history| rises(state, history));
        check_ahead(&app.network, begun_s, now_ms(), rising)
    })
}

/// What is said of a history that is taken although it ends in the future.
pub(crate) fn future_warning(app: &App, history: &HistoryImport) -> Option<String> {
    let clock = app.key_floor.clock.as_deref()?;
    let current = clock.epoch_at_time(now_ms())?;
    // Whoever moves a validator raises it a little ahead on purpose.
    let ahead = ahead(clock, history, current.saturating_add(RESUME_MARGIN + 1))?;
    Some(format!(
        "warning: epoch {} lies in the future, at {} (now is epoch {current}): nothing below it is signed",
        ahead.epoch, ahead.date
    ))
}

/// Whether this node knows everything that the validators signed: who took less for whole would sign it again.
///
/// # Errors
/// 409 with the reason.
pub(crate) fn knows_all(cluster: &Cluster) -> Result<(), ApiError> {
    cluster.lacks_records().map_or(Ok(()), |why| Err(ApiError::Conflict(why.to_owned())))
}

/// Histories as other signers take them whole.
pub(crate) fn interchange(root: Root, histories: Vec<HistoryImport>) -> String {
    Interchange::minimal(root, histories.into_iter().map(HistoryImport::for_other_signers)).to_json()
}

/// Whether a history ends later than what is known of its validator.
pub(crate) fn rises(state: &State, history: &HistoryImport) -> bool {
    let Some(validator) = state.validator(&history.public_key) else { return true };
    let known = &validator.history;
    let block = history.block.map(|block| block.slot);
    let source = history.attestation.map(|votes| votes.max_source_epoch);
    let target = history.attestation.map(|votes| votes.max_target_epoch);
    block > known.block.map(|mark| mark.max_slot)
        || source > known.attestation.map(|mark| mark.max_source)
        || target > known.attestation.map(|mark| mark.max_target)
}

/// Whether anything rose, or why nothing is known to have been merged.
pub(crate) type Merged = Result<bool, String>;

/// Whether each history raised anything, or why it was not merged. Fails as a whole only while nothing was merged.
///
/// `still` is asked before each batch but the first, which its caller has asked for.
pub(crate) async fn merge(
    cluster: &Cluster,
    still: &(dyn Fn() -> Result<(), ApiError> + Send + Sync),
    histories: Vec<HistoryImport>,
) -> Result<BTreeMap<PublicKey, Merged>, ProposeError> {
    let mut results = BTreeMap::new();
    let mut stopped: Option<String> = None;
    for batch in histories.chunks(BATCH) {
        let keys = batch.iter().map(|history| history.public_key);
        if stopped.is_none() && !results.is_empty() {
            stopped = still().err().map(|why| why.sentence());
        }
        if let Some(why) = &stopped {
            results.extend(keys.map(|key| (key, Err(why.clone()))));
            continue;
        }
        let commands = batch.iter().cloned().map(Command::ImportHistory).collect();
        match cluster.propose(commands, BATCH_DEADLINE).await {
            Ok(outcomes) => results.extend(keys.zip(outcomes.iter().map(raised))),
            Err(why) if results.is_empty() => return Err(why),
            Err(why) => {
                let why = format!("not known to be merged, import the file again: {}", one_line(&why));
                results.extend(keys.map(|key| (key, Err(why.clone()))));
                stopped = Some(why);
            }
        }
    }
    Ok(results)
}

fn raised(outcome: &Outcome) -> Merged {
    match outcome {
        Outcome::HistoryMerged { raised, .. } => Ok(*raised),
        Outcome::Rejected(rejection) => Err(rejection.to_string()),
        Outcome::TokenHeld
        | Outcome::TokenRevoked { .. }
        | Outcome::AuditAnchored
        | Outcome::RulesRaised(_)
        | Outcome::JoinTokenHeld
        | Outcome::JoinTokenRevoked { .. }
        | Outcome::NodeAdmitted
        | Outcome::NodeRetired
        | Outcome::PositionsNoted
        | Outcome::Resumed { .. }
        | Outcome::ArchiveAdvanced
        | Outcome::Initialised
        | Outcome::Judged(_)
        | Outcome::DataKeyHeld
        | Outcome::KeyImported { .. }
        | Outcome::HighWatermarkSet
        | Outcome::PolicyRenewed(_)
        | Outcome::KeyDeleted { .. }
        | Outcome::Resealed { .. }
        | Outcome::DataKeyRemoved { .. } => Err("the cluster answered another question".to_owned()),
    }
}
