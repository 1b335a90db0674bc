//! The calls to one beacon node.

use crate::url::check_url;
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result, one_line};
use consigner_net::tls::anonymous_client;
use consigner_net::{HttpsClient, Response};
use consigner_rules::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use consigner_rules::network::Version;
use consigner_rules::{Epoch, Network, PublicKey, Root, Slot};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(20);

/// Validators in the body of one call.
pub const KEYS_PER_CALL: usize = 1_000;

/// The API allows 64 in a query.
const GET_KEYS_MAX: usize = 30;

/// The answer about [`KEYS_PER_CALL`] validators has about 500 kB.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// The longest part of an answer that a message repeats.
const QUOTE_CHARS_MAX: usize = 200;

/// A shorter part of a path, such as `eth` or `v1`, is no token, and occurs in ordinary text.
const TOKEN_BYTES_MIN: usize = 8;

const VALIDATORS: &str = "/eth/v1/beacon/states/head/validators";

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

#[derive(Deserialize)]
pub struct Genesis {
    #[serde(deserialize_with = "decimal")]
    pub genesis_time: u64,
    pub genesis_validators_root: Root,
}

#[derive(Deserialize)]
struct ScheduledFork {
    current_version: String,
    #[serde(deserialize_with = "decimal")]
    epoch: Epoch,
}

#[derive(Deserialize)]
pub struct Syncing {
    #[serde(deserialize_with = "decimal")]
    pub head_slot: u64,
    #[serde(deserialize_with = "decimal")]
    pub sync_distance: u64,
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

pub fn decimal<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<u64, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(D::Error::custom)
}

/// A beacon node with an older head has stalled, even if it calls itself synced.
pub const fn oldest_current_slot(clock: SlotClock, now_ms: u64) -> u64 {
    let slot = clock.slot_at(now_ms.saturating_sub(CLOCKS_APART_MAX_MS));
    slot.saturating_sub(clock.slots_per_epoch())
}

pub struct BeaconNode {
    /// Scheme, host and port.
    origin: String,
    /// The URL's path. Providers put an access token there, so no message may contain it.
    prefix: String,
    client: HttpsClient,
}

impl BeaconNode {
    pub fn new(url: &str) -> Result<Self> {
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

    /// Scheme, host and port.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    pub fn name(&self) -> String {
        format!("the beacon node at {}", self.origin)
    }

    fn quote(&self, text: &str) -> String {
        self.redact(text).chars().take(QUOTE_CHARS_MAX).collect()
    }

    /// Removes the URL's path from a text, and each part of it that may be a token.
    fn redact(&self, text: &str) -> String {
        if self.prefix.is_empty() {
            return text.to_owned();
        }

        let mut tokens: Vec<_> = self.prefix.split('/').collect();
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
    pub async fn check_network(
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

    /// The version and the first epoch of each fork that the node knows.
    pub async fn fork_schedule(&self) -> Result<Vec<(Version, Epoch)>> {
        let forks: Vec<ScheduledFork> = self.call("/eth/v1/config/fork_schedule", None).await?;
        let entry = |fork: ScheduledFork| {
            let version = fork.current_version.parse().context("a fork's version")?;
            Ok((version, fork.epoch))
        };
        forks.into_iter().map(entry).collect()
    }

    /// Fails unless the node calls itself synced.
    pub async fn synced_head(&self) -> Result<Syncing> {
        let status: Syncing = self.call("/eth/v1/node/syncing", None).await?;
        if status.is_syncing || status.is_optimistic || status.el_offline {
            bail!(
                "{} is syncing, or its execution client is not ready: wait, or name another",
                self.name()
            );
        }
        Ok(status)
    }

    /// The slot of the node's head. Fails unless the node is synced, and at the slot of `now_ms`.
    pub async fn current_head(&self, clock: SlotClock, now_ms: impl Fn() -> u64) -> Result<Slot> {
        let asked_at_ms = now_ms();
        let status = self.synced_head().await?;

        // Some beacon nodes report no distance while they count as synced, so missed slots make
        // them seem behind.
        let slot = status.head_slot.saturating_add(status.sync_distance);
        let earliest = oldest_current_slot(clock, asked_at_ms);
        let latest = clock.slot_at(now_ms() + CLOCKS_APART_MAX_MS);
        if !(earliest..=latest).contains(&slot) {
            bail!(
                "{} is at slot {slot}, but the cluster's clock shows slot {}: set the clocks, and \
                 check that the beacon node is synced",
                self.name(),
                clock.slot_at(asked_at_ms)
            );
        }

        // An old head has an old justified epoch, which would be taken for a stall.
        if status.head_slot < earliest {
            bail!(
                "the head of {} is {} slots old: wait until it has caught up, or name another. If \
                 the whole chain has no blocks, give --justified-epoch instead of --beacon-url, and \
                 --no-other-signer for held keys",
                self.name(),
                status.sync_distance
            );
        }
        Ok(status.head_slot)
    }

    pub async fn justified(&self) -> Result<Epoch> {
        let path = "/eth/v1/beacon/states/head/finality_checkpoints";
        let checkpoints: Checkpoints = self.call(path, None).await?;
        Ok(checkpoints.current_justified.epoch)
    }

    /// The validator index of each key. Keys without a deposit are left out.
    pub async fn indices(&self, keys: &[PublicKey]) -> Result<BTreeMap<PublicKey, u64>> {
        let entries = self.validators::<ValidatorEntry>(keys).await?;
        let indices: BTreeMap<_, _> = entries
            .iter()
            .map(|entry| (entry.validator.pubkey, entry.index))
            .collect();

        // Otherwise a wrong answer could have another validator watched, or none.
        let asked: BTreeSet<_> = keys.iter().collect();
        let distinct: BTreeSet<_> = indices.values().collect();
        if distinct.len() < indices.len() || !indices.keys().all(|key| asked.contains(key)) {
            bail!(
                "{} answers {VALIDATORS} with other validators than it was asked for",
                self.name()
            );
        }
        Ok(indices)
    }

    /// The head state's entries for those of the keys that have a deposit.
    pub async fn validators<T: DeserializeOwned>(&self, keys: &[PublicKey]) -> Result<Vec<T>> {
        let mut entries: Vec<T> = Vec::new();
        for chunk in keys.chunks(KEYS_PER_CALL) {
            let response = self.send(VALIDATORS, Some(json!({ "ids": chunk }))).await?;
            if response.status == StatusCode::OK {
                entries.extend(self.parse::<Vec<_>>(VALIDATORS, &response)?);
                continue;
            }

            // Not every beacon node, nor every proxy, serves this call by POST.
            for chunk in chunk.chunks(GET_KEYS_MAX) {
                // Some take a list with commas for one unknown key, and answer that they have none.
                let ids = chunk
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join("&id=");
                let path = format!("{VALIDATORS}?id={ids}");
                let response = self.send(&path, None).await?;
                entries.extend(self.parse::<Vec<_>>(VALIDATORS, &response)?);
            }
        }

        Ok(entries)
    }

    /// Those of at most [`KEYS_PER_CALL`] validators that the node has seen at work in this epoch.
    pub async fn live(&self, indices: &[u64], epoch: Epoch) -> Result<BTreeSet<u64>> {
        let path = format!("/eth/v1/validator/liveness/{epoch}");
        let body: Vec<_> = indices.iter().map(ToString::to_string).collect();
        let answers: Vec<Liveness> = self.call(&path, Some(json!(body))).await?;

        let answered: BTreeSet<_> = answers.iter().map(|answer| answer.index).collect();
        if !indices.iter().all(|index| answered.contains(index)) {
            bail!(
                "{} left validators out of its answer to {path}",
                self.name()
            );
        }

        let live = answers.into_iter().filter(|answer| answer.is_live);
        Ok(live.map(|answer| answer.index).collect())
    }

    pub async fn call<T: DeserializeOwned>(&self, path: &str, body: Option<Value>) -> Result<T> {
        self.parse(path, &self.send(path, body).await?)
    }

    /// A POST if there is a body, else a GET.
    pub async fn send(&self, path: &str, body: Option<Value>) -> Result<Response> {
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

    pub fn check_status(&self, path: &str, response: &Response) -> Result<()> {
        if response.status != StatusCode::OK {
            let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            let message = self.quote(body["message"].as_str().unwrap_or_default());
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
                self.quote(&error.to_string())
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
