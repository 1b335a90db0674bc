//! `consigner cluster resume`: lets a restored or paused cluster sign again, corrects a floor, or
//! changes the holds.

use super::notices::notify;
use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, JustifiedArgs};
use crate::doubts;
use crate::exit::{CommandResult, Exit};
use crate::output::{self, escaped};
use crate::progress::Busy;
use clap::Args;
use consigner_client::cross_check::resume::Outcome;
use consigner_directory::restore_record::Record;
use consigner_operator_cluster::resume::{ResumeRequest, Resumption, resume};
use consigner_status::{HoldsStatus, ResumeAt};
use consigner_wire::Resumed;
use serde_json::json;

const NOT_STALLED: &str = "the chain has not stalled, so no floor needs a lower source";

const UNBLOCK_LATER: &str = "on a stalled chain, this command unblocks keys only once `consigner cluster status` shows no floor";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// First epoch to sign for; `now` is the current epoch plus two
    #[arg(long, value_name = "EPOCH")]
    at_epoch: Option<ResumeAt>,
    #[command(flatten)]
    beacon: BeaconArgs,
    #[command(flatten)]
    justified: JustifiedArgs,
    /// Trust the clock, even if most validators have records slightly ahead of it
    #[arg(long)]
    allow_future: bool,
    /// Let the keys that doppelganger protection holds sign now, without a beacon node's check;
    /// confirms that no other signer has them. Blocked keys stay blocked
    #[arg(long)]
    no_other_signer: bool,
    /// Has no effect, because the command asks nothing
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster resume --dir cluster --at-epoch now --beacon-url http://localhost:5052
  consigner cluster resume --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --at-epoch now
  consigner cluster resume --dir cluster --justified-epoch 412000
  consigner cluster resume --dir cluster
  consigner cluster resume --dir cluster --no-other-signer

After a restore, stop the old cluster permanently and revoke its access to KMS or Vault, or lock
its key file away: two clusters with the same keys get them slashed. The command is refused while
a node of the old cluster answers, and while the clock is behind the restored records. Everything
before the given epoch counts as signed, for every key.
Validators whose records lie in the future are listed; they keep those records and do not delay
the others.
In a running cluster, --at-epoch lowers every floor that ends after that epoch, and the justified
epoch becomes the source epoch of every floor. Name every beacon node that you use in --beacon-url,
because an epoch that is too low can allow a surround vote. Records are never lowered.
With doppelganger protection, the keys of a resumed cluster are held until a beacon node has watched
an epoch. If another signer was seen, stop it, and run this command without an epoch: the blocked
keys are then watched anew. Ending a pause or correcting a floor unblocks no key.
Exit codes: 0 done, 1 refused or failed, 2 usage, 3 done in part, as when keys stay blocked.";

pub(super) async fn main(args: &ResumeArgs) -> CommandResult {
    let request = ResumeRequest {
        at: args.at_epoch,
        beacon_urls: args.beacon.beacon_url.clone(),
        justification: args.justified.justification(),
        allow_future: args.allow_future,
        no_other_signer: args.no_other_signer,
    };
    let client = args.access.admin_client()?;
    let resumption = Busy::at("resuming")
        .wait(resume(&client, &request, &notify))
        .await?;
    if let Some(dir) = args
        .access
        .init_directory()
        .filter(|_| client.has_threshold_keys())
    {
        Record::note_resume(&dir)?;
    }

    warn_of_doubts(&resumption);
    match &resumption {
        _ if !args.access.json => output::line(&describe(&resumption)),
        Resumption::Nothing
        | Resumption::Floors {
            outcome: Outcome::NotStalled,
            ..
        } => {
            output::json(&json!({"raised": 0}));
        }
        Resumption::Holds(resumed)
        | Resumption::Floors {
            outcome: Outcome::Resumed(resumed),
            ..
        } => {
            output::json(resumed);
        }
        Resumption::Floors {
            outcome: Outcome::Lowered(limit),
            ..
        } => {
            let mut answer = json!(limit);
            answer["is_upper_bound"] = true.into();
            output::json(&answer);
        }
    }
    Ok(if resumption.is_complete() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

pub(crate) fn warn_of_doubts(resumption: &Resumption) {
    if let Resumption::Floors { doubts, .. } = resumption {
        doubts::conclude(Exit::Done, doubts);
    }
}

pub(crate) fn describe(resumption: &Resumption) -> String {
    match resumption {
        Resumption::Nothing => format!("nothing was changed: {NOT_STALLED}"),
        Resumption::Holds(resumed) if resumed.holds.held() == 0 => "no key is held".to_owned(),
        Resumption::Holds(resumed) => describe_holds(&resumed.holds).join("\n"),
        Resumption::Floors {
            outcome,
            is_stalled,
            has_holders,
            ..
        } => match outcome {
            Outcome::NotStalled => format!("the log's floors are unchanged: {NOT_STALLED}"),
            Outcome::Lowered(limit) => {
                let mut lines = vec![format!(
                    "the cluster signs from epoch {} on at the latest. The holders have no floor that lasts \
                     as long, so keys may sign before that",
                    limit.epoch
                )];
                lines.extend(describe_holds(&limit.holds));
                lines.join("\n")
            }
            Outcome::Resumed(resumed) => describe_floors(resumed, *is_stalled, *has_holders),
        },
    }
}

fn describe_floors(resumed: &Resumed, is_stalled: bool, has_holders: bool) -> String {
    let Resumed {
        epoch,
        floor,
        raised,
        wait,
        ahead,
        holds,
    } = resumed;
    let (count, source) = if has_holders {
        ("Its".to_owned(), "one node says that ")
    } else {
        (raised.to_string(), "")
    };
    let caveat = if holds.held() > 0 {
        " at the earliest"
    } else {
        ""
    };

    let mut lines = vec![format!(
        "the cluster signs from epoch {epoch} on{caveat}. {count} validators now have a floor at slot \
         {}, source epoch {}, target epoch {}",
        floor.slot, floor.source_epoch, floor.target_epoch
    )];
    lines.extend(wait.iter().map(|wait| format!("epoch {epoch} is {wait}")));
    lines.extend(
        ahead
            .iter()
            .map(|validator| escaped(&format!("warning: {source}{validator}"))),
    );
    if holds.held() > 0 {
        lines.extend(describe_holds(holds));
    }
    lines.extend((holds.blocked > 0 && is_stalled).then(|| UNBLOCK_LATER.to_owned()));
    lines.join("\n")
}

fn describe_holds(holds: &HoldsStatus) -> Vec<String> {
    let groups = holds.groups.iter();
    groups
        .map(|group| {
            escaped(&format!(
                "{} keys are {}. {}",
                group.keys, group.why, group.cure
            ))
        })
        .collect()
}
