//! `consigner archive migrate`: creates tables, grants rights, and adopts restored clusters.

use super::source::DbArgs;
use crate::exit::CommandResult;
use crate::records::print_if_json;
use clap::Args;
use consigner_client::job::usage;
use consigner_rules::primitives::ClusterId;
use serde_json::json;

#[derive(Debug, Args)]
pub(super) struct MigrateArgs {
    #[command(flatten)]
    db: DbArgs,
    /// Role of the nodes: may read and insert, and nothing else
    #[arg(long, value_name = "ROLE")]
    writer: Option<String>,
    /// Role of the readers: may only read
    #[arg(long, value_name = "ROLE")]
    reader: Option<String>,
    /// Print the statements; change nothing
    #[arg(long)]
    dry_run: bool,
    /// Allow a restored cluster (its cluster.id) to write here too, as the successor of the
    /// existing ones
    #[arg(long, value_name = "CLUSTER_ID", conflicts_with = "dry_run")]
    adopt: Option<ClusterId>,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive migrate --url postgres://archive_owner@db.example/consigner --db-ca ca.pem \\
    --db-password-file owner.password --writer archive_writer --reader archive_reader --dry-run
  consigner archive migrate --url postgres://archive_owner@db.example/consigner --db-ca ca.pem \\
    --db-password-file owner.password --writer archive_writer --reader archive_reader
  consigner archive migrate --url .. --adopt 00112233445566778899aabbccddeeff

Connect as the owner of the database, not as the nodes' role. The roles must exist:
docs/runbooks/postgres.md has the SQL.
A migration is atomic and cannot be reversed; running it again changes nothing. Stop the old
cluster permanently before you adopt a new one: two clusters that sign with the same keys get
them slashed.
Exit codes: 0 done, 1 failed, 2 usage.";

#[cfg(not(feature = "postgres"))]
pub(super) async fn main(args: &MigrateArgs) -> CommandResult {
    let MigrateArgs {
        db,
        writer: _,
        reader: _,
        dry_run: _,
        adopt: _,
        json,
    } = args;
    print_if_json(
        *json,
        &json!({"error": super::source::NOT_COMPILED, "url": db.url}),
    );
    Err(usage(super::source::NOT_COMPILED))
}

#[cfg(feature = "postgres")]
pub(super) async fn main(args: &MigrateArgs) -> CommandResult {
    use crate::{Exit, output};
    use consigner_postgres::archive::{ArchiveError, ErrorKind, Roles, migrate};

    let database = args.db.database()?.ok_or_else(|| {
        usage("no database specified: use --url, or --config with a node's configuration file")
    })?;
    let mut archive = database.connect().await?;

    if let Some(cluster) = &args.adopt {
        // Two clusters that sign with the same keys get the validators slashed, so warn about the
        // other cluster that last wrote to this archive.
        match archive.other_writer(cluster, None).await {
            Ok(Some(other)) => {
                output::stderr_line(&consigner_node::archive::describe_other_writer(&other))
            }
            Ok(None)
            | Err(ArchiveError {
                kind: ErrorKind::Schema,
                ..
            }) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let roles = Roles {
        writer: args.writer.clone(),
        reader: args.reader.clone(),
    };
    let plan = if args.dry_run {
        migrate::plan(&mut archive, &roles).await?
    } else {
        migrate::apply(&mut archive, &roles).await?
    };

    if let Some(cluster) = &args.adopt {
        migrate::adopt(&mut archive, cluster).await?;
    }

    let steps = plan
        .steps
        .iter()
        .map(|step| json!({"version": step.version, "name": step.name, "sql": step.sql}));
    let report = json!({
        "dry_run": args.dry_run,
        "found": plan.found,
        "needed": plan.needed,
        "steps": steps.collect::<Vec<_>>(),
        "grants": plan.grants,
        "adopted": args.adopt.map(|cluster| cluster.to_string()),
    });
    if print_if_json(args.json, &report) {
        return Ok(Exit::Done);
    }

    if args.dry_run {
        output::line(&format!(
            "-- found schema version {}, needed {}; nothing was changed",
            plan.found, plan.needed
        ));
        for step in &plan.steps {
            output::line(&format!(
                "-- {}: {}\n{}",
                step.version,
                step.name,
                step.sql.trim_end()
            ));
        }
        for grant in &plan.grants {
            output::line(&format!("{};", grant.trim_end().trim_end_matches(';')));
        }
        return Ok(Exit::Done);
    }

    let steps: Vec<String> = plan
        .steps
        .iter()
        .map(|step| format!("{} ({})", step.version, step.name))
        .collect();
    let summary = if steps.is_empty() {
        "nothing was missing".to_owned()
    } else {
        format!("applied {}", steps.join(", "))
    };
    output::line(&format!(
        "the archive has schema version {}: {summary}",
        plan.needed
    ));

    for (role, may_write) in &plan.roles {
        output::line(&format!(
            "role {role}: {}",
            if *may_write {
                "may read and insert"
            } else {
                "may read"
            }
        ));
    }
    if let Some(cluster) = args.adopt {
        output::line(&format!("cluster {cluster} may write here"));
    }

    Ok(Exit::Done)
}
