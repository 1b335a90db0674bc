//! `consigner keys take-over` and `hand-back`: validators move between Web3Signer and the cluster, a few at a time, and
//! sign in one place at every moment.
//!
//! ```text
//! take-over: open the keys -> switch off in Web3Signer's database, read what was signed -> import into the cluster
//! hand-back: delete in the cluster, get what was signed -> write it to Web3Signer's database, switch on there
//! ```
//! Each step can be repeated, and the database notes which validators are between two steps: a command that was broken
//! off goes on when it is given again.

mod hand_back;
mod signers;
mod take_over;
mod transfer;

use super::import::BATCH;
use super::{PATIENCE, RETRY_PAUSE, patiently};
use crate::access::AccessArgs;
use crate::history::{DbArgs, validators};
use crate::{Exit, fail, output};
use clap::Args;
use consigner_api::client::records::{self, Which};
use consigner_api::client::{ClusterClient, keys};
use consigner_base::error::one_line;
use consigner_rules::interchange::Interchange;
use consigner_rules::{PublicKey, Root};
use consigner_storage::web3signer::{self, SignerRecords, Web3SignerDb, moves, moves::Way};
pub(super) use hand_back::{HandBackArgs, main as hand_back};
use serde::Serialize;
use signers::{Signers, Verdict};
use std::time::Duration;
pub(super) use take_over::{TakeOverArgs, main as take_over};

/// It signs where it should now.
const MOVED: &str = "moved";
/// It did already.
const UNCHANGED: &str = "unchanged";
/// It would move: a dry run.
const MOVES: &str = "moves";
/// Nothing was done with it.
const LEFT: &str = "left";
/// It may be without a signer.
const ERROR: &str = "error";

/// Between which signers keys move, and whether they do.
#[derive(Debug, Args)]
struct SidesArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    db: DbArgs,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do it without asking
    #[arg(long)]
    yes: bool,
}

/// Both signers, as they are before anything moves.
struct Sides {
    database: Web3SignerDb,
    found: SignerRecords,
    client: ClusterClient,
    /// Its instance.
    cluster: String,
    signers: Signers,
}

impl SidesArgs {
    async fn read(&self, way: Way) -> Result<Sides, Exit> {
        let database = self.db.database()?;
        let client = self.access.admin().map_err(|error| error.report())?;
        let found = web3signer::read(&database).await.map_err(|error| fail(&error))?;
        let moves = moves::known(&database, way).await.map_err(|error| fail(&error))?;
        let held = keys::list(&client).await.map_err(|error| fail(&error))?;
        let cluster = client.instance().unwrap_or_default().to_owned();
        let signers = Signers::new(&found, moves, held.iter().map(|entry| entry.pubkey).collect(), cluster.clone());
        Ok(Sides { database, found, client, cluster, signers })
    }

    fn report(&self) -> Report {
        Report { dry_run: self.dry_run, ..Report::default() }
    }
}

/// What became of one key.
#[derive(Debug, Serialize)]
struct Line {
    /// The validator; a file that does not open may not tell it.
    pubkey: Option<PublicKey>,
    status: &'static str,
    message: Option<String>,
    /// Where it is known.
    seconds_without_signer: Option<f64>,
}

/// What became of all of them.
#[derive(Debug, Default, Serialize)]
struct Report {
    data: Vec<Line>,
    dry_run: bool,
    warnings: Vec<String>,
}

impl Line {
    const fn new(pubkey: PublicKey, status: &'static str, message: Option<String>) -> Self {
        Self { pubkey: Some(pubkey), status, message, seconds_without_signer: None }
    }

    /// The line of a key that does not move; `None`: it does.
    fn of_verdict(pubkey: PublicKey, verdict: Verdict) -> Option<Self> {
        match verdict {
            Verdict::Moves => None,
            Verdict::Unchanged => Some(Self::new(pubkey, UNCHANGED, None)),
            Verdict::Left(why) => Some(Self::new(pubkey, LEFT, Some(why))),
        }
    }

    fn moved(pubkey: PublicKey, without_signer: Option<Duration>, message: Option<String>) -> Self {
        let seconds = without_signer.map(|gap| (gap.as_secs_f64() * 1000.0).round() / 1000.0);
        Self { seconds_without_signer: seconds, ..Self::new(pubkey, MOVED, message) }
    }

    fn print(&self) {
        let key = self.pubkey.map_or_else(|| "-".to_owned(), |key| key.to_string());
        let gap =
            self.seconds_without_signer.map(|seconds| format!("  {seconds} s without a signer")).unwrap_or_default();
        let why = self.message.as_deref().map(|why| format!("  {why}")).unwrap_or_default();
        output::line(&format!("{:<9}  {key}{gap}{why}", self.status));
    }
}

impl Report {
    fn warn(&mut self, warning: String) {
        output::complain(&format!("WARNING: {warning}"));
        self.warnings.push(warning);
    }

    /// Warns of keys that both sides may sign with.
    fn warn_of_doubled(&mut self, signers: &Signers, keys: &[PublicKey]) {
        let doubled: Vec<PublicKey> = keys.iter().filter(|key| signers.is_doubled(key)).copied().collect();
        if !doubled.is_empty() {
            self.warn(format!(
                "{} CAN SIGN IN BOTH PLACES NOW, which costs money for ever: the cluster holds them, and Web3Signer has \
                 them switched on. Going on ends that",
                validators(&doubled)
            ));
        }
    }

    /// Says a line as soon as it is known, unless all follow as JSON.
    fn add(&mut self, access: &AccessArgs, line: Line) {
        if !access.json {
            line.print();
        }
        self.data.push(line);
    }

    /// Says how many, and how long at most, or everything as JSON.
    fn end(&self, access: &AccessArgs) -> Exit {
        if !access.printed_json(self) {
            let longest = self.data.iter().filter_map(|line| line.seconds_without_signer).reduce(f64::max);
            let longest =
                longest.map(|seconds| format!("; the longest {seconds} s without a signer")).unwrap_or_default();
            let counts = [MOVES, MOVED, UNCHANGED, LEFT, ERROR].map(|status| (self.count(status), status));
            let counts =
                counts.iter().filter(|(count, _)| *count > 0).map(|(count, status)| format!("{count} {status}"));
            output::line(&format!("{}{longest}", counts.collect::<Vec<_>>().join(", ")));
        }
        self.exit()
    }

    fn exit(&self) -> Exit {
        match self.count(MOVES) + self.count(MOVED) + self.count(UNCHANGED) {
            0 => Exit::Failed,
            all if all == self.data.len() => Exit::Done,
            _ => Exit::Partly,
        }
    }

    fn count(&self, status: &str) -> usize {
        self.data.iter().filter(|line| line.status == status).count()
    }
}

/// The first item alone, which shows that the way is open; then many at a time.
fn batches<T>(all: &[T]) -> impl Iterator<Item = &[T]> {
    let (first, others) = all.split_at(all.len().min(1));
    first.chunks(BATCH).chain(others.chunks(BATCH))
}

/// Moves keys, a batch after the other, until some do not arrive: the others sign on where they are.
async fn move_all<T>(
    (report, access): (&mut Report, &AccessArgs),
    all: &[T],
    name: impl Fn(&T) -> PublicKey,
    move_batch: impl AsyncFn(&[T]) -> Vec<Line>,
) {
    let mut is_broken_off = false;
    for batch in batches(all) {
        let lines = if is_broken_off {
            let why = "it stays as it is, because others did not arrive; repeat the command when that is settled";
            batch.iter().map(|item| Line::new(name(item), LEFT, Some(why.to_owned()))).collect()
        } else {
            move_batch(batch).await
        };
        is_broken_off |= lines.iter().any(|line| line.status != MOVED);
        lines.into_iter().for_each(|line| report.add(access, line));
    }
}

/// What the cluster knows of these keys; why they cannot move, if that shows: it belongs to another chain, waits for its
/// floor, or does not let this operator reach them.
async fn signed_here(client: &ClusterClient, keys: &[PublicKey], chain: Option<Root>) -> Result<Interchange, String> {
    let file = records::minimal(client, &Which::These(keys.to_vec())).await.map_err(|error| one_line(&error))?;
    let text = serde_json::to_vec(&file).map_err(|error| error.to_string())?;
    let signed = Interchange::parse(text).map_err(|error| one_line(&error))?;
    let ours = signed.genesis_validators_root();
    match chain {
        Some(theirs) if theirs != *ours => {
            Err(format!("the cluster signs for the chain {ours}, Web3Signer's database is of the chain {theirs}"))
        }
        Some(_) | None => Ok(signed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_goes_alone() {
        let all: Vec<usize> = (0..=2 * BATCH).collect();
        let sizes = |count: usize| batches(&all[..count]).map(<[usize]>::len).collect::<Vec<_>>();
        assert_eq!(sizes(0), [0; 0]);
        assert_eq!(sizes(1), [1]);
        assert_eq!(sizes(BATCH + 2), [1, BATCH, 1]);
        assert_eq!(batches(&all).flatten().copied().collect::<Vec<_>>(), all, "each once");
    }

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let exit = |statuses: &[&'static str]| {
            let data = statuses.iter().map(|status| Line::new(PublicKey([1; 48]), status, None)).collect();
            Report { data, ..Report::default() }.exit()
        };
        assert_eq!(exit(&[MOVED, UNCHANGED]), Exit::Done);
        assert_eq!(exit(&[MOVED, LEFT]), Exit::Partly);
        assert_eq!(exit(&[ERROR, LEFT]), Exit::Failed);
        assert_eq!(exit(&[]), Exit::Failed);
    }
}
