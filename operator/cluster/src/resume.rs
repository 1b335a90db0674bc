//! Lets a restored or paused cluster sign again, corrects its floors, or changes its holds.
//! [`consigner_safety::resume`] decides which of these a request means.

use crate::beacons::{Beacons, Justification};
use crate::{Notice, Notify};
use consigner_base::error::{Context as _, Result, one_line};
use consigner_client::CheckedClient;
use consigner_client::cross_check::resume::{self as floors, FloorRequest, Outcome};
use consigner_client::cross_check::{self, View};
use consigner_client::job::{JobResult, failed};
use consigner_rules::threshold::view::KeyView;
use consigner_rules::timeline::operator::Justified;
use consigner_safety::resume::{HoldsCall, Intent};
use consigner_status::ResumeAt;
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::{ClusterStatus, Number, Resumed};

/// The options of a resume. The flags of `consigner cluster resume` explain the fields.
#[derive(Debug, Clone, Default)]
pub struct ResumeRequest {
    pub at: Option<ResumeAt>,
    pub beacon_urls: Vec<String>,
    pub justification: Justification,
    pub allow_future: bool,
    pub no_other_signer: bool,
}

/// What a resume has done.
pub enum Resumption {
    /// Nothing was changed, because the chain has not stalled, and no key was blocked.
    Nothing,
    /// Only the holds were changed.
    Holds(Resumed),
    Floors {
        outcome: Outcome,
        /// Why the holders may have other floors than the log.
        doubts: Vec<String>,
        is_stalled: bool,
        /// Whether the cluster has threshold keys. If so, the count of keys and the warnings come from one
        /// node, and are not confirmed.
        has_holders: bool,
    },
}

impl Resumption {
    /// Whether nothing is in doubt, and no key stays blocked.
    pub fn is_complete(&self) -> bool {
        match self {
            Self::Floors { doubts, .. } if !doubts.is_empty() => false,
            Self::Holds(resumed)
            | Self::Floors {
                outcome: Outcome::Resumed(resumed) | Outcome::Lowered(resumed),
                ..
            } => resumed.holds.blocked == 0,
            Self::Nothing | Self::Floors { .. } => true,
        }
    }
}

pub async fn resume(
    client: &CheckedClient,
    request: &ResumeRequest,
    notify: Notify<'_>,
) -> JobResult<Resumption> {
    let beacons = Beacons::connect(client, &request.beacon_urls).await?;
    let was_paused = beacons.are_named()
        && floors::is_resume_awaited(client)
            .await?
            .despite_doubts("no holder is told what follows from a pause");
    let floor_request = floor_request(request, &beacons, was_paused)
        .await
        .context("nothing was changed")?;
    let intent = Intent {
        names_epoch: request.at.is_some()
            || request.justification.justified_epoch.is_some()
            || was_paused,
        has_asked_chain: beacons.are_named(),
        is_stalled: floor_request.justified.stalled_at.is_some(),
        no_other_signer: request.no_other_signer,
        has_holders: client.has_threshold_keys(),
    };

    if is_due(client, intent.holds_call()).await? {
        let resumed = floors::change_holds(client, request.no_other_signer).await?;
        let resumed = resumed.certain().context("the holds may be as they were")?;
        if !intent.changes_floors() {
            return Ok(Resumption::Holds(resumed));
        }
    } else if !intent.changes_floors() {
        if signs(client).await? {
            return Ok(Resumption::Nothing);
        }
        return Err(failed(
            "nothing was changed: the cluster does not sign, and may pause once it has a quorum. See \
             `consigner cluster status`, and then repeat this command",
        ));
    }

    let mut doubts = Vec::new();
    let outcome = floors::resume(client, &floor_request)
        .await?
        .take(&mut doubts);
    if intent.has_holders && doubts.is_empty() {
        doubts.extend(check_holders(client, notify).await.err());
    }
    Ok(Resumption::Floors {
        outcome,
        doubts,
        is_stalled: intent.is_stalled,
        has_holders: intent.has_holders,
    })
}

async fn is_due(client: &CheckedClient, call: HoldsCall) -> JobResult<bool> {
    if !matches!(call, HoldsCall::IfBlocked { .. }) {
        return Ok(call == HoldsCall::Yes);
    }
    let read = |status: &ClusterStatus| {
        let health = ClusterHealth::of(status);
        let has_blocks = health.holds.is_some_and(|holds| holds.blocked > 0);
        call.is_due(has_blocks, health.floor.is_some())
    };
    let answer = cross_check::status_fact(client, read).await?;
    Ok(answer.despite_doubts("an unblocked key is watched anew before it signs"))
}

async fn floor_request(
    request: &ResumeRequest,
    beacons: &Beacons,
    is_paused: bool,
) -> Result<FloorRequest> {
    // A justified epoch in the request becomes the source epoch of every floor. So it is sent only for a
    // stalled chain, or for the new floor that ends a pause. Otherwise it could raise a floor that already lets
    // votes pass.
    let stalled_at = beacons.stalled_at().await?;
    let in_pause = if is_paused {
        beacons.justified().await?
    } else {
        None
    };

    let at = request.at.map(|at| match at {
        ResumeAt::Now => Number::Text("now".to_owned()),
        ResumeAt::Epoch(epoch) => Number::Whole(epoch),
    });
    Ok(FloorRequest {
        at,
        justified: Justified {
            given: request.justification.justified_epoch,
            stalled_at,
            in_pause,
        },
        allow_future: request.allow_future,
        allow_lower_source: request.justification.allow_lower_source,
        no_other_signer: request.no_other_signer,
        has_asked_chain: beacons.are_named(),
    })
}

async fn signs(client: &CheckedClient) -> JobResult<bool> {
    let is_ready = |status: &ClusterStatus| ClusterHealth::of(status).ready_count() > 0;
    Ok(cross_check::status_fact(client, is_ready)
        .await?
        .certain()
        .unwrap_or(false))
}

/// Checks the holders after their floors were corrected. Fails with the reason if one does not answer, or if
/// floors still refuse the attestations of a key.
async fn check_holders(
    client: &CheckedClient,
    notify: Notify<'_>,
) -> std::result::Result<(), String> {
    let view = View::fetch(client, &[])
        .await
        .map_err(|error| one_line(&error))?;
    view.require_holders(view.hosts().len())
        .map_err(|error| one_line(&error))?;
    if view.keys().values().any(KeyView::needs_repair) {
        notify(Notice::HolderLacksShares);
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
    notify(Notice::HoldersCorrected);
    Ok(())
}
