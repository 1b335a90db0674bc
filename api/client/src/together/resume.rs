//! Sets or corrects the floors of the log and of the holders.

use super::{Checked, fact, holders_to_tell};
use crate::holders::Holders;
use crate::{CallError, ClusterClient};
use consigner_api::wire::{ClusterStatus, Number, Resume, Resumed, path};
use consigner_base::error::one_line;
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::protection::{
    continued_floor, earlier_resume_floor, resume_floor, would_stop_votes,
};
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

/// With threshold keys, an empty request only has the holders catch up with the log.
pub async fn resume(
    client: &ClusterClient,
    request: &Resume,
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
    let Checked {
        value: floor,
        doubts,
    } = floor_for_holders(client, &holders, request, is_paused).await;
    if let Some(floor) = floor.filter(|_| is_paused) {
        // First, because a repeated command would no longer find the cluster paused.
        let _judged_below = holders.raise_floors(floor).await;
    }

    if request.at.is_none() && request.justified_epoch.is_none() {
        let raised = match floor {
            Some(floor) => holders.raise_floors(floor).await,
            None => Ok(()),
        };
        return Ok(Checked::after(
            Outcome::OnlyHolders(NOT_STALLED.to_owned()),
            raised,
        ));
    }

    let outcome = resume_at(client, request).await?;
    if let Outcome::OnlyHolders(reason) = &outcome
        && is_awaited(client).await?.value
    {
        return Err(CallError::Status {
            url: client.last_endpoint(),
            status: StatusCode::CONFLICT,
            message: reason.clone(),
        });
    }

    let check = tell_holders(client, &holders, request, floor).await;
    let doubt = check.err().map(|error| {
        format!(
            "a holder keeps its floors until the command is repeated: {}",
            one_line(&error)
        )
    });
    let doubt = doubt.or_else(|| missed_epoch(request, floor));
    Ok(Checked {
        value: outcome,
        doubts: doubts.into_iter().chain(doubt).collect(),
    })
}

/// An epoch can only lower the floors of a cluster that runs.
fn missed_epoch(request: &Resume, floor: Option<Floor>) -> Option<String> {
    let Some(Number::Whole(epoch)) = request.at else {
        return None;
    };
    (floor.map_or(0, |it| it.target.saturating_add(1)) < epoch).then(|| {
        format!(
            "the cluster was not paused, and signs before epoch {epoch}. If no operator has resumed it, one \
             host may have. `consigner history watermark raise` holds keys back in a cluster that runs"
        )
    })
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

/// Only the end of a pause brings a new floor.
async fn floor_for_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    request: &Resume,
    is_paused: bool,
) -> Checked<Option<Floor>> {
    let census = holders.census([]).await;
    let clocks = Vec::from_iter(census.holders.received().map(|it| it.holder));
    let requested = match request.at {
        Some(Number::Whole(epoch)) => resume_floor(&clocks, epoch),
        Some(Number::Text(_)) => resume_floor(&clocks, 0),
        None => None,
    };

    let with_source = |floor: Floor| Floor {
        source: request
            .justified_epoch
            .unwrap_or(floor.source)
            .min(floor.target),
        ..floor
    };
    if is_paused {
        return Checked::sure(requested.map(with_source));
    }

    let earlier = census
        .keys
        .values()
        .filter_map(|it| earlier_resume_floor(it));
    let earlier = earlier.max_by_key(|it| it.target);
    let read = |status: &ClusterStatus| {
        status
            .reports()
            .find_map(|it| it.description.time.as_ref()?.last_floor)
    };
    let logged = fact(client, read).await.ok().and_then(|it| it.value);
    let continued = |logged| {
        continued_floor(requested, resume_floor(&clocks, 0)?, earlier, logged).map(with_source)
    };

    // Without an epoch, the command has either a justified one or a beacon node's word that none is needed.
    let is_guess = request.at.is_some() && request.justified_epoch.is_none();
    let stops_votes = |floor| census.keys.values().any(|it| would_stop_votes(it, floor));
    let kept = continued(None);
    let raised = continued(logged);
    if is_guess && raised != kept && raised.is_some_and(stops_votes) {
        return Checked::doubted(kept, Some(SEEMS_STALLED.to_owned()));
    }
    Checked::sure(raised)
}

async fn tell_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    request: &Resume,
    floor: Option<Floor>,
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

    let corrected = holders.correct_floors(request.justified_epoch, floor).await;
    if let Some(floor) = floor {
        holders.raise_floors(floor).await?;
    }
    corrected.all().map(drop)
}
