//! The calls of `cluster resume`, which ends a pause, corrects floors and changes holds.
//!
//! With threshold keys, the log and each holder have floors of their own, and any one member can change the
//! log's. So the holders are told directly, and each difference that remains is returned as a doubt.
//! `consigner_safety::resume` decides the sequence of calls.

use super::{Checked, call, holders_to_tell, own_status, status_fact};
use crate::holders::{Census, Holders};
use crate::{CallError, CheckedClient, ClusterClient};
use consigner_base::error::one_line;
use consigner_rules::Epoch;
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::command::Report;
use consigner_rules::threshold::resume::{
    Bounds, awaited_epoch, awaited_floor, confirmed_time, would_stop_votes,
};
use consigner_rules::timeline::operator::Justified;
use consigner_safety::resume::{self, Call, Doubt, calls};
use consigner_wire::{ClusterStatus, Number, Resume, ResumeFloor, Resumed, Wait, path};
use http::StatusCode;

const SEEMS_STALLED: &str = "the holders have not taken the log's floor, because it would refuse the votes of a \
     stalled chain. Repeat the command with --beacon-url or --justified-epoch instead of --at-epoch";

/// The floors that the operator asks for, and what is known about the chain's justified epoch.
pub struct FloorRequest {
    pub at: Option<Number>,
    pub justified: Justified,
    pub allow_future: bool,
    pub allow_lower_source: bool,
    pub no_other_signer: bool,
    /// Whether a beacon node was asked. If so, the lack of a justified epoch means that the chain has not stalled.
    pub has_asked_chain: bool,
}

impl FloorRequest {
    /// Builds the request for the log. It includes the values that follow from a pause, which the holders
    /// do not get, because any member can forge a pause.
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

/// What a resume has achieved.
pub enum Outcome {
    Resumed(Resumed),
    /// The hosts do not confirm that all keys have the reported floor. It is only an upper bound: no floor
    /// lasts longer.
    Lowered(Resumed),
    /// The request named neither a first nor a justified epoch, so the log is unchanged. The holders were
    /// only told to catch up with it.
    NotStalled,
}

/// Whether the cluster signs nothing until it is resumed.
pub async fn is_resume_awaited(client: &CheckedClient) -> Result<Checked<bool>, CallError> {
    status_fact(client, awaits_resume).await
}

fn awaits_resume(status: &ClusterStatus) -> bool {
    let mut times = status.reports().flat_map(|node| &node.description.time);
    times.any(|time| time.awaits_resume)
}

/// Changes the doppelganger holds, and leaves the floors alone. Only the log has holds, so no holder is told.
pub async fn change_holds(
    client: &CheckedClient,
    no_other_signer: bool,
) -> Result<Checked<Resumed>, CallError> {
    let request = Resume {
        no_other_signer,
        ..Resume::default()
    };
    let change = async |node: &ClusterClient| node.post(path::RESUME, &request).await;
    // A node refuses the repetition both if nothing is left to change, and if it cannot change anything, as in a
    // pause. Its status tells which.
    let repeat = async |node: &ClusterClient, answer: &Resumed| {
        let _may_be_refused = resume_at(node, &request).await?;
        let status = own_status(node).await?;
        let mut holds = status.reports().map(|node| &node.description.holds);
        Ok(!awaits_resume(&status)
            && holds.all(|own| {
                own.held() <= answer.holds.held() && own.blocked <= answer.holds.blocked
            }))
    };
    call(client, change, repeat).await
}

/// Returns a doubt if the nodes have more blocked keys than one node's `answer` says.
async fn hidden_blocks(client: &CheckedClient, answer: &Resumed) -> Option<String> {
    let read = |status: &ClusterStatus| {
        let holds = status.reports().map(|node| &node.description.holds);
        holds.map(|holds| holds.blocked).max().unwrap_or(0)
    };
    match status_fact(client, read).await.and_then(Checked::certain) {
        Ok(blocked) => (blocked > answer.holds.blocked)
            .then(|| format!("{blocked} keys stay blocked. See `consigner cluster status`")),
        Err(error) => Some(format!("keys may stay blocked: {}", one_line(&error))),
    }
}

/// Sets or corrects the floors of the log and, with threshold keys, of the holders. In that case, a request
/// without any epoch only has the holders catch up with the log.
pub async fn resume(
    client: &CheckedClient,
    floors: &FloorRequest,
) -> Result<Checked<Outcome>, CallError> {
    let source = floors.justified.for_all_floors();
    let request = &floors.for_log(client.has_threshold_keys());
    let Some(holders) = client.inner.holders()? else {
        let check = holders_to_tell(client).await.map(drop);
        return match (client.inner.post(path::RESUME, request).await, check) {
            (Err(error), Err(unmarked)) => Err(CallError::Holders {
                reason: format!(
                    "{}; the holders keep their floors: {unmarked}",
                    one_line(&error)
                ),
                is_transient: false,
            }),
            (resumed, check) => Ok(Checked::doubted_by(Outcome::Resumed(resumed?), check)),
        };
    };

    let is_paused = is_resume_awaited(client).await?.certain().unwrap_or(false);
    let is_guess = !floors.has_asked_chain && source.is_none();
    let mut doubts = Vec::new();
    let bounds = bounds_for_holders(client, &holders, floors, is_paused, is_guess)
        .await
        .take(&mut doubts);
    let asks_log = request.at.is_some() || request.justified_epoch.is_some();
    let (answer, failure) =
        make_calls(client, &holders, floors, bounds, calls(asks_log, is_paused)).await?;
    let mut found: Vec<String> = Vec::new();
    found.extend(failure.map(|error| match one_line(&error) {
        reason if asks_log => {
            format!("a holder keeps its floors until the command is repeated: {reason}")
        }
        reason => reason,
    }));

    let logged = logged_floor(client).await;
    // Look for a refused source even if this run has raised none, because an earlier run may have.
    let guesses_source = is_guess && doubts.is_empty();
    for doubt in resume::doubts(asks_log, floors.at.is_some(), guesses_source) {
        // If the log was changed, report only the first doubt, because it may be the cause of the others.
        if asks_log && !found.is_empty() {
            break;
        }
        found.extend(match doubt {
            Doubt::MissedEpoch => missed_epoch(request, bounds),
            Doubt::ShorterWait => shorter_wait(bounds, logged),
            Doubt::LongerWait => longer_wait(client, logged).await,
            Doubt::RefusedSource => refused_source(&holders.census([]).await, bounds, logged),
        });
    }
    if !asks_log {
        return Ok(Checked::doubted(Outcome::NotStalled, found));
    }

    if found.is_empty() {
        found.extend(hidden_blocks(client, &answer).await);
    }
    let reports = holders.resume_floors().await;
    let outcome = confirmed_outcome(answer, source, bounds, logged, &reports);
    Ok(Checked::doubted(outcome, doubts.into_iter().chain(found)))
}

/// Makes the `calls` in sequence. Returns the log's answer, and the first failure to confirm it or to
/// change the holders' floors.
async fn make_calls(
    client: &CheckedClient,
    holders: &Holders<'_>,
    floors: &FloorRequest,
    bounds: Bounds,
    calls: &[Call],
) -> Result<(Resumed, Option<CallError>), CallError> {
    let request = &floors.for_log(true);
    let mut answer = Resumed::default();
    let mut failure = None;
    for call in calls {
        match call {
            Call::Raise => {
                let raised = Bounds {
                    at_most: None,
                    ..bounds
                };
                let _shown_by_a_later_call = holders.bound_floor(raised).await;
            }
            Call::Log => answer = resume_log(client, request).await?,
            Call::Confirm => {
                if let Err(error) = confirm(client, holders, request).await {
                    return Ok((answer, Some(error)));
                }
            }
            Call::Bound => failure = failure.or(holders.enforce_floor(bounds).await.err()),
            Call::Correct => {
                let corrected = holders
                    .correct_floors(floors.justified.for_all_floors())
                    .await;
                failure = failure.or(corrected.all().err());
            }
        }
    }
    Ok((answer, failure))
}

/// Asks one node to resume the log. Its refusal that there is no floor to correct is an error only if the
/// cluster is still paused, because the holders may have floors that need the correction.
async fn resume_log(client: &CheckedClient, request: &Resume) -> Result<Resumed, CallError> {
    let message = match resume_at(&client.inner, request).await? {
        Ok(resumed) => return Ok(resumed),
        Err(message) => message,
    };
    if !is_resume_awaited(client)
        .await?
        .despite_doubts("the nodes must confirm it before a holder is told")
    {
        return Ok(Resumed::default());
    }
    Err(CallError::Status {
        url: client.inner.last_endpoint(),
        status: StatusCode::CONFLICT,
        message,
    })
}

/// Replaces the floor, epoch and wait in `resumed`, which is one node's answer and may be a lie, with the
/// values that follow from the holders' `reports` and the `logged` floor.
fn confirmed_outcome(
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
    let limit = bounds.latest_floor(reports, logged).map(|floor| Floor {
        source: source.unwrap_or(floor.source).min(floor.target),
        ..floor
    });
    let floor = kept.or(limit);

    resumed.epoch = floor.map_or(0, |floor| floor.target.saturating_add(1));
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

/// Returns a doubt if the holders sign before the epoch that was asked for. That happens in a cluster that
/// is not paused, where an epoch can only lower the floors.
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

/// Returns a doubt if the log's floor lasts longer than the holders' floors.
fn shorter_wait(bounds: Bounds, logged: Option<Floor>) -> Option<String> {
    let logged = logged.filter(|floor| bounds.fall_short_of(*floor))?;
    Some(format!(
        "the holders sign from epoch {} on, and only the log's floor lasts through epoch {}. If no operator has \
         chosen that, one host may have. --at-epoch sets the epoch for all",
        bounds.first_epoch(),
        logged.target
    ))
}

/// Returns a doubt if the holders' floors last longer than the log's. One dishonest member can cause that,
/// because it can shorten the log's floor but not theirs.
pub async fn longer_wait(client: &CheckedClient, logged: Option<Floor>) -> Option<String> {
    let holders = client.inner.holders().ok()??;
    let epoch = awaited_epoch(&holders.resume_floors().await, logged)?;
    Some(format!(
        "the holders sign only from epoch {epoch} on, as an earlier `cluster resume` has told them. If no \
         operator has resumed the cluster since, one host may have. --at-epoch sets the epoch for all"
    ))
}

/// Returns a doubt if `floor` has the old source epoch of a stalled chain, and holders with these `bounds`
/// would refuse votes with it. The text omits that epoch, because a dishonest member may have chosen it,
/// and the operator could copy it into the next command.
fn refused_source(census: &Census, bounds: Bounds, floor: Option<Floor>) -> Option<String> {
    let validators = census.keys.values().map(Vec::as_slice);
    bounds.refuse_source(floor?, validators).then(|| {
        "the holders sign no votes with the old source epoch of an earlier resume, because a pause may have \
         outdated it. If the chain is still stalled, repeat the command with --beacon-url or --justified-epoch"
            .to_owned()
    })
}

async fn logged_floor(client: &CheckedClient) -> Option<Floor> {
    let read = |status: &ClusterStatus| {
        status
            .reports()
            .find_map(|node| node.description.time.as_ref()?.last_floor)
    };
    let floor = status_fact(client, read).await.ok()?;
    floor.despite_doubts("the hosts that answer agree, and the calls report a silent one")
}

/// Sends the request to one node. The inner error is the node's reason why the log has no floor to correct.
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

/// Chooses the bounds for the holders' floors. `is_guess` means that nobody knows whether the chain has
/// stalled. Outside a pause, the floors are then not raised if that would stop a validator's votes.
async fn bounds_for_holders(
    client: &CheckedClient,
    holders: &Holders<'_>,
    floors: &FloorRequest,
    is_paused: bool,
    is_guess: bool,
) -> Checked<Bounds> {
    let epoch = floors.at.as_ref().map(|at| match at {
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
        .any(|listed| would_stop_votes(&reports, listed, floor))
    {
        let is_behind = kept.first_epoch() < raised.first_epoch();
        return Checked::doubted(kept, is_behind.then(|| SEEMS_STALLED.to_owned()));
    }
    Checked::doubted(raised, refused_source(&census, raised, kept.at_least))
}

async fn confirm(
    client: &CheckedClient,
    holders: &Holders<'_>,
    request: &Resume,
) -> Result<(), CallError> {
    holders
        .confirm(async |node| resume_at(node, request).await.map(|_| true))
        .await?;
    if is_resume_awaited(client).await?.certain()? {
        return Err(CallError::Holders {
            reason: format!(
                "the cluster still waits, against the word of {}; name another node with --endpoint",
                client.inner.last_endpoint()
            ),
            is_transient: false,
        });
    }
    Ok(())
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

        let outcome = confirmed_outcome(claim, Some(200), Bounds::default(), Some(logged), &[]);
        let Outcome::Lowered(Resumed { epoch, floor, .. }) = outcome else {
            panic!("no holder has a floor");
        };
        assert_eq!(
            (floor.source_epoch, floor.target_epoch, epoch),
            (99, 99, 100)
        );
    }
}
