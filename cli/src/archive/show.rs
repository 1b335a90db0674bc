//! `consigner archive show`.

use super::filter::FilterArgs;
use super::local::{LocalRows, ReadSummary, Tail};
use super::row::{HEAD, ShownRow};
use super::source::{LocalArchive, Source, SourceArgs};
use crate::exit::CommandResult;
use crate::records::{keep_newest, print_json};
use crate::{Exit, output};
use clap::Args;
use consigner_base::error::Result;
use consigner_postgres::archive::project::Projection;
use consigner_rules::Change;
use std::collections::VecDeque;

/// How many log entries are read first. Each further part is twice as long, and lies before the last.
const FIRST_PART: u64 = 1_000;

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Print JSON for scripts: one row per line
    #[arg(long)]
    json: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive show --config /etc/consigner/consigner.yaml --pubkey 0x93247f.. --epoch 211704
  consigner archive show --url postgres://archive_reader@db.example/consigner --db-ca ca.pem \\
    --db-password-file reader.password --kind refusal --since 7d --json
  consigner archive show --data-dir /var/lib/consigner --client vc-1 --last 20

The newest row is printed last. NODE is the node that received the request. Altered rows cause an
error; `verify` lists them.
While the node is running, --data-dir reads only its segments: the newest rows stay in the node's
store until there are enough of them, so a young cluster shows none.
Exit codes: 0 done (even if nothing matches), 1 failed, 2 usage, 3 some rows could not be read
(they are named).";

pub(super) async fn main(args: &ShowArgs) -> CommandResult {
    let (rows, summary) = match args.source.locate()? {
        #[cfg(feature = "postgres")]
        Source::Database(config) => {
            let mut rows = VecDeque::new();
            let mut keep_row = |row| keep_newest(&mut rows, row, args.filter.last.into());
            let mut database =
                super::database::Database::open(&config, args.source.lineage).await?;
            for cluster in &database.clusters {
                let matching = database
                    .archive
                    .show(cluster, &args.filter.to_row_filter(Some(&cluster.network)))
                    .await;
                matching?
                    .iter()
                    .for_each(|row| keep_row(ShownRow::new(&cluster.cluster_id.to_string(), row)));
            }
            (rows, ReadSummary::default())
        }
        Source::Local(archive) => newest_rows(&archive, &args.filter)?,
    };

    if args.json {
        rows.iter()
            .for_each(|row| print_json(serde_json::to_string(row)));
    } else if rows.is_empty() {
        output::stderr_line("no rows match");
    } else {
        output::line(&output::table(
            &HEAD,
            &rows.iter().map(ShownRow::cells).collect::<Vec<_>>(),
        ));
    }

    summary
        .faults
        .iter()
        .for_each(|fault| output::stderr_line(fault));
    if summary.tail == Tail::Running {
        output::stderr_line(&summary.tail_note());
    }

    Ok(if summary.faults.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

/// Reads the archive in parts from its end, until enough rows match.
fn newest_rows(
    archive: &LocalArchive,
    args: &FilterArgs,
) -> Result<(VecDeque<ShownRow>, ReadSummary)> {
    let local = LocalRows::open(archive)?;
    let mut filter = args.to_row_filter(archive.network.as_deref());
    // The filter depends on the network, which one of the first entries names.
    local.read((0, FIRST_PART), |row| {
        if let Change::ClusterInitialised(identity) = &row.change {
            filter = args.to_row_filter(Some(&identity.network));
        }
        Ok(())
    })?;

    let cluster_id = archive.cluster_id.to_string();
    let wanted = usize::from(args.last);
    let mut rows = VecDeque::new();
    let mut summary = ReadSummary::default();
    let mut length = FIRST_PART;
    let mut span = (local.segments_end()?.saturating_sub(length), u64::MAX);
    while rows.len() < wanted && span.1 > 0 {
        let mut older = VecDeque::new();
        let part = local.read(span, |row| {
            if filter.selects(&row, &Projection::of(&row.change)) {
                keep_newest(
                    &mut older,
                    ShownRow::new(&cluster_id, &row),
                    wanted - rows.len(),
                );
            }
            Ok(())
        })?;
        older.append(&mut rows);
        rows = older;

        summary.tail = part.tail;
        summary.last = summary.last.max(part.last);
        for fault in part.faults {
            if !summary.faults.contains(&fault) {
                summary.faults.push(fault);
            }
        }
        length = length.saturating_mul(2);
        span = (span.0.saturating_sub(length), span.0);
    }
    Ok((rows, summary))
}
