//! `consigner keys import` and `keys repair`: decrypt keys on this machine, so that no signing node
//! spends CPU and memory on scrypt, and send them in batches.
//!
//! ```text
//! flags -> gather -> select -> ask the chain and the operator -> decrypt -> batches
//! ```
//! Running a command again resumes it, because keys that need nothing are not decrypted again. No
//! secret is written to disk.

mod batch;
mod flags;
mod history;
mod importer;
mod opening;
mod report;
mod selection;
mod shares;

use super::{harden_or_warn, rewrap};
use crate::confirm::confirm_risk;
use crate::exit::CommandResult;
use crate::history::read_key_list;
use crate::{interrupt, output};
pub(super) use batch::BATCH;
#[cfg(feature = "postgres")]
pub(super) use batch::OpenedKey;
use batch::{DeletedKeys, Sender};
use consigner_base::error::{Context as _, Result, one_line};
use consigner_client::job::{failed, usage};
use consigner_client::keys::ImportTerms;
use consigner_client::together::View;
use consigner_client::{CallError, ClusterClient, keys};
use consigner_keys::source::{Leftover, LeftoverKind, LoosePermissions};
use consigner_node::config::SourceConfig;
use consigner_node::source;
use consigner_rules::PublicKey;
use consigner_rules::threshold::threshold;
use consigner_rules::threshold::view::KeyView;
pub(super) use flags::ImportArgs;
pub(crate) use flags::RepairArgs;
#[cfg(feature = "postgres")]
pub(super) use flags::SourceArgs;
use flags::{AdditionArgs, CommonArgs};
use history::History;
use http::StatusCode;
pub(super) use importer::{Importer, SendError};
#[cfg(feature = "postgres")]
pub(super) use opening::decrypt_next;
use opening::{Opening, TWO_SIGNERS};
pub(super) use report::MAY_SIGN_HERE;
use report::{DUPLICATE, ImportReport, KeyOutcome, SKIPPED, STILL_HERE};
use selection::{Scope, Selection};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

const NOTHING_SENT: &str = "nothing was sent";

pub(super) async fn main(args: ImportArgs) -> CommandResult {
    let scope = match &args.additions.pubkey_file {
        Some(file) => Scope::Named(BTreeSet::from_iter(read_key_list(file).map_err(usage)?)),
        None => Scope::All,
    };
    run(args.common, &args.additions, scope).await
}

pub(super) async fn repair(args: RepairArgs) -> CommandResult {
    let scope = if args.split {
        let named = args.pubkey_file.as_deref().map(read_key_list);
        let named = named.transpose().map_err(usage)?;
        Scope::Split(named.map(|keys| keys.into_iter().collect()))
    } else {
        Scope::Repair
    };
    run(args.common, &AdditionArgs::default(), scope).await
}

async fn run(args: CommonArgs, additions: &AdditionArgs, scope: Scope) -> CommandResult {
    harden_or_warn();
    let config = args.source.config().map_err(usage)?;

    let history = additions
        .slashing_protection
        .as_deref()
        .map(History::read)
        .transpose()
        .map_err(usage)?;
    if let Some(import_warning) = history.as_ref().and_then(History::unrecorded_warning) {
        output::stderr_line(&import_warning);
    }

    let report = import(&args, additions, scope, &config, history.as_ref()).await?;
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

/// Imports what the sources offer within the scope. Fails only before the first key is sent.
async fn import(
    args: &CommonArgs,
    additions: &AdditionArgs,
    scope: Scope,
    config: &SourceConfig,
    history: Option<&History>,
) -> CommandResult<ImportReport> {
    let client = &args.old_holders.apply_to(args.access.admin_client()?);
    if matches!(scope, Scope::Split(_)) && !client.has_threshold_keys() {
        return Err(usage(
            "--split: this certificate is not for a cluster with threshold keys. First run `consigner \
             init update --threshold` and `consigner apply`, and use the new administrator's folder",
        ));
    }
    let mut importer = connect(args, client).await?;
    let gathered = source::gather(config, LoosePermissions::Warn).await;
    let offered = Vec::from_iter(gathered.candidates.iter().filter_map(|it| it.public_key));

    let mut report = ImportReport::default();
    report.warnings = describe_unread_files(additions, &gathered.leftovers);
    let view = View::take(client, &offered).await?;
    importer.repairable = view.repairable();
    if view.has_holders() {
        let count = view.hosts().len();
        view.require_holders(count).context(NOTHING_SENT)?;
        output::stderr_line(&format!(
            "each key is split among {count} holders, of which {} sign",
            threshold(count)
        ));
        report
            .warnings
            .extend(shares::warnings(client, &view).await);
        let whole = view.select(KeyView::is_whole).len();
        if matches!(scope, Scope::Repair) && whole > 0 {
            report.warnings.push(format!(
                "{whole} keys are still whole on every host, so no repair protects them from an \
                 intruder; `consigner keys list` names them, and --split splits them"
            ));
        }
    }
    for (source, error) in gathered.failures() {
        report.sources_failed += 1;
        report.add(
            KeyOutcome::failed(source.to_owned(), None, one_line(error)),
            args.access.json,
        );
    }

    let selection = Arc::new(Selection::new(&view, scope, args.fresh_shares));
    importer.splits_whole_keys = selection.is_split();
    importer.repairable.extend(&selection.to_split);
    let mut opening = Opening::new(
        gathered.candidates,
        args.source.pool(),
        Arc::clone(&selection),
    );
    check_imports_are_accepted(client, opening.named.keys().next()).await?;
    importer.refresh_justified().await.context(NOTHING_SENT)?;
    if selection.has_repairs() || history.is_some() {
        opening.name_all().await;
    }

    let sender = Sender {
        importer: &importer,
        history,
        accept: &additions.accept,
    };
    let to_send = Vec::from_iter(opening.named.keys().copied());
    ask_operator(&selection, &to_send, args.yes)?;
    opening.refused = ask_about_deleted_keys(&sender, &to_send, args.yes).await?;
    prepare_holders(&view, &selection)
        .await
        .context(NOTHING_SENT)?;

    let abort_reason = OnceLock::new();
    let outcomes = send(&sender, opening, &selection, &offered, &abort_reason).await?;
    report.stopped = abort_reason.into_inner();
    let with_shares = outcomes
        .iter()
        .filter(|outcome| matches!(outcome.status, "imported" | DUPLICATE));
    let with_shares: Vec<_> = with_shares.filter_map(|outcome| outcome.pubkey).collect();
    conclude(&mut report, outcomes, &sender, &selection, args.access.json);

    if selection.is_split() && report.stopped.is_none() && !with_shares.is_empty() {
        let finished = finish_split(client, &importer, &with_shares).await;
        report.stopped = finished.err().map(|error| error.to_string());
    }
    Ok(report)
}

/// Also covers the keys that an earlier run has split, because that one may have died before this step.
async fn finish_split(
    client: &ClusterClient,
    importer: &Importer,
    keys: &[PublicKey],
) -> Result<()> {
    // A whole key has gone on signing while its shares were dealt.
    for batch in keys.chunks(BATCH) {
        let passed = importer.pass_history_to_holders(batch).await;
        passed.context("the holders may lack the last records of the whole keys")?;
    }

    output::stderr_line("erasing the whole keys from the nodes' disks");
    let erased = rewrap::erase_former_keys(client).await;
    erased.context("the nodes' disks may still have the whole keys")
}

async fn connect(args: &CommonArgs, client: &ClusterClient) -> CommandResult<Importer> {
    let trust = args.enclave.trust(&args.access)?;
    let beacons = args.beacon.connect(client).await?;
    let mut importer = Importer::new(client, trust, args.justified, beacons);
    importer
        .check_and_rank_nodes()
        .await
        .context(NOTHING_SENT)?;

    if args.fresh_shares && !client.has_threshold_keys() {
        return Err(usage(
            "--fresh-shares: this certificate is not for a cluster with threshold keys",
        ));
    }
    Ok(importer)
}

/// Asks with one key, to fail before minutes of decryption. Errors other than 409 are ignored,
/// because older nodes do not support this check.
async fn check_imports_are_accepted(client: &ClusterClient, key: Option<&PublicKey>) -> Result<()> {
    let Some(key) = key else {
        return Ok(());
    };
    match keys::objections(client, &[*key], ImportTerms::default()).await {
        Err(
            refusal @ CallError::Status {
                status: StatusCode::CONFLICT,
                ..
            },
        ) => Err(refusal.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn ask_operator(selection: &Selection, to_send: &[PublicKey], yes: bool) -> CommandResult<()> {
    if let Some(cost) = selection.describe_cost() {
        output::stderr_line(&cost);
    }
    let Some((question, keys)) = selection.question(to_send) else {
        return Ok(());
    };
    for key in keys {
        output::stderr_line(&format!("  {key}"));
    }
    confirm_risk(yes, &question)
}

/// No history shows whether the signer to which it was given has stopped again. Returns the keys that
/// must stay out, because a host's objection has spared them the question.
async fn ask_about_deleted_keys(
    sender: &Sender<'_>,
    to_send: &[PublicKey],
    yes: bool,
) -> CommandResult<BTreeMap<PublicKey, String>> {
    let ask = |fact: String| {
        confirm_risk(
            yes,
            &format!("{fact}. A key that still has another signer gets slashed."),
        )
    };
    let DeletedKeys {
        returning,
        mut refused,
    } = match sender.find_deleted(to_send).await {
        Ok(deleted) => deleted,
        // Older nodes do not support this check.
        Err(error) => {
            ask(format!(
                "This import may bring back deleted keys; the check failed ({error})"
            ))?;
            return Ok(BTreeMap::new());
        }
    };

    if !returning.is_empty() {
        returning
            .iter()
            .for_each(|key| output::stderr_line(&format!("  {key}")));
        ask(format!(
            "This import brings back the {} deleted keys above",
            returning.len()
        ))?;
    }
    // A paused cluster objects to every whole key, and yet takes it.
    if !sender.importer.splits_keys() {
        refused.clear();
    }
    Ok(refused)
}

/// Tells the holders what they must know even if the command is interrupted.
async fn prepare_holders(view: &View, selection: &Selection) -> Result<()> {
    view.pass_on_deletions().await?;
    if selection.is_repair() {
        view.announce(&selection.unconfirmed).await?;
    }
    Ok(())
}

/// Sends the keys and their histories. Fails only before the first key is sent.
async fn send(
    sender: &Sender<'_>,
    opening: Opening,
    selection: &Selection,
    offered: &[PublicKey],
    abort_reason: &OnceLock<String>,
) -> Result<Vec<KeyOutcome>> {
    let Sender {
        importer,
        history,
        accept,
        ..
    } = *sender;
    let mut conflicting = BTreeSet::new();
    let mut merged_keys = BTreeSet::new();
    if let Some(history) = history {
        // Send an import without keys first, so that a history of another chain is rejected early.
        importer
            .send(&[], Some(&history.interchange_for([])), &[])
            .await?;
        merged_keys.extend(
            offered
                .iter()
                .filter(|key| selection.complete.contains(key)),
        );

        conflicting = history.conflicting_keys(accept);
        let two_signers = history.merge_for(&merged_keys, importer).await?;
        conflicting.extend(two_signers.into_iter().filter(|key| !accept.contains(key)));
    }

    // Decryption goes on while threshold keys wait for the end of an epoch.
    let queued_batches = if importer.splits_keys() { 8 } else { 1 };
    let (queue, batches) = mpsc::channel(queued_batches);
    let transfer = futures::future::join(
        opening.forward(&conflicting, queue, abort_reason),
        sender.send_all(batches, abort_reason),
    );
    let (unsent, sent) = if importer.splits_keys() {
        let on_signal = || {
            abort_reason.get_or_init(|| "the command was interrupted".to_owned());
            output::stderr_line("finishing the batch, so that no key is left without shares");
        };
        interrupt::defer(transfer, on_signal).await?
    } else {
        transfer.await
    };

    let mut outcomes = Vec::from_iter(unsent.into_iter().map(|it| selection.explain(it)));
    let unsent_keys = outcomes
        .iter()
        .filter(|outcome| outcome.status != SKIPPED)
        .filter_map(|outcome| outcome.pubkey)
        .filter(|key| !merged_keys.contains(key))
        .collect();
    outcomes.extend(sent);
    if let Some(history) = history {
        merge_unsent(importer, history, &unsent_keys, &mut outcomes).await;
    }
    Ok(outcomes)
}

/// Reports the outcomes, and the keys that should have been among them.
fn conclude(
    report: &mut ImportReport,
    mut outcomes: Vec<KeyOutcome>,
    sender: &Sender<'_>,
    selection: &Selection,
    is_quiet: bool,
) {
    let found = BTreeSet::from_iter(outcomes.iter().filter_map(|outcome| outcome.pubkey));
    for key in sender.accept.iter().filter(|key| !found.contains(key)) {
        output::stderr_line(&format!(
            "warning: --accept names {key}, which is not in any key source"
        ));
    }
    if report.stopped.is_none() {
        let (errors, warnings) = selection.describe_missing(&outcomes);
        outcomes.extend(errors);
        report.warnings.extend(warnings);
    }

    report.encryption = sender.importer.weakest_encryption();
    report.may_have_delivered = sender.importer.may_have_delivered();
    let has_failed_keys = outcomes
        .iter()
        .any(|it| it.status == "error" && it.pubkey.is_some());
    for outcome in outcomes {
        report.add(outcome, is_quiet);
    }
    if has_failed_keys {
        let advice = if selection.is_repair() {
            STILL_HERE
        } else {
            MAY_SIGN_HERE
        };
        output::stderr_line(&format!("warning: {advice}"));
    }
}

/// Describes the files that neither a source nor `--slashing-protection` has read.
fn describe_unread_files(args: &AdditionArgs, leftovers: &[Leftover]) -> Vec<String> {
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
            Err(error) => {
                outcome.status = "error";
                outcome.append(&format!(
                    "its signing history was not merged; pass the file again: {error}"
                ));
            }
        }
    }
}
