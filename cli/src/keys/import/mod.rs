//! `consigner keys import`: decrypts keys on this machine, so that no signing node spends CPU and
//! memory on scrypt, and sends them in batches.
//!
//! ```text
//! flags -> SourceConfig -> gather -> skip what the cluster holds -> decrypt -> batches -> POST /admin/v1/keys/import
//! ```
//! Running the command again resumes the import, because keys that the cluster already holds are
//! not decrypted again. No secret is written to disk.

mod batch;
mod flags;
mod history;
mod importer;
mod report;
mod shares;

use super::harden_or_warn;
use crate::exit::{CommandResult, failed, usage};
use crate::output;
use crate::progress::{Progress, format_duration};
pub(super) use batch::{BATCH, OpenedKey};
use consigner_api::client::keys::ImportTerms;
use consigner_api::client::{CallError, ClusterClient, keys};
use consigner_base::error::{Context as _, one_line};
use consigner_key_services::fetcher;
use consigner_keys::source::{
    Leftover, LeftoverKind, Loaded, Loading, LoosePermissions, Outcome, Progress as LoadingProgress,
};
use consigner_node::config::SourceConfig;
use consigner_node::source;
use consigner_rules::PublicKey;
use consigner_rules::threshold::threshold;
pub(super) use flags::ImportArgs;
#[cfg(feature = "postgres")]
pub(super) use flags::SourceArgs;
use history::History;
use http::StatusCode;
pub(super) use importer::{Importer, SendError};
use report::{ImportReport, KeyOutcome};
use shares::Survey;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A partial batch is sent after this long, so that less decryption work is lost if the command is
/// interrupted.
const BATCH_AGE_MAX: Duration = Duration::from_secs(5);

const TWO_SIGNERS: &str =
    "the slashing protection file proves that two signers ran with this key: stop the other signer";

pub(super) async fn main(mut args: ImportArgs) -> CommandResult {
    harden_or_warn();
    args.source.take_aws_profile(&mut args.access);
    let config = args.source.config().map_err(usage)?;

    let history = args
        .slashing_protection
        .as_deref()
        .map(History::read)
        .transpose()
        .map_err(usage)?;
    if let Some(import_warning) = history.as_ref().and_then(History::unrecorded_warning) {
        output::stderr_line(&import_warning);
    }

    let report = import(
        &args,
        &config,
        history.as_ref(),
        &args.old_holders.apply_to(args.access.admin_client()?),
    )
    .await?;
    for warning in &report.warnings {
        output::stderr_line(&format!("warning: {warning}"));
    }
    if !args.access.print_if_json(&report) {
        report.print_totals();
    }

    if report.is_empty() {
        return Err(failed(format!(
            "no key found in {}",
            args.source.searched_locations().join(", ")
        )));
    }
    Ok(report.exit_code())
}

/// Imports everything that the sources offer. Fails only before the first key is sent.
async fn import(
    args: &ImportArgs,
    config: &SourceConfig,
    history: Option<&History>,
    client: &ClusterClient,
) -> CommandResult<ImportReport> {
    let mut importer = Importer::new(
        client,
        args.enclave.trust(&args.access)?,
        args.justified,
        args.beacon
            .connect(client)
            .await
            .context("nothing was sent")?,
    );
    let entries = keys::list(client).await?;
    importer
        .check_and_rank_nodes()
        .await
        .context("nothing was sent")?;

    // The keys that need no import. For threshold keys, the log is not trusted to say which.
    let (cluster_keys, survey) = match client.holders()? {
        Some(holders) => {
            let survey = Survey::take(client, &holders, &entries, args.fresh_shares)
                .await
                .context("nothing was sent")?;
            let count = holders.names().len();
            output::stderr_line(&format!(
                "each key is split among {count} holders, of which {} sign",
                threshold(count)
            ));
            (survey.complete.clone(), survey)
        }
        None if args.fresh_shares => {
            return Err(usage(
                "--fresh-shares: this certificate is not for a cluster with threshold keys",
            ));
        }
        None => (
            entries.iter().map(|entry| entry.pubkey).collect(),
            Survey::default(),
        ),
    };
    if let Some(cost) = survey.describe_cost() {
        output::stderr_line(&cost);
    }

    let mut gathered = source::gather(config, LoosePermissions::Warn).await;
    gathered.candidates.sort_by_key(|it| {
        !it.public_key
            .is_some_and(|key| survey.silent.contains(&key))
    });
    let candidates = &gathered.candidates;

    // Ask with one new key whether the cluster accepts imports, to fail before minutes of
    // decryption. Errors other than 409 are ignored, because older nodes do not support this check.
    if let Some(new_key) = candidates
        .iter()
        .filter_map(|candidate| candidate.public_key)
        .find(|key| !cluster_keys.contains(key))
        && let Err(
            refusal @ CallError::Status {
                status: StatusCode::CONFLICT,
                ..
            },
        ) = keys::objections(client, &[new_key], ImportTerms::default()).await
    {
        return Err(refusal.into());
    }

    // Likewise find out now whether the beacon nodes answer every question.
    let known_keys = candidates.iter().filter_map(|it| it.public_key);
    batch::ask_chain(&importer, history, &Vec::from_iter(known_keys.take(BATCH)))
        .await
        .context("nothing was sent")?;

    let mut report = ImportReport::default();
    report.warnings = describe_unread_files(args, &gathered.leftovers);
    for (source, error) in gathered.failures() {
        report.sources_failed += 1;
        report.add(
            KeyOutcome::failed(source.to_owned(), None, one_line(error)),
            args.access.json,
        );
    }

    let mut conflicting = history
        .map(|history| history.conflicting_keys(&args.accept))
        .unwrap_or_default();
    let mut merged_keys = BTreeSet::new();
    if let Some(history) = history {
        // Send an import without keys first, so that a history of another chain is rejected early.
        importer
            .send(&[], Some(&history.interchange_for([])), &[])
            .await?;
        merged_keys.extend(
            candidates
                .iter()
                .filter_map(|candidate| candidate.public_key)
                .filter(|key| cluster_keys.contains(key)),
        );
        let two_signers = history.merge_for(&merged_keys, &importer).await?;
        conflicting.extend(
            two_signers
                .into_iter()
                .filter(|key| !args.accept.contains(key)),
        );
    }

    let loading = Loading::new(
        gathered.candidates,
        args.source.pool(),
        Some(fetcher()),
        move |key: &PublicKey| cluster_keys.contains(key),
    );
    // Decryption goes on while threshold keys wait for the end of an epoch.
    let queued_batches = if client.has_threshold_keys() { 8 } else { 1 };
    let (sender, batches) = mpsc::channel(queued_batches);
    let abort_reason = OnceLock::new();
    let (mut outcomes, sent_outcomes) = futures::join!(
        decrypt_all(loading, &conflicting, sender, &abort_reason),
        batch::send_all(&importer, history, &args.accept, batches, &abort_reason)
    );

    let unsent_keys = outcomes
        .iter()
        .filter_map(|outcome| outcome.pubkey)
        .filter(|key| !merged_keys.contains(key))
        .collect();
    outcomes.extend(sent_outcomes);
    if let Some(history) = history {
        merge_unsent(&importer, history, &unsent_keys, &mut outcomes).await;
    }

    for key in args.accept.iter().filter(|key| {
        outcomes
            .iter()
            .all(|outcome| outcome.pubkey.as_ref() != Some(key))
    }) {
        output::stderr_line(&format!(
            "warning: --accept names {key}, which is not in any key source"
        ));
    }

    if abort_reason.get().is_none() {
        let found = outcomes
            .iter()
            .filter_map(|outcome| outcome.pubkey)
            .collect();
        report.warnings.extend(survey.describe_missing(&found));
    }
    report.warnings.extend(survey.warnings);

    outcomes
        .into_iter()
        .for_each(|outcome| report.add(outcome, args.access.json));
    report.encryption = importer.weakest_encryption();
    report.stopped = abort_reason.into_inner();
    Ok(report)
}

/// Describes the files that neither a source nor `--slashing-protection` has read.
fn describe_unread_files(args: &ImportArgs, leftovers: &[Leftover]) -> Vec<String> {
    let histories: Vec<_> = args
        .slashing_protection
        .iter()
        .flatten()
        .flat_map(|path| path.canonicalize())
        .collect();

    let is_in_histories = |path: &Path| {
        path.canonicalize()
            .is_ok_and(|path| histories.iter().any(|given| path.starts_with(given)))
    };

    let mut descriptions = Vec::new();
    for mut leftover in leftovers.iter().cloned() {
        if leftover.kind == LeftoverKind::History {
            leftover.paths.retain(|path| !is_in_histories(path));
        }
        if !leftover.paths.is_empty() {
            descriptions.push(leftover.to_string());
        }
    }
    descriptions
}

/// Merges the histories of keys that were not sent, so that a later import without the file is
/// safe.
async fn merge_unsent(
    importer: &Importer,
    history: &History,
    unsent: &BTreeSet<PublicKey>,
    outcomes: &mut [KeyOutcome],
) {
    let merged = history.merge_for(unsent, importer).await;
    for outcome in outcomes {
        let Some(key) = outcome
            .pubkey
            .filter(|key| unsent.contains(key) && history.has_records_for(key))
        else {
            continue;
        };

        let is_reported = outcome
            .message
            .as_ref()
            .is_some_and(|message| message.contains(TWO_SIGNERS));
        match &merged {
            Ok(two_signers) if two_signers.contains(&key) && !is_reported => {
                outcome.append(TWO_SIGNERS)
            }
            Ok(_) => {}
            Err(error) => outcome.append(&format!(
                "its signing history was not merged; pass the file again: {error}"
            )),
        }
    }
}

/// Decrypts the keys and forwards them in batches, until `abort_reason` is set. Returns the
/// outcomes of the keys that were not forwarded.
async fn decrypt_all(
    mut loading: Loading,
    conflicting: &BTreeSet<PublicKey>,
    batches: mpsc::Sender<Vec<OpenedKey>>,
    abort_reason: &OnceLock<String>,
) -> Vec<KeyOutcome> {
    let mut progress = Progress::new("imported", "keys", 0);
    let mut unsent = Vec::new();
    let mut batch = Vec::new();
    let mut last_sent = Instant::now();

    while abort_reason.get().is_none()
        && let Some(opened) = decrypt_next(&mut loading, &mut progress).await
    {
        match opened {
            Ok(key) if conflicting.contains(&key.public_key) => {
                let reason = format!("{TWO_SIGNERS}, then pass the key with --accept");
                unsent.push(KeyOutcome::failed(key.origin, Some(key.public_key), reason));
            }
            Ok(key) => batch.push(key),
            Err(mut outcome) => {
                if outcome.status == "duplicate"
                    && outcome.pubkey.is_some_and(|key| conflicting.contains(&key))
                {
                    outcome.append(TWO_SIGNERS);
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

/// Returns the next decrypted key, or why it is skipped. Prints progress and warnings.
pub(super) async fn decrypt_next(
    loading: &mut Loading,
    progress: &mut Progress,
) -> Option<Result<OpenedKey, KeyOutcome>> {
    let Loaded {
        origin,
        public_key,
        warnings,
        outcome,
    } = loading.next().await?;

    let reached = loading.progress();
    progress.show(|| describe_progress(&reached));
    for warning in warnings {
        progress.finish();
        output::stderr_line(&format!("warning: {warning}"));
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

/// Describes the progress of the decryption; sending adds little time.
fn describe_progress(progress: &LoadingProgress) -> String {
    let head = format!("{} of {} keys", progress.done, progress.total);
    match progress.remaining() {
        Some(left) => format!(
            "{head}, {:.1} decrypted per second, {} left",
            progress.secrets_per_s(),
            format_duration(left)
        ),
        None => head,
    }
}
