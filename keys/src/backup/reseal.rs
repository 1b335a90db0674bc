//! Decrypts the keys of a lost cluster, and seals them for the cluster that is restored from it.

use crate::sealer::Sealers;
use crate::sealing::{PlainDataKey, reseal, unseal};
use consigner_base::error::{Context as _, Error};
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::ClusterId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A cluster and its sealers. Passphrases are salted with the cluster id, so the two clusters
/// cannot share sealers.
pub struct ClusterSealers<'a> {
    pub sealers: &'a Sealers,
    pub cluster: ClusterId,
}

/// The data keys and sealed keys of the new cluster.
#[derive(Debug, Default)]
pub struct Resealed {
    /// One data key, or none if there are no keys.
    pub data_keys: Vec<DataKey>,
    /// All keys, in their original order.
    pub keys: Vec<SealedKey>,
}

/// Unseals every key of the old cluster and seals it for the new one. Fails if any key fails.
pub async fn reseal_for(
    old: ClusterSealers<'_>,
    new: ClusterSealers<'_>,
    data_keys: &[DataKey],
    keys: Vec<Arc<SealedKey>>,
) -> Result<Resealed, Error> {
    if keys.is_empty() {
        return Ok(Resealed::default());
    }

    let plain_data_keys = unwrap_data_keys_in_use(&old, data_keys, &keys).await?;
    let generated = new.sealers.in_use().generate(&new.cluster).await;
    let (record, data_key) = generated.context("cannot create a data key for the new cluster")?;

    let reseal_one = move |sealed: &Arc<SealedKey>| {
        if sealed.is_shared() {
            return Ok(SealedKey::clone(sealed));
        }
        reseal(sealed, data_key_of(sealed, &plain_data_keys)?, &data_key)
    };
    let resealed =
        tokio::task::spawn_blocking(move || keys.iter().map(reseal_one).collect::<Result<_, _>>())
            .await;
    let keys = resealed.map_err(|_| Error::new("resealing the keys panicked"))??;

    Ok(Resealed {
        data_keys: vec![record],
        keys,
    })
}

/// Checks that every key can be decrypted, as a restore would, and discards the results.
pub async fn check_keys(
    old: ClusterSealers<'_>,
    data_keys: &[DataKey],
    keys: Vec<Arc<SealedKey>>,
) -> Result<(), Error> {
    let plain_data_keys = unwrap_data_keys_in_use(&old, data_keys, &keys).await?;
    let cluster = old.cluster;

    let task = tokio::task::spawn_blocking(move || {
        for sealed in keys {
            unseal(data_key_of(&sealed, &plain_data_keys)?, &cluster, &sealed)?;
        }
        Ok(())
    });
    task.await
        .map_err(|_| Error::new("decrypting the keys panicked"))?
}

fn data_key_of<'a>(
    sealed: &SealedKey,
    plain_data_keys: &'a BTreeMap<[u8; 16], PlainDataKey>,
) -> Result<&'a PlainDataKey, Error> {
    plain_data_keys.get(&sealed.data_key).with_context(|| {
        let id = hex::encode(sealed.data_key);
        format!(
            "the key of {} is sealed under data key {id}, which is missing",
            sealed.public_key
        )
    })
}

/// Unwraps only the data keys in use: the master key of an unused one may no longer exist.
async fn unwrap_data_keys_in_use(
    old: &ClusterSealers<'_>,
    data_keys: &[DataKey],
    keys: &[Arc<SealedKey>],
) -> Result<BTreeMap<[u8; 16], PlainDataKey>, Error> {
    let ids_in_use: BTreeSet<[u8; 16]> = keys
        .iter()
        .filter(|key| !key.is_shared())
        .map(|sealed| sealed.data_key)
        .collect();

    let mut plain_data_keys = BTreeMap::new();
    for record in data_keys
        .iter()
        .filter(|record| ids_in_use.contains(&record.id))
    {
        let id = hex::encode(record.id);
        let sealer = old.sealers.get(&record.sealer).with_context(|| {
            format!(
                "data key {id} was wrapped by the sealer {}, which is not configured",
                record.sealer
            )
        })?;

        let result = sealer.unwrap(record, &old.cluster).await;
        plain_data_keys.insert(
            record.id,
            result
                .with_context(|| format!("data key {id} of the old cluster cannot be unwrapped"))?,
        );
    }

    Ok(plain_data_keys)
}

#[cfg(test)]
mod tests;
