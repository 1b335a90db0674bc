//! The result of a history import: its table and its exit code.

use crate::exit::Exit;
use crate::output::{self, cell};
use consigner_wire::{Data, ImportedHistory};

pub(super) fn print_import_report(report: &Data<ImportedHistory>) {
    let row = |validator: &ImportedHistory| {
        vec![
            validator.pubkey.clone(),
            validator.status.clone(),
            cell(validator.slot.as_ref()),
            cell(validator.source_epoch.as_ref()),
            cell(validator.target_epoch.as_ref()),
            validator.message.clone(),
        ]
    };
    output::print_table(
        &["VALIDATOR", "STATUS", "SLOT", "SOURCE", "TARGET", "MESSAGE"],
        report.data.iter().map(row),
    );

    let failed = report
        .data
        .iter()
        .filter(|validator| validator.status == "error")
        .count();
    output::line(&format!(
        "{} validators, {failed} failed",
        report.data.len()
    ));
}

/// Counts the validators that came without any record.
pub(super) fn count_without_records(report: &Data<ImportedHistory>) -> usize {
    let has_no_records = |validator: &&ImportedHistory| {
        validator.status == "unchanged"
            && validator.slot.is_none()
            && validator.source_epoch.is_none()
            && validator.target_epoch.is_none()
    };
    report.data.iter().filter(has_no_records).count()
}

/// An import without any record, or with proof of two signers, does not count as a full success.
pub(super) fn exit_code(report: &Data<ImportedHistory>) -> Exit {
    let failed = report
        .data
        .iter()
        .filter(|validator| validator.status == "error")
        .count();
    match failed {
        0 if count_without_records(report) == report.data.len() => Exit::Partly,
        0 if report.data.iter().any(|validator| validator.two_signers) => Exit::Partly,
        _ => Exit::from_failures(failed, report.data.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let line = |status: &&str| ImportedHistory {
            status: (*status).to_owned(),
            ..ImportedHistory::default()
        };
        let report = |statuses: &[&str]| Data {
            data: statuses.iter().map(line).collect(),
        };

        assert_eq!(exit_code(&report(&[])), Exit::Partly, "no validator");
        assert_eq!(exit_code(&report(&["merged", "unchanged"])), Exit::Done);
        assert_eq!(
            exit_code(&report(&["unchanged", "unchanged"])),
            Exit::Partly,
            "no record of anybody"
        );
        assert_eq!(exit_code(&report(&["merged", "error"])), Exit::Partly);
        assert_eq!(exit_code(&report(&["error", "error"])), Exit::Failed);
    }
}
