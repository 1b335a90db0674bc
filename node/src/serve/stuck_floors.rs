//! Runs `cluster resume` for a lone stand-in, where a floor would otherwise keep it silent.

use consigner_api::audit::{Actor, Auditor, Event, Operation, Outcome};
use consigner_base::error::Result;
use consigner_base::time::{Ticker, now_ms};
use consigner_raft::Cluster;
use consigner_rules::timeline::stand_in::{StuckFloor, stuck_floor};
use consigner_signer::{HoldAction, ResumeRequest, Signer};
use consigner_status::ResumeAt;
use std::sync::Arc;
use std::time::Duration;

/// Shorter than any floor lasts, so that no vote is lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Never returns.
pub(super) async fn correct(signer: Arc<Signer>, audit: Auditor) {
    let mut checks = Ticker::new(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        if let Some(stuck) = find(signer.cluster())
            && let Err(error) = resume(&signer, &audit, stuck).await
        {
            tracing::warn!(%error, "a floor could not be corrected yet");
        }
    }
}

fn find(cluster: &Cluster) -> Option<StuckFloor> {
    if cluster.ready_to_sign().is_err() || !cluster.other_members().is_empty() {
        return None;
    }

    cluster.read(|state| {
        let validators = state
            .validators()
            .map(|(_, validator)| (validator.history, validator.floor));
        stuck_floor(state.timeline(), validators, now_ms())
    })
}

async fn resume(signer: &Signer, audit: &Auditor, stuck: StuckFloor) -> Result<()> {
    let request = ResumeRequest {
        at: (stuck == StuckFloor::FastClock).then_some(ResumeAt::Now),
        justified_epoch: (stuck == StuckFloor::YoungChain).then_some(0),
        allow_future: false,
        allow_lower_source: false,
        holds: HoldAction::Keep,
    };
    let plan = signer.plan_resume(request).await?;
    // The plan would also end a pause that began while it was made.
    if find(signer.cluster()) != Some(stuck) {
        return Ok(());
    }

    let reason = match stuck {
        StuckFloor::FastClock => "the clock was set back, so the floor comes down to the present",
        StuckFloor::YoungChain => "the chain is new, so the floors allow source epoch 0",
    };
    let actor = Actor::node();
    let event = |outcome| Event::new(&actor, Operation::ClusterResume, outcome, reason);
    audit.record_begun(&event(Outcome::Begun)).await?;

    let result = signer.resume(plan).await;
    let outcome = if result.is_ok() {
        Outcome::Done
    } else {
        Outcome::Failed
    };
    audit.record_outcome(&event(outcome)).await?;
    result?;
    Ok(())
}
