//! Has the leader tell the log while no key can sign, so that a long outage holds the keys.

use consigner_api::cluster_health::ClusterHealth;
use consigner_api::wire::ClusterStatus;
use consigner_base::time::Ticker;
use consigner_raft::Leadership;
use consigner_rules::State;
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::outage::Outage;
use consigner_signer::{HOLDER_DEADLINE, Signer};
use std::time::Duration;

/// Only an outage of over 12 s holds keys, so a chain with shorter slots gains nothing from more checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Checks once in each slot, and never returns.
pub(super) async fn report_outages(signer: &Signer, clock: SlotClock) {
    let slot = Duration::from_millis(clock.slot_duration_ms());
    let mut slots = Ticker::new(slot.max(CHECK_INTERVAL_MIN));
    let outage = || signer.cluster().read(State::outage);
    let held_in = || outage()?.held_in;
    loop {
        slots.tick().await;
        let held_before = held_in();
        let result = match signs_nothing(signer).await {
            Some(true) => signer.report_outage().await,
            Some(false) if outage().is_some_and(Outage::is_reported) => signer.end_outage().await,
            Some(false) | None => continue,
        };

        if let Err(error) = result {
            tracing::warn!(%error, "the log could not be told yet whether keys can sign");
        } else if held_in() > held_before {
            tracing::warn!("no key could sign for over an epoch, so all are held");
        }
    }
}

/// Whether the cluster is protected and no key can sign. `None` unless this node leads a quorum.
async fn signs_nothing(signer: &Signer) -> Option<bool> {
    let cluster = signer.cluster();
    if cluster.leadership() != Leadership::This {
        return None;
    }
    if !cluster.read(|state| state.is_protected() && !state.awaiting_floor()) {
        return Some(false);
    }

    let answers = cluster.cluster_status_within(HOLDER_DEADLINE).await;
    let status = ClusterStatus::new(cluster.node_id(), answers);
    let health = ClusterHealth::of(&status);
    health.quorum.is_confirmed.then(|| health.signs_nothing())
}
