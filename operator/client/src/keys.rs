//! Calls below `/admin/v1/keys`, which list, import, delete and rewrap keys. With threshold keys, imports
//! and deletions go through the holders, because the log has no secret of such a key.

use super::keyholder::post_parcels;
use super::{Answer, CallError, CheckedClient, ClusterClient, LONG_TIMEOUT, QUICK_TIMEOUT};
use bytes::Bytes;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::{Parcel, Recipient};
use consigner_rules::PublicKey;
use consigner_wire::{
    AS_ABSENT, CreateDataKey, Data, DataKeys, DeleteKeys, Deletion, EncryptedKey, EncryptedKeys,
    IdleReport, ImportKeys, KeyEntry, KeyStatus, NewDataKey, PlainKey, RemoveDataKeys,
    RemovedDataKey, Rewrap, Rewrapped, SIGNER_STOPPED, SPLIT, path,
};
use serde_json::json;
use std::collections::BTreeSet;
use zeroize::Zeroizing;

/// All keys, and whether the node that answers has unsealed each.
pub async fn list(client: &ClusterClient) -> Result<Vec<KeyEntry>, CallError> {
    Ok(client
        .get_json(path::KEYS, LONG_TIMEOUT)
        .await?
        .json::<Data<KeyEntry>>()?
        .data)
}

/// How long a validator must have been without an attestation to count as idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleFor {
    /// Whole epochs.
    Epochs(u64),
    /// Seconds, rounded up to epochs.
    Seconds(u64),
}

/// The validators that have not attested lately.
pub async fn idle(
    client: &ClusterClient,
    idle_for: IdleFor,
    tag: Option<&str>,
) -> Result<IdleReport, CallError> {
    let mut path = match idle_for {
        IdleFor::Epochs(epochs) => format!("{}?epochs={epochs}", path::KEYS_IDLE),
        IdleFor::Seconds(seconds) => format!("{}?seconds={seconds}", path::KEYS_IDLE),
    };
    path.extend(tag.map(|tag| format!("&tag={tag}")));
    client.get_json(&path, QUICK_TIMEOUT).await?.json()
}

/// What the caller knows about the keys of an import.
#[derive(Debug, Clone, Copy, Default)]
pub struct ImportTerms<'a> {
    /// The keys' signing history, as the text of an interchange file (EIP-3076).
    pub history: Option<&'a str>,
    /// The keys to import although they were deleted here or ran on two signers; see [`ImportKeys::accept`].
    pub accept: &'a [PublicKey],
    /// The highest justified epoch, which becomes the source epoch of the keys' floor.
    pub justified_epoch: Option<u64>,
    /// Whether `justified_epoch` may be below the source of an attestation that the cluster has signed.
    pub allow_lower_source: bool,
    /// Whether the caller has itself just stopped the signer that wrote the history; see [`SIGNER_STOPPED`].
    pub is_signer_stopped: bool,
    /// The threshold keys to which a repair may give new shares, even if only the log lists them.
    pub repairable: Option<&'a BTreeSet<PublicKey>>,
    /// Whether a check judges the keys as if the log did not list them; see [`AS_ABSENT`].
    pub doubts_listing: bool,
    /// Whether threshold keys may replace the same keys held whole; see [`SPLIT`].
    pub splits_whole_keys: bool,
    /// The tag that the keys get.
    pub tag: Option<&'a str>,
}

impl ImportTerms<'_> {
    fn path(&self) -> String {
        let flags = [
            (SIGNER_STOPPED, self.is_signer_stopped),
            (AS_ABSENT, self.doubts_listing),
            (SPLIT, self.splits_whole_keys),
        ];
        let query: Vec<_> = flags
            .into_iter()
            .filter_map(|(flag, is_set)| is_set.then_some(flag))
            .collect();
        if query.is_empty() {
            return path::KEYS_IMPORT.to_owned();
        }
        format!("{}?{}", path::KEYS_IMPORT, query.join("&"))
    }
}

/// Imports secrets, and returns one result per secret, in order.
///
/// With a `recipient`, only that keyholder can read the secrets. Otherwise they are protected by
/// mutual TLS alone, since a password sent along with them would add nothing. This works whether or
/// not the key manager API is served.
///
/// With a certificate that is marked for threshold keys, only shares are sent, to their holders.
///
/// After an error it is unknown which keys were imported; the call may be repeated.
pub async fn import(
    CheckedClient { inner: client }: &CheckedClient,
    secrets: &[&SecretKey],
    recipient: Option<&Recipient>,
    terms: ImportTerms<'_>,
) -> Result<Vec<KeyStatus>, CallError> {
    if let Some(holders) = client.holders()? {
        return holders.import(secrets, terms).await;
    }

    let answer = match recipient {
        Some(recipient) => {
            let request = ImportKeys {
                encrypted: Some(encrypt(secrets, recipient)?),
                ..import_request(terms)
            };
            post_parcels(client, &terms.path(), json!(request).to_string().into()).await?
        }
        None => client
            .post_json(&terms.path(), import_body(secrets, terms), LONG_TIMEOUT)
            .await?
            .ok()?,
    };

    let report: Data<KeyStatus> = answer.json()?;
    check_one_result_per_key(&answer, &report.data, secrets.len())?;
    Ok(report.data)
}

/// Records threshold keys in the log, and returns one result per key, in order.
pub(super) async fn record_shared(
    client: &ClusterClient,
    keys: &[PublicKey],
    terms: ImportTerms<'_>,
) -> Result<Vec<KeyStatus>, CallError> {
    let request = ImportKeys {
        shared: keys.to_vec(),
        ..import_request(terms)
    };
    let answer = client
        .post_json(&terms.path(), json!(request).to_string(), LONG_TIMEOUT)
        .await?
        .ok()?;

    let report: Data<KeyStatus> = answer.json()?;
    check_one_result_per_key(&answer, &report.data, keys.len())?;
    Ok(report.data)
}

fn encrypt(secrets: &[&SecretKey], recipient: &Recipient) -> Result<EncryptedKeys, CallError> {
    let encrypt = |secret: &&SecretKey| {
        let pubkey = secret.public_key();
        let parcel = Parcel::of_secret(&pubkey, secret, recipient)
            .map_err(|error| CallError::Crypto(error.to_string()))?;
        Ok(EncryptedKey {
            pubkey,
            parcel: parcel.into(),
        })
    };

    Ok(EncryptedKeys {
        recipient: *recipient,
        keys: secrets
            .iter()
            .map(encrypt)
            .collect::<Result<_, CallError>>()?,
    })
}

/// The keys that an import on these terms would refuse, with the reasons. Changes nothing.
pub async fn objections(
    CheckedClient { inner: client }: &CheckedClient,
    keys: &[PublicKey],
    terms: ImportTerms<'_>,
) -> Result<Vec<KeyStatus>, CallError> {
    match client.holders()? {
        Some(holders) => holders.objections(keys, terms).await,
        None => node_objections(client, keys, terms).await,
    }
}

pub(super) async fn node_objections(
    client: &ClusterClient,
    keys: &[PublicKey],
    terms: ImportTerms<'_>,
) -> Result<Vec<KeyStatus>, CallError> {
    let request = ImportKeys {
        check: keys.to_vec(),
        ..import_request(terms)
    };
    Ok(client
        .post::<Data<KeyStatus>>(&terms.path(), &request)
        .await?
        .data)
}

/// Checks that each key has an answer: a missing one would shift the answers of the others.
fn check_one_result_per_key(
    answer: &Answer,
    results: &[KeyStatus],
    key_count: usize,
) -> Result<(), CallError> {
    if results.len() == key_count {
        return Ok(());
    }

    let reason = format!(
        "the response has {} results for {key_count} keys",
        results.len()
    );
    Err(CallError::Answer {
        url: answer.url.clone(),
        reason,
    })
}

/// Room for one secret in JSON, with its field name and punctuation.
const SECRET_BYTES: usize = 96;

fn import_request<'a>(terms: ImportTerms<'_>) -> ImportKeys<&'a str> {
    ImportKeys {
        keys: Vec::new(),
        encrypted: None,
        shared: Vec::new(),
        slashing_protection: terms.history.map(str::to_owned),
        accept: terms.accept.iter().copied().collect(),
        justified_epoch: terms.justified_epoch,
        allow_lower_source: terms.allow_lower_source,
        tag: terms.tag.map(str::to_owned),
        check: Vec::new(),
    }
}

/// Builds a body that is erased when its last reference is dropped. The buffer never grows, so no
/// copy of a secret is left behind.
fn import_body(secrets: &[&SecretKey], terms: ImportTerms<'_>) -> Bytes {
    let texts: Vec<_> = secrets.iter().map(|secret| secret.expose_hex()).collect();
    let mut request = import_request(terms);
    let length = json!(request).to_string().len() + secrets.len() * SECRET_BYTES;

    request.keys = texts
        .iter()
        .map(|text| PlainKey {
            secret: text.as_str(),
        })
        .collect();

    let mut body = Zeroizing::new(Vec::with_capacity(length));
    let _infallible = serde_json::to_writer(&mut *body, &request);
    Bytes::from_owner(body)
}

/// Deletes keys on all nodes; one answer per key, in order. A repeated call returns the history
/// again.
pub async fn delete(
    CheckedClient { inner: client }: &CheckedClient,
    public_keys: &[PublicKey],
) -> Result<Deletion, CallError> {
    match client.holders()? {
        Some(holders) => holders.delete(public_keys).await,
        None => delete_from_log(client, path::KEYS_DELETE, public_keys).await,
    }
}

/// Stops these keys at their holders, which is the part of a deletion that works without the log. With
/// whole keys, does nothing.
pub async fn stop_holders(
    CheckedClient { inner: client }: &CheckedClient,
    public_keys: &[PublicKey],
) -> Result<(), CallError> {
    match client.holders()? {
        Some(holders) => holders.stop(public_keys).await,
        None => Ok(()),
    }
}

pub(super) async fn delete_from_log(
    client: &ClusterClient,
    path: &str,
    public_keys: &[PublicKey],
) -> Result<Deletion, CallError> {
    let request = DeleteKeys {
        pubkeys: public_keys.iter().map(ToString::to_string).collect(),
    };
    let answer = client
        .post_json(path, json!(request).to_string(), LONG_TIMEOUT)
        .await?
        .ok()?;

    let deletion: Deletion = answer.json()?;
    check_one_result_per_key(&answer, &deletion.data, public_keys.len())?;
    Ok(deletion)
}

/// Sealers and data keys as the first node that answers sees them.
pub async fn data_keys(client: &ClusterClient) -> Result<DataKeys, CallError> {
    client
        .get_json(path::DATA_KEYS, QUICK_TIMEOUT)
        .await?
        .json()
}

/// Creates a data key with the sealer of this kind, and returns its id.
pub async fn new_data_key(client: &ClusterClient, kind: &str) -> Result<String, CallError> {
    Ok(client
        .post::<NewDataKey>(
            path::DATA_KEYS,
            &CreateDataKey {
                sealer: Some(kind.to_owned()),
            },
        )
        .await?
        .id)
}

/// Reseals at most `max` keys under `data_key`.
pub async fn rewrap(
    client: &ClusterClient,
    data_key: &str,
    max: usize,
) -> Result<Rewrapped, CallError> {
    client
        .post(
            path::KEYS_REWRAP,
            &Rewrap {
                data_key: data_key.to_owned(),
                max: Some(max),
            },
        )
        .await
}

/// Removes data keys that no key is sealed under.
pub async fn remove_data_keys(
    client: &ClusterClient,
    ids: &[String],
) -> Result<Vec<RemovedDataKey>, CallError> {
    Ok(client
        .post::<Data<RemovedDataKey>>(
            path::DATA_KEYS_REMOVE,
            &RemoveDataKeys { ids: ids.to_vec() },
        )
        .await?
        .data)
}

/// Erases the removed data keys from the disk of the node that answers.
pub async fn erase_data_keys(client: &ClusterClient) -> Result<(), CallError> {
    client
        .post::<serde::de::IgnoredAny>(path::DATA_KEYS_ERASE, &json!({}))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::development::interop_secret;
    use consigner_net::Response;
    use http::{HeaderMap, StatusCode};

    #[test]
    fn the_body_of_an_import_holds_every_key_in_order_and_the_history() {
        let secrets = [interop_secret(0), interop_secret(1)];
        let secrets: Vec<&SecretKey> = secrets.iter().collect();
        let terms = ImportTerms {
            history: Some("{\"a\":\"b\"}"),
            ..ImportTerms::default()
        };
        let body = import_body(&secrets, terms);

        assert!(
            body.len() <= 64 + 2 * SECRET_BYTES,
            "the body grew and left copies behind: {}",
            body.len()
        );

        let value: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(value["slashing_protection"], "{\"a\":\"b\"}");
        let keys = value["keys"].as_array().unwrap();
        assert_eq!(keys.len(), 2);
        for (key, secret) in keys.iter().zip(&secrets) {
            let sent: SecretKey = key["secret"].as_str().unwrap().parse().unwrap();
            assert_eq!(sent.public_key(), secret.public_key());
        }

        let bare: serde_json::Value =
            serde_json::from_slice(&import_body(&secrets, ImportTerms::default())).unwrap();
        assert_eq!(
            bare.as_object().unwrap().len(),
            1,
            "older nodes know no other field"
        );

        let terms = ImportTerms {
            accept: &[secrets[1].public_key()],
            ..ImportTerms::default()
        };
        let named = import_body(&secrets, terms);
        let named: serde_json::Value = serde_json::from_slice(&named).unwrap();
        assert_eq!(
            named["accept"],
            serde_json::json!([secrets[1].public_key()])
        );
    }

    #[test]
    fn an_answer_without_a_line_for_each_key_is_none() {
        let response = Response {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: Bytes::new(),
        };
        let answer = Answer {
            url: "https://node".to_owned(),
            response,
        };
        let line = KeyStatus {
            pubkey: None,
            status: "deleted".to_owned(),
            message: None,
        };

        assert!(check_one_result_per_key(&answer, std::slice::from_ref(&line), 1).is_ok());
        let error = check_one_result_per_key(&answer, &[line], 2).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("the response has 1 results for 2 keys"),
            "{error}"
        );
    }
}
