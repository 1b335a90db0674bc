//! `consigner keys exit`.

mod cluster;
mod files;
mod report;

use super::named::NamedKeys;
use crate::access::AccessArgs;
use crate::beacon::exits::{Head, PublishError, SignedExit, Standing, Validator};
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, usage};
use crate::output;
use clap::Args;
use cluster::{Cluster, ROLE};
use consigner_base::error::one_line;
use consigner_rules::{Network, PublicKey};
use report::{Outcome, Row};
use std::path::{Path, PathBuf};

/// `consigner keys exit`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ExitArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    keys: NamedKeys,
    /// A synced beacon node. It gives each validator's index and status, and publishes the exits
    #[arg(long, value_name = "URL")]
    beacon_url: String,
    /// Publish nothing, but write each signed exit to DIR/exit-INDEX.json
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "Examples:
  consigner keys exit --dir cluster --beacon-url http://localhost:5052 --pubkey 0x93247f..
  consigner keys exit --dir cluster --beacon-url http://localhost:5052 --pubkey-file leaving.txt --out exits

An exit cannot be undone. The command shows each validator's index and status, and asks before it signs. An administrator
signs with a short-lived token for the policy's role `exits`. Threshold keys must also be in keys.threshold.exits.
The command may be repeated: it skips what is done.
Exit codes: 0 every exit is published or written, 1 none is, 2 usage, 3 some are, or may be.";

pub(super) async fn main(args: &ExitArgs) -> CommandResult {
    let keys = args.keys.all().map_err(usage)?;
    let mut cluster = Cluster::read(args.access.admin_client()?).await?;
    let head = Head::read(&args.beacon_url, cluster.root, cluster.clock).await?;
    let validators = head.validators(&keys).await?;

    let out = args.out.as_deref();
    let mut rows = Vec::from_iter(keys.into_iter().map(|key| {
        let validator = validators.get(&key);
        Row {
            key,
            index: validator.map(|it| it.index),
            chain_status: validator.map(|it| it.status.clone()),
            outcome: plan(&cluster, &head, &key, validator, out),
        }
    }));
    report::print_plan(&rows, args.access.json);

    let due = rows.iter().filter(|row| row.due_index().is_some()).count();
    if due > 0 {
        confirm(args, &cluster, &head, due)?;
        if let Some(dir) = out {
            files::prepare(dir).map_err(usage)?;
        }

        cluster.borrow_role().await?;
        exit_all(args, &cluster, &head, &mut rows).await;
        cluster.return_role().await;
    }

    report::print_end(&rows, &args.access);
    Ok(report::exit_code(&rows))
}

/// Decides whether a validator's exit is to be signed.
fn plan(
    cluster: &Cluster,
    head: &Head,
    key: &PublicKey,
    validator: Option<&Validator>,
    out: Option<&Path>,
) -> Outcome {
    let Some(Validator {
        index, standing, ..
    }) = validator
    else {
        let reason = "the chain has no such validator: check the key, or wait for its deposit";
        return Outcome::Refused(reason.to_owned());
    };

    if let Some(dir) = out {
        match files::find(dir, head, key, *index) {
            Ok(Some(file)) => return Outcome::AlreadyWritten(file),
            Ok(None) => {}
            Err(error) => return Outcome::Refused(error.to_string()),
        }
    }

    match (standing, out) {
        (Standing::CannotExit(reason), _) => Outcome::Refused(reason.clone()),
        (Standing::Exiting(epoch), Some(_)) => {
            Outcome::Refused(format!("it needs no exit: its exit epoch is {epoch}"))
        }
        (Standing::Exiting(epoch), None) => {
            Outcome::AlreadyExiting(format!("its exit epoch is {epoch}"))
        }
        (Standing::InPool, None) => Outcome::AlreadyExiting(
            "the beacon node has its exit, which waits for a block".to_owned(),
        ),
        (Standing::CanExit | Standing::InPool, _) if cluster.keys.contains(key) => Outcome::Due,
        (Standing::CanExit | Standing::InPool, _) => {
            let reason = "the cluster lacks this key, or your role does: see `consigner keys list`";
            Outcome::Refused(reason.to_owned())
        }
    }
}

fn confirm(args: &ExitArgs, cluster: &Cluster, head: &Head, count: usize) -> CommandResult<()> {
    if cluster.has_role() {
        output::stderr_line(&format!(
            "to sign, this command creates a token with the role {ROLE}, and then revokes it"
        ));
    }

    let network = Network::by_root(&head.root).map_or_else(
        || format!("the chain {}", head.root),
        |it| it.name().to_owned(),
    );
    let exits = format!("the exit of {count} validator(s) on {network}");
    let question = if args.out.is_some() {
        format!("This signs {exits}. Anybody who has a file can publish it, at any time.")
    } else {
        format!("This signs and publishes {exits}. An exit cannot be undone.")
    };
    require_confirmation(args.yes, &question)
}

/// Goes on after a refusal, but not after an outage, which would only repeat itself.
async fn exit_all(args: &ExitArgs, cluster: &Cluster, head: &Head, rows: &mut [Row]) {
    for row in rows {
        let Some(index) = row.due_index() else {
            continue;
        };

        row.outcome = exit_one(cluster, head, &row.key, index, args.out.as_deref()).await;
        if !args.access.json {
            report::print_outcome(row);
        }
        if matches!(row.outcome, Outcome::Failed(_) | Outcome::Unknown(_)) {
            return;
        }
    }
}

async fn exit_one(
    cluster: &Cluster,
    head: &Head,
    key: &PublicKey,
    index: u64,
    out: Option<&Path>,
) -> Outcome {
    let message = head.exit_of(index);
    let exit = match cluster.sign(key, &head.sign_request(message)).await {
        Ok(signature) => SignedExit { message, signature },
        Err(error) if error.is_transient() => return Outcome::Failed(one_line(&error)),
        Err(error) => return Outcome::Refused(cluster::explain(&error)),
    };
    if !head.is_signed_by(&exit, key) {
        let reason = "the node returned an invalid signature: name another with --endpoint";
        return Outcome::Failed(reason.to_owned());
    }

    if let Some(dir) = out {
        return match files::write(dir, &exit) {
            Ok(file) => Outcome::Written(file),
            Err(error) => Outcome::Failed(error.to_string()),
        };
    }
    match head.publish(&exit).await {
        Ok(()) => Outcome::Published,
        Err(PublishError::Refused(error)) => {
            Outcome::Refused(format!("the exit was signed, but {error}"))
        }
        Err(PublishError::Unanswered(error)) => {
            Outcome::Unknown(format!("the exit may have been published: {error}"))
        }
    }
}
