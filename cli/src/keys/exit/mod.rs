//! `consigner keys exit`.

mod cluster;
mod files;
mod heads;
mod report;

use super::named::ChosenKeys;
use crate::access::AccessArgs;
use crate::beacon::HOW_TO_NAME;
use crate::beacon::exits::{Exitability, Head, SignedExit, Validator};
use crate::confirm::require_confirmation;
use crate::exit::CommandResult;
use crate::output;
use clap::Args;
use cluster::Cluster;
use consigner_base::error::one_line;
use consigner_client::job::{failed, usage};
use consigner_operator_keys::interrupt;
use consigner_rules::policy::EXITS_ROLE;
use consigner_rules::{Network, PublicKey};
use heads::Heads;
use report::{Outcome, Row};
use std::cell::Cell;
use std::path::{Path, PathBuf};

/// `consigner keys exit`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ExitArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    keys: ChosenKeys,
    /// Beacon nodes (comma-separated), which give each validator's state and publish the exits
    /// [default: those that `init` or CONSIGNER_BEACON_URL names]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
    /// Publish nothing, but write each signed exit to DIR/exit-INDEX.json. This also works for
    /// validators that are not yet allowed to exit
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "Examples:
  consigner keys exit --dir cluster --beacon-url http://localhost:5052 --pubkey 0x93247f..
  consigner keys exit --dir cluster --beacon-url http://localhost:5052 --pubkey-file leaving.txt --out exits

An exit cannot be undone. The command shows each validator's status, balance, withdrawal address and pending
consolidations, and asks before it signs. An administrator signs with a short-lived token for the policy's role `exits`.
Threshold keys must also be in keys.threshold.exits.
The command may be repeated: it skips what is done.
Exit codes: 0 every exit is published or written, 1 none is, 2 usage, 3 some are, or may be, or are still only in a pool.";

pub(super) async fn main(args: &ExitArgs) -> CommandResult {
    let urls = beacon_urls(args)?;
    let client = args.access.admin_client()?;
    let mut keys = args.keys.all(&client).await?;
    let client = client.unchecked("each holder signs only the exits of its own list");
    let mut cluster = Cluster::read(client).await?;
    if let Some(tag) = &args.keys.tag {
        keys.retain(|key| cluster.keys.contains(key));
        if keys.is_empty() {
            return Err(failed(format!("all keys of the tag {tag} are deleted")));
        }
    }
    let heads = Heads::read(&urls, &cluster).await?;
    let mut validators = heads.newest.validators(&keys).await?;

    let out = args.out.as_deref();
    let mut rows: Vec<_> = keys
        .into_iter()
        .map(|key| {
            let validator = validators.remove(&key);
            Row {
                key,
                outcome: plan(&cluster, &heads, &key, validator.as_ref(), out),
                validator,
            }
        })
        .collect();
    report::print_plan(&rows, args.access.json);

    let due = rows.iter().filter(|row| row.due_index().is_some()).count();
    if due > 0 {
        confirm(args, &cluster, &heads.newest, due)?;
        if let Some(dir) = out {
            files::prepare(dir).map_err(usage)?;
        }

        let is_interrupted = Cell::new(false);
        let with_token = async {
            cluster.borrow_role().await?;
            exit_all(args, &cluster, &heads, &mut rows, &is_interrupted).await;
            cluster.return_role().await;
            CommandResult::Ok(())
        };
        interrupt::defer(with_token, || is_interrupted.set(true)).await??;
    }

    report::print_end(&rows, &args.access);
    Ok(report::exit_code(&rows))
}

fn beacon_urls(args: &ExitArgs) -> CommandResult<Vec<String>> {
    if !args.beacon_url.is_empty() {
        return Ok(args.beacon_url.clone());
    }

    let configured = args.access.beacon_urls()?;
    if configured.is_empty() {
        return Err(usage(format!(
            "an exit needs a beacon node: give --beacon-url, or {HOW_TO_NAME}"
        )));
    }
    Ok(configured)
}

/// Decides whether a validator's exit is to be signed.
fn plan(
    cluster: &Cluster,
    heads: &Heads,
    key: &PublicKey,
    validator: Option<&Validator>,
    out: Option<&Path>,
) -> Outcome {
    let Some(Validator {
        index, exitability, ..
    }) = validator
    else {
        let reason = "the chain has no such validator: check the key, or wait for its deposit";
        return Outcome::Refused(reason.to_owned());
    };

    if let Some(dir) = out {
        match files::find(dir, &heads.newest, key, *index) {
            Ok(Some(file)) => return Outcome::AlreadyWritten(file),
            Ok(None) => {}
            Err(error) => return Outcome::Refused(error.to_string()),
        }
    }

    match (exitability, out) {
        (Exitability::CannotExit(reason), _) => Outcome::Refused(reason.clone()),
        (Exitability::Exiting(epoch), Some(_)) => {
            Outcome::Refused(format!("it needs no exit: its exit epoch is {epoch}"))
        }
        (Exitability::Exiting(epoch), None) => {
            Outcome::AlreadyExiting(format!("its exit epoch is {epoch}"))
        }
        (Exitability::NotYet(reason), None) => {
            Outcome::Refused(format!("{reason}. To sign ahead, use --out"))
        }
        (Exitability::CanExit, None) if heads.is_in_every_pool(*index) => Outcome::InPool,
        (Exitability::CanExit | Exitability::NotYet(_), _) if cluster.keys.contains(key) => {
            Outcome::Due
        }
        (Exitability::CanExit | Exitability::NotYet(_), _) => {
            let reason = "the cluster lacks this key, or your role does: see `consigner keys list`";
            Outcome::Refused(reason.to_owned())
        }
    }
}

fn confirm(args: &ExitArgs, cluster: &Cluster, head: &Head, count: usize) -> CommandResult<()> {
    if cluster.has_role() {
        output::stderr_line(&format!(
            "to sign, this command creates a token with the role {EXITS_ROLE}, and then revokes it"
        ));
    }

    let network = Network::by_root(&head.root).map_or_else(
        || format!("the chain {}", head.root),
        |network| network.name().to_owned(),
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
async fn exit_all(
    args: &ExitArgs,
    cluster: &Cluster,
    heads: &Heads,
    rows: &mut [Row],
    is_interrupted: &Cell<bool>,
) {
    for row in rows.iter_mut().take_while(|_| !is_interrupted.get()) {
        let Some(index) = row.due_index() else {
            continue;
        };

        row.outcome = exit_one(cluster, heads, &row.key, index, args.out.as_deref()).await;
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
    heads: &Heads,
    key: &PublicKey,
    index: u64,
    out: Option<&Path>,
) -> Outcome {
    let head = &heads.newest;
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
    heads.publish(&exit).await
}
