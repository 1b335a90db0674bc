//! Sets or corrects the floors of the log and of the holders.

use super::{Checked, fact, holders_to_tell};
use crate::holders::Holders;
use crate::{CallError, ClusterClient};
use consigner_api::wire::{ClusterStatus, Number, Resume, Resumed, path};
use consigner_base::error::one_line;
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::resume::{Bounds, awaited_epoch, would_stop_votes};
use http::StatusCode;

pub const NOT_STALLED: &str = "the chain has not stalled, so no floor needs a lower source";

const SEEMS_STALLED: &str = "the holders have not taken the log's floor, because it would refuse the votes of a \
     stalled chain. Repeat the command with --beacon-url or --justified-epoch instead of --at-epoch";

pub enum Outcome {
    Resumed(Resumed),
    /// The log had no floor to correct, for this reason. The holders have floors of their own.
    OnlyHolders(String),
}

/// Whether the cluster signs nothing until it is resumed.
pub async fn is_awaited(client: &ClusterClient) -> Result<Checked<bool>, CallError> {
    let awaits = |status: &ClusterStatus| {
        let mut times = status.reports().flat_map(|it| &it.description.time);
        times.any(|time| time.awaits_resume)
    };
    fact(client, awaits).await
}

/// With threshold keys, an empty request only has the holders catch up with the log. With
/// `has_asked_chain`, a request without a justified epoch means that the chain has not stalled.
pub async fn resume(
    client: &ClusterClient,
    request: &Resume,
    has_asked_chain: bool,
) -> Result<Checked<Outcome>, CallError> {
    let Some(holders) = client.holders()? else {
        let check = holders_to_tell(client).await.map(drop);
        return match (client.post(path::RESUME, request).await, check) {
            (Err(error), Err(unmarked)) => Err(CallError::Holders {
                reason: format!(
                    "{}; the holders keep their floors: {unmarked}",
                    one_line(&error)
                ),
                is_transient: false,
            }),
            (resumed, check) => Ok(Checked::after(Outcome::Resumed(resumed?), check)),
        };
    };

    let is_paused = is_awaited(client).await?.certain().unwrap_or(false);
    let is_guess = !is_paused && !has_asked_chain && request.justified_epoch.is_none();
    let Checked {
        value: bounds,
        doubts,
    } = bounds_for_holders(client, &holders, request, is_paused, is_guess).await;
    if request.at.is_none() && request.justified_epoch.is_none() {
        let outcome = Outcome::OnlyHolders(NOT_STALLED.to_owned());
        let mut checked = Checked::after(outcome, holders.enforce_floor(bounds).await);
        checked
            .doubts
            .extend(longer_wait(client, logged_floor(client).await).await);
        return Ok(checked);
    }

    if is_paused {
        // First, because a repeated command would no longer find the cluster paused. Nothing is lowered
        // before a node has checked the request.
        let raised = Bounds {
            at_most: None,
            ..bounds
        };
        let _judged_below = holders.bound_floor(raised).await;
    }

    let mut outcome = resume_at(client, request).await?;
    if let Outcome::OnlyHolders(reason) = &outcome
        && is_awaited(client).await?.value
    {
        return Err(CallError::Status {
            url: client.last_endpoint(),
            status: StatusCode::CONFLICT,
            message: reason.clone(),
        });
    }

    let check = tell_holders(client, &holders, request, bounds).await;
    let doubt = check.err().map(|error| {
        format!(
            "a holder keeps its floors until the command is repeated: {}",
            one_line(&error)
        )
    });
    let mut doubt = doubt.or_else(|| missed_epoch(request, bounds));
    if doubt.is_none() && request.at.is_none() {
        doubt = longer_wait(client, logged_floor(client).await).await;
    }
    if let (Outcome::Resumed(resumed), Some(floor), None) =
        (&mut outcome, bounds.at_least, request.justified_epoch)
    {
        // The log keeps the source of an earlier resume, and the holders do not.
        resumed.floor.source_epoch = resumed.floor.source_epoch.max(floor.source);
    }
    Ok(Checked {
        value: outcome,
        doubts: doubts.into_iter().chain(doubt).collect(),
    })
}

/// An epoch can only lower the floors of a cluster that runs.
fn missed_epoch(request: &Resume, bounds: Bounds) -> Option<String> {
    let Some(Number::Whole(epoch)) = request.at else {
        return None;
    };
    (bounds.first_epoch() < epoch).then(|| {
        format!(
            "the cluster was not paused, and signs before epoch {epoch}. If no operator has resumed it, one \
             host may have. `consigner history watermark raise` holds keys back in a cluster that runs"
        )
    })
}

/// Says so if the holders wait beyond the log's floor. A member, or a command of 0.4.0, can shorten
/// only the log's floor.
pub async fn longer_wait(client: &ClusterClient, logged: Option<Floor>) -> Option<String> {
    let holders = client.holders().ok()??;
    let epoch = awaited_epoch(&holders.resume_floors().await, logged)?;
    Some(format!(
        "the holders sign only from epoch {epoch} on, as an earlier `cluster resume` has told them. If no \
         operator has resumed the cluster since, one host may have. --at-epoch sets the epoch for all"
    ))
}

async fn logged_floor(client: &ClusterClient) -> Option<Floor> {
    let read = |status: &ClusterStatus| {
        status
            .reports()
            .find_map(|it| it.description.time.as_ref()?.last_floor)
    };
    fact(client, read).await.ok()?.value
}

async fn resume_at(node: &ClusterClient, request: &Resume) -> Result<Outcome, CallError> {
    match node.post(path::RESUME, request).await {
        Err(CallError::Status {
            status: StatusCode::CONFLICT,
            message,
            ..
        }) => Ok(Outcome::OnlyHolders(message)),
        result => result.map(Outcome::Resumed),
    }
}

async fn bounds_for_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    request: &Resume,
    is_paused: bool,
    is_guess: bool,
) -> Checked<Bounds> {
    let epoch = request.at.as_ref().map(|at| match at {
        Number::Whole(epoch) => *epoch,
        Number::Text(_) => 0,
    });
    let logged = logged_floor(client).await;
    let reports = holders.resume_floors().await;
    let raised = Bounds::of_resume(&reports, epoch, is_paused, logged);
    let kept = raised.without_raise(&reports);
    let Some(floor) = raised.at_least.filter(|_| is_guess && raised != kept) else {
        return Checked::sure(raised);
    };

    if let Some(source) = raised.overridden_source(&reports) {
        let doubt = format!(
            "the holders no longer sign votes with source epoch {source}, because a pause may have outdated \
             it. If the chain is still stalled, repeat the command with --beacon-url or --justified-epoch"
        );
        return Checked::doubted(raised, Some(doubt));
    }
    let census = holders.census([]).await;
    if census
        .keys
        .values()
        .any(|it| would_stop_votes(&reports, it, floor))
    {
        let is_behind = kept.first_epoch() < raised.first_epoch();
        return Checked::doubted(kept, is_behind.then(|| SEEMS_STALLED.to_owned()));
    }
    Checked::sure(raised)
}

async fn tell_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    request: &Resume,
    bounds: Bounds,
) -> Result<(), CallError> {
    // An honest node checks the justified epoch before any holder lowers a floor to it.
    holders
        .confirm(async |node| resume_at(node, request).await.map(|_| true))
        .await?;
    if is_awaited(client).await?.certain()? {
        return Err(CallError::Holders {
            reason: format!(
                "the cluster still waits, against the word of {}; name another node with --endpoint",
                client.last_endpoint()
            ),
            is_transient: false,
        });
    }

    // In this order, no key is without the floor for a moment, and a new floor gets the justified epoch.
    let enforced = holders.enforce_floor(bounds).await;
    let corrected = holders.correct_floors(request.justified_epoch).await;
    enforced.and_then(|()| corrected.all().map(drop))
}
