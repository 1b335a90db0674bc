//! The verdict and the facts of the status page as text.

use crate::output::{self, cell};
use consigner_base::time::format_ms;
use consigner_wire::{Counts, Finding, IdleValidator, Overview, Refusal, Section, TagCount};

/// The most rows shown per list; the status page and `--json` show more.
const ROWS_MAX: usize = 3;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Whether everything is signing, and if not, why and what to do.
pub fn render_verdict(overview: &Overview) -> String {
    let verdict = &overview.verdict;
    let mut lines = vec![format!(
        "{}: {}. {}",
        verdict.level.name().to_uppercase(),
        verdict.headline,
        verdict.summary
    )];

    for Finding {
        level,
        what,
        why,
        cure,
    } in &overview.findings
    {
        lines.extend([
            format!("  {}: {what}: {why}", level.name()),
            format!("    {cure}"),
        ]);
    }

    join_escaped(&lines)
}

/// The signing and the silent keys of each tag; `None` if the policy has no tag.
pub fn render_tags(overview: &Overview) -> Option<String> {
    let row = |count: &TagCount| {
        vec![
            count.label().to_owned(),
            count.signing.to_string(),
            count.silent.to_string(),
        ]
    };
    let rows: Vec<_> = overview.validators.tags.iter().map(row).collect();
    (!rows.is_empty()).then(|| output::escaped_table(&["TAG", "SIGNING", "SILENT"], rows))
}

/// Renders the activity of the last hour, and the sections that follow it on the status page.
pub fn render_facts(overview: &Overview) -> String {
    let row = |name: &str, pick: fn(&Counts) -> u64| {
        let total = pick(&overview.total(overview.minutes.len()));
        vec![
            name.to_owned(),
            total.to_string(),
            sparkline(overview, pick),
        ]
    };

    let rows = [
        row("signed", |sum| sum.signed),
        row("refused", |sum| sum.refused),
        row("failed", |sum| sum.failed),
    ];
    let hour_table = output::table(
        &["LAST HOUR", "TOTAL", "BY MINUTE (. none, ? incomplete)"],
        &rows,
    );

    let validators = &overview.validators;
    let mut lines = overview.missing.clone();
    lines.push(String::new());
    lines.push(format!(
        "validators: {} of {} attesting, {} stopped, {} with a record in the future, {} not yet \
         attesting",
        validators.attesting,
        validators.total,
        validators.stopped,
        validators.ahead,
        validators.unused
    ));
    lines.extend(validators.idle.iter().take(ROWS_MAX).map(idle_line));
    let tags = render_tags(overview).unwrap_or_default();
    lines.extend(tags.lines().map(str::to_owned));

    lines.extend([
        section_line("keys", &overview.keys),
        section_line("archive", &overview.archive),
    ]);
    lines.extend(overview.certificates.first().map(|first| {
        format!(
            "first certificate to expire: {} ({}), {}",
            first.owner,
            first.what,
            format_ms(first.not_after_ms)
        )
    }));

    let elections = overview.elections.iter().take(ROWS_MAX).map(|elected| {
        format!(
            "{} at {} (term {})",
            overview.name_of(elected.leader),
            format_ms(elected.time_ms),
            elected.term
        )
    });
    let elections: Vec<String> = elections.collect();
    lines.push(format!(
        "last elections: {}",
        if elections.is_empty() {
            "none".to_owned()
        } else {
            elections.join(", ")
        }
    ));

    lines.push(format!(
        "last refusals:{}",
        if overview.refusals.is_empty() {
            " none"
        } else {
            ""
        }
    ));
    lines.extend(
        overview
            .refusals
            .iter()
            .take(ROWS_MAX)
            .map(|entry| refusal_line(entry, overview)),
    );

    lines.extend(overview.withheld.clone());
    format!("{hour_table}\n{}", join_escaped(&lines))
}

fn sparkline(overview: &Overview, pick: fn(&Counts) -> u64) -> String {
    let peak = overview
        .minutes
        .iter()
        .map(|minute| pick(&minute.counts))
        .max()
        .unwrap_or(0);

    let bars = overview
        .minutes
        .iter()
        .map(|minute| match pick(&minute.counts) {
            0 if minute.complete => '.',
            0 => '?',
            value => BARS[(value.saturating_mul(BARS.len() as u64).div_ceil(peak) - 1) as usize],
        });
    bars.collect()
}

fn idle_line(validator: &IdleValidator) -> String {
    format!(
        "  {} last epoch {}",
        validator.pubkey,
        cell(validator.last_epoch)
    )
}

fn section_line(name: &str, section: &Section) -> String {
    format!("{name}: {}. {}", section.summary, section.details.join(" "))
        .trim_end()
        .to_owned()
}

fn refusal_line(refusal: &Refusal, overview: &Overview) -> String {
    let times = if refusal.times > 1 {
        format!(" ({} times)", refusal.times)
    } else {
        String::new()
    };
    let key = refusal
        .pubkey
        .map(|key| format!(" for {:.14}..", key.to_string()))
        .unwrap_or_default();
    let client = refusal
        .client
        .as_ref()
        .map(|client| format!(" from {client}"))
        .unwrap_or_default();
    let reason = refusal
        .reason
        .as_ref()
        .map(|reason| format!(": {reason}"))
        .unwrap_or_default();
    let node = overview.name_of(refusal.node);

    format!(
        "  {} {}{times}{key}{client} at {node}{reason}",
        format_ms(refusal.time_ms),
        refusal.cause
    )
}

/// Joins lines, escaping control characters. Names and reasons contain text sent by callers, which
/// must not be able to control the terminal or forge a line.
pub fn join_escaped(lines: &[impl AsRef<str>]) -> String {
    let escape = |character: char| {
        if character.is_control() {
            character.escape_default().collect()
        } else {
            character.to_string()
        }
    };
    lines
        .iter()
        .map(|line| line.as_ref().chars().map(escape).collect::<String>())
        .collect::<Vec<_>>()
        .join("\n")
}
