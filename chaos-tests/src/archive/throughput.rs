//! Compares signing with and without an archive: two clusters on one machine, loaded in turns.
//!
//! ```text
//! database <- cluster A (archive.postgres)      phases: A, B, B, A, A, B, ... each `consigner bench`
//!             cluster B (segments only)         CPU of the three processes, signatures, time; Postgres apart
//! ```
//! A phase of A ends when all of it is archived. The CPU for that counts towards A; the time covers
//! only the signing. No limit is enforced, as the figures depend on the machine.

use super::database::Database;
use super::dev_cluster::DevCluster;
use super::view::look;
use super::{ArchiveError, ConnectionMode, cpu, must};
use crate::cli::Cli;
use crate::oracle::RequestRecorder;
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The timeout for archiving all rows of a phase.
const ARCHIVED_MAX: Duration = Duration::from_secs(300);

/// The polling interval; long, because polls cost CPU that counts towards A.
const POLL: Duration = Duration::from_millis(500);

/// What to measure.
#[derive(Debug, Clone)]
pub struct ThroughputOptions {
    /// The `consigner` to measure; only a release build gives useful figures.
    pub binary: PathBuf,
    /// Phases of each cluster.
    pub rounds: usize,
    /// Slots of a phase.
    pub slots: u64,
    /// Interop validators of each cluster.
    pub validators: u64,
    /// How the nodes connect to the database.
    pub way: ConnectionMode,
}

/// One phase.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct PhaseReport {
    /// Whether its cluster had an archive.
    pub archived: bool,
    pub signatures: u64,
    /// Per second, while it signed.
    pub per_second: f64,
    /// CPU of the three `consigner` processes per signature, microseconds.
    pub cpu_us: f64,
    /// CPU of Postgres per signature, microseconds; 0 without an archive.
    pub postgres_cpu_us: f64,
}

/// All phases.
#[derive(Debug, Clone, Serialize)]
pub struct ThroughputReport {
    /// In their order.
    pub phases: Vec<PhaseReport>,
    /// The change in median signatures per second with an archive, in percent.
    pub per_second_percent: f64,
    /// The same for CPU per signature.
    pub cpu_percent: f64,
}

/// A cluster that is measured.
struct Side<'d> {
    cluster: DevCluster,
    recorder: RequestRecorder,
    database: Option<&'d Database>,
}

/// Runs the measurement. If Postgres or `PgBouncer` is missing, returns `None`.
pub async fn measure(
    options: &ThroughputOptions,
) -> Result<Option<ThroughputReport>, ArchiveError> {
    let mode = options.way;
    let started = tokio::task::spawn_blocking(move || Database::start(mode)).await;
    let Some(database) = started.map_err(std::io::Error::other)?? else {
        return Ok(None);
    };

    let flags = database.migrating();
    let mut arguments = vec!["archive", "migrate"];
    arguments.extend(flags.iter().map(String::as_str));
    let cli = Cli::new(&options.binary, std::path::Path::new("."));
    must("consigner archive migrate", cli.plainly(&arguments).await?)?;

    let with_archive = side(options, Some(&database)).await?;
    let without_archive = side(options, None).await?;
    // Warms both up, unmeasured: caches, connections, the first partitions.
    for side in [&with_archive, &without_archive] {
        phase(options, side).await?;
    }

    let mut phases = Vec::new();
    for round in 0..options.rounds {
        // Alternates the order, so that a drift in machine speed favours neither.
        let order = if round % 2 == 0 {
            [&with_archive, &without_archive]
        } else {
            [&without_archive, &with_archive]
        };
        for side in order {
            phases.push(phase(options, side).await?);
        }
    }

    Ok(Some(ThroughputReport::new(phases)))
}

async fn side<'d>(
    options: &ThroughputOptions,
    database: Option<&'d Database>,
) -> Result<Side<'d>, ArchiveError> {
    let overlay = database.map(Database::overlay).unwrap_or_default();
    let cluster = DevCluster::start(&options.binary, options.validators, &overlay).await?;
    let recorder = cluster.recorder()?;
    Ok(Side {
        cluster,
        recorder,
        database,
    })
}

async fn phase(options: &ThroughputOptions, side: &Side<'_>) -> Result<PhaseReport, ArchiveError> {
    let before = (nodes_us(side)?, postgres_us(side));

    let cli = Cli::new(&options.binary, side.cluster.dir());
    let slots = options.slots.to_string();
    let validators = options.validators.to_string();
    let flags = ["--slots", &slots, "--validators", &validators, "--json"];
    let output = must("consigner bench", cli.run(&["bench"], &flags).await?)?;
    let bench: serde_json::Value =
        serde_json::from_str(&output.stdout).map_err(|error| ArchiveError::Broken {
            what: "the answer of bench",
            why: error.to_string(),
        })?;

    if side.database.is_some() {
        archived(side).await?;
    }

    let after = (nodes_us(side)?, postgres_us(side));
    let signatures = bench["signatures"].as_u64().filter(|count| *count > 0);
    let signatures = signatures.ok_or(ArchiveError::Broken {
        what: "bench",
        why: "it signed nothing".to_owned(),
    })?;

    Ok(PhaseReport {
        archived: side.database.is_some(),
        signatures,
        per_second: bench["signatures_per_second"].as_f64().unwrap_or_default(),
        cpu_us: per(after.0 - before.0, signatures),
        postgres_cpu_us: per(after.1.saturating_sub(before.1), signatures),
    })
}

async fn archived(side: &Side<'_>) -> Result<(), ArchiveError> {
    let deadline = Instant::now() + ARCHIVED_MAX;
    loop {
        let views = look(&side.recorder).await;
        if views.is_archived(side.recorder.nodes().len()) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(ArchiveError::Late {
                what: "a phase's signatures to reach the archive",
                seen: format!("{views:?}"),
            });
        }
        tokio::time::sleep(POLL).await;
    }
}

fn nodes_us(side: &Side<'_>) -> Result<u64, ArchiveError> {
    let mut sum = 0;
    for pid in side.cluster.pids() {
        let used = cpu::process_us(pid);
        sum += used.ok_or(ArchiveError::Broken {
            what: "a node's CPU time",
            why: format!("process {pid} is gone"),
        })?;
    }
    Ok(sum)
}

fn postgres_us(side: &Side<'_>) -> u64 {
    side.database.and_then(Database::cpu_us).unwrap_or_default()
}

#[expect(clippy::cast_precision_loss, reason = "counts of one run")]
fn per(sum_us: u64, signatures: u64) -> f64 {
    sum_us as f64 / signatures as f64
}

impl ThroughputReport {
    fn new(phases: Vec<PhaseReport>) -> Self {
        let median_of = |archived: bool, figure: fn(&PhaseReport) -> f64| {
            median(
                phases
                    .iter()
                    .filter(|phase| phase.archived == archived)
                    .map(figure)
                    .collect(),
            )
        };

        let percent = |figure: fn(&PhaseReport) -> f64| {
            (median_of(true, figure) / median_of(false, figure) - 1.0) * 100.0
        };
        let per_second_percent = percent(|phase| phase.per_second);
        let cpu_percent = percent(|phase| phase.cpu_us);

        Self {
            phases,
            per_second_percent,
            cpu_percent,
        }
    }
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    let middle = figures.len() / 2;
    match (figures.get(middle), figures.get(middle.wrapping_sub(1))) {
        (Some(one), Some(other)) if figures.len().is_multiple_of(2) => f64::midpoint(*one, *other),
        (Some(one), _) => *one,
        (None, _) => f64::NAN,
    }
}

impl fmt::Display for ThroughputReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            formatter,
            "archive   signatures  per second  CPU us/signature  Postgres us/signature"
        )?;
        for PhaseReport {
            archived,
            signatures,
            per_second,
            cpu_us,
            postgres_cpu_us,
        } in &self.phases
        {
            let archive = if *archived { "postgres" } else { "segments" };
            writeln!(
                formatter,
                "{archive}  {signatures:>10}  {per_second:>10.0}  {cpu_us:>16.1}  {postgres_cpu_us:>21.1}"
            )?;
        }

        write!(
            formatter,
            "with an archive versus without (medians): {:+.1} % signatures per second",
            self.per_second_percent
        )?;
        write!(formatter, ", {:+.1} % CPU per signature", self.cpu_percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comparison_is_of_medians() {
        let phase = |archived, per_second, cpu_us| PhaseReport {
            archived,
            signatures: 10,
            per_second,
            cpu_us,
            postgres_cpu_us: 0.0,
        };
        let phases = vec![
            phase(true, 99.0, 103.0),
            phase(false, 100.0, 100.0),
            phase(false, 1.0, 900.0),
            phase(true, 97.0, 101.0),
            phase(true, 500.0, 102.0),
            phase(false, 200.0, 100.0),
        ];

        let report = ThroughputReport::new(phases);
        assert!(
            (report.per_second_percent - -1.0).abs() < 1e-9,
            "{}",
            report.per_second_percent
        );
        assert!(
            (report.cpu_percent - 2.0).abs() < 1e-9,
            "{}",
            report.cpu_percent
        );
        assert!((median(vec![3.0, 1.0]) - 2.0).abs() < 1e-9);
    }
}
