//! The last hour as bar charts. Coordinates are percentages, so that a chart fills any width
//! without stretching its text.

use consigner_status::activity::MINUTE_MS;
use consigner_wire::words::{format_time_of_day, number};
use consigner_wire::{Counts, Minute, Overview};
use maud::{Markup, html};

/// Minutes between two labels of the time axis.
const TICK_MINUTES: u64 = 15;

/// Minutes in a row of the table.
const ROW_MINUTES: usize = 5;

/// The minimum height of a bar, in percent, so that a count of one stays visible beside a thousand.
const BAR_MIN: f64 = 3.0;

pub(super) fn hour(overview: &Overview) -> Markup {
    let minutes = &overview.minutes;
    html! {
        (chart("signed", "Signatures", minutes, |counts| counts.signed))
        (chart("refused", "Refused requests", minutes, |counts| counts.refused))
        (chart("failed", "Failed requests", minutes, |counts| counts.failed))
        @if !overview.missing.is_empty() {
            p.note { "Hatched minutes are incomplete. " (overview.missing.join(" ")) }
        }
        details #hour-table {
            summary { "Show as a table" }
            table aria-label="Sign requests in the last hour" {
                thead { tr {
                    th scope="col" { "From (UTC)" }
                    @for name in ["Signed", "Refused", "Failed"] { th.number scope="col" { (name) } }
                } }
                tbody {
                    @for row in minutes.chunks(ROW_MINUTES).rev() {
                        @let sum: Counts = row.iter().map(|minute| minute.counts).sum();
                        tr {
                            th scope="row" {
                                (format_time_of_day(row[0].time_ms))
                                @if row.iter().any(|minute| !minute.complete) { span.muted { " incomplete" } }
                            }
                            @for value in [sum.signed, sum.refused, sum.failed] { td.number { (number(value)) } }
                        }
                    }
                }
            }
        }
    }
}

fn chart(id: &str, title: &str, minutes: &[Minute], select_count: fn(&Counts) -> u64) -> Markup {
    let values: Vec<u64> = minutes
        .iter()
        .map(|minute| select_count(&minute.counts))
        .collect();
    let peak = values.iter().copied().max().unwrap_or(0);
    let axis_max = axis_top(peak);
    let bar_pitch = 100.0 / minutes.len().max(1) as f64;
    let x = |index: usize, within: f64| percent((index as f64 + within) * bar_pitch);

    let incomplete = minutes.iter().filter(|minute| !minute.complete).count();
    let description = format!(
        "{title} per minute in the last hour: {} in all, at most {} in a minute, {} in the \
         current minute. {incomplete} minutes are incomplete.",
        number(values.iter().sum()),
        number(peak),
        number(values.last().copied().unwrap_or(0)),
    );

    html! {
        div class={ "chart " (id) } {
            h3 { (title) span.muted { " per minute" @if peak == 0 { ": none" } } }
            svg role="img" aria-label=(description) {
                // The incomplete minutes always come first, because a member's counts are only ever
                // missing before some point in time.
                @if incomplete > 0 {
                    pattern id={ (id) "-hatch" } width="10" height="10"
                        patternUnits="userSpaceOnUse" patternTransform="rotate(45)" {
                        line.hatch x1="1" x2="1" y2="10" {}
                    }
                    rect width=(x(incomplete, 0.0)) height="100%" fill={ "url(#" (id) "-hatch)" } {}
                }
                @for (value, y) in [(axis_max, "0%"), (axis_max / 2, "50%"), (0, "100%")] {
                    line.grid.axis[value == 0].middle[value == axis_max / 2] x2="100%" y1=(y) y2=(y) {}
                    text.value.middle[value == axis_max / 2] y=(y) dx="-0.6em" dy="0.35em" { (abbreviate(value)) }
                }
                @for (index, (minute, value)) in minutes.iter().zip(&values).enumerate() {
                    @if *value > 0 {
                        @let height = (*value as f64 * 100.0 / axis_max as f64).max(BAR_MIN);
                        rect.bar.running[index + 1 == minutes.len()] x=(x(index, 0.14)) width=(x(0, 0.72))
                            y=(percent(100.0 - height)) height=(percent(height)) {
                            title { (format_time_of_day(minute.time_ms)) " UTC: " (number(*value)) }
                        }
                    }
                    @if (minute.time_ms / MINUTE_MS).is_multiple_of(TICK_MINUTES) {
                        svg x=(x(index, 0.5)) y="100%" {
                            line.grid.axis y2="4" {}
                            text.time dy="1.45em" { (format_time_of_day(minute.time_ms)) }
                        }
                    }
                }
            }
        }
    }
}

fn percent(value: f64) -> String {
    format!("{value:.2}%")
}

/// A round number at or above `peak`, whose half is round too.
fn axis_top(peak: u64) -> u64 {
    let rounds =
        (0..18).flat_map(|power| [2, 4, 6, 8, 10].map(|factor| factor * 10_u64.pow(power)));
    rounds
        .into_iter()
        .find(|round| *round >= peak)
        .unwrap_or(peak)
}

/// `40k` for a round number.
fn abbreviate(value: u64) -> String {
    match value {
        0..1_000 => value.to_string(),
        1_000..1_000_000 => format!("{}k", value / 1_000),
        _ => format!("{}M", value / 1_000_000),
    }
}
