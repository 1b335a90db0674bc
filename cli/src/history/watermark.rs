//! `consigner history watermark show|raise|set-high|clear-high`: Web3Signer's `watermark-repair`,
//! on a live cluster.

use super::chosen::KeysArgs;
use super::watermark_report::{
    format_high_watermark, mark_cells, note_limit_of_high_watermark, print_marks, print_raised,
};
use crate::access::AccessArgs;
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit};
use crate::output::escaped;
use crate::progress::Busy;
use crate::{doubts, output};
use clap::{Args, Subcommand};
use consigner_client::cross_check::{Checked, history};
use consigner_client::job::usage;
use consigner_wire::{HighMark, Marks, Raised};

const EXAMPLES: &str = "Examples:
  consigner history watermark show --dir cluster
  consigner history watermark raise --dir cluster --all --slot 9000000 --source 281249 --target 281250
  consigner history watermark set-high --dir cluster --epoch 290000 --slot 9280000 --dry-run
  consigner history watermark clear-high --dir cluster --yes

Each validator has low watermarks: it signs no block at or below the slot, and no attestation below the source epoch or
at or below the target epoch. Low watermarks are never lowered.
The high watermark applies to all validators: nothing at or above it is signed until it is cleared.

Exit codes: 0 done, 1 failed, 2 usage, 3 some validators failed, or the hosts of threshold keys do not confirm the result.";

/// `consigner history watermark`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct WatermarkArgs {
    #[command(subcommand)]
    command: WatermarkCommand,
}

#[derive(Debug, Subcommand)]
enum WatermarkCommand {
    /// Show the watermarks of all validators, or of some
    #[command(after_help = EXAMPLES)]
    Show(ShowArgs),
    /// Raise low watermarks; any that are already higher are left unchanged
    #[command(after_help = EXAMPLES)]
    Raise(RaiseArgs),
    /// Set the high watermark; it must be above everything that was signed
    #[command(after_help = EXAMPLES)]
    SetHigh(SetHighArgs),
    /// Remove the high watermark
    #[command(after_help = EXAMPLES)]
    ClearHigh(ClearHighArgs),
}

#[derive(Debug, Args)]
struct ShowArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    keys: KeysArgs,
}

/// The flags of every subcommand that changes something.
#[derive(Debug, Args)]
struct ConfirmArgs {
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
struct RaiseArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Block slot to raise to
    #[arg(long, value_name = "N", required_unless_present = "target")]
    slot: Option<u64>,
    /// Source epoch to raise to
    #[arg(long, value_name = "N", requires = "target")]
    source: Option<u64>,
    /// Target epoch to raise to
    #[arg(long, value_name = "N", requires = "source")]
    target: Option<u64>,
    #[command(flatten)]
    keys: KeysArgs,
    /// Every validator that the cluster knows
    #[arg(long, conflicts_with_all = ["keys", "keys_file"])]
    all: bool,
    /// Accept values far ahead of the clock: the validators sign nothing until then
    #[arg(long)]
    allow_future: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

#[derive(Debug, Args)]
struct SetHighArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Sign only source and target epochs below this
    #[arg(long, value_name = "N")]
    epoch: u64,
    /// Sign only block slots below this
    #[arg(long, value_name = "N")]
    slot: u64,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

#[derive(Debug, Args)]
struct ClearHighArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn main(args: WatermarkArgs) -> CommandResult {
    match &args.command {
        WatermarkCommand::Show(args) => show(args).await,
        WatermarkCommand::Raise(args) => raise(args).await,
        WatermarkCommand::SetHigh(args) => {
            let to = HighMark {
                epoch: args.epoch.to_string(),
                slot: args.slot.to_string(),
            };
            change_high_watermark(&args.access, &args.confirm, Some(&to)).await
        }
        WatermarkCommand::ClearHigh(args) => {
            change_high_watermark(&args.access, &args.confirm, None).await
        }
    }
}

async fn show(args: &ShowArgs) -> CommandResult {
    let selection = args.keys.selection().map_err(usage)?;
    let mut doubts = Vec::new();
    let watermarks = history::watermarks(&args.access.admin_client()?, &selection)
        .await?
        .take(&mut doubts);

    if !args.access.print_if_json(&watermarks) {
        print_marks(&watermarks);
    }
    Ok(doubts::conclude(Exit::Done, &doubts))
}

async fn raise(args: &RaiseArgs) -> CommandResult {
    if !args.all && !args.keys.is_specified() {
        return Err(usage(
            "no validators specified: use --pubkey, --pubkey-file, or --all",
        ));
    }

    let selection = args.keys.selection().map_err(usage)?;
    let client = args.access.admin_client()?;
    let to_text = |number: Option<u64>| number.map(|number| number.to_string());
    let new_marks = Marks {
        slot: to_text(args.slot),
        source_epoch: to_text(args.source),
        target_epoch: to_text(args.target),
    };

    // A dry run first, to tell the operator how many validators are affected.
    let mut result = Busy::at("comparing the watermarks")
        .wait(history::raise(
            &client,
            &new_marks,
            &selection,
            true,
            args.allow_future,
        ))
        .await?;
    if !args.confirm.dry_run {
        confirm_raise(
            &result,
            &new_marks,
            client.has_threshold_keys(),
            args.confirm.yes,
        )?;
        let raise = history::raise(&client, &new_marks, &selection, false, args.allow_future);
        result = Busy::at("raising the watermarks").wait(raise).await?;
    }

    let mut doubts = Vec::new();
    let result = result.take(&mut doubts);
    if !args.access.print_if_json(&result) {
        print_raised(&result);
    }
    Ok(doubts::conclude(exit_code(&result), &doubts))
}

/// Asks the operator to confirm `plan`, the result of a dry run, unless it raises nothing.
fn confirm_raise(
    plan: &Checked<Raised>,
    new_marks: &Marks,
    has_holders: bool,
    yes: bool,
) -> CommandResult<()> {
    let mut doubts = Vec::new();
    let plan = plan.as_ref().take(&mut doubts);
    // The holders may lack what the log has already.
    let rising = plan
        .data
        .iter()
        .filter(|validator| has_holders || validator.status == "raised");
    let affected = rising.count();
    if affected == 0 && !has_holders && doubts.is_empty() {
        return Ok(());
    }

    // The node appends a warning to a validator's message if the values lie in the future.
    let future_warning = plan.data.iter().find_map(|validator| {
        let start = validator.message.find("warning: ")?;
        validator.message.get(start..)
    });
    if let Some(warning) = future_warning {
        output::stderr_line(&escaped(warning));
    }

    for doubt in doubts {
        output::stderr_line(&escaped(&format!(
            "warning: the count below may be wrong: {doubt}"
        )));
    }

    let [slot, source, target] = mark_cells(new_marks);
    let question = format!(
        "{affected} of {} validators would never again sign a block at or below slot {slot}, nor an attestation \
         below source epoch {source}, nor one at or below target epoch {target}.",
        plan.data.len()
    );
    require_confirmation(yes, &question)
}

fn exit_code(result: &Raised) -> Exit {
    let failed = result
        .data
        .iter()
        .filter(|validator| validator.status == "error")
        .count();
    Exit::from_failures(failed, result.data.len())
}

/// Sets the high watermark to `new_limit`, or clears it if `new_limit` is `None`.
async fn change_high_watermark(
    access: &AccessArgs,
    confirm: &ConfirmArgs,
    new_limit: Option<&HighMark>,
) -> CommandResult {
    let client = access.admin_client()?;
    // A dry run first, so that nobody is asked to confirm what would be refused.
    let mut change = history::set_high_watermark(&client, new_limit, true).await?;

    if !confirm.dry_run {
        let before = format_high_watermark(
            change
                .as_ref()
                .despite_doubts("the change itself reports them")
                .before
                .as_ref(),
        );
        let question = match new_limit {
            Some(new_limit) => {
                note_limit_of_high_watermark(&client);
                format!(
                    "No validator would sign anything at or above {} (current high watermark: {before}).",
                    format_high_watermark(Some(new_limit))
                )
            }
            None => format!(
                "The high watermark ({before}) would no longer stop any validator from signing."
            ),
        };
        require_confirmation(confirm.yes, &question)?;
        change = history::set_high_watermark(&client, new_limit, false).await?;
    }

    let mut doubts = Vec::new();
    let change = change.take(&mut doubts);
    if !access.print_if_json(&change) {
        let before = format_high_watermark(change.before.as_ref());
        let after = format_high_watermark(change.after.as_ref());
        let note = if change.dry_run {
            " (nothing was changed: --dry-run)"
        } else {
            ""
        };
        output::line(&format!("high watermark: {before} -> {after}{note}"));
    }
    Ok(doubts::conclude(Exit::Done, &doubts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_wire::RaisedValidator;

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let line = |status: &&str| RaisedValidator {
            pubkey: String::new(),
            status: (*status).to_owned(),
            before: Marks::default(),
            after: Marks::default(),
            message: String::new(),
        };
        let exit_code_for = |statuses: &[&str]| {
            exit_code(&Raised {
                dry_run: false,
                data: statuses.iter().map(line).collect(),
            })
        };

        assert_eq!(exit_code_for(&["raised", "unchanged"]), Exit::Done);
        assert_eq!(exit_code_for(&["raised", "error"]), Exit::Partly);
        assert_eq!(exit_code_for(&["error"]), Exit::Failed);
    }
}
