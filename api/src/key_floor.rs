//! The history that is assumed for a key that arrives without one, and may have signed elsewhere.

use crate::archive::ArchiveAccess;
use crate::cluster::held_keys;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::Parcel;
use consigner_raft::Cluster;
use consigner_raft::restore::{floor_of_running_epoch, newest_epoch};
use consigner_rules::command::Floor;
use consigner_rules::interchange::{Interchange, add_history};
use consigner_rules::{HistoryImport, Network, PublicKey, Root};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an import waits for the archive before it continues without it.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(5);

/// How many recent log entries are searched for the newest time: not all of them leave a record.
const LAST_ENTRIES: u64 = 32;

/// Epochs after which a history may be incomplete, about an hour on mainnet. A validator votes in every epoch, and
/// exporting a history, stopping the signer and moving the keys takes less.
const AGE_MAX: u64 = 10;

/// Stands in for the history of keys that the cluster does not hold and that arrive without one, or with an old one.
pub struct KeyFloor {
    /// Gives the current epoch; `None` if the genesis time is unknown.
    pub clock: Option<Arc<Network>>,
    /// The keys of a development cluster may sign any epoch: they get no floor from the clock.
    pub is_development: bool,
    /// Consulted for a key's archived history.
    pub archive: Option<Arc<dyn ArchiveAccess>>,
}

/// A secret on its way into the cluster.
pub struct ImportCandidate {
    /// The public key of `secret`.
    pub public_key: PublicKey,
    /// The validator's key.
    pub secret: ImportSecret,
    /// What it has signed elsewhere.
    pub history: Option<HistoryImport>,
}

/// The secret of an [`ImportCandidate`].
pub enum ImportSecret {
    /// This process can read it.
    Plain(SecretKey),
    /// Only this node's keyholder can, which also checks that it belongs to the public key.
    Encrypted(Parcel),
}

impl From<SecretKey> for ImportSecret {
    fn from(secret: SecretKey) -> Self {
        Self::Plain(secret)
    }
}

/// The history that a key starts with when it arrives without one.
#[derive(Debug, Clone, PartialEq, Eq)]
struct InitialHistory {
    /// The history that is assumed, if any.
    history: Option<HistoryImport>,
    /// A note for people on when the key starts signing.
    note: String,
}

impl KeyFloor {
    /// Gives each key that comes without a history, or with an old one, a history that covers what it may have signed.
    /// Returns a note for each.
    ///
    /// A key that is held keeps its history, or each repeated import would silence it for an epoch.
    pub(crate) async fn begin(
        &self,
        cluster: &Cluster,
        held: &BTreeSet<PublicKey>,
        batch: &mut [ImportCandidate],
    ) -> BTreeMap<PublicKey, String> {
        let names: Vec<PublicKey> = batch.iter().map(|candidate| candidate.public_key).collect();
        // Another node may have imported it since the call began.
        let held_now = held_keys(cluster, &names);
        let now_ms = now_ms().max(agreed_ms(cluster).await);
        // Why each key's history may be incomplete.
        let mut doubts = BTreeMap::new();
        for ImportCandidate { public_key, history, .. } in batch.iter() {
            let doubt = match history {
                _ if held.contains(public_key) || held_now.contains(public_key) => continue,
                // It may have signed since that was merged.
                None if cluster.read(|state| state.validator(public_key).is_some()) => {
                    "no newer history came with it".to_owned()
                }
                None => "without a history".to_owned(),
                Some(history) => match self.too_old(history, now_ms) {
                    Some(age) => format!("its history ended {age} epochs ago"),
                    None => continue,
                },
            };
            doubts.insert(*public_key, doubt);
        }
        let keys: Vec<PublicKey> = doubts.keys().copied().collect();
        let known = batch.iter().filter(|candidate| doubts.contains_key(&candidate.public_key));
        let known = known.filter_map(|candidate| candidate.history.clone()).collect();
        let beginnings = self.beginnings(&keys, known, now_ms).await;
        for candidate in batch.iter_mut() {
            let beginning = beginnings.get(&candidate.public_key).and_then(|beginning| beginning.history.clone());
            candidate.history = beginning.or_else(|| candidate.history.take());
        }
        let said = |(name, doubt)| Some((name, format!("{doubt}: {}", beginnings.get(&name)?.note)));
        doubts.into_iter().filter_map(said).collect()
    }

    /// How many epochs ago a history ended, if that is long enough for it to be incomplete.
    pub(crate) fn too_old(&self, history: &HistoryImport, now_ms: u64) -> Option<u64> {
        let clock = self.clock.as_deref().filter(|_| !self.is_development)?;
        let age = clock.epoch_at_time(now_ms)?.saturating_sub(newest_epoch(clock, history)?);
        Some(age).filter(|age| *age > AGE_MAX)
    }

    async fn beginnings(
        &self,
        keys: &[PublicKey],
        known: Vec<HistoryImport>,
        now_ms: u64,
    ) -> BTreeMap<PublicKey, InitialHistory> {
        if keys.is_empty() {
            return BTreeMap::new();
        }
        // The chain does not matter here: only maxima are read from it.
        let mut file = Interchange::new(Root([0; 32]));
        for history in self.archived(keys).await.into_iter().chain(known) {
            add_history(&mut file, &history);
        }
        let floor = self.by_clock(now_ms);
        if let Ok(Some(floor)) = floor {
            for key in keys {
                add_history(&mut file, &floor.as_import(*key));
            }
        }
        let mut beginnings: BTreeMap<PublicKey, InitialHistory> =
            file.reduce().into_iter().map(|history| (history.public_key, InitialHistory::after(history))).collect();
        if let Err(NoGenesisTime) = floor {
            let why = "the genesis time of the network is not known; set genesis-time in the configuration";
            tracing::warn!(keys = keys.len(), why, "keys without a history get no floor from the clock");
            let unknown = InitialHistory { history: None, note: format!("signs at once, for {why}") };
            for key in keys {
                beginnings.entry(*key).or_insert_with(|| unknown.clone());
            }
        } else if let Some(first) = beginnings.values().next() {
            tracing::warn!(keys = keys.len(), first = first.note, "keys came without a history");
        }
        beginnings
    }

    /// Before the chain begins nothing can have been signed.
    fn by_clock(&self, now_ms: u64) -> Result<Option<Floor>, NoGenesisTime> {
        if self.is_development {
            return Ok(None);
        }
        let clock = self.clock.as_deref().ok_or(NoGenesisTime)?;
        let genesis_s = clock.genesis_time().ok_or(NoGenesisTime)?;
        let floor = floor_of_running_epoch(clock, now_ms).ok_or(NoGenesisTime)?;
        Ok((now_ms / 1000 >= genesis_s).then_some(floor))
    }

    /// Signing does not depend on the database: without an answer the clock has to do.
    async fn archived(&self, keys: &[PublicKey]) -> Vec<HistoryImport> {
        let Some(archive) = &self.archive else { return Vec::new() };
        let why = match tokio::time::timeout(ARCHIVE_DEADLINE, archive.signed_at_most(keys)).await {
            Ok(Ok(known)) => return known,
            Ok(Err(fault)) => one_line(&fault),
            Err(_) => format!("no answer within {ARCHIVE_DEADLINE:?}"),
        };
        tracing::warn!(keys = keys.len(), why, "keys without a history are imported without what the archive knows");
        Vec::new()
    }
}

/// Without a genesis time, the clock gives no epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NoGenesisTime;

impl InitialHistory {
    fn after(history: HistoryImport) -> Self {
        let note = match (&history.attestation, &history.block) {
            (Some(last), _) => format!("signs from epoch {} on", last.max_target_epoch.saturating_add(1)),
            (None, Some(last)) => format!("signs blocks from slot {} on", last.slot.saturating_add(1)),
            (None, None) => "signs at once".to_owned(),
        };
        Self { history: Some(history), note }
    }
}

/// The newest timestamp in the last log entries, or 0: this node's clock may be behind the others'.
async fn agreed_ms(cluster: &Cluster) -> u64 {
    let cluster = cluster.clone();
    let entries = move || cluster.recorded_after(cluster.applied_index().saturating_sub(LAST_ENTRIES), usize::MAX);
    let entries = tokio::task::spawn_blocking(entries).await;
    entries.into_iter().flatten().flatten().map(|entry| entry.proposed_at_ms).max().unwrap_or(0)
}
