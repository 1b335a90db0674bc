//! `consigner cluster resume`: a restored cluster signs again, above a floor.

use super::super::access::AccessArgs;
use super::super::{Exit, fail, output};
use clap::Args;
use consigner_node::client::{CallError, ClusterClient, OPERATE};
use consigner_raft::restore::{Ahead, ResumeAt, Wait};
use serde::{Deserialize, Serialize};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// First epoch that is signed for, or `now`: the current epoch and two more
    #[arg(long, value_name = "EPOCH")]
    at_epoch: ResumeAt,
    /// The clock is right, although most validators have records a little ahead of it
    #[arg(long)]
    allow_future: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster resume --dir ./consigner-dev --at-epoch now
  consigner cluster resume --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --at-epoch now

Before this, stop the old cluster for good and revoke its access to KMS or Vault, or lock its key file away: two clusters
with the same keys get them slashed. It is refused while a node of the old cluster answers, and while the clock is behind
what the restore knew. Everything up to the epoch before counts as signed, for every key, for ever. Validators whose
records lie in the future are named: they keep them, and hold up no other.";

const RESUME: &str = "/admin/v1/cluster/resume";

/// What the cluster answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Resumed {
    epoch: u64,
    floor: FloorAnswer,
    raised: u64,
    /// Earlier versions do not say it.
    #[serde(default)]
    wait: Option<Wait>,
    #[serde(default)]
    ahead: Vec<Ahead>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FloorAnswer {
    slot: u64,
    source_epoch: u64,
    target_epoch: u64,
}

pub(super) async fn main(args: &ResumeArgs) -> Exit {
    let client = match super::admin(&args.access) {
        Ok(client) => client,
        Err(exit) => return exit,
    };
    match resume(&client, args).await {
        Ok(resumed) => {
            if !args.access.printed_json(&resumed) {
                let Resumed { epoch, floor, raised, wait, ahead } = resumed;
                output::line(&format!(
                    "the cluster signs from epoch {epoch} on: {raised} histories raised to slot {}, source epoch {}, \
                     target epoch {}",
                    floor.slot, floor.source_epoch, floor.target_epoch
                ));
                if let Some(wait) = wait {
                    output::line(&format!("epoch {epoch} is {wait}"));
                }
                for validator in ahead {
                    output::line(&format!("warning: {validator}"));
                }
            }
            Exit::Done
        }
        Err(error) => fail(&error),
    }
}

async fn resume(client: &ClusterClient, args: &ResumeArgs) -> Result<Resumed, CallError> {
    let at = match args.at_epoch {
        ResumeAt::Now => serde_json::json!("now"),
        ResumeAt::Epoch(epoch) => serde_json::json!(epoch),
    };
    let mut body = serde_json::json!({ "at": at });
    if args.allow_future {
        // Only then: earlier versions refuse a field that they do not know.
        body["allow_future"] = true.into();
    }
    client.post_json(RESUME, body.to_string(), OPERATE).await?.ok()?.json()
}
