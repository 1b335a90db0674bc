//! Lists the cluster's keys, and the nodes that have unsealed each. With threshold keys, a key can sign
//! although the log lacks it, so the list is checked against the holders.

use super::{View, reported_by_nodes};
use crate::{CallError, CheckedClient, keys};
use consigner_base::error::one_line;
use consigner_rules::PublicKey;
use consigner_rules::threshold::view::KeyView;
use consigner_wire::holder_health::STRAYS;
use consigner_wire::{Held, InSources, KeyEntry};
use serde::Serialize;
use std::collections::BTreeMap;

const NOT_ASKED: &str = "the holders answer only an operator whose certificate is marked for threshold keys, and is \
     named in their keys.threshold.admins; `consigner apply` brings a new name to them";

/// The cluster's keys. Its serialized form is the output of `consigner keys list --json`.
#[derive(Debug, Default, Serialize)]
pub struct KeyList {
    pub data: Vec<ListedKey>,
    pub endpoints: Vec<ListingEndpoint>,
    /// Reasons why the list may lack keys that can sign in this cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<String>,
    /// Where the holders contradict the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether the operator has to settle one of the warnings.
    #[serde(skip)]
    pub is_disputed: bool,
}

#[derive(Debug, Serialize)]
pub struct ListedKey {
    pub pubkey: PublicKey,
    pub data_key: String,
    pub sealer: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<InSources>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Held>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// The endpoints that have unsealed the key, each according to its own answer.
    pub open_on: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct ListingEndpoint {
    pub url: String,
    pub keys: Option<usize>,
    pub error: Option<String>,
}

impl KeyList {
    pub async fn fetch(client: &CheckedClient) -> Self {
        let mut list = Self::default();
        let mut merged = BTreeMap::new();
        for (url, result) in client.inner.ask_each(keys::list).await {
            list.endpoints.push(ListingEndpoint {
                url: url.clone(),
                keys: result.as_ref().ok().map(Vec::len),
                error: result.as_ref().err().map(|error| one_line(error)),
            });
            for entry in result.unwrap_or_default() {
                let key = merged
                    .entry(entry.pubkey)
                    .or_insert_with(|| ListedKey::new(entry.pubkey, Some(&entry)));
                key.open_on.extend(entry.open.then(|| url.clone()));
            }
        }
        list.data = merged.into_values().collect();

        if list
            .endpoints
            .iter()
            .any(|endpoint| endpoint.error.is_none())
            && let Err(error) = list.check(client).await
        {
            list.doubts.push(one_line(&error));
        }
        list
    }

    async fn check(&mut self, client: &CheckedClient) -> Result<(), CallError> {
        if client.has_threshold_keys() {
            let view = View::fetch(client, &[]).await?;
            self.keep_to(&view);
            if !view.is_forbidden() {
                self.doubts = view.doubts();
                self.is_disputed |= !view.is_undisputed();
                self.warnings.extend(view.describe_disputes());
                return Ok(());
            }
        } else if !self.data.is_empty() && self.data.iter().all(|key| !key.shared) {
            return Ok(());
        }

        let reported = reported_by_nodes(client).await?;
        if reported.is_some() || client.has_threshold_keys() || !self.data.is_empty() {
            self.doubts.push(NOT_ASKED.to_owned());
        }
        if reported.is_some_and(|holder| holder.has_strays) {
            self.warnings.push(STRAYS.to_owned());
        }
        Ok(())
    }

    /// Replaces the keys that the endpoints have listed with those that may sign according to `view`. Warns
    /// about each endpoint whose number of keys differs from the log's.
    fn keep_to(&mut self, view: &View) {
        let logged = view.keys().keys().filter_map(|key| view.entry(key)).count();
        for ListingEndpoint { url, keys, .. } in &self.endpoints {
            if let Some(count) = keys.filter(|count| *count != logged) {
                self.is_disputed = true;
                self.warnings.push(format!(
                    "{url} lists {count} keys, but two nodes agree on {logged}. Unless another command was \
                     changing keys, replace that host"
                ));
            }
        }

        let mut open_on: BTreeMap<_, _> = self
            .data
            .drain(..)
            .map(|key| (key.pubkey, key.open_on))
            .collect();
        let keys = view.select(KeyView::may_sign_here).into_iter();
        self.data.extend(keys.map(|key| ListedKey {
            open_on: open_on.remove(&key).unwrap_or_default(),
            ..ListedKey::new(key, view.entry(&key))
        }));
    }
}

impl ListedKey {
    /// Describes a key by its `entry` in the log. A key without one is known only to the holders, and so is
    /// a threshold key.
    fn new(pubkey: PublicKey, entry: Option<&KeyEntry>) -> Self {
        Self {
            pubkey,
            data_key: entry
                .map(|entry| entry.data_key.clone())
                .unwrap_or_default(),
            sealer: entry.and_then(|entry| entry.sealer.clone()),
            shared: entry.is_none_or(|entry| entry.shared),
            sources: entry.and_then(|entry| entry.sources),
            hold: entry.and_then(|entry| entry.hold),
            tag: entry.and_then(|entry| entry.tag.clone()),
            open_on: Vec::new(),
        }
    }
}
