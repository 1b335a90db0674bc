//! The part of a gathering that root runs on each host.

use super::{ANSWER_MARK, SentShare};
use consigner_base::error::{Context as _, Result};
use consigner_base::file;
use consigner_keyholder::StoredShares;
use consigner_keys::keyholder::shares::OwnKey;
use consigner_keys::keyholder::{Parcel, Recipient};
use consigner_keys::memory::scrubbed;
use consigner_keys::{PlainDataKey, unseal};
use consigner_node::config::SealerConfig;
use consigner_node::serve::sealers;
use std::path::PathBuf;

/// A validator takes three slots of 256 bytes.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Opens the shares in those of the holders' `files` that exist, with this host's access to the master key. Returns
/// them as one line, each encrypted to `recipient`.
pub async fn send_shares(
    files: &[PathBuf],
    config: &SealerConfig,
    recipient: &Recipient,
) -> Result<String> {
    let mut sent = Vec::new();
    for stored in read_files(files)? {
        for own_key in &stored.own_keys {
            let mut shares = stored
                .shares
                .iter()
                .filter(|(_, sealed)| sealed.data_key == own_key.wrapped.id)
                .peekable();
            if shares.peek().is_none() {
                continue;
            }

            let plain = unwrap(config, own_key).await?;
            for (id, sealed) in shares {
                let pubkey = sealed.public_key;
                let parcel = scrubbed(|| {
                    let share = unseal(&plain, &own_key.cluster_id, sealed)?;
                    Parcel::of_secret(&pubkey, &share, recipient)
                })?;
                sent.push(SentShare {
                    pubkey,
                    id: *id,
                    parcel,
                });
            }
        }
    }
    Ok(format!("{ANSWER_MARK}{}", serde_json::to_string(&sent)?))
}

/// Reads those of the holders' `files` that exist.
pub(super) fn read_files(files: &[PathBuf]) -> Result<Vec<StoredShares>> {
    let read = |path: &PathBuf| {
        let parse = || StoredShares::parse(&file::read(path, FILE_BYTES_MAX)?);
        parse().with_context(|| path.display().to_string())
    };
    files
        .iter()
        .filter(|path| path.exists())
        .map(read)
        .collect()
}

async fn unwrap(config: &SealerConfig, own_key: &OwnKey) -> Result<PlainDataKey> {
    let OwnKey {
        cluster_id,
        wrapped,
    } = own_key;
    let sealers = sealers::build(config, *cluster_id, None).await?;
    let sealer = sealers.get(&wrapped.sealer).with_context(|| {
        format!(
            "the shares need the sealer {}, which is not configured",
            wrapped.sealer
        )
    })?;
    let plain = sealer.unwrap(wrapped, cluster_id).await;
    plain.context("the master key does not open the shares")
}
