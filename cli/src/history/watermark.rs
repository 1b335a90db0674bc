//! `consigner history watermark show|raise|set-high|clear-high`: Web3Signer's `watermark-repair`,
//! on a live cluster.

use super::chosen::KeysArgs;
use crate::access::AccessArgs;
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::{Args, Subcommand};
use consigner_api::client::ClusterClient;
use consigner_api::client::records;
use consigner_api::client::records::KeySelection;
use consigner_api::wire::{
    HighMark, HighWatermarkChanged, Marks, Raised, RaisedValidator, ValidatorWatermarks, Watermarks,
};
use std::collections::BTreeMap;

const EXAMPLES: &str = "Examples:
  consigner history watermark show --dir cluster
  consigner history watermark raise --dir cluster --all --slot 9000000 --source 281249 --target 281250
  consigner history watermark set-high --dir cluster --epoch 290000 --slot 9280000 --dry-run
  consigner history watermark clear-high --dir cluster --yes

Each validator has low watermarks: it signs no block at or below the slot, and no attestation below the source epoch or
at or below the target epoch. Low watermarks are never lowered.
The high watermark applies to all validators: nothing at or above it is signed until it is cleared.

Exit codes: 0 done, 1 failed, 2 usage, 3 some validators failed.";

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
    let watermarks = records::watermarks(&args.access.admin_client()?, &selection).await?;

    if !args.access.print_if_json(&watermarks) {
        print_marks(&watermarks);
    }
    Ok(Exit::Done)
}

fn print_marks(watermarks: &Watermarks) {
    let row = |validator: &ValidatorWatermarks| {
        let [slot, source, target] = mark_cells(&validator.marks);
        vec![
            validator.pubkey.clone(),
            slot,
            source,
            target,
            if validator.held { "yes" } else { "no" }.to_owned(),
        ]
    };
    output::print_table(
        &["VALIDATOR", "SLOT", "SOURCE", "TARGET", "KEY HELD"],
        watermarks.data.iter().map(row),
    );

    floor_notes(watermarks).for_each(|note| output::line(&note));
    output::line(&format!(
        "high watermark: {}",
        format_high_watermark(watermarks.high_watermark.as_ref())
    ));
}

/// One note for each cause of a floor in these watermarks, with the number of validators affected
/// and the last time that such a floor was set.
fn floor_notes(watermarks: &Watermarks) -> impl Iterator<Item = String> {
    let mut by_cause: BTreeMap<&str, (usize, &str)> = BTreeMap::new();
    for floor in watermarks
        .data
        .iter()
        .filter_map(|validator| validator.floor.as_ref())
    {
        let (count, latest) = by_cause.entry(&floor.cause).or_default();
        *count += 1;
        *latest = (*latest).max(&floor.set_at);
    }

    by_cause
        .into_iter()
        .map(|(cause, (count, latest))| floor_note(count, &format!("{cause} ({latest})")))
}

/// A note that the watermarks include a floor, and so may be higher than what was actually signed.
/// `when` says when the floor was set, for example "after a restore".
pub(crate) fn floor_note(validators: usize, when: &str) -> String {
    format!(
        "note: the watermarks of {validators} validators include a floor, set {when}. An export \
         treats everything up to the floor as signed"
    )
}

/// Prints a note about any floors included in an export. Failures are ignored, because the export
/// is complete without the note.
pub(crate) async fn report_floors(client: &ClusterClient, selection: &KeySelection) {
    if let Ok(watermarks) = records::watermarks(client, selection).await {
        floor_notes(&watermarks).for_each(|note| output::stderr_line(&note));
    }
}

/// Slot, source epoch and target epoch as table cells.
fn mark_cells(marks: &Marks) -> [String; 3] {
    [&marks.slot, &marks.source_epoch, &marks.target_epoch].map(|mark| output::cell(mark.as_ref()))
}

fn format_high_watermark(high: Option<&HighMark>) -> String {
    high.map_or_else(
        || "none".to_owned(),
        |high| format!("epoch {}, slot {}", high.epoch, high.slot),
    )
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
    let mut result =
        records::raise(&client, &new_marks, &selection, true, args.allow_future).await?;
    if !args.confirm.dry_run {
        confirm_raise(&result, &new_marks, args.confirm.yes)?;
        result = records::raise(&client, &new_marks, &selection, false, args.allow_future).await?;
    }

    if !args.access.print_if_json(&result) {
        print_raised(&result);
    }
    Ok(exit_code(&result))
}

/// Asks the operator to confirm `plan`, the result of a dry run, unless it raises nothing.
fn confirm_raise(plan: &Raised, new_marks: &Marks, yes: bool) -> CommandResult<()> {
    let affected = plan
        .data
        .iter()
        .filter(|validator| validator.status == "raised")
        .count();
    if affected == 0 {
        return Ok(());
    }

    // The node appends a warning to a validator's message if the values lie in the future.
    let future_warning = plan.data.iter().find_map(|validator| {
        let start = validator.message.find("warning: ")?;
        validator.message.get(start..)
    });
    if let Some(warning) = future_warning {
        output::stderr_line(warning);
    }

    let [slot, source, target] = mark_cells(new_marks);
    let question = format!(
        "{affected} of {} validators would never again sign a block at or below slot {slot}, nor an attestation \
         below source epoch {source}, nor one at or below target epoch {target}.",
        plan.data.len()
    );
    require_confirmation(yes, &question)
}

fn print_raised(result: &Raised) {
    let row = |validator: &RaisedValidator| {
        let mut row = vec![validator.pubkey.clone(), validator.status.clone()];
        for (before, after) in mark_cells(&validator.before)
            .into_iter()
            .zip(mark_cells(&validator.after))
        {
            row.push(if before == after {
                after
            } else {
                format!("{before}->{after}")
            });
        }
        row.push(validator.message.clone());
        row
    };

    output::print_table(
        &["VALIDATOR", "STATUS", "SLOT", "SOURCE", "TARGET", "MESSAGE"],
        result.data.iter().map(row),
    );
    if result.dry_run {
        output::line("nothing was changed: --dry-run");
    }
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
    let mut change: HighWatermarkChanged =
        records::set_high_watermark(&client, new_limit, true).await?;

    if !confirm.dry_run {
        let before = format_high_watermark(change.before.as_ref());
        let question = match new_limit {
            Some(new_limit) => {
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
        change = records::set_high_watermark(&client, new_limit, false).await?;
    }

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
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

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
