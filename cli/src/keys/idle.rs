//! `consigner keys list --idle`: validators that have not attested lately.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::records::parse_time_or_age;
use consigner_base::time::now_ms;
use consigner_client::keys::{self, IdleFor};
use consigner_wire::{IdleReason, IdleReport, IdleValidator};

/// Reads the value of `--idle`.
pub(super) fn parse_idle_for(text: &str) -> Result<IdleFor, String> {
    let now = now_ms();
    let idle_for = match text
        .strip_suffix("epochs")
        .or_else(|| text.strip_suffix("epoch"))
    {
        Some(count) => count
            .trim()
            .parse()
            .ok()
            .filter(|count| *count > 0)
            .map(IdleFor::Epochs),
        None => {
            // Round to the nearest second, because `parse_time_or_age` reads the clock slightly
            // later than `now`.
            let seconds = parse_time_or_age(text)
                .ok()
                .and_then(|then| now.checked_sub(then))
                .map(|ago_ms| (ago_ms + 500) / 1000);
            seconds.filter(|seconds| *seconds > 0).map(IdleFor::Seconds)
        }
    };

    idle_for.ok_or_else(|| {
        "expected a duration (30min, 2h, 7d, 10epochs) or a past date (2026-01-31, \
         2026-01-31T12:00:00Z)"
            .to_owned()
    })
}

pub(super) async fn main(
    access: &AccessArgs,
    idle_for: IdleFor,
    tag: Option<&str>,
) -> CommandResult {
    let report = keys::idle(&access.client_for_display()?, idle_for, tag).await?;
    if !access.print_if_json(&report) {
        print_report(&report);
    }
    Ok(Exit::Done)
}

fn print_report(report: &IdleReport) {
    let IdleReport {
        epoch,
        has_clock,
        idle_epochs,
        keys,
        data,
        waiting,
    } = report;

    if !data.is_empty() {
        output::print_table(
            &["VALIDATOR", "LAST EPOCH", "DATE", "NOTE"],
            data.iter().map(validator_row),
        );
    }
    output::line(&format!(
        "{} of {keys} validators are idle (no attestation in the last {idle_epochs} epochs); it is epoch {epoch}",
        data.len()
    ));

    if !waiting.is_empty() {
        output::line(&format!(
            "{} more validators have not attested through this cluster since genesis, or since \
             their history was imported or raised, but it is too early to count them as idle; --json lists them",
            waiting.len()
        ));
    }
    if !has_clock {
        output::line(
            "the chain's genesis time is not known (set genesis-time): the current epoch is \
             estimated from the newest attestation",
        );
    }
}

fn validator_row(validator: &IdleValidator) -> Vec<String> {
    let IdleValidator {
        pubkey,
        reason,
        last_epoch,
        last_time,
    } = validator;
    let note = match reason {
        IdleReason::Stopped => "stopped",
        IdleReason::Never => "never attested",
        IdleReason::Imported => "imported or raised; none here since",
        IdleReason::Ahead => "in the future; cannot attest until then",
    };

    vec![
        pubkey.to_string(),
        output::cell(*last_epoch),
        output::cell(last_time.as_ref()),
        note.to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_takes_a_time_a_number_of_epochs_or_a_past_date() {
        assert_eq!(parse_idle_for("10epochs"), Ok(IdleFor::Epochs(10)));
        assert!(matches!(
            parse_idle_for("2h"),
            Ok(IdleFor::Seconds(7_100..=7_200))
        ));
        assert!(matches!(
            parse_idle_for("2020-12-01"),
            Ok(IdleFor::Seconds(100_000_000..))
        ));
        for text in ["", "3", "0s", "0epochs", "1w", "9999-01-01"] {
            assert!(parse_idle_for(text).is_err(), "{text}");
        }
    }
}
