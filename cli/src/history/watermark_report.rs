//! Prints watermarks and floors.

use crate::output;
use consigner_client::CheckedClient;
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_wire::{HighMark, Marks, Raised, RaisedValidator, ValidatorWatermarks, Watermarks};
use std::collections::BTreeMap;

pub(super) fn print_marks(watermarks: &Watermarks) {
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
pub(crate) async fn report_floors(client: &CheckedClient, selection: &KeySelection) {
    if let Ok(watermarks) = history::watermarks(client, selection).await {
        floor_notes(&watermarks.despite_doubts("it is only a note"))
            .for_each(|note| output::stderr_line(&note));
    }
}

pub(super) fn note_limit_of_high_watermark(client: &CheckedClient) {
    if client.has_threshold_keys() {
        output::stderr_line(
            "warning: only the log has a high watermark, so it stops no intruder. Run `consigner keys \
             delete` before a key signs elsewhere",
        );
    }
}

/// Slot, source epoch and target epoch as table cells.
pub(super) fn mark_cells(marks: &Marks) -> [String; 3] {
    [&marks.slot, &marks.source_epoch, &marks.target_epoch].map(|mark| output::cell(mark.as_ref()))
}

pub(super) fn format_high_watermark(high: Option<&HighMark>) -> String {
    high.map_or_else(
        || "none".to_owned(),
        |high| format!("epoch {}, slot {}", high.epoch, high.slot),
    )
}

pub(super) fn print_raised(result: &Raised) {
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
