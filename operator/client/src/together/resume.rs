//! Sets or corrects the floors of the log and of the holders.

use super::{Checked, fact, holders_to_tell};
use crate::holders::{Census, Holders};
use crate::{CallError, ClusterClient};
use consigner_base::error::one_line;
use consigner_rules::Epoch;
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::command::Report;
use consigner_rules::threshold::resume::{
    Bounds, awaited_epoch, awaited_floor, confirmed_time, would_stop_votes,
};
use consigner_rules::timeline::operator::Justified;
use consigner_wire::{ClusterStatus, Number, Resume, ResumeFloor, Resumed, Wait, path};
use http::StatusCode;

const SEEMS_STALLED: &str = "the holders have not taken the log's floor, because it would refuse the votes of a \
     stalled chain. Repeat the command with --beacon-url or --justified-epoch instead of --at-epoch";

pub struct Order {
    pub at: Option<Number>,
    pub justified: Justified,
    pub allow_future: bool,
    pub allow_lower_source: bool,
    pub no_other_signer: bool,
    /// With this, an order without a justified epoch means that the chain has not stalled.
    pub has_asked_chain: bool,
}

impl Order {
    /// The request for the log, which also has what a pause implies. The holders get none of that, because
    /// any member can forge a pause.
    fn for_log(&self, has_holders: bool) -> Resume {
        let names_an_epoch = matches!(self.at, Some(Number::Whole(_)));
        let now = self
            .justified
            .in_pause
            .map(|_| Number::Text("now".to_owned()));
        Resume {
            at: self.at.clone().or(now),
            allow_future: self.allow_future,
            justified_epoch: self.justified.for_log(names_an_epoch, has_holders),
            allow_lower_source: self.allow_lower_source,
            no_other_signer: self.no_other_signer,
        }
    }
}

pub enum Outcome {
    Resumed(Resumed),
    /// No floor lasts longer than this one, but the hosts do not confirm that all keys have it.
    Lowered(Resumed),
    /// The order has asked nothing of the log. The holders have caught up with it.
    NotStalled,
}

/// Whether the cluster signs nothing until it is resumed.
pub async fn is_awaited(client: &ClusterClient) -> Result<Checked<bool>, CallError> {
    let awaits = |status: &ClusterStatus| {
        let mut times = status.reports().flat_map(|it| &it.description.time);
        times.any(|time| time.awaits_resume)
    };
    fact(client, awaits).await
}

/// Changes the holds and no floor. Only the log has holds, so no holder is told.
pub async fn change_holds(
    client: &ClusterClient,
    no_other_signer: bool,
) -> Result<Resumed, CallError> {
    let request = Resume {
        no_other_signer,
        ..Resume::default()
    };
    client.post(path::RESUME, &request).await
}

/// With threshold keys, an empty request only has the holders catch up with the log.
pub async fn resume(client: &ClusterClient, order: &Order) -> Result<Checked<Outcome>, CallError> {
    let source = order.justified.for_all_floors();
    let request = &order.for_log(client.has_threshold_keys());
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
    let is_guess = !order.has_asked_chain && source.is_none();
    let Checked {
        value: bounds,
        doubts,
    } = bounds_for_holders(client, &holders, order, is_paused, is_guess).await;
    if request.at.is_none() && request.justified_epoch.is_none() {
        let mut checked = Checked::after(Outcome::NotStalled, holders.enforce_floor(bounds).await);
        let logged = logged_floor(client).await;
        checked.doubts.extend(shorter_wait(bounds, logged));
        checked.doubts.extend(longer_wait(client, logged).await);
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

    let answer = resume_at(client, request).await?;
    if let Err(reason) = &answer
        && is_awaited(client).await?.value
    {
        return Err(CallError::Status {
            url: client.last_endpoint(),
            status: StatusCode::CONFLICT,
            message: reason.clone(),
        });
    }

    let check = tell_holders(client, &holders, order, bounds).await;
    let doubt = check.err().map(|error| {
        format!(
            "a holder keeps its floors until the command is repeated: {}",
            one_line(&error)
        )
    });
    let mut doubt = doubt.or_else(|| missed_epoch(request, bounds));
    let logged = logged_floor(client).await;
    doubt = doubt.or_else(|| shorter_wait(bounds, logged));
    if doubt.is_none() && order.at.is_none() {
        doubt = longer_wait(client, logged).await;
    }
    if doubt.is_none() && doubts.is_empty() && is_guess {
        // A repeated command finds the holders' source raised already.
        doubt = refused_source(&holders.census([]).await, bounds, logged);
    }
    let reports = holders.resume_floors().await;
    Ok(Checked {
        value: confirmed(answer.unwrap_or_default(), source, bounds, logged, &reports),
        doubts: doubts.into_iter().chain(doubt).collect(),
    })
}

/// Replaces the floor in one node's account. Only its count and its warnings stay.
fn confirmed(
    mut resumed: Resumed,
    source: Option<Epoch>,
    bounds: Bounds,
    logged: Option<Floor>,
    reports: &[Option<Report>],
) -> Outcome {
    let is_enforced = |floor: &Floor| {
        let bounds = Bounds {
            at_least: Some(*floor),
            at_most: None,
        };
        bounds.are_reached(reports)
    };
    let kept = awaited_floor(reports, logged).filter(is_enforced);
    let limit = bounds.latest_floor(reports, logged).map(|it| Floor {
        source: source.unwrap_or(it.source).min(it.target),
        ..it
    });
    let floor = kept.or(limit);

    resumed.epoch = floor.map_or(0, |it| it.target.saturating_add(1));
    resumed.wait = confirmed_time(reports)
        .and_then(|(clock, now_ms)| Wait::for_epoch(resumed.epoch, clock, now_ms));
    let floor = floor.unwrap_or_default();
    resumed.floor = ResumeFloor {
        slot: floor.slot,
        source_epoch: floor.source,
        target_epoch: floor.target,
    };
    match kept {
        Some(_) => Outcome::Resumed(resumed),
        None => Outcome::Lowered(resumed),
    }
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

/// Says so if only the log waits for a later epoch.
fn shorter_wait(bounds: Bounds, logged: Option<Floor>) -> Option<String> {
    let logged = logged.filter(|it| bounds.fall_short_of(*it))?;
    Some(format!(
        "the holders sign from epoch {} on, and only the log's floor lasts through epoch {}. If no operator has \
         chosen that, one host may have. --at-epoch sets the epoch for all",
        bounds.first_epoch(),
        logged.target
    ))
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

/// Says so if the bounds refuse the source of a stalled chain that this floor has. The source is not named,
/// because a member may have chosen it, and the operator could copy it.
fn refused_source(census: &Census, bounds: Bounds, floor: Option<Floor>) -> Option<String> {
    let validators = census.keys.values().map(Vec::as_slice);
    bounds.refuse_source(floor?, validators).then(|| {
        "the holders sign no votes with the old source epoch of an earlier resume, because a pause may have \
         outdated it. If the chain is still stalled, repeat the command with --beacon-url or --justified-epoch"
            .to_owned()
    })
}

async fn logged_floor(client: &ClusterClient) -> Option<Floor> {
    let read = |status: &ClusterStatus| {
        status
            .reports()
            .find_map(|it| it.description.time.as_ref()?.last_floor)
    };
    fact(client, read).await.ok()?.value
}

/// The inner error is the node's reason why the log has no floor to correct.
async fn resume_at(
    node: &ClusterClient,
    request: &Resume,
) -> Result<Result<Resumed, String>, CallError> {
    match node.post(path::RESUME, request).await {
        Err(CallError::Status {
            status: StatusCode::CONFLICT,
            message,
            ..
        }) => Ok(Err(message)),
        result => result.map(Ok),
    }
}

async fn bounds_for_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    order: &Order,
    is_paused: bool,
    is_guess: bool,
) -> Checked<Bounds> {
    let epoch = order.at.as_ref().map(|at| match at {
        Number::Whole(epoch) => *epoch,
        Number::Text(_) => 0,
    });
    let logged = logged_floor(client).await;
    let reports = holders.resume_floors().await;
    let raised = Bounds::of_resume(&reports, epoch, is_paused, logged);
    let kept = raised.without_raise(&reports);
    let Some(floor) = raised
        .at_least
        .filter(|_| is_guess && !is_paused && raised != kept)
    else {
        return Checked::sure(raised);
    };

    let census = holders.census([]).await;
    if census
        .keys
        .values()
        .any(|it| would_stop_votes(&reports, it, floor))
    {
        let is_behind = kept.first_epoch() < raised.first_epoch();
        return Checked::doubted(kept, is_behind.then(|| SEEMS_STALLED.to_owned()));
    }
    Checked::doubted(raised, refused_source(&census, raised, kept.at_least))
}

async fn tell_holders(
    client: &ClusterClient,
    holders: &Holders<'_>,
    order: &Order,
    bounds: Bounds,
) -> Result<(), CallError> {
    let request = &order.for_log(true);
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
    let corrected = holders
        .correct_floors(order.justified.for_all_floors())
        .await;
    enforced.and_then(|()| corrected.all().map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_that_only_one_node_reports_is_not_printed() {
        let mut claim = Resumed {
            epoch: 500,
            ..Resumed::default()
        };
        claim.floor.target_epoch = 499;
        let logged = Floor {
            slot: 0,
            source: 98,
            target: 99,
        };

        let outcome = confirmed(claim, Some(200), Bounds::default(), Some(logged), &[]);
        let Outcome::Lowered(Resumed { epoch, floor, .. }) = outcome else {
            panic!("no holder has a floor");
        };
        assert_eq!(
            (floor.source_epoch, floor.target_epoch, epoch),
            (99, 99, 100)
        );
    }
}
