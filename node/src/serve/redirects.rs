//! Keeps followers from redirecting clients to this node while it cannot sign with all keys.

use consigner_keys::KeyLoader;
use consigner_raft::Cluster;
use std::sync::Arc;
use std::time::Duration;

/// Shorter than the interval at which followers ask.
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs for ever.
pub(super) async fn report_missing_keys(cluster: Cluster, key_loader: Arc<KeyLoader>) {
    let mut lacks_keys = false;
    loop {
        if !lacks_keys {
            key_loader.until_keys_are_missing().await;
        }

        // After an import all nodes are opening keys, so that counts only while this one recovers
        // from a fault.
        let status = key_loader.status();
        let has_closed_keys = status.closed_keys() > 0 && (lacks_keys || !status.is_opening);
        let is_keyholder_down = key_loader
            .keyring()
            .keyholder()
            .is_some_and(|keyholder| keyholder.not_ready().is_some());

        lacks_keys = has_closed_keys || is_keyholder_down;
        cluster.set_lacks_keys(lacks_keys);

        // Keys stop counting as opening after a time, without an event.
        tokio::time::sleep(INTERVAL).await;
    }
}
