//! A client of the key manager API that records imports and deletions in the
//! [`History`](crate::oracle::History).
//!
//! Statuses are not trusted; [`crate::invariants::s6`] checks them. Only imports that get 503 and
//! [`KeyManager::delete_until_acknowledged`] retry.

use crate::oracle::observation;
use crate::oracle::{DeletionAck, Marks, RequestRecorder};
use bytes::Bytes;
use consigner_keys::keystore::Kdf;
use consigner_keys::{Keystore, KeystoreError, Password, SecretKey};
use consigner_net::{ClientError, Response};
use consigner_rules::PublicKey;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The path of the API.
pub const KEYSTORES: &str = "/eth/v1/keystores";

const ADMIN_IMPORT: &str = "/admin/v1/keys/import";

/// Longer than a deletion waits for the lease of a node that does not answer, on a loaded machine.
const CALL_DEADLINE: Duration = Duration::from_secs(120);

/// How long an unacknowledged deletion is retried, to outlast elections and restarts.
const PROMISE_DEADLINE: Duration = Duration::from_secs(300);

/// The pause between two attempts.
const AGAIN: Duration = Duration::from_millis(200);

/// PBKDF2 rounds of the keystores made here: the minimum, as key derivation is not under test.
const ROUNDS: u32 = 2;

/// A keystore and its password.
#[derive(Clone)]
pub struct LockedKey {
    /// The public key.
    pub validator: PublicKey,
    /// EIP-2335 JSON.
    pub keystore: String,
    /// Its password.
    pub password: String,
}

/// The response to a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deleted {
    /// One per key, in request order: `deleted`, `not_active`, `not_found` or `error`.
    pub statuses: Vec<String>,
    /// EIP-3076 text.
    pub interchange: String,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum KeyManagerError {
    /// No answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A status other than 200.
    #[error("{status}: {body}")]
    Status { status: u16, body: String },
    /// 200, but in no known form.
    #[error("the answer cannot be read ({why}): {body}")]
    Answer {
        /// What is wrong with it.
        why: String,
        body: String,
    },
    /// No deletion was acknowledged in time.
    #[error("no deletion was acknowledged within {} s; last: {last}", PROMISE_DEADLINE.as_secs())]
    NoPromise {
        /// The last answer.
        last: String,
    },
}

/// A client of every node's key manager API, with an operator's certificate.
#[derive(Debug, Clone)]
pub struct KeyManager {
    recorder: Arc<RequestRecorder>,
}

#[derive(Deserialize)]
struct Statuses {
    data: Vec<Status>,
    slashing_protection: Option<String>,
}

#[derive(Deserialize)]
struct Status {
    status: String,
    message: Option<String>,
}

impl Status {
    /// The key manager API reports a missing quorum with 503 before it turns to the keys, and for
    /// each key afterwards.
    fn is_undecided(&self) -> bool {
        let message = self.message.as_deref().unwrap_or_default();
        self.status == "error"
            && (message.contains("no quorum") || message.contains("import it again"))
    }
}

impl LockedKey {
    /// Makes a keystore that is cheap to decrypt.
    pub fn new(secret: &SecretKey, password: &str) -> Result<Self, KeystoreError> {
        let kdf = Kdf::Pbkdf2 { c: ROUNDS };
        let keystore =
            Keystore::encrypt(secret, &Password::new(password), "m/12381/3600/0/0/0", kdf)?
                .to_json();
        Ok(Self {
            validator: secret.public_key(),
            keystore,
            password: password.to_owned(),
        })
    }
}

impl KeyManager {
    /// Wraps the given client.
    #[must_use]
    pub const fn new(recorder: Arc<RequestRecorder>) -> Self {
        Self { recorder }
    }

    /// Imports keystores, with a history if given, and returns the status of each. Retries on
    /// status 503. After an error the keys may still have been imported.
    pub async fn import(
        &self,
        node: u64,
        keys: &[LockedKey],
        interchange: Option<&str>,
    ) -> Result<Vec<String>, KeyManagerError> {
        let body = json!({
            "keystores": keys.iter().map(|key| key.keystore.as_str()).collect::<Vec<_>>(),
            "passwords": keys.iter().map(|key| key.password.as_str()).collect::<Vec<_>>(),
        });
        let validators: Vec<PublicKey> = keys.iter().map(|key| key.validator).collect();
        self.post_import(node, KEYSTORES, body, &validators, interchange)
            .await
    }

    /// Like [`Self::import`], for a deleted key whose history is older than ten epochs. Only the
    /// admin API lets the operator confirm that it has not signed elsewhere since.
    pub async fn import_again(
        &self,
        node: u64,
        secret: &SecretKey,
        interchange: &str,
    ) -> Result<Vec<String>, KeyManagerError> {
        let validators = [secret.public_key()];
        let body = json!({"keys": [{"secret": *secret.expose_hex()}], "accept": validators});
        self.post_import(node, ADMIN_IMPORT, body, &validators, Some(interchange))
            .await
    }

    async fn post_import(
        &self,
        node: u64,
        path: &str,
        mut body: Value,
        validators: &[PublicKey],
        interchange: Option<&str>,
    ) -> Result<Vec<String>, KeyManagerError> {
        let history = self.recorder.history();
        let marks = interchange
            .and_then(|text| observation::marks(text.as_bytes()).ok())
            .unwrap_or_default();
        let begin = |key: &PublicKey| history.importing(node, *key, marks.get(key).copied());
        let indexes: Vec<usize> = validators.iter().map(begin).collect();

        if let Some(text) = interchange {
            body["slashing_protection"] = text.into();
        }

        let deadline = Instant::now() + PROMISE_DEADLINE;
        let body = body.to_string();
        let mut is_retry = false;
        // Without a quorum the keys may or may not be imported. The retries count as one import in
        // the history.
        let answer = loop {
            let response = self.call(node, Method::POST, path, body.clone()).await;
            let answer: Result<Statuses, _> = response.and_then(|response| read(&response));
            let is_undecided = match &answer {
                Ok(answer) => answer.data.iter().any(Status::is_undecided),
                Err(error) => matches!(error, KeyManagerError::Status { status: 503, .. }),
            };
            if !is_undecided || Instant::now() >= deadline {
                break answer?;
            }

            is_retry = true;
            tokio::time::sleep(AGAIN).await;
        };

        indexes
            .into_iter()
            .for_each(|index| history.imported(index));
        let status = |entry: Status| match entry.status.as_str() {
            "duplicate" if is_retry => "imported".to_owned(),
            _ => entry.status,
        };
        Ok(answer.data.into_iter().map(status).collect())
    }

    /// Deletes keys, without retrying. After an error the keys may still have been deleted.
    pub async fn delete(&self, node: u64, keys: &[PublicKey]) -> Result<Deleted, KeyManagerError> {
        let history = self.recorder.history();
        let indexes: Vec<usize> = keys
            .iter()
            .map(|key| history.deleting(node, *key))
            .collect();

        let response = self
            .call(
                node,
                Method::DELETE,
                KEYSTORES,
                json!({"pubkeys": keys}).to_string(),
            )
            .await?;
        let at = history.acknowledged().await;

        let answer: Statuses = read(&response)?;
        let statuses: Vec<String> = answer.data.into_iter().map(|entry| entry.status).collect();
        let unreadable = |why: String| KeyManagerError::Answer {
            why,
            body: text(&response),
        };
        let interchange = answer
            .slashing_protection
            .ok_or_else(|| unreadable("no slashing_protection".to_owned()))?;
        let marks_by_key = observation::marks(interchange.as_bytes()).map_err(unreadable)?;

        for ((key, index), status) in keys.iter().zip(indexes).zip(&statuses) {
            if matches!(status.as_str(), "deleted" | "not_active") {
                let marks: Marks = marks_by_key.get(key).copied().unwrap_or_default();
                history.deleted(index, DeletionAck { at, marks });
            }
        }

        Ok(Deleted {
            statuses,
            interchange,
        })
    }

    /// Retries a deletion until it is acknowledged for all keys, or times out.
    pub async fn delete_until_acknowledged(
        &self,
        node: u64,
        keys: &[PublicKey],
    ) -> Result<Deleted, KeyManagerError> {
        let deadline = Instant::now() + PROMISE_DEADLINE;
        loop {
            let outcome = self.delete(node, keys).await;
            match &outcome {
                Ok(deleted) if deleted.is_promise() => return outcome,
                Ok(_) | Err(_) if Instant::now() < deadline => tokio::time::sleep(AGAIN).await,
                Ok(deleted) => {
                    return Err(KeyManagerError::NoPromise {
                        last: format!("{deleted:?}"),
                    });
                }
                Err(error) => {
                    return Err(KeyManagerError::NoPromise {
                        last: error.to_string(),
                    });
                }
            }
        }
    }

    async fn call(
        &self,
        node: u64,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<Response, KeyManagerError> {
        let response = self
            .recorder
            .operate(node, method, path, Bytes::from(body), CALL_DEADLINE)
            .await?;
        if response.status == 200 {
            return Ok(response);
        }
        Err(KeyManagerError::Status {
            status: response.status.as_u16(),
            body: text(&response),
        })
    }
}

impl Deleted {
    /// Whether the deletion was acknowledged for all keys.
    #[must_use]
    pub fn is_promise(&self) -> bool {
        self.statuses
            .iter()
            .all(|status| matches!(status.as_str(), "deleted" | "not_active"))
    }
}

impl std::fmt::Debug for LockedKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "LockedKey({})", self.validator)
    }
}

fn read<T: serde::de::DeserializeOwned>(response: &Response) -> Result<T, KeyManagerError> {
    let unreadable = |error: serde_json::Error| KeyManagerError::Answer {
        why: error.to_string(),
        body: text(response),
    };
    serde_json::from_slice(&response.body).map_err(unreadable)
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::development::interop_secret;

    #[test]
    fn a_locked_key_opens_with_its_password() {
        let secret = interop_secret(0);
        let locked = LockedKey::new(&secret, "correct horse").unwrap();
        let opened = Keystore::parse(locked.keystore.as_bytes())
            .unwrap()
            .decrypt(&Password::new("correct horse"));

        assert_eq!(opened.unwrap().public_key(), locked.validator);
        assert!(!format!("{locked:?}").contains("horse"));
    }

    #[test]
    fn a_promise_needs_every_key() {
        let deleted = |statuses: &[&str]| Deleted {
            statuses: statuses.iter().map(ToString::to_string).collect(),
            interchange: String::new(),
        };
        assert!(deleted(&["deleted", "not_active"]).is_promise());
        assert!(!deleted(&["deleted", "error"]).is_promise());
    }
}
