//! `consigner cluster resume`: lets a restored or paused cluster sign again, or corrects a floor.

use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, Chain, JustifiedArgs};
use crate::confirm::confirm_at_terminal;
use crate::exit::{CommandResult, Exit, failed};
use crate::holders::{UNMARKED, reported_by_nodes};
use crate::output;
use clap::Args;
use consigner_api::wire::{Number, Resume, Resumed, path};
use consigner_base::error::Context as _;
use consigner_client::holders::Holders;
use consigner_client::{CallError, ClusterClient, admin, keys};
use consigner_raft::restore::ResumeAt;
use consigner_rules::threshold::census::is_floor_stuck;
use http::StatusCode;
use serde_json::json;

/// How many keys that sign elsewhere are named.
const NAMED_MAX: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// First epoch to sign for; `now` is the current epoch plus two
    #[arg(
        long,
        value_name = "EPOCH",
        required_unless_present_any = ["justified_epoch", "beacon_url"]
    )]
    at_epoch: Option<ResumeAt>,
    #[command(flatten)]
    beacon: BeaconArgs,
    #[command(flatten)]
    justified: JustifiedArgs,
    /// Trust the clock, even if most validators have records slightly ahead of it
    #[arg(long)]
    allow_future: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster resume --dir cluster --at-epoch now --beacon-url http://localhost:5052
  consigner cluster resume --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --at-epoch now
  consigner cluster resume --dir cluster --justified-epoch 412000

After a restore, stop the old cluster permanently and revoke its access to KMS or Vault, or lock
its key file away: two clusters with the same keys get them slashed. The command is refused while
a node of the old cluster answers, and while the clock is behind the restored records. Everything
before the given epoch counts as signed, for every key.
Validators whose records lie in the future are listed; they keep those records and do not delay
the others.
In a running cluster, --at-epoch lowers every floor that ends after that epoch, and the justified
epoch becomes the source epoch of every floor. Name every beacon node that you use in --beacon-url,
because an epoch that is too low can allow a surround vote. Records are never lowered.";

pub(super) async fn main(args: &ResumeArgs) -> CommandResult {
    let at = args.at_epoch.map(|at| match at {
        ResumeAt::Now => Number::Text("now".to_owned()),
        ResumeAt::Epoch(epoch) => Number::Whole(epoch),
    });
    let mut request = Resume {
        at,
        allow_future: args.allow_future,
        justified_epoch: args.justified.justified_epoch,
        allow_lower_source: args.justified.allow_lower_source,
    };

    let client = args.access.admin_client()?;
    let chain = args.beacon.connect(&client).await;
    if let Some(chain) = chain.context("nothing was changed")? {
        // The epoch becomes the source of every floor. Only a stall, or a new floor, needs one:
        // otherwise it could raise a floor that already lets votes pass.
        let is_paused = awaits_resume(&client).await?;
        let justified = if is_paused {
            request.at.get_or_insert(Number::Text("now".to_owned()));
            chain.justified().await.map(Some)
        } else {
            chain.stalled_at().await
        };
        let justified = justified.context("nothing was changed")?;
        request.justified_epoch = request.justified_epoch.max(justified);

        if request.at.is_some() || request.justified_epoch.is_some() {
            check_live_keys(&chain, &client, is_paused).await?;
        }
    }

    if request.at.is_none() && request.justified_epoch.is_none() {
        if !args.access.print_if_json(&json!({"raised": 0})) {
            output::line(
                "nothing was changed: the chain has not stalled, so no floor needs a lower source",
            );
        }
        return Ok(Exit::Done);
    }

    let holders = client.holders().context("nothing was changed")?;
    let misses_holders = holders.is_none()
        && reported_by_nodes(&client)
            .await
            .context("nothing was changed")?
            .is_some();
    let resumed = client.post::<Resumed>(path::RESUME, &request).await;
    // The holders have floors of their own, also when a running cluster has none to correct.
    if let Some(holders) = &holders
        && let Err(CallError::Status {
            status: StatusCode::CONFLICT,
            message,
            ..
        }) = &resumed
        && !awaits_resume(&client).await?
    {
        if !args.access.print_if_json(&json!({"raised": 0})) {
            output::line(&format!("the cluster's floors are unchanged: {message}"));
        }
        return Ok(correct_holders(holders, request.justified_epoch).await);
    }

    if misses_holders {
        output::stderr_line(&format!("the holders keep their floors: {UNMARKED}"));
    }

    let resumed = resumed?;
    let exit = match &holders {
        Some(holders) => correct_holders(holders, request.justified_epoch).await,
        None if misses_holders => Exit::Partly,
        None => Exit::Done,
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

    Ok(exit)
}

async fn correct_holders(holders: &Holders<'_>, justified: Option<u64>) -> Exit {
    let answers = holders.correct_floors(justified).await;
    if answers.received().any(|it| it.counts.open == 0) {
        output::stderr_line("a holder without shares signs only after `consigner keys repair`");
    }

    let failures = answers.failures(None);
    if failures.is_empty() {
        let census = holders.census(&[], &[]).await;
        let stuck = census.select(|key| {
            let mut with_share = key
                .reports
                .iter()
                .flatten()
                .filter(|it| it.record.share.is_some());
            with_share.any(|report| is_floor_stuck(report, &key.reports))
        });
        if let Some(key) = stuck.first() {
            output::stderr_line(&format!(
                "holders still refuse the attestations of {} keys, such as {key}. If the chain has \
                 stalled, add --beacon-url. If clocks were ahead during an import, upgrade all \
                 nodes, and repeat the command",
                stuck.len()
            ));
            return Exit::Partly;
        }

        output::stderr_line("all holders have corrected their floors");
        return Exit::Done;
    }

    for failure in failures {
        output::stderr_line(&format!(
            "a holder keeps its floors until the command is repeated: {failure}"
        ));
    }
    Exit::Partly
}

async fn awaits_resume(client: &ClusterClient) -> Result<bool, CallError> {
    let status = admin::status(client).await?;
    let mut times = status.reports().flat_map(|node| &node.description.time);
    Ok(times.any(|time| time.awaits_resume))
}

/// A running cluster makes its own keys live, even while a floor refuses their votes. So only for a
/// paused one does a live key prove another signer.
async fn check_live_keys(
    chain: &Chain,
    client: &ClusterClient,
    is_paused: bool,
) -> CommandResult<()> {
    let held = Vec::from_iter(keys::list(client).await?.iter().map(|entry| entry.pubkey));
    let live = match chain.live_keys(&held).await {
        Err(error) if !is_paused => {
            output::stderr_line(&format!(
                "warning: the command goes on without knowing which keys are live: {error}"
            ));
            return Ok(());
        }
        live => live.context("nothing was changed")?,
    };
    let elsewhere = chain.signing_elsewhere(live, []).await?;
    if elsewhere.is_empty() {
        return Ok(());
    }

    if !is_paused {
        for key in elsewhere.keys().take(NAMED_MAX) {
            output::stderr_line(&format!("  {key}"));
        }
        let statement = format!(
            "{} of {} keys were live without a vote from here. The cluster's own aggregates and sync \
             committee messages do that. But if you have started another signer meanwhile, as during an \
             outage, stop it before these keys attest here.",
            elsewhere.len(),
            held.len()
        );
        return confirm_at_terminal(false, &statement);
    }

    for (key, reason) in elsewhere.iter().take(NAMED_MAX) {
        output::stderr_line(&format!("{key}: {reason}"));
    }
    Err(failed(format!(
        "nothing was changed: {} of the cluster's keys were live without a record. If the \
         cluster that this one replaces ran until lately, wait two epochs. Otherwise they sign \
         elsewhere: delete those that are to stay there (`consigner keys delete`)",
        elsewhere.len()
    )))
}
