//! `consigner cluster resume`: lets a restored or paused cluster sign again, corrects a floor, or
//! changes the holds.

use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, Beacons, JustifiedArgs};
use crate::exit::{CommandResult, Exit};
use crate::records::print_escaped;
use crate::{doubts, output};
use clap::Args;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_client::ClusterClient;
use consigner_client::job::failed;
use consigner_client::together::resume::{Order, Outcome, change_holds, is_awaited, resume};
use consigner_client::together::{self, Checked, View};
use consigner_rules::threshold::view::KeyView;
use consigner_rules::timeline::operator::Justified;
use consigner_status::{HoldsStatus, ResumeAt};
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::{ClusterStatus, Number, Resumed};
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
    /// Start the held keys without a beacon node's evidence; confirms that no other signer has them.
    /// Blocked keys stay blocked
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
    let client = args.access.admin_client()?;
    let beacons = args.beacon.connect(&client).await?;
    let was_paused = beacons.are_named() && is_awaited(&client).await?.value;
    let order = order(args, &beacons, was_paused)
        .await
        .context("nothing was changed")?;

    let names_no_epoch = order.at.is_none() && order.justified.given.is_none() && !was_paused;
    if names_no_epoch {
        // With a beacon node, the holders of threshold keys still catch up with the log.
        let has_floor_work = order.justified.stalled_at.is_some()
            || (order.has_asked_chain && client.has_threshold_keys());
        if is_about_holds(&client, &order).await? {
            let resumed = change_holds(&client, args.no_other_signer).await?;
            if !has_floor_work {
                if !args.access.print_if_json(&resumed) {
                    print_holds(&resumed.holds);
                }
                return Ok(exit_for(&resumed.holds));
            }
        } else if !has_floor_work {
            return report_no_stall(args, &client).await;
        }
    }

    let Checked {
        value: outcome,
        mut doubts,
    } = resume(&client, &order).await?;
    if client.has_threshold_keys() && doubts.is_empty() {
        doubts.extend(check_holders(&client).await.err());
    }
    let exit = doubts::conclude(Exit::Done, &doubts);

    let resumed = match outcome {
        Outcome::Resumed(resumed) => resumed,
        Outcome::Lowered(limit) => {
            let mut answer = json!(limit);
            answer["is_upper_bound"] = true.into();
            if !args.access.print_if_json(&answer) {
                output::line(&format!(
                    "the cluster signs from epoch {} on at the latest. The holders have no floor that lasts \
                     as long, so keys may sign before that",
                    limit.epoch
                ));
            }
            return Ok(exit);
        }
        Outcome::NotStalled => {
            if !args.access.print_if_json(&json!({"raised": 0})) {
                output::line(&format!("the log's floors are unchanged: {NOT_STALLED}"));
            }
            return Ok(exit);
        }
    };
    let exit = if exit == Exit::Done {
        exit_for(&resumed.holds)
    } else {
        exit
    };
    if args.access.print_if_json(&resumed) {
        return Ok(exit);
    }

    let Resumed {
        epoch,
        floor,
        raised,
        wait,
        ahead,
        holds,
    } = resumed;
    // The holders have confirmed the floor. The count and the warnings are one node's word.
    let (count, source) = if client.has_threshold_keys() {
        ("Its".to_owned(), "one node says that ")
    } else {
        (raised.to_string(), "")
    };
    let caveat = if holds.held() > 0 {
        " at the earliest"
    } else {
        ""
    };
    output::line(&format!(
        "the cluster signs from epoch {epoch} on{caveat}. {count} validators now have a floor at slot \
         {}, source epoch {}, target epoch {}",
        floor.slot, floor.source_epoch, floor.target_epoch
    ));

    if let Some(wait) = wait {
        output::line(&format!("epoch {epoch} is {wait}"));
    }
    for validator in ahead {
        print_escaped(&format!("warning: {source}{validator}"));
    }
    if holds.held() > 0 {
        print_holds(&holds);
    }
    if holds.blocked > 0 && order.justified.stalled_at.is_some() {
        output::line(UNBLOCK_LATER);
    }

    Ok(exit)
}

const fn exit_for(holds: &HoldsStatus) -> Exit {
    if holds.blocked > 0 {
        Exit::Partly
    } else {
        Exit::Done
    }
}

fn print_holds(holds: &HoldsStatus) {
    if holds.held() == 0 {
        output::line("no key is held");
    }
    for group in &holds.groups {
        print_escaped(&format!(
            "{} keys are {}. {}",
            group.keys, group.why, group.cure
        ));
    }
}

async fn report_no_stall(args: &ResumeArgs, client: &ClusterClient) -> CommandResult {
    if !signs(client).await? {
        return Err(failed(
            "nothing was changed: the cluster does not sign, and may pause once it has a quorum. See \
             `consigner cluster status`, and then repeat this command",
        ));
    }
    if !args.access.print_if_json(&json!({"raised": 0})) {
        output::line(&format!("nothing was changed: {NOT_STALLED}"));
    }
    Ok(Exit::Done)
}

/// Whether an order without an epoch is meant for the held keys.
///
/// On a stalled chain, the same command corrects floors. While one is in force, the operator may have
/// come for that alone, and has then said nothing about another signer.
async fn is_about_holds(client: &ClusterClient, order: &Order) -> CommandResult<bool> {
    let is_stalled = order.justified.stalled_at.is_some();
    if !order.has_asked_chain || order.no_other_signer {
        // The correction carries the override, so that a refused one changes nothing.
        return Ok(!is_stalled);
    }

    let has_only_blocks = |status: &ClusterStatus| {
        let health = ClusterHealth::of(status);
        let has_blocks = health.holds.is_some_and(|holds| holds.blocked > 0);
        has_blocks && !(is_stalled && health.floor.is_some())
    };
    Ok(together::fact(client, has_only_blocks).await?.value)
}

async fn order(args: &ResumeArgs, beacons: &Beacons, is_paused: bool) -> Result<Order, Error> {
    // The epoch becomes the source of every floor. Only a stall, or a new floor, needs one: otherwise it
    // could raise a floor that already lets votes pass.
    let stalled_at = beacons.stalled_at().await?;
    let in_pause = if is_paused {
        beacons.justified().await?
    } else {
        None
    };

    let at = args.at_epoch.map(|at| match at {
        ResumeAt::Now => Number::Text("now".to_owned()),
        ResumeAt::Epoch(epoch) => Number::Whole(epoch),
    });
    Ok(Order {
        at,
        justified: Justified {
            given: args.justified.justified_epoch,
            stalled_at,
            in_pause,
        },
        allow_future: args.allow_future,
        allow_lower_source: args.justified.allow_lower_source,
        no_other_signer: args.no_other_signer,
        has_asked_chain: beacons.are_named(),
    })
}

async fn signs(client: &ClusterClient) -> CommandResult<bool> {
    let is_ready = |status: &ClusterStatus| ClusterHealth::of(status).ready_count() > 0;
    Ok(together::fact(client, is_ready)
        .await?
        .certain()
        .unwrap_or(false))
}

/// Looks at what the holders' corrections have achieved.
async fn check_holders(client: &ClusterClient) -> Result<(), String> {
    let view = View::take(client, &[]).await.map_err(|it| one_line(&it))?;
    view.require_holders(view.hosts().len())
        .map_err(|it| one_line(&it))?;
    if view.keys().values().any(KeyView::needs_repair) {
        output::stderr_line("a holder without shares signs only after `consigner keys repair`");
    }

    let stuck = view.select(KeyView::has_stuck_floor);
    if let Some(key) = stuck.first() {
        return Err(format!(
            "holders still refuse the attestations of {} keys, such as {key}. If the chain has \
             stalled, add --beacon-url. If clocks were ahead during an import, upgrade all \
             nodes, and repeat the command",
            stuck.len()
        ));
    }
    output::stderr_line("all holders have corrected their floors");
    Ok(())
}
