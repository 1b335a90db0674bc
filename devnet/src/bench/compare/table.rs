//! The results of a comparison, as Markdown and for scripts.

use crate::bench::report::{Duty, Kills, Report, median};
use crate::bench::slot::Measured;
use serde::Serialize;
use std::path::Path;

/// The report of the first column, as the plain benchmark gives it, and the table.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Comparison {
    /// Of the first column.
    #[serde(flatten)]
    pub report: Report,
    pub(super) comparison: Sides,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Sides {
    cores: usize,
    nodes: usize,
    /// Whether data lay where fsync does nothing.
    in_memory: bool,
    /// The share of the wanted CPU time that a hypervisor gave to others.
    steal_percent: u64,
    columns: Vec<Column>,
    /// The first column's attestations over those of the other program.
    #[serde(skip_serializing_if = "Option::is_none")]
    against: Option<Ratios>,
    #[serde(skip_serializing_if = "Option::is_none")]
    postgres: Option<PostgresSetup>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Column {
    name: &'static str,
    title: String,
    attestation: Option<Duty>,
    /// The median of each slot's p99. The p99 of all attestations is that of the worst slot or two, and varies more.
    median_slot_p99_us: f64,
    cpu_us_per_attestation: f64,
    /// In plain signatures.
    attestation_ratio: f64,
    /// Absent for Postgres, which gets attestations only.
    #[serde(skip_serializing_if = "Option::is_none")]
    block: Option<Duty>,
    /// Of all duties.
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Ratios {
    p99_ratio: f64,
    median_slot_p99_ratio: f64,
    cpu_ratio: f64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct PostgresSetup {
    pub version: String,
    pub connections: usize,
    /// Votes of each validator before the first slot.
    pub history_epochs: usize,
}

/// The label of a row, and its cell in a column.
type Row = (&'static str, fn(&Column) -> Option<String>);

const ROWS: [Row; 6] = [
    ("CPU per attestation, all servers, µs", |column| Some(format!("{:.0}", column.cpu_us_per_attestation))),
    ("in plain BLS signatures", |column| Some(format!("{:.2}", column.attestation_ratio))),
    ("attestations per second", |column| Some(format!("{:.0}", column.attestation.as_ref()?.per_second))),
    ("attestation p50/p99, ms", |column| column.attestation.as_ref().map(latencies)),
    ("p99 of the median slot, ms", |column| Some(milliseconds(column.median_slot_p99_us))),
    ("block p50/p99, ms", |column| column.block.as_ref().map(latencies)),
];

impl Column {
    pub(super) fn new(name: &'static str, title: &str, report: &Report, measured: &Measured) -> Self {
        Self {
            name,
            title: title.to_owned(),
            attestation: report.duties.get("attestation").cloned(),
            median_slot_p99_us: median(&measured.slot_p99_us),
            cpu_us_per_attestation: report.cpu_us_per_attestation,
            attestation_ratio: report.attestation_ratio,
            block: report.duties.get("block").cloned(),
            errors: report.errors,
            first_error: report.duties.values().find_map(|duty| duty.first_error.clone()),
        }
    }

    fn over(&self, other: &Self) -> Option<Ratios> {
        Some(Ratios {
            p99_ratio: self.attestation.as_ref()?.p99_us as f64 / other.attestation.as_ref()?.p99_us as f64,
            median_slot_p99_ratio: self.median_slot_p99_us / other.median_slot_p99_us,
            cpu_ratio: self.cpu_us_per_attestation / other.cpu_us_per_attestation,
        })
    }
}

impl Sides {
    pub(super) fn new(
        nodes: usize,
        columns: Vec<Column>,
        postgres: Option<PostgresSetup>,
        in_memory: bool,
        steal_percent: u64,
    ) -> Self {
        let against = columns.iter().find(|column| column.name == "against").and_then(|other| columns[0].over(other));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { cores, nodes, in_memory, steal_percent, columns, against, postgres }
    }
}

impl Comparison {
    /// Failed requests in all columns.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.comparison.columns.iter().map(|column| column.errors).sum()
    }

    /// The table, with its conditions above and what it leaves out below.
    #[must_use]
    pub fn markdown(&self) -> String {
        let Report { validators, slots, connections_per_node, plain_bls_us, .. } = self.report;
        let Sides { cores, nodes, columns, .. } = &self.comparison;
        let line = |label: &str, cell: &dyn Fn(&Column) -> String| {
            format!("| {label} | {} |", columns.iter().map(cell).collect::<Vec<_>>().join(" | "))
        };
        let mut lines = vec![
            format!(
                "{validators} validators, {slots} slots, {nodes} nodes with {connections_per_node} requests in flight \
                 each; servers and load share {cores} cores. A plain BLS signature takes {plain_bls_us:.0} µs.\n"
            ),
            line("", &|column| column.title.clone()),
            format!("|{}", "---|".repeat(columns.len() + 1)),
        ];
        lines.extend(ROWS.map(|(label, cell)| line(label, &|column| cell(column).unwrap_or_else(|| "-".to_owned()))));
        lines.extend(self.notes().iter().map(|note| format!("\n{note}")));
        lines.join("\n")
    }

    fn notes(&self) -> Vec<String> {
        let Sides { columns, against, postgres, in_memory, steal_percent, .. } = &self.comparison;
        let mut notes = Vec::new();
        if let Some(PostgresSetup { version, connections, history_epochs }) = postgres {
            notes.push(format!(
                "Postgres {version} runs only Web3Signer's slashing transaction, on {connections} connections and \
                 {history_epochs} epochs of history: its figures hold no signature, TLS, HTTP or JVM."
            ));
        }
        if let Some(Ratios { p99_ratio, median_slot_p99_ratio, cpu_ratio }) = against {
            notes.push(format!(
                "Against the other program ({}): {p99_ratio:.2} of its attestation p99 ({median_slot_p99_ratio:.2} \
                 in the median slot), and {cpu_ratio:.2} of its CPU.",
                columns[0].title
            ));
        }
        if let Some(Kills { count, median_ms, max_ms, .. }) = &self.report.kills {
            notes.push(format!(
                "From killing the leader to the next signature: {median_ms:.0} ms (median; at most {max_ms:.0} ms in \
                 {count} kills)."
            ));
        }
        if *in_memory {
            notes.push("The data lay in memory, where fsync is free: choose a disk with TMPDIR and --dir.".to_owned());
        }
        if *steal_percent > 0 {
            notes.push(format!(
                "The host gave {steal_percent} % of the CPU time to other machines (steal). That raises the servers' \
                 figures, but not that of a plain signature."
            ));
        }
        for Column { title, errors, first_error, .. } in columns.iter().filter(|column| column.errors > 0) {
            notes.push(format!(
                "{title}: {errors} requests failed, the first with {}",
                code(first_error.as_deref().unwrap_or_default())
            ));
        }
        notes
    }
}

/// The title of a program's column.
pub(super) fn title_of(program: &Path) -> String {
    code(&program.file_name().unwrap_or_default().to_string_lossy())
}

/// Foreign text as a code span that ends neither itself, its cell nor its line.
fn code(text: &str) -> String {
    format!("`{}`", text.replace(|letter: char| letter.is_control() || "`|".contains(letter), "?"))
}

fn latencies(duty: &Duty) -> String {
    format!("{}/{}", milliseconds(duty.p50_us as f64), milliseconds(duty.p99_us as f64))
}

fn milliseconds(microseconds: f64) -> String {
    let decimals = usize::from(microseconds < 10_000.0);
    format!("{:.decimals$}", microseconds / 1e3)
}
