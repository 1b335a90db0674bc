//! Words what the jobs on keys tell the operator, and asks their questions.

use crate::confirm::confirm_risk;
#[cfg(feature = "postgres")]
use crate::confirm::require_confirmation;
use crate::output::{self, cell, escaped};
use crate::progress::{Progress, format_duration};
use consigner_client::job::JobResult;
use consigner_keys::source::Progress as Decryption;
#[cfg(feature = "postgres")]
use consigner_operator_keys::moves::describe_validators;
use consigner_operator_keys::{Console, Event, KeyOutcome, MoveOutcome, Question, Stage};
use consigner_rules::PublicKey;
use consigner_rules::threshold::threshold;
use std::cell::RefCell;
use std::path::Path;

pub(crate) const MAY_SIGN_HERE: &str = "a key that failed may sign here all the same. Run `consigner keys delete` for it \
     before it signs elsewhere";

const STILL_HERE: &str = "a key that failed may sign here all the same, with the shares that it has. Correct \
     what its line says, and repeat the repair";

const TWO_SIGNERS: &str = "A key that still has another signer gets slashed.";

/// Where the results of a job go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Results {
    #[default]
    Stdout,
    /// The job is a step of another command, whose own result goes to standard output.
    Stderr,
    /// They follow as JSON.
    Hidden,
}

impl Results {
    pub const fn unless_json(is_json: bool) -> Self {
        if is_json { Self::Hidden } else { Self::Stdout }
    }
}

#[derive(Default)]
pub(crate) struct Terminal {
    yes: bool,
    pub results: Results,
    decryption: RefCell<Option<Progress>>,
    rewrap: RefCell<Option<Progress>>,
}

impl Terminal {
    pub fn new(yes: bool, results: Results) -> Self {
        Self {
            yes,
            results,
            ..Self::default()
        }
    }

    pub fn result(&self, text: &str) {
        match self.results {
            Results::Stdout => output::line(text),
            Results::Stderr => text.lines().for_each(output::plain_stderr_line),
            Results::Hidden => {}
        }
    }

    fn confirm_keys(&self, keys: &[PublicKey], statement: &str) -> JobResult<()> {
        for key in keys {
            output::stderr_line(&format!("  {key}"));
        }
        confirm_risk(self.yes, statement)
    }
}

impl Console for Terminal {
    fn tell(&self, event: Event<'_>) {
        let line = match event {
            Event::Decrypted(reached) => {
                let mut progress = self.decryption.borrow_mut();
                let progress = progress.get_or_insert_with(|| Progress::new("opened", "keys", 0));
                return progress.show(|| describe_decryption(reached));
            }
            Event::Rewrapped { done, total } => {
                let mut progress = self.rewrap.borrow_mut();
                return progress
                    .get_or_insert_with(|| Progress::new("rewrapped", "keys", total))
                    .update(done);
            }
            Event::Imported(outcome) => return self.result(&describe_import(outcome)),
            Event::Moved(outcome) => return self.result(&describe_move(outcome)),
            Event::Warning(warning) => format!("warning: {warning}"),
            Event::Waiting(reason) => format!("waiting: {reason}"),
            Event::SkippedDatabase(path) => return warn_of_database(path),
            Event::Unrecorded(count) => format!(
                "warning: the slashing protection file holds no record of {count} validators that it \
                 lists: their keys are treated as having no signing history"
            ),
            Event::NotTrusted(reason) => format!("warning: nothing is sent to {reason}"),
            Event::Splitting { holders } => {
                format!(
                    "each key is split among {holders} holders, of which {} sign",
                    threshold(holders)
                )
            }
            Event::NewShares(count) => format!(
                "up to {count} keys that sign now get new shares; each then signs no vote and no block \
                 until the next epoch"
            ),
            Event::FinishingBatch => {
                "finishing the batch, so that no key is left without shares".to_owned()
            }
            Event::AcceptedUnknownKey(key) => {
                format!("warning: --accept names {key}, which is not in any key source")
            }
            Event::SomeFailed { is_repair: true } => format!("warning: {STILL_HERE}"),
            Event::SomeFailed { is_repair: false } => format!("warning: {MAY_SIGN_HERE}"),
            Event::ErasingWholeKeys => "erasing the whole keys from the nodes' disks".to_owned(),
            Event::MoveWarning(warning) => format!("WARNING: {warning}"),
            Event::Moving(count, stage) => format!("{count} validators: {}", describe_stage(stage)),
        };
        output::stderr_line(&line);
    }

    fn confirm(&self, question: Question<'_>) -> JobResult<()> {
        match question {
            Question::Unconfirmed(keys) => self.confirm_keys(keys, &format!(
                "Too few holders confirm them, so the log alone says that the {} keys above are the cluster's. \
                 If one of them signs elsewhere, run `consigner keys delete` for it first.",
                keys.len()
            )),
            Question::AlsoAdds { repaired, added } => self.confirm_keys(added, &format!(
                "This import repairs {repaired} keys, and also adds the {} keys above. A key that signs \
                 elsewhere gets slashed. To add none, run `consigner keys repair` instead.",
                added.len()
            )),
            Question::Returning(keys) => self.confirm_keys(keys, &format!(
                "This import brings back the {} deleted keys above. {TWO_SIGNERS}",
                keys.len()
            )),
            Question::MayReturn(reason) => self.confirm_keys(&[], &format!(
                "This import may bring back deleted keys; the check failed ({reason}). {TWO_SIGNERS}"
            )),
            #[cfg(feature = "postgres")]
Question::TakeOver { keys, has_shares } => {
                let pause = if has_shares {
                    "until the next epoch, or until doppelganger protection has watched one"
                } else {
                    "for about a second"
                };
                require_confirmation(self.yes, &format!(
                    "{} will leave Web3Signer, have no signer {pause}, and then sign in the cluster. \
                     Every Web3Signer that has these keys must use this database.",
                    describe_validators(keys)
                ))
            }
            #[cfg(feature = "postgres")]
Question::HandBack(keys) => require_confirmation(self.yes, &format!(
                "{} will leave the cluster, have no signer for about a second, and then sign in \
                 Web3Signer.",
                describe_validators(keys)
            )),
        }
    }
}

pub(crate) fn warn_of_database(path: &Path) {
    output::stderr_line(&format!(
        "warning: skipping {}: it is a client's own database, not an interchange file. If the \
                 other files lack its records, export them with that client",
        path.display()
    ));
}

/// Sending adds little time to the decryption, so this is the progress of the whole job.
fn describe_decryption(progress: &Decryption) -> String {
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

fn describe_import(outcome: &KeyOutcome) -> String {
    let reason = outcome.message.as_ref().map(|reason| format!(": {reason}"));
    escaped(&format!(
        "{:<9}  {}  {}{}",
        outcome.status,
        cell(outcome.pubkey),
        outcome.origin,
        reason.unwrap_or_default()
    ))
}

fn describe_move(outcome: &MoveOutcome) -> String {
    let gap = outcome
        .seconds_without_signer
        .map(|seconds| format!("  {seconds} s without a signer"));
    let reason = outcome.message.as_ref().map(|reason| format!("  {reason}"));
    escaped(&format!(
        "{:<9}  {}{}{}",
        outcome.status,
        cell(outcome.pubkey),
        gap.unwrap_or_default(),
        reason.unwrap_or_default()
    ))
}

const fn describe_stage(stage: Stage) -> &'static str {
    match stage {
        Stage::DisablingInWeb3Signer => "disabling them in Web3Signer's database",
        Stage::Importing => "disabled in Web3Signer; importing them into the cluster",
        Stage::Imported => "imported into the cluster",
        Stage::Deleting => "the cluster stops signing",
        Stage::EnablingInWeb3Signer => "enabling them in Web3Signer's database",
    }
}
