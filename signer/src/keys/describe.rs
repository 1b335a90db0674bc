//! A node's report to its peers about its sealers and keys.

use consigner_keys::{DataKeyStatus, KeyLoader};
use consigner_status::{DataKeyHealth, Description, SealerHealth, Sealing};

/// The [`consigner_status::SealerHealth::error`] of a member that is still making its first attempt
/// to unseal a data key.
const BEING_OPENED: &str = "being opened";

pub(crate) fn describe_keys(key_loader: &KeyLoader) -> Description {
    let status = key_loader.status();
    let in_use = key_loader.sealers().in_use();

    let mut sealers = Vec::new();
    for (kind, error) in &status.sealers {
        let is_opening = status
            .data_keys
            .iter()
            .any(|data_key| data_key.sealer == *kind && !data_key.open);
        sealers.push(SealerHealth {
            kind: kind.clone(),
            error: error
                .clone()
                .or_else(|| is_opening.then(|| BEING_OPENED.to_owned())),
        });
    }

    // A keyholder that hangs keeps its keys, but they must not hide an outage. Shares count alike.
    let keyholder_error = key_loader.keyholder_unavailable_reason();
    let whole_keys_open = match keyholder_error {
        Some(_) => 0,
        None => key_loader.keyring().len() as u64,
    };

    let shares = key_loader.share_counts().unwrap_or_default();
    Description {
        sealers,
        keys_open: whole_keys_open + shares.open,
        keys_waiting: status.closed_keys() as u64 + shares.sealed,
        sealing: Some(Sealing {
            in_use: in_use.kind().to_owned(),
            master: in_use.master_id(),
            error: key_loader.sealer_error(),
            keyholder_error,
            data_keys: status
                .data_keys
                .iter()
                .map(|data_key| {
                    (
                        hex::encode(data_key.id),
                        data_key_health(data_key, in_use.kind()),
                    )
                })
                .collect(),
        }),
        ..Description::default()
    }
}

fn data_key_health(data_key: &DataKeyStatus, sealer_in_use: &str) -> DataKeyHealth {
    DataKeyHealth {
        open: data_key.open,
        current: data_key.current && data_key.sealer == sealer_in_use,
        error: data_key.error.clone(),
    }
}
