//! Has the leader tell the log while no key of a kind can sign, so that a long outage holds those keys.

use consigner_base::time::Ticker;
use consigner_raft::Leadership;
use consigner_rules::State;
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::KeyKind;
use consigner_rules::hold::outage::Outage;
use consigner_signer::{HOLDER_DEADLINE, Signer};
use consigner_wire::ClusterStatus;
use consigner_wire::cluster_health::ClusterHealth;
use std::time::Duration;

/// Only an outage of over 12 s holds keys, so a chain with shorter slots gains nothing from more checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Checks once in each slot, and never returns.
pub(super) async fn report_outages(signer: &Signer, clock: SlotClock) {
    let slot = Duration::from_millis(clock.slot_duration_ms());
    let mut slots = Ticker::new(slot.max(CHECK_INTERVAL_MIN));
    loop {
        slots.tick().await;
        let Some(silent) = silent_kinds(signer).await else {
            continue;
        };
        for kind in KeyKind::ALL {
            report(signer, kind, silent.contains(&kind)).await;
        }
    }
}

async fn report(signer: &Signer, kind: KeyKind, is_silent: bool) {
    let outage = || signer.cluster().read(|state| state.outage(kind));
    let held_in = || outage()?.held_in;
    let held_before = held_in();
    let result = if is_silent {
        signer.report_outage(kind).await
    } else if outage().is_some_and(Outage::is_reported) {
        signer.end_outage(kind).await
    } else {
        return;
    };

    if let Err(error) = result {
        tracing::warn!(%error, "the log could not be told yet whether keys can sign");
    } else if held_in() > held_before {
        tracing::warn!(
            ?kind,
            "no key of one kind could sign for over an epoch, so all of those are held"
        );
    }
}

/// The kinds of key that are protected and cannot sign. `None` unless this node leads a quorum.
async fn silent_kinds(signer: &Signer) -> Option<Vec<KeyKind>> {
    let cluster = signer.cluster();
    if cluster.leadership() != Leadership::This {
        return None;
    }
    let mut kinds = cluster.read(kinds_that_should_sign);
    if kinds.is_empty() {
        return Some(kinds);
    }

    let answers = cluster.cluster_status_within(HOLDER_DEADLINE).await;
    let status = ClusterStatus::new(cluster.node_id(), answers);
    let health = ClusterHealth::of(&status);
    kinds.retain(|kind| health.signs_nothing(*kind));
    health.quorum.is_confirmed.then_some(kinds)
}

/// Only the log knows the kinds: a node that is not configured as a holder reports no shared keys.
fn kinds_that_should_sign(state: &State) -> Vec<KeyKind> {
    if !state.is_protected() || state.awaiting_floor() {
        return Vec::new();
    }
    let has_keys = |kind: &KeyKind| match kind {
        KeyKind::Whole => state.key_count() > state.shared_key_count(),
        KeyKind::Shared => state.shared_key_count() > 0,
    };
    KeyKind::ALL.into_iter().filter(has_keys).collect()
}
