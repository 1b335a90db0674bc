//! `consigner cluster resume`: a restored cluster signs again, above a floor.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_api::wire::{Number, Resume, Resumed, path};
use consigner_raft::restore::ResumeAt;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// First epoch to sign for; `now` is the current epoch plus two
    #[arg(long, value_name = "EPOCH")]
    at_epoch: ResumeAt,
    /// Trust the clock, although most validators have records slightly ahead of it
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

pub(super) async fn main(args: &ResumeArgs) -> CommandResult {
    let at = match args.at_epoch {
        ResumeAt::Now => Number::Text("now".to_owned()),
        ResumeAt::Epoch(epoch) => Number::Whole(epoch),
    };
    let request = Resume { at, allow_future: args.allow_future };
    let resumed: Resumed = args.access.admin()?.post(path::RESUME, &request).await?;
    if args.access.printed_json(&resumed) {
        return Ok(Exit::Done);
    }
    let Resumed { epoch, floor, raised, wait, ahead } = resumed;
    output::line(&format!(
        "the cluster signs from epoch {epoch} on: {raised} histories raised to slot {}, source epoch {}, target epoch {}",
        floor.slot, floor.source_epoch, floor.target_epoch
    ));
    if let Some(wait) = wait {
        output::line(&format!("epoch {epoch} is {wait}"));
    }
    for validator in ahead {
        output::line(&format!("warning: {validator}"));
    }
    Ok(Exit::Done)
}
