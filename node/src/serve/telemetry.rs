//! The metrics that a node sets just before each scrape.

use consigner_keys::{CustodyStatus, Keyring};
use consigner_rules::primitives::ClusterId;
use metrics::{describe_counter, describe_gauge, gauge};

const CLUSTER_INFO: &str = "consigner_cluster_info";
const SIGNING_QUEUE: &str = "consigner_signing_queue";
const MEMORY_LOCKED: &str = "consigner_key_memory_locked";
const SEALER_UP: &str = "consigner_sealer_up";
const KEYS_CLOSED: &str = "consigner_keys_closed";

/// Registers the help texts of what this crate counts.
pub fn describe() {
    describe_gauge!(SIGNING_QUEUE, "Permits that wait for a signing thread");
    describe_gauge!(MEMORY_LOCKED, "1 while all secrets lie in locked memory");
    describe_gauge!(SEALER_UP, "0 while a sealer does not open its data keys, or would not after a restart");
    describe_gauge!(KEYS_CLOSED, "Keys of the cluster that are not open on this node");
    describe_counter!("consigner_keys_not_opened_total", "Sealed keys of the cluster that this node cannot open");
    describe_counter!("consigner_source_keys_total", "Keys of this node's sources, by what became of them");
}

/// Names the node's cluster, so that alerts can tell clusters apart.
pub fn record_cluster(id: ClusterId) {
    describe_gauge!(CLUSTER_INFO, "Always 1; the label names this node's cluster");
    gauge!(CLUSTER_INFO, "cluster_id" => id.to_string()).set(1.0);
}

/// How the keyring stands.
#[expect(clippy::cast_precision_loss, reason = "the queue is bounded far below 2^52")]
pub fn record_keyring(keyring: &Keyring) {
    gauge!(SIGNING_QUEUE).set(keyring.queued() as f64);
    gauge!(MEMORY_LOCKED).set(f64::from(u8::from(keyring.is_memory_locked())));
}

/// Whether the sealers work, and how many keys are closed.
#[expect(clippy::cast_precision_loss, reason = "keys are far fewer than 2^52")]
pub fn record_custody(status: &CustodyStatus) {
    for (kind, error) in &status.sealers {
        gauge!(SEALER_UP, "sealer" => kind.clone()).set(f64::from(u8::from(error.is_none())));
    }
    gauge!(KEYS_CLOSED).set(status.closed_keys() as f64);
}
