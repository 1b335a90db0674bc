//! `POST /admin/v1/history/import`: merges an interchange file (EIP-3076) into the history of the cluster.
//!
//! In: the file as the body. Out: one report per validator of the file, in its order by public key. A file with any
//! error is refused as a whole. Merging takes maxima and can be repeated, so a request that broke off midway is simply
//! sent again. A history that ends far ahead of the clock is refused unless `?allow-future=true` says that it is meant.
//! It may come long before its key.

use super::{history_query, history_turn};
use crate::admission::{Admin, BodyRules, read_body};
use crate::app::{App, Shared};
use crate::audit;
use crate::error::ApiError;
use crate::history::{Merged, check_future, future_warning, merge};
use crate::json::Json;
use crate::offload::{compute, to_its_end};
use crate::wire::{Data, ImportLine};
use axum::extract::{RawQuery, Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::error::one_line;
use consigner_rules::interchange::{Interchange, InterchangeError, ValidatorReport};
use consigner_rules::{HistoryImport, PublicKey, Root};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A complete history of 6,000 validators over the 250 epochs that Web3Signer keeps; the minimal history of 500,000.
/// Half of what `rules` would read, because here the text comes over the network and lies in memory beside its meaning.
const BODY: BodyRules = BodyRules { bytes_max: 256 << 20, time_max: Duration::from_secs(120) };

/// What lets a history end far ahead of the clock.
const ALLOW_FUTURE: (&str, &str) = ("allow-future", "true");

pub(crate) async fn post(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    RawQuery(query): RawQuery,
    request: Request,
) -> Result<Response, ApiError> {
    let allow_future = history_query::pairs(query.as_deref().unwrap_or_default()).any(|pair| pair == ALLOW_FUTURE);
    let turn = history_turn(&shared)?;
    let cluster = &shared.app.cluster;
    let root = cluster.read(|state| state.identity().map(|identity| identity.genesis_validators_root));
    let root = root.ok_or_else(|| ApiError::Conflict("the cluster is not initialised yet".to_owned()))?;
    let body = read_body(request, BODY, None).await?;
    let (histories, reports) = compute(move || understand(&body, &root)).await??;
    if !allow_future {
        check_future(&shared.app, &histories).map_err(|why| {
            let cure = "if that is meant: consigner history import --allow-future (?allow-future=true)";
            ApiError::BadRequest(format!("{why}; {cure}"))
        })?;
    }
    let lines = to_its_end(async move {
        let _turn = turn;
        merge_all(&shared, &admin, histories, &reports).await
    });
    Ok(Json(Data { data: lines.await? }).into_response())
}

/// One line per validator of the file.
async fn merge_all(
    shared: &Shared,
    admin: &Admin,
    histories: Vec<HistoryImport>,
    reports: &[ValidatorReport],
) -> Result<Vec<ImportLine>, ApiError> {
    let (app, actor) = (&shared.app, &admin.actor);
    admin.still(shared).await?;
    let named: Vec<PublicKey> = histories.iter().map(|history| history.public_key).collect();
    admin.reach(shared)?.all_of(&named)?;
    let begun = &format!("{} validators", histories.len());
    let event = audit::Event::new(actor, audit::Operation::HistoryImport, audit::Outcome::Begun, begun);
    app.audit.begin(&event).await?;
    let maxima: BTreeMap<PublicKey, HistoryImport> =
        histories.iter().map(|history| (history.public_key, history.clone())).collect();
    let merged = merge(&app.cluster, &|| admin.is_still(shared), histories).await;
    let mut results = match merged {
        Ok(results) => results,
        Err(why) => {
            let reason = &one_line(&why);
            app.audit.conclude(&audit::Event { outcome: audit::Outcome::Failed, reason, ..event }).await?;
            return Err(why.into());
        }
    };
    let lines: Vec<ImportLine> = reports
        .iter()
        .map(|report| line(app, report, maxima.get(&report.public_key), results.remove(&report.public_key)))
        .collect();
    let count = |status: &str| lines.iter().filter(|line| line.status == status).count();
    let (merged, unchanged, failed) = (count("merged"), count("unchanged"), count("error"));
    let outcome = if failed > 0 { audit::Outcome::Failed } else { audit::Outcome::Done };
    let reason = &format!("merged {merged}, unchanged {unchanged}, failed {failed}");
    app.audit.conclude(&audit::Event { outcome, reason, ..event }).await?;
    Ok(lines)
}

fn understand(text: &[u8], root: &Root) -> Result<(Vec<HistoryImport>, Vec<ValidatorReport>), InterchangeError> {
    let file = Interchange::parse(text)?;
    file.check_genesis(root)?;
    Ok((file.reduce(), file.report()))
}

fn line(app: &App, report: &ValidatorReport, maxima: Option<&HistoryImport>, result: Option<Merged>) -> ImportLine {
    let (status, mut message) = match result {
        Some(Ok(true)) => ("merged", counts(report)),
        Some(Ok(false)) => ("unchanged", format!("{}: nothing newer than what is known", counts(report))),
        Some(Err(why)) => ("error", why),
        None if report.blocks + report.attestations == 0 => {
            ("unchanged", "no records: the file says nothing of what it signed".to_owned())
        }
        None => ("error", "no outcome".to_owned()),
    };
    for warning in &report.warnings {
        message.push_str("; warning: ");
        message.push_str(&warning.to_string());
    }
    if let Some(warning) = maxima.and_then(|maxima| future_warning(app, maxima)) {
        message.push_str("; ");
        message.push_str(&warning);
    }
    if report.two_signers {
        message.push_str("; two signers ran with this key: stop one of them");
    }
    let votes = maxima.and_then(|maxima| maxima.attestation);
    ImportLine {
        pubkey: report.public_key.to_string(),
        status: status.to_owned(),
        slot: maxima.and_then(|maxima| maxima.block).map(|block| block.slot.to_string()),
        source_epoch: votes.map(|votes| votes.max_source_epoch.to_string()),
        target_epoch: votes.map(|votes| votes.max_target_epoch.to_string()),
        message,
        two_signers: report.two_signers,
    }
}

fn counts(report: &ValidatorReport) -> String {
    format!("blocks {}, attestations {}", report.blocks, report.attestations)
}
