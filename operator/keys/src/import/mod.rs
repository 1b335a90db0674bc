//! Imports and repairs keys. They are decrypted on this machine, so that no signing node spends CPU and
//! memory on scrypt, and sent in batches.
//!
//! ```text
//! gather -> select -> ask the chain and the operator -> decrypt -> batches
//! ```
//! Running a command again resumes it, because keys that need nothing are not decrypted again. No
//! secret is written to disk, except for the encrypted [`BatchFile`] of gathered keys.

mod batch;
mod history;
mod importer;
mod opening;
mod report;
mod selection;
mod shares;

pub use batch::BATCH;
pub use importer::{Importer, SendError};
pub use report::ImportReport;
pub use selection::Scope;
#[cfg(feature = "postgres")]
pub(crate) use {batch::OpenedKey, opening::decrypt_next};

use crate::console::{Console, Event, KeyOutcome, Question};
use crate::gather::{BatchFile, Gathered};
use crate::trust::Trust;
use crate::{interrupt, rewrap};
use batch::{DeletedKeys, Sender};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_client::cross_check::{View, tags};
use consigner_client::job::{JobResult, usage};
use consigner_client::keys::{self, ImportTerms};
use consigner_client::{CallError, CheckedClient};
use consigner_key_services::fetcher;
use consigner_keys::source::{Leftover, LeftoverKind, Loaded, Loading, LoosePermissions, Outcome};
use consigner_keys::{Candidate, DecryptPool, Material, SecretKey};
use consigner_node::config::SourceConfig;
use consigner_node::source;
use consigner_operator_cluster::beacons::{Beacons, Justification};
use consigner_rules::PublicKey;
use consigner_rules::threshold::view::KeyView;
use history::History;
use http::StatusCode;
use opening::KeyOpener;
use report::{DUPLICATE, SKIPPED};
use selection::Selection;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

const NOTHING_SENT: &str = "nothing was sent";

/// Where keys come from, and who may receive them.
#[derive(Clone)]
pub struct Supply {
    pub sources: SourceConfig,
    pub pool: DecryptPool,
    pub trust: Trust,
    /// The beacon nodes to ask for the justified epoch, which becomes the source epoch of a new floor.
    pub beacon_urls: Vec<String>,
    pub justification: Justification,
}

impl Supply {
    /// Opens one key, so that a wrong password shows before a job has changed anything. It tries a few, because a
    /// single bad file does not fail an import either.
    pub async fn open_one(&self) -> Result<()> {
        const TRIES: usize = 3;
        let gathered = source::gather(&self.sources, LoosePermissions::Warn).await;
        let mut failure = gathered
            .failures()
            .next()
            .map(|(source, error)| format!("{source}: {}", one_line(error)));

        let mut candidates = gathered.candidates;
        candidates.sort_by_key(|candidate| matches!(candidate.material, Material::Failed(_)));
        for candidate in candidates.into_iter().take(TRIES) {
            let mut loading =
                Loading::new(vec![candidate], self.pool.clone(), Some(fetcher()), |_| {
                    false
                });
            match loading.next().await {
                Some(Loaded {
                    outcome: Outcome::Failed(error),
                    origin,
                    ..
                }) => {
                    failure.get_or_insert(format!("{origin}: {}", one_line(&error)));
                }
                Some(_) | None => return Ok(()),
            }
        }
        failure.map_or(Ok(()), |failure| bail!("{failure}"))
    }

    /// Creates an importer. This checks the beacon nodes, but not yet whether any node of the cluster is trusted.
    pub(crate) async fn importer(&self, client: &CheckedClient) -> Result<Importer> {
        let beacons = Beacons::connect(client, &self.beacon_urls).await?;
        Ok(Importer::new(
            client,
            self.trust.clone(),
            self.justification,
            beacons,
        ))
    }
}

#[derive(Clone)]
pub struct ImportRequest {
    pub supply: Supply,
    pub scope: Scope,
    /// Whether to replace a key's shares even if all holders have theirs.
    pub fresh_shares: bool,
    /// The keys that an interrupted run may have ordered to stop. They get new shares even if all holders have theirs,
    /// because that order may still be on its way, and only a later one makes it void.
    pub interrupted: BTreeSet<PublicKey>,
    /// Interchange files, or directories of them, that are merged before a key is enabled.
    pub histories: Option<Vec<PathBuf>>,
    /// The keys to import although the cluster has deleted them, or their history proves two signers.
    pub accept: Vec<PublicKey>,
    /// The tag that the keys get.
    pub tag: Option<String>,
}

/// Imports what the sources offer within the scope. Fails only before the first key is sent.
pub async fn import(
    client: &CheckedClient,
    request: &ImportRequest,
    console: &dyn Console,
) -> JobResult<ImportReport> {
    import_from(client, request, Vec::new(), None, console).await
}

/// Like [`import`], with the keys that the hosts' shares have made as one more source.
pub async fn import_gathered(
    client: &CheckedClient,
    request: &ImportRequest,
    gathered: Gathered,
    console: &dyn Console,
) -> JobResult<ImportReport> {
    let secrets = gathered.secrets.into_iter();
    let candidates = secrets
        .map(|(key, secret)| Candidate::new("the hosts' shares", Some(key), Material::Raw(secret)));
    let batch_file = Some(&gathered.batch_file);
    import_from(client, request, candidates.collect(), batch_file, console).await
}

async fn import_from(
    client: &CheckedClient,
    request: &ImportRequest,
    further_keys: Vec<Candidate>,
    batch_file: Option<&BatchFile>,
    console: &dyn Console,
) -> JobResult<ImportReport> {
    let ImportRequest { supply, scope, .. } = request;
    let history = request
        .histories
        .as_deref()
        .map(|paths| History::read(paths, console));
    let history = history.transpose().map_err(usage)?;
    let history = history.as_ref();
    if let Some(history) = history.filter(|history| history.unrecorded > 0) {
        console.tell(Event::Unrecorded(history.unrecorded));
    }

    if matches!(scope, Scope::Split(_)) && !client.has_threshold_keys() {
        return Err(usage(
            "--split: this certificate is not for a cluster with threshold keys. First run `consigner \
             init update --threshold` and `consigner apply`, and use the new administrator's folder",
        ));
    }
    let mut importer = connect(request, client, console).await?;
    let mut gathered = source::gather(&supply.sources, LoosePermissions::Warn).await;
    gathered.candidates.extend(further_keys);
    let offered: Vec<_> = gathered
        .candidates
        .iter()
        .filter_map(|candidate| candidate.public_key)
        .collect();

    let mut report = ImportReport::default();
    report.warnings = describe_unread_files(request, &gathered.leftovers);
    let view = View::fetch(client, &offered).await?;
    if let Some(tag) = &request.tag {
        check_tag(client, &view, tag, scope, &offered)
            .await
            .context(NOTHING_SENT)?;
    }
    importer.tag.clone_from(&request.tag);
    importer.repairable = view.repairable();
    if view.has_holders() {
        let count = view.hosts().len();
        view.require_holders(count).context(NOTHING_SENT)?;
        console.tell(Event::Splitting { holders: count });
        report
            .warnings
            .extend(shares::warnings(client, &view).await);
        let whole = view.select(KeyView::is_whole).len();
        if matches!(scope, Scope::Repair | Scope::Restored(_)) && whole > 0 {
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
            console,
        );
    }

    let selection = Arc::new(Selection::new(
        &view,
        scope.clone(),
        request.fresh_shares,
        &request.interrupted,
    ));
    importer.splits_whole_keys = selection.is_split();
    importer.repairable.extend(&selection.to_split);
    if let Some(file) = batch_file {
        file.keep(&secrets_of(&request.interrupted, &gathered.candidates))?;
    }
    let mut opening = KeyOpener::new(
        gathered.candidates,
        supply.pool.clone(),
        Arc::clone(&selection),
        console,
    );
    check_imports_are_accepted(client, opening.named.keys().next()).await?;
    importer.refresh_justified().await.context(NOTHING_SENT)?;
    if selection.has_repairs() || history.is_some() {
        opening.name_all().await;
    }

    let sender = Sender {
        importer: &importer,
        history,
        accept: &request.accept,
        batch_file,
    };
    let to_send: Vec<_> = opening.named.keys().copied().collect();
    let pausing = selection.pausing_count();
    let sets_floors = history.is_some() || client.are_old_holders_stopped() || selection.is_split();
    if sets_floors && pausing > 0 {
        console.tell(Event::NewShares(pausing));
    }
    selection.confirm(&to_send, console)?;
    opening.refused = ask_about_deleted_keys(&sender, &to_send, console).await?;
    if let Some(wait) = view.wait_before_repair(&to_send).filter(|_| !sets_floors) {
        console.tell(Event::Waiting(&wait.to_string()));
        // A floor passes by the clock alone, so there is nothing to poll.
        tokio::time::sleep(wait.0).await;
    }
    prepare_holders(&view, selection.to_announce())
        .await
        .context(NOTHING_SENT)?;

    let abort_reason = OnceLock::new();
    let outcomes = send(
        &sender,
        opening,
        &selection,
        &offered,
        &abort_reason,
        console,
    )
    .await?;
    report.stopped = abort_reason.into_inner();
    let with_shares = outcomes
        .iter()
        .filter(|outcome| matches!(outcome.status, "imported" | DUPLICATE));
    let with_shares: Vec<_> = with_shares.filter_map(|outcome| outcome.pubkey).collect();
    conclude(&mut report, outcomes, &sender, &selection, console);

    if selection.is_split() && report.stopped.is_none() && !with_shares.is_empty() {
        let finished = finish_split(client, &importer, &with_shares, console).await;
        report.stopped = finished.err().map(|error| error.to_string());
    }
    Ok(report)
}

/// Ends a split: gives the holders the keys' last records, and erases the whole keys from the nodes' disks.
/// `keys` includes those that an earlier run has split, because that run may have died before this step.
async fn finish_split(
    client: &CheckedClient,
    importer: &Importer,
    keys: &[PublicKey],
    console: &dyn Console,
) -> Result<()> {
    // Pass the histories again, because each whole key went on signing while its shares were sent.
    for batch in keys.chunks(BATCH) {
        let passed = importer.pass_history_to_holders(batch).await;
        passed.context("the holders may lack the last records of the whole keys")?;
    }

    console.tell(Event::ErasingWholeKeys);
    let erased = rewrap::erase_former_keys(console, client).await;
    erased.context("the nodes' disks may still have the whole keys")
}

async fn connect(
    request: &ImportRequest,
    client: &CheckedClient,
    console: &dyn Console,
) -> JobResult<Importer> {
    let mut importer = request.supply.importer(client).await?;
    importer
        .check_and_rank_nodes(console)
        .await
        .context(NOTHING_SENT)?;

    if request.fresh_shares && !client.has_threshold_keys() {
        return Err(usage(
            "--fresh-shares: this certificate is not for a cluster with threshold keys",
        ));
    }
    Ok(importer)
}

/// Fails before any decryption if the cluster does not know the tag, or has one of the keys outside it. Such a key
/// would pass for a duplicate, and to tag it would take it from the client that runs it.
async fn check_tag(
    client: &CheckedClient,
    view: &View,
    tag: &str,
    scope: &Scope,
    offered: &[PublicKey],
) -> Result<()> {
    let _only_the_refusal_counts = tags::keys_of(client, Some(tag)).await?;

    let is_wanted = |key: &PublicKey| !matches!(scope, Scope::Named(named) if !named.contains(key));
    let mut outside = offered.iter().filter(|key| {
        let entry = view.entry(key).filter(|_| is_wanted(key));
        entry.is_some_and(|entry| entry.tag.as_deref() != Some(tag))
    });
    match outside.next() {
        Some(first) => bail!(
            "the cluster already has {} of these keys without the tag {tag}, such as {first}. Move them with \
             `consigner keys tag`, or name only the others in --pubkey-file",
            1 + outside.count()
        ),
        None => Ok(()),
    }
}

/// Checks with one key that the cluster accepts imports at all, so as to fail before minutes of decryption.
/// Any error but status 409 is left to the import itself, which retries.
async fn check_imports_are_accepted(client: &CheckedClient, key: Option<&PublicKey>) -> Result<()> {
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

/// Asks the operator before a history brings deleted keys back, because no history shows whether the signer
/// that took them over has stopped.
///
/// Returns the keys that must not be sent. A host has objected to them, so the operator was not asked, and
/// they must stay out even if that host withdraws its objection.
async fn ask_about_deleted_keys(
    sender: &Sender<'_>,
    to_send: &[PublicKey],
    console: &dyn Console,
) -> JobResult<BTreeMap<PublicKey, String>> {
    let DeletedKeys {
        returning,
        mut refused,
    } = match sender.find_deleted(to_send).await {
        Ok(deleted) => deleted,
        Err(error) => {
            console.confirm(Question::MayReturn(&error.to_string()))?;
            return Ok(BTreeMap::new());
        }
    };

    if !returning.is_empty() {
        console.confirm(Question::Returning(&returning))?;
    }
    // Hold back no whole key: a paused cluster objects to all of them in a check, although it would import them.
    if !sender.importer.has_threshold_keys() {
        refused.clear();
    }
    Ok(refused)
}

/// The secrets of those of the `keys` that the candidates have in plain.
fn secrets_of<'a>(keys: &BTreeSet<PublicKey>, candidates: &'a [Candidate]) -> Vec<&'a SecretKey> {
    let mut secrets = Vec::new();
    for candidate in candidates {
        if let Material::Raw(secret) = &candidate.material
            && candidate.public_key.is_some_and(|key| keys.contains(&key))
        {
            secrets.push(secret);
        }
    }
    secrets
}

/// Tells the holders of the deletions that they have missed, and of the unconfirmed keys that a repair will
/// send. This comes before any share, so that they know it even if the job is interrupted.
async fn prepare_holders(view: &View, to_announce: BTreeSet<PublicKey>) -> Result<()> {
    view.pass_on_deletions().await?;
    let keys: Vec<_> = to_announce.into_iter().collect();
    Ok(view.announce(&keys).await?)
}

/// Sends the keys and their histories. Fails only before the first key is sent.
async fn send(
    sender: &Sender<'_>,
    opening: KeyOpener<'_>,
    selection: &Selection,
    offered: &[PublicKey],
    abort_reason: &OnceLock<String>,
    console: &dyn Console,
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

    // Queue more batches of threshold keys, so that decryption goes on while a batch waits for the end of an epoch.
    let queued_batches = if importer.has_threshold_keys() { 8 } else { 1 };
    let (queue, batches) = mpsc::channel(queued_batches);
    let transfer = futures::future::join(
        opening.forward(&conflicting, queue, abort_reason),
        sender.send_all(batches, abort_reason),
    );
    let (unsent, sent) = if importer.has_threshold_keys() {
        let on_signal = || {
            abort_reason.get_or_init(|| "the command was interrupted".to_owned());
            console.tell(Event::FinishingBatch);
        };
        interrupt::defer(transfer, on_signal).await?
    } else {
        transfer.await
    };

    let mut outcomes: Vec<_> = unsent
        .into_iter()
        .map(|outcome| selection.explain(outcome))
        .collect();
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

/// Adds the outcomes to the report, and also the keys that were expected but not found in any source.
fn conclude(
    report: &mut ImportReport,
    mut outcomes: Vec<KeyOutcome>,
    sender: &Sender<'_>,
    selection: &Selection,
    console: &dyn Console,
) {
    let found: BTreeSet<_> = outcomes
        .iter()
        .filter_map(|outcome| outcome.pubkey)
        .collect();
    for key in sender.accept.iter().filter(|key| !found.contains(key)) {
        console.tell(Event::AcceptedUnknownKey(*key));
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
        .any(|outcome| outcome.status == "error" && outcome.pubkey.is_some());
    for outcome in outcomes {
        report.add(outcome, console);
    }
    if has_failed_keys {
        console.tell(Event::SomeFailed {
            is_repair: selection.is_repair(),
        });
    }
}

/// Describes the files that neither a source nor a history has read.
fn describe_unread_files(request: &ImportRequest, leftovers: &[Leftover]) -> Vec<String> {
    let histories: Vec<_> = request
        .histories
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

        let is_reported = outcome.had_two_signers;
        match &merged {
            Ok(two_signers) if two_signers.contains(&key) && !is_reported => {
                outcome.note_two_signers()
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
