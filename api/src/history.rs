//! What the endpoints that merge histories share: admission between batches, and the wording of
//! their results.

use crate::admission::Admin;
use crate::app::App;
use crate::audit::Outcome;
use consigner_base::error::Error;
use consigner_base::time::now_ms;
use consigner_raft::ProposeError;
use consigner_raft::restore::ahead;
use consigner_rules::timeline::operator::RESUME_MARGIN;
use consigner_rules::{HistoryImport, PublicKey};
use consigner_signer::Merged;
use std::collections::BTreeMap;

/// The warning about a history that is merged although it ends in the future.
pub(crate) fn future_warning(app: &App, history: &HistoryImport) -> Option<String> {
    let clock = app.signer.clock()?;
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

/// Merges the histories. The caller must have just rechecked the authorization. It is checked again
/// before each further batch.
pub(crate) async fn merge(
    admin: &Admin,
    histories: Vec<HistoryImport>,
) -> Result<BTreeMap<PublicKey, Merged>, ProposeError> {
    let readmit = || admin.recheck_locally().map_err(Error::from);
    admin.app.signer.merge_histories(&histories, readmit).await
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
