//! Has the leader hold the keys of a cluster that has long been unable to sign, although its log runs on.

use consigner_api::cluster_health::ClusterHealth;
use consigner_api::wire::ClusterStatus;
use consigner_base::time::{Ticker, now_ms};
use consigner_raft::Leadership;
use consigner_rules::State;
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::outage::Outage;
use consigner_signer::Signer;
use std::time::Duration;

/// Never returns.
pub(super) async fn hold_during_outages(signer: &Signer, clock: SlotClock) {
    let mut slots = Ticker::new(Duration::from_millis(clock.slot_duration_ms()));
    let mut outage = Outage::default();
    loop {
        slots.tick().await;
        if !signs_nothing(signer).await {
            outage = Outage::default();
            continue;
        }

        let now_ms = now_ms();
        if !outage.lasts(clock, now_ms) {
            continue;
        }
        match signer.hold_after_outage().await {
            Ok(()) => {
                outage.record_hold(clock.epoch_at(now_ms));
                tracing::warn!("no key could sign for over an epoch, so all are held");
            }
            Err(error) => tracing::warn!(%error, "the keys could not be held yet"),
        }
    }
}

/// Whether this node leads a protected cluster in which no key can sign.
async fn signs_nothing(signer: &Signer) -> bool {
    let cluster = signer.cluster();
    let should_sign =
        |state: &State| state.is_protected() && state.key_count() > 0 && !state.awaiting_floor();
    if cluster.leadership() != Leadership::This || !cluster.read(should_sign) {
        return false;
    }

    let status = ClusterStatus::new(cluster.node_id(), cluster.cluster_status().await);
    let health = ClusterHealth::of(&status);
    let has_no_open_key = health.reports().all(|node| node.description.keys_open == 0);
    let lacks_holders = health.holders.is_some_and(|holders| holders.signs_nothing);
    health.quorum.is_confirmed && (has_no_open_key || lacks_holders)
}
