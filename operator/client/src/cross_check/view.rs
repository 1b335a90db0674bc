//! Determines which keys the cluster has. With threshold keys, any one member can add a key to the log or
//! take one out, so the holders are asked too.

use crate::holders::{Census, LoggedKeys};
use crate::{CallError, CheckedClient, keys};
use consigner_rules::PublicKey;
use consigner_rules::threshold::view::{Dispute, KeyView, Listing, is_undisputed, repairable};
use consigner_wire::{InSources, KeyEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

const UNCONFIRMED: &str = "too few holders confirm this key, and any one node can put it into the log. If it may \
     sign elsewhere, run `consigner keys delete` for it. If it belongs here and has no other signer, \
     run `consigner keys import --pubkey-file` for it";

/// What the log and the holders say about every key that any of them knows.
pub struct View {
    client: CheckedClient,
    logged: LoggedKeys,
    /// Each holder's state or error. The census's reports on keys have been moved into `keys`.
    census: Census,
    keys: BTreeMap<PublicKey, KeyView>,
}

/// The host of one holder in the administrator's list of holders.
pub struct ListedHost<'a> {
    /// The common name in the host's API certificate.
    pub name: &'a str,
    /// The id of the host's node; `None` if the holder gave no answer, or claims the same id as another.
    pub node: Option<u64>,
    /// Whether the holder refuses orders from this administrator.
    pub is_forbidden: bool,
}

/// The time until the floor of a new holder has passed. Its text gives the reason for a wait.
#[derive(Debug, Clone, Copy)]
pub struct FloorWait(pub Duration);

impl FloorWait {
    fn longest(waits_ms: impl Iterator<Item = u64>) -> Option<Self> {
        let longest = waits_ms.max().filter(|wait_ms| *wait_ms > 0)?;
        Some(Self(Duration::from_millis(longest)))
    }
}

impl fmt::Display for FloorWait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_millis().div_ceil(1000);
        write!(
            formatter,
            "a new holder signs votes and blocks only in {seconds} s, and the keys would need it"
        )
    }
}

impl View {
    /// Reads the log's keys and, with threshold keys, the holders' reports on every key that the log or a
    /// holder lists. The holders are also asked about the `named` keys.
    pub async fn fetch(client: &CheckedClient, named: &[PublicKey]) -> Result<Self, CallError> {
        let Some(holders) = client.inner.holders()? else {
            let entries = keys::list(&client.inner).await?.into_iter();
            let logged = LoggedKeys {
                entries: entries.map(|entry| (entry.pubkey, entry)).collect(),
                instance: client.inner.instance().map(str::to_owned),
                doubt: None,
            };
            return Ok(Self::new(client, logged, Census::default()));
        };

        let logged = holders.logged_keys().await?;
        let census = holders
            .census(logged.entries.keys().chain(named).copied())
            .await;
        Ok(Self::new(client, logged, census))
    }

    fn new(client: &CheckedClient, logged: LoggedKeys, mut census: Census) -> Self {
        let mut reports = std::mem::take(&mut census.keys);
        for key in logged.entries.keys() {
            reports.entry(*key).or_default();
        }

        let listing = |key| match logged.entries.get(&key) {
            None => Listing::Absent,
            // Believe that a key is whole only if it is open: one member can forge the entry of a whole
            // key, but not one that the other nodes can open.
            Some(entry) if client.has_threshold_keys() && (entry.shared || !entry.open) => {
                Listing::Shared
            }
            Some(_) => Listing::Whole,
        };
        let keys = reports
            .into_iter()
            .map(|(key, reports)| (key, KeyView::new(listing(key), reports)));
        Self {
            client: client.clone(),
            keys: keys.collect(),
            logged,
            census,
        }
    }

    /// Whether the certificate is marked for threshold keys.
    #[must_use]
    pub const fn has_holders(&self) -> bool {
        self.client.has_threshold_keys()
    }

    #[must_use]
    pub const fn keys(&self) -> &BTreeMap<PublicKey, KeyView> {
        &self.keys
    }

    pub fn select(&self, matches: impl Fn(&KeyView) -> bool) -> BTreeSet<PublicKey> {
        let matching = self.keys.iter().filter(|(_, view)| matches(view));
        matching.map(|(key, _)| *key).collect()
    }

    /// The log's entry for a key.
    #[must_use]
    pub fn entry(&self, key: &PublicKey) -> Option<&KeyEntry> {
        self.logged.entries.get(key)
    }

    /// The keys that the nodes withhold because they are gone from their key sources. They sign again after
    /// an import.
    #[must_use]
    pub fn withheld(&self) -> BTreeSet<PublicKey> {
        let entries = self.logged.entries.values();
        let withheld = entries.filter(|entry| entry.sources == Some(InSources::Withheld));
        withheld.map(|entry| entry.pubkey).collect()
    }

    /// The cluster's instance id.
    #[must_use]
    pub fn instance(&self) -> Option<&str> {
        self.logged.instance.as_deref()
    }

    /// The listed hosts. A position in a [`KeyView`] is an index into this list.
    #[must_use]
    pub fn hosts(&self) -> Vec<ListedHost<'_>> {
        let answers = &self.census.holders;
        let is_unique = |node: &u64| {
            answers
                .received()
                .filter(|answer| answer.node == *node)
                .count()
                == 1
        };
        let hosts = answers.0.iter().map(|(name, answer)| ListedHost {
            name,
            node: answer
                .as_ref()
                .ok()
                .map(|answer| answer.node)
                .filter(is_unique),
            is_forbidden: answer.as_ref().is_err_and(CallError::is_forbidden),
        });
        hosts.collect()
    }

    /// How long these nodes must go on signing, because a new holder cannot take their place yet.
    #[must_use]
    pub fn wait_before_stop(&self, nodes: &[u64]) -> Option<FloorWait> {
        let hosts = self.hosts();
        let stops = |position: &usize| hosts[*position].node.is_some_and(|id| nodes.contains(&id));
        let stopping: Vec<_> = (0..hosts.len()).filter(stops).collect();
        FloorWait::longest(
            self.keys
                .values()
                .map(|key| key.wait_before_stop_ms(&stopping)),
        )
    }

    /// How long a repair of these keys must wait, because its threshold needs a new holder.
    #[must_use]
    pub fn wait_before_repair(&self, keys: &[PublicKey]) -> Option<FloorWait> {
        let keys = keys.iter().filter_map(|key| self.keys.get(key));
        FloorWait::longest(keys.map(KeyView::wait_before_repair_ms))
    }

    /// Whether this administrator may not ask the holders, as is usual for a viewer.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        self.census.is_forbidden()
    }

    /// Reasons why the view may lack keys that can sign in this cluster. Unless there are none, the caller
    /// must not report any key as absent.
    #[must_use]
    pub fn doubts(&self) -> Vec<String> {
        let mut doubts = self.census.doubts();
        doubts.extend(self.logged.doubt.clone());
        doubts
    }

    /// Fails unless at least `needed` holders have answered, and two nodes agree on the log's keys.
    pub fn require_holders(&self, needed: usize) -> Result<(), CallError> {
        self.census.holders.at_least(needed)?;
        match self.logged.doubt.clone() {
            Some(reason) => Err(CallError::Holders {
                reason,
                is_transient: true,
            }),
            None => Ok(()),
        }
    }

    /// The keys to which a repair may give new shares.
    #[must_use]
    pub fn repairable(&self) -> BTreeSet<PublicKey> {
        repairable(&self.keys, self.client.are_old_holders_stopped())
    }

    /// Whether the holders contradict neither the log nor each other; see [`is_undisputed`].
    #[must_use]
    pub fn is_undisputed(&self) -> bool {
        is_undisputed(&self.keys)
    }

    /// Says where the hosts contradict each other about this key, and how to settle that.
    #[must_use]
    pub fn dispute(&self, key: &PublicKey) -> Option<String> {
        let (dispute, positions) = self.keys.get(key)?.dispute()?;
        let names = self.census.holders.names(&positions);
        Some(match dispute {
            Dispute::NotWhole if self.keys.get(key)?.may_split() => format!(
                "the log has this key whole, so it signs here, but according to {names} it was \
                 split, or its split was interrupted. If it may sign elsewhere, run `consigner keys \
                 delete` for it now. Otherwise run `consigner keys repair --split`"
            ),
            Dispute::NotWhole => format!(
                "the log has this key whole, so it signs here, but according to {names} it was \
                 deleted or split, perhaps after a backup. Run `consigner keys delete` for it now. If \
                 it belongs here and has no other signer, then import it with that history"
            ),
            Dispute::Stray => format!(
                "the log lacks this key, but according to {names} it can sign here. Run `consigner keys \
                 delete` for it before it signs elsewhere. If it belongs here and has no other \
                 signer, run `consigner keys import --pubkey-file` for it"
            ),
            Dispute::PartlyDeleted => format!(
                "according to {names}, the key was deleted here, so it may sign elsewhere. Run \
                 `consigner keys delete` for it, because the log still lists it. Only if it belongs \
                 here and has no other signer, run `consigner keys import` with --pubkey-file and \
                 --accept for it instead"
            ),
            Dispute::UnconfirmedDeletion => format!(
                "only {names} says that this key was deleted here, so no other holder is told. If \
                 that is true, run `consigner keys delete` for it. Otherwise replace that host"
            ),
            Dispute::Unconfirmed if self.client.are_old_holders_stopped() => UNCONFIRMED.to_owned(),
            Dispute::Unconfirmed => format!(
                "{UNCONFIRMED}. After a restore, or if most holders are new, run `consigner keys \
                 repair --old-holders-stopped` instead"
            ),
        })
    }

    /// Returns one line for each key that has a [`Self::dispute`].
    #[must_use]
    pub fn describe_disputes(&self) -> Vec<String> {
        let keys = self.keys.keys();
        keys.filter_map(|key| Some(format!("{key}: {}", self.dispute(key)?)))
            .collect()
    }

    /// Tells each holder of the deletions that it has missed, because it is new or was away.
    pub async fn pass_on_deletions(&self) -> Result<(), CallError> {
        match self.client.inner.holders()? {
            Some(holders) => holders.pass_on_deletions(&self.keys).await,
            None => Ok(()),
        }
    }

    /// Tells the holders that know nothing of these keys to expect shares. If this repair is interrupted, a later one
    /// can then finish it, although the holders no longer count as new.
    pub async fn announce(&self, keys: &[PublicKey]) -> Result<(), CallError> {
        match self.client.inner.holders()? {
            Some(holders) => holders.announce(&self.census, keys).await,
            None => Ok(()),
        }
    }
}
