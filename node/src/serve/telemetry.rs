//! The metrics that a node sets just before each scrape.

use super::audit::{self, NodeAudit};
use super::keyholder;
use consigner_api::{App, NodeReadiness};
use consigner_net::{ListenerCounters, prometheus};
use consigner_rules::threshold::threshold;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use std::sync::Arc;

const CLUSTER_INFO: &str = "consigner_cluster_info";
const SIGNING_QUEUE: &str = "consigner_signing_queue";
const MEMORY_LOCKED: &str = "consigner_key_memory_locked";
const SEALER_UP: &str = "consigner_sealer_up";
const KEYHOLDER_UP: &str = "consigner_keyholder_up";
const KEYS_CLOSED: &str = "consigner_keys_closed";
const SHARES_MISSING: &str = "consigner_holder_shares_missing";
const SHARES_AWAITED: &str = "consigner_holder_shares_awaited";
const THRESHOLD: &str = "consigner_holder_threshold";

/// Registers all help texts, and returns what is to run before each scrape.
pub(super) fn before_scrape(
    app: Arc<App>,
    ready: NodeReadiness,
    audit: Option<Arc<NodeAudit>>,
    listeners: Vec<(&'static str, Arc<ListenerCounters>)>,
) -> impl Fn() -> String + Send + Sync + 'static {
    prometheus::recorder();
    consigner_api::describe_metrics();
    audit::describe();
    describe_node_metrics();

    // An alert only sees the first increase of a series that already exists.
    counter!(keyholder::CONNECTIONS).increment(0);
    for reason in ["slashable", "not_agreed", "wrong_root"] {
        counter!(keyholder::REFUSALS, "reason" => reason).increment(0);
    }
    gauge!(CLUSTER_INFO, "cluster_id" => app.identity.cluster_id.to_string()).set(1.0);

    let idle = consigner_api::IdleGauges::default();
    move || {
        consigner_api::record_gauges(&app);
        consigner_api::record_ready(&app, &ready);
        record_keys(&app);
        audit.iter().for_each(|audit| audit.record());
        listeners
            .iter()
            .for_each(|(name, counters)| counters.record(name));
        idle.record(&app)
    }
}

fn describe_node_metrics() {
    describe_gauge!(
        SHARES_MISSING,
        "Threshold keys of the cluster for which this holder cannot sign"
    );
    describe_gauge!(
        SHARES_AWAITED,
        "Keys that an unfinished import has stopped on this holder"
    );
    describe_gauge!(
        THRESHOLD,
        "How many holders must sign with this holder's shares; 0 without shares"
    );
    describe_counter!(
        consigner_signer::WRONG_PARTIALS,
        "Times that a holder gave this node wrong partial signatures"
    );
    describe_gauge!(
        CLUSTER_INFO,
        "Always 1; the label names this node's cluster"
    );
    describe_gauge!(
        SIGNING_QUEUE,
        "Approved signing requests waiting for a signing thread"
    );
    describe_gauge!(MEMORY_LOCKED, "1 while all secrets are in locked memory");
    describe_gauge!(
        SEALER_UP,
        "0 while a sealer cannot decrypt its data keys, or would be unable to after a restart"
    );
    describe_gauge!(
        KEYS_CLOSED,
        "Keys of the cluster that are not decrypted on this node"
    );
    describe_gauge!(
        KEYHOLDER_UP,
        "1 while the keyholder is connected and answers; only on a node that has one"
    );
    describe_counter!(
        keyholder::CONNECTIONS,
        "Connections made to the keyholder; each after the first is a reconnection"
    );
    describe_counter!(
        keyholder::REFUSALS,
        "Times that the keyholder refused this node, or this node refused the keyholder, by reason"
    );
    describe_counter!(
        "consigner_keys_not_opened_total",
        "Sealed keys of the cluster that this node cannot decrypt"
    );
    describe_counter!(
        "consigner_source_keys_total",
        "Keys read from this node's sources, by outcome"
    );
}

#[expect(
    clippy::cast_precision_loss,
    reason = "keys and queued permits are far fewer than 2^52"
)]
fn record_keys(app: &App) {
    gauge!(SIGNING_QUEUE).set(app.signer.keys().queued() as f64);
    gauge!(MEMORY_LOCKED).set(f64::from(app.signer.keys().is_memory_locked()));
    if let Some(keyholder) = app.signer.keys().keyholder() {
        gauge!(KEYHOLDER_UP).set(f64::from(keyholder.unavailable_reason().is_none()));
    }

    let status = app.signer.keys().status();
    for (kind, error) in &status.sealers {
        gauge!(SEALER_UP, "sealer" => kind.clone()).set(f64::from(error.is_none()));
    }
    gauge!(KEYS_CLOSED).set(status.closed_keys() as f64);

    if let Some(shares) = app.signer.keys().share_counts() {
        let keys = app.cluster.read(|state| state.shared_key_count());
        let refused = app.signer.keys().refused_count();
        gauge!(SHARES_MISSING).set((keys.saturating_sub(shares.open) + refused) as f64);
        gauge!(SHARES_AWAITED).set(shares.awaited as f64);
        gauge!(THRESHOLD).set(threshold(shares.holders.into()) as f64);
    }
}
