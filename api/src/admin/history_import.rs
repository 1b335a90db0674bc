//! `POST /admin/v1/history/import`: merges an interchange file (EIP-3076) into the history of the
//! cluster.
//!
//! A file with any error is refused as a whole. Merging keeps the maximum of each watermark, so an
//! interrupted request can safely be sent again.

use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::app::App;
use crate::audit::Operation;
use crate::error::ApiError;
use crate::history::{future_warning, merge, summarise_merge};
use crate::json::Json;
use crate::offload::run_blocking;
use crate::{query, secrets};
use axum::extract::{RawQuery, Request};
use consigner_rules::interchange::{Interchange, ValidatorReport};
use consigner_rules::{HistoryImport, Root};
use consigner_signer::Merged;
use consigner_wire::{Data, ImportedHistory};
use std::collections::BTreeMap;
use std::time::Duration;

/// Fits a complete history of 6,000 validators over the 250 epochs that Web3Signer keeps, or the
/// minimal history of 500,000. This is half the limit in the `rules` crate, because here the text
/// arrives over the network and stays in memory beside its parsed form.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 256 << 20,
    time_max: Duration::from_secs(120),
};

/// The query parameter that allows a history to end far ahead of the clock.
const ALLOW_FUTURE: &str = "allow-future=true";

pub(crate) async fn post(
    mut admin: Admin,
    RawQuery(query): RawQuery,
    request: Request,
) -> Result<Json<Data<ImportedHistory>>, ApiError> {
    let allow_future = query::contains(query.as_deref().unwrap_or_default(), ALLOW_FUTURE);

    admin.take_history_permit()?;
    let root = admin.app.signer.genesis_root(ApiError::Conflict)?;
    let body = admin.read_list(request, BODY, List::Histories).await?;

    let (file, histories, reports) = run_blocking(move || parse_file(&body, &root)).await??;
    if !allow_future {
        admin
            .app
            .signer
            .check_not_far_ahead(&histories)
            .map_err(|why| {
                let advice = "if this is intended, run consigner history import --allow-future \
                 (?allow-future=true)";
                ApiError::BadRequest(format!("{why}; {advice}"))
            })?;
    }

    admin.recheck_authorization().await?;
    let keys: Vec<_> = histories.iter().map(|history| history.public_key).collect();
    admin.key_access()?.require_keys(&keys)?;

    let signer = admin.app.signer.clone();
    let conflicting_keys = run_blocking(move || signer.find_conflicting_keys(&file)).await?;

    let intent = format!("{} validators", histories.len());
    let data = admin.audited(Operation::HistoryImport, intent, |admin| async move {
        let maxima: BTreeMap<_, _> = histories
            .iter()
            .map(|history| (history.public_key, history.clone()))
            .collect();
        let mut merged = merge(&admin, histories).await?;

        let to_entry = |report: &ValidatorReport| {
            let key = &report.public_key;
            result_entry(
                &admin.app,
                report,
                maxima.get(key),
                merged.remove(key),
                conflicting_keys.contains(key),
            )
        };
        let lines: Vec<ImportedHistory> = reports.iter().map(to_entry).collect();

        let (outcome, reason) =
            summarise_merge("merged", lines.iter().map(|line| line.status.as_str()));
        Ok(Audited::done(lines)
            .with_outcome(outcome)
            .with_reason(reason))
    });

    Ok(Json(Data { data: data.await? }))
}

fn parse_file(
    body: &[u8],
    root: &Root,
) -> Result<(Interchange, Vec<HistoryImport>, Vec<ValidatorReport>), ApiError> {
    let decoded = secrets::decode(body)?;
    let json = decoded.as_ref().map_or(body, |text| text.as_bytes());
    let file = Interchange::parse(json)?;
    file.check_genesis(root)?;

    let histories = file.reduce();
    let reports = file.report();
    Ok((file, histories, reports))
}

fn result_entry(
    app: &App,
    report: &ValidatorReport,
    maxima: Option<&HistoryImport>,
    result: Option<Merged>,
    is_contradicted: bool,
) -> ImportedHistory {
    let (status, mut message) = match result {
        Some(Ok(true)) => ("merged", describe_counts(report)),
        Some(Ok(false)) => (
            "unchanged",
            format!(
                "{}: nothing newer than the cluster's history",
                describe_counts(report)
            ),
        ),
        Some(Err(error)) => ("error", error.to_string()),
        None if report.blocks + report.attestations == 0 => (
            "unchanged",
            "no records: the file lists no blocks or attestations for this key".to_owned(),
        ),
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
    if is_contradicted {
        message.push_str(
            "; warning: the imported history contains a message that is slashable together with \
             one signed by this cluster",
        );
    }

    let two_signers = report.two_signers || is_contradicted;
    if two_signers {
        message.push_str("; two signers ran with this key: stop one of them");
    }

    let attestation = maxima.and_then(|maxima| maxima.attestation);
    ImportedHistory {
        pubkey: report.public_key.to_string(),
        status: status.to_owned(),
        slot: maxima
            .and_then(|maxima| maxima.block)
            .map(|block| block.slot.to_string()),
        source_epoch: attestation.map(|attestation| attestation.max_source_epoch.to_string()),
        target_epoch: attestation.map(|attestation| attestation.max_target_epoch.to_string()),
        message,
        two_signers,
    }
}

fn describe_counts(report: &ValidatorReport) -> String {
    format!(
        "blocks {}, attestations {}",
        report.blocks, report.attestations
    )
}
