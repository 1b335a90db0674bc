//! `consigner keys import`: decrypts on this machine, so that no signing node pays for scrypt, and sends batches.
//!
//! ```text
//! flags -> SourceConfig -> gather -> skip what the cluster holds -> decrypt -> batches -> POST /admin/v1/keys/import
//! ```
//! In: sources, a history file. Out: keys in the cluster; a line per key; exit 3 if any failed. Repeating the command
//! continues where it stopped: what the cluster holds is not decrypted again. Deliberately absent: secrets on disk.

mod batch;
mod flags;
mod history;

use super::harden;
use crate::progress::{Progress, human};
use crate::{Exit, fail, output};
use batch::Batches;
pub(super) use batch::{BATCH, Ready, send_secrets};
use consigner_api::client::{CallError, ClusterClient, keys};
use consigner_api::wire::KeyEntry;
use consigner_base::error::one_line;
use consigner_keys::DecryptPool;
use consigner_keys::source::{Loaded, Loading, Outcome, Progress as Reached, fetcher};
use consigner_node::config::SourceConfig;
use consigner_node::source::{self, Gathered};
use consigner_rules::PublicKey;
pub(super) use flags::ImportArgs;
#[cfg(feature = "postgres")]
pub(super) use flags::SourceArgs;
use history::History;
use http::StatusCode;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What became of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Line {
    /// File or name of the secret.
    pub(super) origin: String,
    /// The validator, where it is known.
    pub(super) pubkey: Option<PublicKey>,
    /// `imported`, `duplicate` or `error`.
    pub(super) status: &'static str,
    /// Why.
    pub(super) message: Option<String>,
}

/// What became of all of them.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    data: Vec<Line>,
    imported: usize,
    duplicate: usize,
    error: usize,
    /// Why the import was broken off, if it was.
    stopped: Option<String>,
    /// Errors that are about a whole source, not about a key.
    #[serde(skip)]
    sources_failed: usize,
}

/// Runs the command.
pub(super) async fn main(mut args: ImportArgs) -> Exit {
    harden();
    args.source.take_aws_profile(&mut args.access);
    let config = match args.source.config() {
        Ok(config) => config,
        Err(complaint) => {
            output::complain(&complaint);
            return Exit::Usage;
        }
    };
    let history = match args.slashing_protection.as_deref().map(History::read).transpose() {
        Ok(history) => history,
        Err(complaint) => {
            output::complain(&complaint);
            return Exit::Usage;
        }
    };
    let accept = args.accept;
    if let Some(doubt) = history.as_ref().and_then(History::doubt) {
        output::complain(&doubt);
    }
    let client = match args.access.admin() {
        Ok(client) => client,
        Err(error) => return error.report(),
    };
    match import(&config, args.source.pool(), (history, accept), &client, args.access.json).await {
        Ok(report) => {
            if !args.access.printed_json(&report) {
                report.print_totals();
            }
            if report.is_empty() {
                output::complain(&format!("no key found in {}", args.source.places().join(", ")));
                return Exit::Failed;
            }
            report.exit()
        }
        Err(error) => fail(&error),
    }
}

/// Imports everything that the sources offer; says each key as it is done, unless a report follows as JSON.
///
/// # Errors
/// The cluster does not answer, or refuses the history file or every new key, before anything was imported.
pub(super) async fn import(
    config: &SourceConfig,
    pool: DecryptPool,
    (history, accept): (Option<History>, Vec<PublicKey>),
    client: &ClusterClient,
    quiet: bool,
) -> Result<Report, CallError> {
    let known: BTreeSet<PublicKey> =
        keys::list(client).await?.into_iter().map(|KeyEntry { pubkey, .. }| pubkey).collect();
    let known = Arc::new(known);
    let Gathered { candidates, failures, .. } = source::gather(config).await;
    // Before minutes of decryption. Earlier versions do not know the question, and every key gets its own answer later.
    if let Some(new) = candidates.iter().filter_map(|candidate| candidate.public_key).find(|key| !known.contains(key))
        && let Err(refusal @ CallError::Status { status: StatusCode::CONFLICT, .. }) =
            keys::objections(client, &[new], None, &[]).await
    {
        return Err(refusal);
    }
    let mut report = Report { sources_failed: failures.len(), ..Report::default() };
    for failure in failures {
        report.add(Line::failed(failure.source, None, one_line(&failure.error)), quiet);
    }
    let history = Arc::new(history);
    let mut merged = BTreeSet::new();
    if let Some(history) = history.as_ref() {
        // Without a key in it: a history of another chain shows before the first one is imported.
        send_secrets(client, &[], Some(&history.of([])), &[]).await?;
        merged.extend(candidates.iter().filter_map(|candidate| candidate.public_key).filter(|key| known.contains(key)));
        history.merge_for(&merged, client).await?;
    }
    let loading = Loading::new(candidates, pool, Some(fetcher()), move |key: &PublicKey| known.contains(key));
    let doubted = history.as_ref().as_ref().map(|history| history.doubted(&accept)).unwrap_or_default();
    let (batches, mut results) = Batches::start(client.clone(), Arc::clone(&history), accept.clone());
    let mut progress = Progress::new("imported", "keys", 0);
    let mut unsent = BTreeSet::new();
    let feed = feed(loading, batches, (&doubted, &mut unsent), &mut progress);
    let collect = async {
        let mut lines = Vec::new();
        while let Some(mut done) = results.recv().await {
            lines.append(&mut done);
        }
        lines
    };
    let (stopped, mut lines) = futures::join!(feed, collect);
    progress.finish();
    if let Some(history) = history.as_ref() {
        unsent.retain(|key| !merged.contains(key));
        if let Err(why) = history.merge_for(&unsent, client).await {
            tell_unmerged(&mut lines, |key| unsent.contains(key) && history.knows(key), &one_line(&why));
        }
    }
    for key in accept.iter().filter(|key| lines.iter().all(|line| line.pubkey.as_ref() != Some(key))) {
        output::complain(&format!("warning: --accept names {key}, which no source has"));
    }
    lines.into_iter().for_each(|line| report.add(line, quiet));
    report.stopped = stopped;
    Ok(report)
}

/// What an import that is repeated without the history must not forget.
fn tell_unmerged(lines: &mut [Line], is_unmerged: impl Fn(&PublicKey) -> bool, why: &str) {
    for line in lines.iter_mut().filter(|line| line.pubkey.as_ref().is_some_and(&is_unmerged)) {
        let said = line.message.take().unwrap_or_default();
        line.message = Some(format!("{said}; what it has signed was not merged, give the file again: {why}"));
    }
}

/// Decrypts one key after the other and hands it on; why that was broken off, if it was.
async fn feed(
    mut loading: Loading,
    mut batches: Batches,
    (doubted, unsent): (&BTreeSet<PublicKey>, &mut BTreeSet<PublicKey>),
    progress: &mut Progress,
) -> Option<String> {
    let rival = "the slashing protection proves that two signers ran with this key: stop the other one";
    while let Some(opened) = open_next(&mut loading, progress).await {
        let line = match opened {
            Ok(ready) if !doubted.contains(&ready.public_key) => {
                batches.add(ready).await;
                None
            }
            Ok(ready) => {
                let why = format!("{rival}, then name the key with --accept");
                Some(Line::failed(ready.origin, Some(ready.public_key), why))
            }
            Err(line) if line.status == "duplicate" && line.pubkey.is_some_and(|key| doubted.contains(&key)) => {
                let said = line.message.unwrap_or_default();
                Some(Line { message: Some(format!("{said}; {rival}")), ..line })
            }
            Err(line) => Some(line),
        };
        if let Some(line) = line {
            unsent.extend(line.pubkey);
            batches.tell(line).await;
        }
        if batches.is_broken_off() {
            break;
        }
    }
    batches.finish().await
}

/// The next key that is open, or the line of one that is not; says how far the decryption is, and what needs a repair.
pub(super) async fn open_next(loading: &mut Loading, progress: &mut Progress) -> Option<Result<Ready, Line>> {
    let Loaded { origin, public_key, warnings, outcome } = loading.next().await?;
    let reached = loading.progress();
    progress.tell(|| told(&reached));
    for warning in warnings {
        progress.finish();
        output::complain(&format!("warning: {warning}"));
    }
    Some(match outcome {
        Outcome::Secret(secret) => {
            let public_key = public_key.unwrap_or_else(|| secret.public_key());
            Ok(Ready { origin, public_key, secret })
        }
        Outcome::Known => Err(Line::duplicate(origin, public_key, "the cluster has it".to_owned())),
        Outcome::Duplicate { of } => Err(Line::duplicate(origin, public_key, format!("same as {of}"))),
        Outcome::Failed(error) => Err(Line::failed(origin, public_key, one_line(&error))),
    })
}

/// How far the decryption is; sending hardly takes longer.
fn told(reached: &Reached) -> String {
    let head = format!("{} of {} keys", reached.done, reached.total);
    match reached.remaining() {
        Some(left) => format!("{head}, {:.1} decrypted per second, {} left", reached.secrets_per_s(), human(left)),
        None => head,
    }
}

impl Line {
    pub(super) const fn failed(origin: String, pubkey: Option<PublicKey>, why: String) -> Self {
        Self { origin, pubkey, status: "error", message: Some(why) }
    }

    const fn duplicate(origin: String, pubkey: Option<PublicKey>, why: String) -> Self {
        Self { origin, pubkey, status: "duplicate", message: Some(why) }
    }

    fn print(&self) {
        let key = self.pubkey.map_or_else(|| "-".to_owned(), |key| key.to_string());
        let why = self.message.as_deref().map(|why| format!(": {why}")).unwrap_or_default();
        output::line(&format!("{:<9}  {key}  {}{why}", self.status, self.origin));
    }
}

impl Report {
    fn add(&mut self, line: Line, quiet: bool) {
        match line.status {
            "imported" => self.imported += 1,
            "duplicate" => self.duplicate += 1,
            _ => self.error += 1,
        }
        if !quiet {
            line.print();
        }
        self.data.push(line);
    }

    /// Whether there was nothing: no key, and no file that should have held one.
    const fn is_empty(&self) -> bool {
        self.data.is_empty() && self.stopped.is_none()
    }

    pub(super) fn print_totals(&self) {
        output::line(&format!("{} imported, {} duplicate, {} error", self.imported, self.duplicate, self.error));
        if let Some(why) = &self.stopped {
            output::complain(&format!("broken off: {why}; repeat the command to continue"));
        }
    }

    /// A key that failed was reported and the others went on: done in part, also if it was the only one.
    pub(super) fn exit(&self) -> Exit {
        match (&self.stopped, self.imported + self.duplicate, self.error) {
            (None, _, 0) => Exit::Done,
            (Some(_), 0, _) => Exit::Failed,
            (None, 0, errors) if errors == self.sources_failed => Exit::Failed,
            _ => Exit::Partly,
        }
    }
}
