//! `consigner cluster resume`: lets a restored or paused cluster sign again, or corrects a floor.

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
    #[arg(
        long,
        value_name = "EPOCH",
        required_unless_present = "justified_epoch"
    )]
    at_epoch: Option<ResumeAt>,
    /// Highest epoch that any of your beacon nodes has justified; lets validators attest while the
    /// chain is stalled
    #[arg(long, value_name = "EPOCH")]
    justified_epoch: Option<u64>,
    /// Trust the clock, even if most validators have records slightly ahead of it
    #[arg(long)]
    allow_future: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster resume --dir cluster --at-epoch now
  consigner cluster resume --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --at-epoch now
  consigner cluster resume --dir cluster --justified-epoch 412000

After a restore, stop the old cluster permanently and revoke its access to KMS or Vault, or lock
its key file away: two clusters with the same keys get them slashed. The command is refused while
a node of the old cluster answers, and while the clock is behind the restored records. Everything
before the given epoch counts as signed, for every key.
Validators whose records lie in the future are listed; they keep those records and do not delay
the others.
If the cluster is already signing, --at-epoch lowers every floor that ends after that epoch, and
--justified-epoch sets the source epoch of every floor. Check the justified epoch on every beacon
node that you use, because a value that is too low can allow a surround vote. Records are never
lowered.";

pub(super) async fn main(args: &ResumeArgs) -> CommandResult {
    let at = args.at_epoch.map(|at| match at {
        ResumeAt::Now => Number::Text("now".to_owned()),
        ResumeAt::Epoch(epoch) => Number::Whole(epoch),
    });
    let request = Resume {
        at,
        allow_future: args.allow_future,
        justified_epoch: args.justified_epoch,
    };

    let resumed: Resumed = args
        .access
        .admin_client()?
        .post(path::RESUME, &request)
        .await?;
    if args.access.print_if_json(&resumed) {
        return Ok(Exit::Done);
    }

    let Resumed {
        epoch,
        floor,
        raised,
        wait,
        ahead,
    } = resumed;
    output::line(&format!(
        "the cluster signs from epoch {epoch} on. {raised} validators now have a floor at slot \
         {}, source epoch {}, target epoch {}",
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
