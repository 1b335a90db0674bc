//! `consigner archive verify`.

use super::live::{Comparison, LiveCluster};
use super::local::{describe_missing_rows, read_rows};
use super::source::{LocalArchive, Source, SourceArgs};
use crate::Exit;
use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::records::{print_escaped, print_if_json, verify_progress};
use clap::Args;
use consigner_base::error::Result;
use consigner_operator_keys::history::maxima::Maxima;
use consigner_storage::verify_segments;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    access: AccessArgs,
    /// Do not compare with the cluster of --dir or --profile
    #[arg(long, conflicts_with = "endpoint")]
    offline: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive verify --config /etc/consigner/consigner.yaml
  consigner archive verify --url postgres://archive_reader@db.example/consigner --db-ca ca.pem \\
    --db-password-file reader.password --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem
  consigner archive verify --config /etc/consigner/consigner.yaml --dir cluster --json
  consigner archive verify --data-dir /var/lib/consigner

Reads every row and verifies the hash chain: no row is missing, altered, duplicated or out of
order. With --endpoint or --dir it also checks the archive against the live cluster: the hash
chain must match the replicated cursor, and each validator's signatures must match its
watermarks. The reader role is sufficient.
Exit codes: 0 intact, 1 damaged (table, log index and position are listed), unreadable, or the
live cluster was replaced by another, 2 usage, 3 intact, but with recorded gaps.";

/// The result for one cluster, from either source.
#[derive(Default, Serialize)]
struct ClusterReport {
    /// The cluster's id.
    lineage: String,
    /// The number of rows verified.
    rows: u64,
    /// The log index of the last row.
    upto: u64,
    /// The chain hash at that index.
    chain: Option<String>,
    faults: Vec<String>,
    /// Recorded losses.
    gaps: Vec<String>,
    /// The ID of a newer cluster that was adopted to replace this live one and now writes to the
    /// archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<String>,
    notes: Vec<String>,
    /// The comparison with the live cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    live: Option<Comparison>,
    /// The raw verification report of the database or the segments.
    details: Value,
}

pub(super) async fn main(args: &VerifyArgs) -> CommandResult {
    let source = args.source.locate()?;

    let mut live = None;
    if !args.offline && args.access.flags_specify_cluster() {
        let client = args.access.client_for_display()?;
        live = Some(LiveCluster::capture(client).await?);
    }

    let reports = match source {
        #[cfg(feature = "postgres")]
        Source::Database(config) => verify_database(&config, args, live.as_ref()).await?,
        Source::Local(archive) => vec![verify_local(&archive, live.as_ref()).await?],
    };

    let is_intact = |report: &ClusterReport| {
        report.faults.is_empty()
            && report.replaced_by.is_none()
            && report.live.as_ref().is_none_or(Comparison::agrees)
    };
    let all_intact = reports.iter().all(is_intact);
    let complete = reports.iter().all(|report| report.gaps.is_empty());

    if !print_if_json(
        args.access.json,
        &json!({"ok": all_intact, "complete": all_intact && complete, "lineages": reports}),
    ) {
        reports.iter().for_each(print_report);
    }

    Ok(match (all_intact, complete) {
        (false, _) => Exit::Failed,
        (true, false) => Exit::Partly,
        (true, true) => Exit::Done,
    })
}

/// The faults as text, with a last item that counts the `omitted` that were left out.
fn describe_faults(faults: &[impl ToString], omitted: u64) -> Vec<String> {
    faults
        .iter()
        .map(ToString::to_string)
        .chain((omitted > 0).then(|| format!("and {omitted} more")))
        .collect()
}

fn print_report(result: &ClusterReport) {
    let ClusterReport {
        lineage,
        rows,
        upto,
        ..
    } = result;
    let print_items = |label: &str, items: &[String]| {
        items
            .iter()
            .for_each(|item| print_escaped(&format!("{label}: {item}")))
    };

    print_items("BROKEN", &result.faults);
    print_items("GAP", &result.gaps);
    if let Some(newer) = &result.replaced_by {
        print_escaped(&format!(
            "REPLACED: cluster {lineage} is still running, although cluster {newer} was adopted \
             as its successor and writes to this archive. Stop one of the two clusters \
             immediately, or their validators will be slashed"
        ));
    }
    print_items("note", &result.notes);

    if let Some(live) = &result.live {
        print_items("MISSING", &live.missing);
        print_items("INVENTED", &live.invented);
        print_items("note", &live.notes);
    }

    let comparison_suffix = match &result.live {
        Some(live) if live.agrees() && live.notes.is_empty() => {
            let mark = live.mark.map_or_else(String::new, |mark| {
                format!(", its archive cursor is at log index {mark}")
            });
            format!(
                "; the live cluster agrees ({} validators{mark})",
                live.validators
            )
        }
        Some(_) => String::new(),
        None => "; not compared with a live cluster".to_owned(),
    };

    let headline = if result.faults.is_empty() {
        "the hash chain is intact"
    } else {
        "the archive is DAMAGED"
    };
    print_escaped(&format!(
        "{headline}: cluster {lineage}, {rows} rows up to log index {upto}{comparison_suffix}"
    ));
}

#[cfg(feature = "postgres")]
async fn verify_database(
    config: &consigner_postgres::archive::ArchiveDb,
    args: &VerifyArgs,
    live: Option<&LiveCluster>,
) -> Result<Vec<ClusterReport>> {
    use super::database::Database;
    let Database {
        mut archive,
        clusters,
    } = Database::open(config, args.source.lineage).await?;

    let mut results = Vec::new();
    // A live cluster that does not report its id is assumed to be the newest.
    let live_id = live.and_then(|live| live.cluster_id.as_ref());
    let live_position = clusters
        .iter()
        .position(|cluster| Some(&cluster.cluster_id.to_string()) == live_id);

    for (position, cluster) in clusters.iter().enumerate() {
        let is_newest = position + 1 == clusters.len();
        let is_live = match live_position {
            Some(live_position) => live_position == position,
            None => is_newest,
        };
        let live = live.filter(|_| is_live);
        let mark = live.and_then(|live| live.mark);

        let report = consigner_postgres::archive::verify(
            &mut archive,
            cluster,
            mark,
            verify_progress("rows", 1),
        )
        .await?;

        let gaps = report.gaps.iter().map(|gap| {
            format!(
                "the rows for log indexes {} to {} are lost ({}). In their place, the archive \
                 records the highest slots and epochs of {} validators",
                gap.after.saturating_add(1),
                gap.upto,
                gap.reason,
                gap.baseline
            )
        });

        let mut result = ClusterReport {
            lineage: report.lineage.to_string(),
            rows: report.rows,
            upto: report.head.map_or(0, |head| head.index),
            chain: report.head.map(|head| head.chain.to_string()),
            faults: describe_faults(&report.faults, report.more_faults),
            gaps: gaps.collect(),
            details: serde_json::to_value(&report)?,
            ..ClusterReport::default()
        };

        if let Some(live) = live {
            // A restored cluster also knows what its predecessors signed.
            let include_all_clusters = args.source.lineage.is_none() && is_newest;
            let scopes = if include_all_clusters {
                vec![None]
            } else {
                clusters[..=position].iter().map(Some).collect()
            };

            let mut maxima = Maxima::default();
            for only_cluster in scopes {
                for history in archive.maxima(only_cluster).await? {
                    maxima.add_history(&history);
                }
            }
            result.live = Some(live.compare(maxima, result.upto, true).await?);
        }

        if live_position == Some(position) {
            let successor = archive
                .successor(cluster, consigner_node::archive::SUCCESSOR_SILENT)
                .await?;
            result.replaced_by = successor.map(|successor| successor.to_string());
        }

        results.push(result);
    }

    Ok(results)
}

async fn verify_local(archive: &LocalArchive, live: Option<&LiveCluster>) -> Result<ClusterReport> {
    let mut report = if archive.dir.is_dir() {
        Some(verify_segments(
            &archive.dir,
            &archive.cluster_id,
            &mut verify_progress("KiB", 1024),
        )?)
    } else {
        None
    };

    let mut maxima = Maxima::default();
    let summary = read_rows(archive, |row| {
        maxima.add_change(&row.change);
        Ok(())
    })?;
    if let Some(report) = &mut report {
        report.holes.remove_all(&summary.in_store);
    }

    let mut result = ClusterReport {
        lineage: archive.cluster_id.to_string(),
        rows: summary.rows,
        upto: summary.last,
        notes: vec![summary.tail_note()],
        details: serde_json::to_value(&report)?,
        ..ClusterReport::default()
    };

    let mut read_faults = summary.faults;
    if let Some(report) = &report {
        result.chain = Some(report.mark.chain.to_string());
        result.faults = describe_faults(&report.damaged, report.more_faults);
        result
            .faults
            .extend(report.holes.as_slice().iter().map(describe_missing_rows));

        // Reading the rows finds some of the faults that segment verification already reported;
        // drop those duplicates.
        read_faults.retain(|fault| {
            !result.faults.contains(fault)
                && !report.damaged.iter().any(|file| fault.contains(&file.name))
        });

        if report.removed_upto > 0 {
            let floor = report.removed_upto;
            result.notes.push(format!(
                "rows up to log index {floor} were removed on purpose (by retention, or after \
                 they were archived)"
            ));
        }
    }
    result.faults.extend(read_faults);

    if let Some(live) = live {
        let starts_at_first_row = report.is_none_or(|report| report.base.is_none());
        result.live = Some(
            live.compare(maxima, summary.last, starts_at_first_row)
                .await?,
        );
    }

    Ok(result)
}
