//! Keeps followers from redirecting clients to this node while it cannot sign with all keys.

use consigner_raft::Maintenance;
use consigner_signer::KeyView;
use std::time::Duration;

/// Shorter than the interval at which followers poll for this status.
const INTERVAL: Duration = Duration::from_millis(100);

/// Keeps the cluster informed of whether this node lacks keys. Never returns.
pub(super) async fn report_missing_keys(cluster: Maintenance, keys: KeyView) {
    let mut lacks_keys = false;
    loop {
        if !lacks_keys {
            keys.until_keys_are_missing().await;
        }

        // After an import, every node is busy decrypting keys, so redirecting elsewhere would not
        // help. Keys that are still being decrypted therefore count as missing only while this node
        // is recovering from a fault.
        let status = keys.status();
        let has_undecrypted_keys = status.closed_keys() > 0 && (lacks_keys || !status.is_opening);
        let is_keyholder_down = keys
            .keyholder()
            .is_some_and(|keyholder| keyholder.not_ready_reason().is_some());

        lacks_keys = has_undecrypted_keys || is_keyholder_down;
        cluster.set_lacks_keys(lacks_keys);

        // Poll, because `is_opening` expires after a timeout without any notification.
        tokio::time::sleep(INTERVAL).await;
    }
}
