//! `consigner archive show`.

use super::filter::FilterArgs;
use super::local::{Tail, read_rows};
use super::row::{HEAD, ShownRow};
use super::source::{Source, SourceArgs};
use crate::exit::CommandResult;
use crate::records::{keep_newest, print_json};
use crate::{Exit, output};
use clap::Args;
use consigner_postgres::archive::project::Projection;
use consigner_rules::Change;
use std::collections::VecDeque;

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
    let mut rows = VecDeque::new();
    let mut keep_row = |row| keep_newest(&mut rows, row, args.filter.last.into());

    let summary = match args.source.locate()? {
        #[cfg(feature = "postgres")]
        Source::Database(config) => {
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
            super::local::ReadSummary::default()
        }
        Source::Local(archive) => {
            let cluster_id = archive.cluster_id.to_string();
            let mut filter = args.filter.to_row_filter(archive.network.as_deref());
            let read_result = read_rows(&archive, |row| {
                if let Change::ClusterInitialised(identity) = &row.change {
                    filter = args.filter.to_row_filter(Some(&identity.network));
                }
                if filter.selects(&row, &Projection::of(&row.change)) {
                    keep_row(ShownRow::new(&cluster_id, &row));
                }
                Ok(())
            });
            read_result?
        }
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
