//! The results of a comparison, as Markdown and for scripts.
//!
//! Each column is one side of the comparison: a kind of load on our cluster, the program of
//! `--against`, or Postgres. CPU time is also given in plain signatures, that is, divided by the
//! time of one BLS signature on this machine, so that results from different machines compare.

use super::real_time::SlotCost;
use crate::bench::report::{Duty, Kills, LoneVote, Report, median};
use crate::bench::slot::{Conditions, Measurements};
use crate::dev::THRESHOLD_NODES;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// A column that goes through a sidecar has the name of the one that does not, followed by this.
pub(super) const SIDECAR_SUFFIX: &str = "_sidecar";

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Comparison {
    /// The first column's results, in the form of a benchmark without a comparison.
    #[serde(flatten)]
    pub report: Report,
    pub(super) comparison: Sides,
}

/// All columns, and the conditions under which they were measured.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Sides {
    cores: usize,
    nodes: usize,
    /// Whether the data was on a file system where fsync does nothing.
    in_memory: bool,
    /// CPU steal: the share of the requested CPU time that the hypervisor gave to other machines.
    steal_percent: u64,
    columns: Vec<Column>,
    /// The first column's figures, divided by those of the `--against` program.
    #[serde(skip_serializing_if = "Option::is_none")]
    against: Option<Ratios>,
    /// For each load, what a keyholder adds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keyholder: Vec<KeyholderCost>,
    #[serde(skip_serializing_if = "Option::is_none")]
    threshold: Option<ThresholdCost>,
    /// For each cluster, its figures through a sidecar, divided by those at its leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sidecar: Vec<LoadRatios>,
    #[serde(skip_serializing_if = "Option::is_none")]
    postgres: Option<PostgresSetup>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Column {
    /// Identifies the column for scripts.
    name: String,
    /// The heading in the table.
    title: String,
    /// Absent for Postgres.
    #[serde(skip_serializing_if = "Option::is_none")]
    conditions: Option<Conditions>,
    attestation: Option<Duty>,
    /// The median of each slot's p99. The p99 of all attestations is that of the worst slot or two,
    /// and varies more.
    median_slot_p99_us: f64,
    /// How long all attestations of a slot take.
    median_slot_burst_us: f64,
    cpu_us_per_attestation: f64,
    /// The part of `cpu_us_per_attestation` that keyholders used.
    #[serde(skip_serializing_if = "Option::is_none")]
    keyholder_cpu_us_per_attestation: Option<f64>,
    /// The part of `cpu_us_per_attestation` that the sidecar used.
    #[serde(skip_serializing_if = "Option::is_none")]
    sidecar_cpu_us_per_attestation: Option<f64>,
    /// The average over all duties; absent for Postgres.
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_us_per_signature: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keyholder_cpu_us_per_signature: Option<f64>,
    /// An attestation's CPU time in plain signatures.
    attestation_ratio: f64,
    /// Absent for Postgres, which gets attestations only.
    #[serde(skip_serializing_if = "Option::is_none")]
    block: Option<Duty>,
    #[serde(skip_serializing_if = "Option::is_none")]
    real_slot: Option<RealSlot>,
    /// In the first column of each cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    lone_vote: Option<LoneVote>,
    /// Failed requests, of any duty.
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

/// The CPU time of a whole 12 s slot, background work included, in plain signatures.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct RealSlot {
    idle_ratio: f64,
    with_duties_ratio: f64,
}

/// One column's attestation figures, divided by another's.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Ratios {
    p99_ratio: f64,
    median_slot_p99_ratio: f64,
    cpu_ratio: f64,
}

/// What a keyholder adds to an attestation, under one load.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct KeyholderCost {
    /// The name and title are those of the load's first column.
    name: String,
    title: String,
    added_cpu_us: f64,
    added_p50_us: f64,
    #[serde(flatten)]
    ratios: Ratios,
}

/// The cluster with threshold keys, beside the one with whole keys.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct ThresholdCost {
    nodes: u64,
    /// The figures with threshold keys, divided by those with whole keys.
    loads: Vec<LoadRatios>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kills: Option<Kills>,
}

/// The figures of a variant of a load, divided by those of the column that is named here.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct LoadRatios {
    name: String,
    title: String,
    burst_ratio: f64,
    #[serde(flatten)]
    ratios: Ratios,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct PostgresSetup {
    pub version: String,
    pub connections: usize,
    /// The attestations per validator that the database holds before the first slot.
    pub history_epochs: usize,
}

/// A row's label, and the function that formats its cell. A row without any cell is left out.
type Row = (&'static str, fn(&Column) -> Option<String>);

const ROWS: [Row; 16] = [
    ("measured with", |column| {
        Some(column.conditions?.to_string())
    }),
    ("CPU per attestation, all servers, µs", |column| {
        Some(format!("{:.0}", column.cpu_us_per_attestation))
    }),
    ("in plain BLS signatures", |column| {
        Some(format!("{:.2}", column.attestation_ratio))
    }),
    ("of it in keyholders, µs", |column| {
        Some(format!("{:.0}", column.keyholder_cpu_us_per_attestation?))
    }),
    ("of it in the sidecar, µs", |column| {
        Some(format!("{:.0}", column.sidecar_cpu_us_per_attestation?))
    }),
    ("CPU per signature of any duty, µs", |column| {
        Some(format!("{:.0}", column.cpu_us_per_signature?))
    }),
    ("of it in keyholders, µs", |column| {
        Some(format!("{:.0}", column.keyholder_cpu_us_per_signature?))
    }),
    ("an idle slot of 12 s, in plain BLS signatures", |column| {
        Some(format!("{:.0}", column.real_slot?.idle_ratio))
    }),
    ("a slot of 12 s with its duties", |column| {
        Some(format!("{:.0}", column.real_slot?.with_duties_ratio))
    }),
    ("attestations per second", |column| {
        Some(format!("{:.0}", column.attestation.as_ref()?.per_second))
    }),
    ("attestation p50/p99, ms", |column| {
        column.attestation.as_ref().map(latencies)
    }),
    ("p99 of the median slot, ms", |column| {
        Some(milliseconds(column.median_slot_p99_us))
    }),
    ("all attestations of the median slot, ms", |column| {
        Some(milliseconds(column.median_slot_burst_us))
    }),
    ("a lone vote p50/p99, ms", |column| {
        Some(latencies(&column.lone_vote.as_ref()?.duty))
    }),
    ("its CPU above idle, in plain BLS signatures", |column| {
        Some(format!("{:.1}", column.lone_vote.as_ref()?.ratio))
    }),
    ("block p50/p99, ms", |column| {
        column.block.as_ref().map(latencies)
    }),
];

impl Column {
    pub(super) fn new(name: &str, title: &str, report: &Report, measured: &Measurements) -> Self {
        Self {
            name: name.to_owned(),
            title: title.to_owned(),
            attestation: report.duties.get("attestation").cloned(),
            median_slot_p99_us: median(&measured.slot_p99_us),
            median_slot_burst_us: median(&measured.slot_burst_us),
            cpu_us_per_attestation: report.cpu_us_per_attestation,
            keyholder_cpu_us_per_attestation: report.keyholder_cpu_us_per_attestation,
            sidecar_cpu_us_per_attestation: report.sidecar_cpu_us_per_attestation,
            cpu_us_per_signature: (!measured.cpu.is_empty()).then_some(report.cpu_us_per_signature),
            keyholder_cpu_us_per_signature: report.keyholder_cpu_us_per_signature,
            attestation_ratio: report.attestation_ratio,
            block: report.duties.get("block").cloned(),
            real_slot: None,
            conditions: report.conditions,
            lone_vote: report.lone_vote.clone(),
            errors: report.all_errors(),
            first_error: report
                .all_duties()
                .find_map(|(_, duty)| duty.first_error.clone()),
        }
    }

    /// Adds the results of the slots that were run in real time, if there were any.
    pub(super) fn with_slot_cost(mut self, cost: Option<&SlotCost>, plain_bls_us: f64) -> Self {
        let Some(cost) = cost else { return self };

        let ratio = |cpu: Duration| cpu.as_secs_f64() * 1e6 / plain_bls_us;
        self.real_slot = Some(RealSlot {
            idle_ratio: ratio(cost.idle),
            with_duties_ratio: ratio(cost.with_duties),
        });

        for tally in cost.measured.tallies.values() {
            self.errors += tally.errors;
            self.first_error = self.first_error.or_else(|| tally.first_error.clone());
        }
        self
    }

    /// `None` if a column has no attestations, which can happen in a very short run.
    fn ratios_to(&self, other: &Self) -> Option<Ratios> {
        let attestation = self.attestation.as_ref()?;
        let other_attestation = other.attestation.as_ref().filter(|duty| duty.count > 0)?;

        Some(Ratios {
            p99_ratio: attestation.p99_us as f64 / other_attestation.p99_us as f64,
            median_slot_p99_ratio: self.median_slot_p99_us / other.median_slot_p99_us,
            cpu_ratio: self.cpu_us_per_attestation / other.cpu_us_per_attestation,
        })
    }
}

impl KeyholderCost {
    /// Either column of the pair may be the one with keyholders.
    fn of([first, second]: &[Column; 2]) -> Option<Self> {
        let [without, with] = if second.keyholder_cpu_us_per_attestation.is_some() {
            [first, second]
        } else {
            [second, first]
        };
        Some(Self {
            name: first.name.clone(),
            title: first.title.clone(),
            added_cpu_us: with.cpu_us_per_attestation - without.cpu_us_per_attestation,
            added_p50_us: with.attestation.as_ref()?.p50_us as f64
                - without.attestation.as_ref()?.p50_us as f64,
            ratios: with.ratios_to(without)?,
        })
    }
}

impl LoadRatios {
    fn of(base: &Column, variant: &Column) -> Option<Self> {
        Some(Self {
            name: base.name.clone(),
            title: base.title.clone(),
            burst_ratio: variant.median_slot_burst_us / base.median_slot_burst_us,
            ratios: variant.ratios_to(base)?,
        })
    }

    fn note(&self, variant: &str) -> String {
        format!(
            "{variant} ({}): {:.2} times the CPU per attestation, and a slot's attestations take \
             {:.2} times as long.",
            self.title, self.ratios.cpu_ratio, self.burst_ratio
        )
    }
}

impl ThresholdCost {
    fn notes(&self) -> impl Iterator<Item = String> {
        let variant = format!("With threshold keys on {} nodes", self.nodes);
        let loads = self.loads.iter().map(move |load| load.note(&variant));
        let kills = self.kills.iter().map(|kills| {
            format!(
                "With threshold keys, from killing the leader to the next signature: {}.",
                gaps(kills)
            )
        });
        kills.chain(loads)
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
        let against = columns
            .iter()
            .find(|column| column.name == "against")
            .and_then(|other| columns[0].ratios_to(other));
        let through_sidecar = |column: &Column| {
            let name = column.name.strip_suffix(SIDECAR_SUFFIX)?;
            LoadRatios::of(columns.iter().find(|direct| direct.name == name)?, column)
        };
        let sidecar = columns.iter().filter_map(through_sidecar).collect();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);

        Self {
            cores,
            nodes,
            in_memory,
            steal_percent,
            columns,
            against,
            keyholder: Vec::new(),
            threshold: None,
            sidecar,
            postgres,
        }
    }

    pub(super) fn with_keyholder_cost(mut self, paired_columns: usize) -> Self {
        self.keyholder = self.compare_pairs(paired_columns, KeyholderCost::of);
        self
    }

    pub(super) fn with_threshold_cost(
        mut self,
        paired_columns: usize,
        kills: Option<Kills>,
    ) -> Self {
        self.threshold = Some(ThresholdCost {
            nodes: THRESHOLD_NODES,
            loads: self.compare_pairs(paired_columns, |[whole, shared]| {
                LoadRatios::of(whole, shared)
            }),
            kills,
        });
        self
    }

    /// The first `paired_columns` columns come in pairs: the same load on our cluster and its twin.
    fn compare_pairs<T>(
        &self,
        paired_columns: usize,
        compare: fn(&[Column; 2]) -> Option<T>,
    ) -> Vec<T> {
        let (pairs, _) = self.columns[..paired_columns].as_chunks();
        pairs.iter().filter_map(compare).collect()
    }
}

impl Comparison {
    /// Failed requests in all columns.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.comparison
            .columns
            .iter()
            .map(|column| column.errors)
            .sum()
    }

    /// The table, with the conditions of the run above it and notes below.
    #[must_use]
    pub fn markdown(&self) -> String {
        let Report {
            validators,
            slots,
            connections_per_node,
            plain_bls_us,
            ..
        } = self.report;
        let Sides {
            cores,
            nodes,
            columns,
            ..
        } = &self.comparison;

        let mut lines = vec![
            format!(
                "{validators} validators, {slots} slots, {nodes} nodes with {connections_per_node} requests in flight \
                 per node; servers and load share {cores} cores. A plain BLS signature takes {plain_bls_us:.0} µs.\n"
            ),
            table_row("", columns.iter().map(|column| column.title.as_str())),
            format!("|{}", "---|".repeat(columns.len() + 1)),
        ];

        for (label, format_cell) in ROWS {
            let cells: Vec<Option<String>> = columns.iter().map(format_cell).collect();
            if cells.iter().any(Option::is_some) {
                let texts = cells.iter().map(|cell| cell.as_deref().unwrap_or("-"));
                lines.push(table_row(label, texts));
            }
        }

        lines.extend(self.notes().iter().map(|note| format!("\n{note}")));
        lines.join("\n")
    }

    fn notes(&self) -> Vec<String> {
        let Sides {
            columns,
            against,
            keyholder,
            threshold,
            sidecar,
            postgres,
            in_memory,
            steal_percent,
            ..
        } = &self.comparison;

        let mut notes = Vec::new();
        if let Some(PostgresSetup {
            version,
            connections,
            history_epochs,
        }) = postgres
        {
            notes.push(format!(
                "Postgres {version} runs only Web3Signer's slashing transaction, on {connections} connections and \
                 {history_epochs} epochs of history: its figures do not include signing, TLS, HTTP or the JVM."
            ));
        }

        if let Some(Ratios {
            p99_ratio,
            median_slot_p99_ratio,
            cpu_ratio,
        }) = against
        {
            notes.push(format!(
                "Against the other program ({}): this build has {p99_ratio:.2} times its \
                 attestation p99 ({median_slot_p99_ratio:.2} times in the median slot), and uses \
                 {cpu_ratio:.2} times its CPU time.",
                columns[0].title
            ));
        }

        for KeyholderCost {
            title,
            added_cpu_us,
            added_p50_us,
            ratios,
            ..
        } in keyholder
        {
            notes.push(format!(
                "With a keyholder ({title}): {added_cpu_us:+.0} µs of CPU per attestation ({:.2} times), {:+.1} ms at \
                 p50, and {:.2} times the p99 ({:.2} in the median slot).",
                ratios.cpu_ratio,
                added_p50_us / 1e3,
                ratios.p99_ratio,
                ratios.median_slot_p99_ratio
            ));
        }

        if let Some(kills) = &self.report.kills {
            notes.push(format!(
                "From killing the leader to the next signature: {}.",
                gaps(kills)
            ));
        }
        notes.extend(threshold.iter().flat_map(ThresholdCost::notes));
        notes.extend(sidecar.iter().map(|load| load.note("Through a sidecar")));

        if *in_memory {
            notes.push(
                "The data was on an in-memory file system, where fsync is free: choose a disk \
                 with TMPDIR and --dir."
                    .to_owned(),
            );
        }

        if *steal_percent > 0 {
            notes.push(format!(
                "The host gave {steal_percent} % of the CPU time to other machines (steal). That \
                 inflates the servers' figures, but not the time measured for a plain BLS \
                 signature."
            ));
        }

        for Column {
            title,
            errors,
            first_error,
            ..
        } in columns.iter().filter(|column| column.errors > 0)
        {
            notes.push(format!(
                "{title}: {errors} requests failed, the first with {}",
                code_span(first_error.as_deref().unwrap_or_default())
            ));
        }

        notes
    }
}

fn gaps(kills: &Kills) -> String {
    format!(
        "{:.0} ms (median; at most {:.0} ms in {} kills)",
        kills.median_ms, kills.max_ms, kills.count
    )
}

fn table_row<'a>(label: &str, cells: impl Iterator<Item = &'a str>) -> String {
    format!("| {label} | {} |", cells.collect::<Vec<_>>().join(" | "))
}

/// The title of a program's column.
pub(super) fn title_of(program: &Path) -> String {
    code_span(&program.file_name().unwrap_or_default().to_string_lossy())
}

/// Formats untrusted text as a code span that cannot break out of the span, its cell or its line.
fn code_span(text: &str) -> String {
    format!(
        "`{}`",
        text.replace(|c: char| c.is_control() || "`|".contains(c), "?")
    )
}

fn latencies(duty: &Duty) -> String {
    format!(
        "{}/{}",
        milliseconds(duty.p50_us as f64),
        milliseconds(duty.p99_us as f64)
    )
}

fn milliseconds(microseconds: f64) -> String {
    let decimals = usize::from(microseconds < 10_000.0);
    format!("{:.decimals$}", microseconds / 1e3)
}
