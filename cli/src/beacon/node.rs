//! The calls to one beacon node.

use super::url::check_url;
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{Error, Result, one_line};
use consigner_net::tls::anonymous_client;
use consigner_net::{HttpsClient, Response};
use consigner_rules::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use consigner_rules::{Epoch, Network, PublicKey, Root};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(20);

/// Validators in the body of one call, and in the query of one. The API allows 64 in a query.
const POST_KEYS_MAX: usize = 1_000;
const GET_KEYS_MAX: usize = 30;

/// The answer about [`POST_KEYS_MAX`] validators has about 500 kB.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A shorter part of a path, such as `eth` or `v1`, is no token, and occurs in ordinary text.
const TOKEN_BYTES_MIN: usize = 8;

const VALIDATORS: &str = "/eth/v1/beacon/states/head/validators";

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

#[derive(Deserialize)]
pub(super) struct Genesis {
    #[serde(deserialize_with = "decimal")]
    pub(super) genesis_time: u64,
    pub(super) genesis_validators_root: Root,
}

#[derive(Deserialize)]
pub(super) struct Syncing {
    #[serde(deserialize_with = "decimal")]
    pub(super) head_slot: u64,
    #[serde(deserialize_with = "decimal")]
    pub(super) sync_distance: u64,
    is_syncing: bool,
    #[serde(default)]
    is_optimistic: bool,
    #[serde(default)]
    el_offline: bool,
}

#[derive(Deserialize)]
struct Checkpoints {
    current_justified: Checkpoint,
}

#[derive(Deserialize)]
struct Checkpoint {
    #[serde(deserialize_with = "decimal")]
    epoch: Epoch,
}

#[derive(Deserialize)]
struct ValidatorEntry {
    #[serde(deserialize_with = "decimal")]
    index: u64,
    validator: Validator,
}

#[derive(Deserialize)]
struct Validator {
    pubkey: PublicKey,
}

#[derive(Deserialize)]
struct Liveness {
    #[serde(deserialize_with = "decimal")]
    index: u64,
    is_live: bool,
}

pub(super) fn decimal<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<u64, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(D::Error::custom)
}

/// A beacon node with an older head has stalled, even if it calls itself synced.
pub(super) const fn oldest_current_slot(clock: SlotClock, now_ms: u64) -> u64 {
    let slot = clock.slot_at(now_ms.saturating_sub(CLOCKS_APART_MAX_MS));
    slot.saturating_sub(clock.slots_per_epoch())
}

pub(super) struct BeaconNode {
    /// Scheme, host and port.
    origin: String,
    /// The URL's path. Providers put an access token there, so no message may contain it.
    prefix: String,
    client: HttpsClient,
}

impl BeaconNode {
    pub(super) fn new(url: &str) -> Result<Self> {
        check_url(url)?;
        let client = if url.starts_with("https://") {
            HttpsClient::new(anonymous_client(None)?, 1)
        } else {
            HttpsClient::plain(1)?
        };

        let path_start = url
            .match_indices('/')
            .nth(2)
            .map_or(url.len(), |(index, _)| index);
        let (origin, prefix) = url.split_at(path_start);
        Ok(Self {
            origin: origin.to_owned(),
            prefix: prefix.trim_end_matches('/').to_owned(),
            client: client.answer_bytes_max(ANSWER_BYTES_MAX),
        })
    }

    pub(super) fn name(&self) -> String {
        format!("the beacon node at {}", self.origin)
    }

    /// Removes the URL's path from a text, and each part of it that may be a token.
    fn redact(&self, text: &str) -> String {
        if self.prefix.is_empty() {
            return text.to_owned();
        }

        let mut tokens = Vec::from_iter(self.prefix.split('/'));
        tokens.retain(|part| part.len() >= TOKEN_BYTES_MIN);
        // One part may contain another.
        tokens.sort_by_key(|token| Reverse(token.len()));

        let text = text.replace(&self.prefix, "/***");
        tokens
            .into_iter()
            .fold(text, |text, token| text.replace(token, "***"))
    }

    /// Fails unless the node's chain has this genesis validators root and clock, as far as they are
    /// given.
    pub(super) async fn check_network(
        &self,
        root: Option<Root>,
        clock: Option<SlotClock>,
    ) -> Result<Genesis> {
        let genesis: Genesis = self.call("/eth/v1/beacon/genesis", None).await?;
        if let Some(root) = root.filter(|root| *root != genesis.genesis_validators_root) {
            bail!(
                "{} is on another network: it follows {}, but the cluster signs for {}",
                self.name(),
                Network::describe_root(&genesis.genesis_validators_root),
                Network::describe_root(&root)
            );
        }

        let genesis_time = clock.map(|clock| clock.epoch_start_ms(0) / 1_000);
        if let Some(genesis_time) = genesis_time.filter(|time| *time != genesis.genesis_time) {
            bail!(
                "{} has the genesis time {}, but the cluster has {genesis_time}: correct \
                 genesis-time on its nodes",
                self.name(),
                genesis.genesis_time
            );
        }
        Ok(genesis)
    }

    /// Fails unless the node calls itself synced.
    pub(super) async fn synced_head(&self) -> Result<Syncing> {
        let status: Syncing = self.call("/eth/v1/node/syncing", None).await?;
        if status.is_syncing || status.is_optimistic || status.el_offline {
            bail!(
                "{} is syncing, or its execution client is not ready: wait, or name another",
                self.name()
            );
        }
        Ok(status)
    }

    pub(super) async fn justified(&self) -> Result<Epoch> {
        let path = "/eth/v1/beacon/states/head/finality_checkpoints";
        let checkpoints: Checkpoints = self.call(path, None).await?;
        Ok(checkpoints.current_justified.epoch)
    }

    /// The keys by their validator index. Keys without a deposit are left out.
    pub(super) async fn indices(&self, keys: &[PublicKey]) -> Result<BTreeMap<u64, PublicKey>> {
        let entries = self.validators::<ValidatorEntry>(keys).await?.into_iter();
        Ok(entries
            .map(|entry| (entry.index, entry.validator.pubkey))
            .collect())
    }

    /// The head state's entries for those of the keys that have a deposit.
    pub(super) async fn validators<T: DeserializeOwned>(
        &self,
        keys: &[PublicKey],
    ) -> Result<Vec<T>> {
        let mut entries: Vec<T> = Vec::new();
        for chunk in keys.chunks(POST_KEYS_MAX) {
            let response = self.send(VALIDATORS, Some(json!({ "ids": chunk }))).await?;
            if response.status == StatusCode::OK {
                entries.extend(self.parse::<Vec<_>>(VALIDATORS, &response)?);
                continue;
            }

            // Not every beacon node, nor every proxy, serves this call by POST.
            for chunk in chunk.chunks(GET_KEYS_MAX) {
                // Some take a list with commas for one unknown key, and answer that they have none.
                let ids = Vec::from_iter(chunk.iter().map(ToString::to_string)).join("&id=");
                let path = format!("{VALIDATORS}?id={ids}");
                let response = self.send(&path, None).await?;
                entries.extend(self.parse::<Vec<_>>(VALIDATORS, &response)?);
            }
        }

        Ok(entries)
    }

    /// Those of these validators that the node has seen at work in this epoch.
    pub(super) async fn live(&self, indices: &[u64], epoch: Epoch) -> Result<Vec<u64>> {
        let path = format!("/eth/v1/validator/liveness/{epoch}");
        let mut live = Vec::new();
        for chunk in indices.chunks(POST_KEYS_MAX) {
            let body = Vec::from_iter(chunk.iter().map(ToString::to_string));
            let answers: Vec<Liveness> = self.call(&path, Some(json!(body))).await?;
            if answers.len() < chunk.len() {
                bail!(
                    "{} left validators out of its answer to {path}",
                    self.name()
                );
            }

            let answers = answers.into_iter().filter(|answer| answer.is_live);
            live.extend(answers.map(|answer| answer.index));
        }
        Ok(live)
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<Value>,
    ) -> Result<T> {
        self.parse(path, &self.send(path, body).await?)
    }

    /// A POST if there is a body, else a GET.
    pub(super) async fn send(&self, path: &str, body: Option<Value>) -> Result<Response> {
        let json = HeaderValue::from_static("application/json");
        let mut headers = vec![(ACCEPT, json.clone())];
        let (method, body) = match body {
            Some(body) => {
                headers.push((CONTENT_TYPE, json));
                (Method::POST, body.to_string().into())
            }
            None => (Method::GET, Bytes::new()),
        };

        let url = format!("{}{}{path}", self.origin, self.prefix);
        let response = self.client.request(method, &url, &headers, body, DEADLINE);
        response.await.map_err(|error| {
            let cause = self.redact(&one_line(&error));
            Error::new(format!("{} is unreachable: {cause}", self.name()))
        })
    }

    pub(super) fn check_status(&self, path: &str, response: &Response) -> Result<()> {
        if response.status != StatusCode::OK {
            let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            let message = self.redact(body["message"].as_str().unwrap_or_default());
            let message = String::from_iter(message.chars().take(200));
            bail!(
                "{} answers {path} with status {} {message:?}",
                self.name(),
                response.status.as_u16()
            );
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self, path: &str, response: &Response) -> Result<T> {
        self.check_status(path, response)?;
        let envelope: Envelope<T> = serde_json::from_slice(&response.body).map_err(|error| {
            Error::new(format!(
                "{} does not answer {path} as a beacon node does: {}",
                self.name(),
                self.redact(&error.to_string())
            ))
        })?;
        Ok(envelope.data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_message_has_the_token_of_the_url() {
        // The space makes the request fail before it connects.
        let node = BeaconNode::new("http://localhost:5052/a b/secret-token/").unwrap();
        assert_eq!(node.name(), "the beacon node at http://localhost:5052");
        let mut errors = vec![node.justified().await.unwrap_err()];

        let cut_in_the_token = format!("{}secret-token", " ".repeat(194));
        for (status, body) in [
            (
                StatusCode::NOT_FOUND,
                json!({"message": "no /a b/secret-token/eth"}),
            ),
            (StatusCode::FORBIDDEN, json!({"message": cut_in_the_token})),
            (StatusCode::OK, json!({"data": "secret-token has expired"})),
        ] {
            let response = Response {
                status,
                headers: http::HeaderMap::new(),
                body: body.to_string().into(),
            };
            errors.push(node.parse::<u64>("/eth", &response).unwrap_err());
        }

        for url in ["http://a?secret", "http://a/#secret", "http://secret@a"] {
            errors.push(BeaconNode::new(url).map(drop).unwrap_err());
        }
        for error in errors {
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
