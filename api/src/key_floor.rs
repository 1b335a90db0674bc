//! Computes the floor for a key that is imported without a recent history and may have signed
//! elsewhere.

use crate::archive::ArchiveAccess;
use crate::cluster::held_keys;
use crate::error::ApiError;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::Parcel;
use consigner_raft::Cluster;
use consigner_raft::restore::{floor_before, newest_epoch};
use consigner_rules::command::{Floor, RULES_WITH_TIMELINE};
use consigner_rules::interchange::{Interchange, add_history};
use consigner_rules::timeline::stalled_at;
use consigner_rules::{Epoch, HistoryImport, Network, PublicKey, Root, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an import waits for the archive before continuing without the archived records.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(5);

/// How many recent log entries are searched for the newest timestamp. One is not enough, because
/// not every entry leaves a record.
const LAST_ENTRIES: u64 = 32;

/// The age in epochs beyond which an imported history may be incomplete, about an hour on mainnet.
/// A validator attests in every epoch, and exporting its history, stopping the old signer and
/// moving the keys takes less time than this.
const HISTORY_AGE_EPOCHS_MAX: u64 = 10;

/// The age in epochs beyond which an attestation no longer shows whether the chain is justifying.
/// This is five weeks on mainnet, by which time the inactivity leak has ended any stall.
const STALL_EPOCHS_MAX: u64 = 8_192;

/// Computes the floors that substitute for the history of new keys that are imported with no
/// history or an outdated one.
pub struct KeyFloor {
    /// Gives the current epoch; `None` if the genesis time is unknown.
    pub clock: Option<Arc<Network>>,
    /// The keys of a development cluster may sign any epoch: they get no floor from the clock.
    pub is_development: bool,
    /// Consulted for a key's archived history.
    pub archive: Option<Arc<dyn ArchiveAccess>>,
}

/// A validator key that is about to be imported.
pub struct ImportCandidate {
    pub public_key: PublicKey,
    pub secret: ImportSecret,
    /// What the key has signed elsewhere.
    pub history: Option<HistoryImport>,
    /// The highest justified epoch, if the operator supplied it. It becomes the source epoch of the
    /// key's floor.
    pub justified: Option<Epoch>,
}

/// The secret of an [`ImportCandidate`].
pub enum ImportSecret {
    /// The secret in plain text.
    Plain(SecretKey),
    /// The secret, encrypted to this node's keyholder. The keyholder also checks that it matches
    /// the public key.
    Encrypted(Parcel),
}

impl From<SecretKey> for ImportSecret {
    fn from(secret: SecretKey) -> Self {
        Self::Plain(secret)
    }
}

/// When a key without a recent history may start signing.
pub(crate) struct KeyStart {
    /// The floor to import the key with.
    pub(crate) floor: Option<Floor>,
    /// Tells the operator when the key starts signing.
    pub(crate) note: String,
}

impl KeyFloor {
    /// Finds a floor for each key in `batch` that comes without a recent history, and adds the
    /// archive's records to that key's history.
    ///
    /// A key that the cluster already has gets no floor; otherwise each repeated import would stop
    /// that key from signing for an epoch.
    pub(crate) async fn prepare_import(
        &self,
        cluster: &Cluster,
        existing: &BTreeSet<PublicKey>,
        batch: &mut [ImportCandidate],
    ) -> BTreeMap<PublicKey, KeyStart> {
        let keys: Vec<PublicKey> = batch.iter().map(|candidate| candidate.public_key).collect();
        // Another node may have imported some of the keys since `existing` was read.
        let existing_now = held_keys(cluster, &keys);
        let now_ms = now_ms().max(newest_committed_ms(cluster).await);
        let cluster_floor = cluster
            .read(|state| state.timeline().floor())
            .map(|floor| floor.marks);

        // Why each key's history may be incomplete.
        let mut reasons = BTreeMap::new();
        for candidate in batch.iter() {
            let public_key = &candidate.public_key;
            if existing.contains(public_key) || existing_now.contains(public_key) {
                continue;
            }

            let reason = match &candidate.history {
                // The cluster has an earlier history of this key, but the key may have signed
                // elsewhere since.
                None if cluster.read(|state| state.validator(public_key).is_some()) => {
                    "no newer history was supplied with the key".to_owned()
                }
                None => "without a history".to_owned(),
                // This cluster's own exports raise the history of a deleted key to the cluster's
                // floor. Such a history looks recent even if the key has long been signing
                // elsewhere.
                Some(history) if cluster_floor.is_some_and(|floor| ends_at(history, floor)) => {
                    "its history is only this cluster's floor".to_owned()
                }
                Some(history) => match self.age_if_outdated(history, now_ms) {
                    Some(age) => format!("its history ended {age} epochs ago"),
                    None => continue,
                },
            };
            reasons.insert(*public_key, reason);
        }

        if reasons.is_empty() {
            return BTreeMap::new();
        }

        let archived = self
            .archived_histories(&Vec::from_iter(reasons.keys().copied()))
            .await;
        let clock_floor = self.clock_floor(now_ms);
        let stores_floors_separately =
            matches!(clock_floor, Ok(Some(_))) && cluster.supports_rules(RULES_WITH_TIMELINE).await;
        let highest_vote = cluster.read(|state| self.highest_vote(state));

        let mut key_starts = BTreeMap::new();
        for ImportCandidate {
            public_key,
            history,
            justified,
            ..
        } in batch
        {
            let Some(reason) = reasons.get(public_key) else {
                continue;
            };

            let mut floor = clock_floor.ok().flatten();
            if let Some((floor, justified)) = floor.as_mut().zip(*justified) {
                floor.source = justified;
            }

            let needs_justified = match *justified {
                Some(justified) => cluster_floor.is_some_and(|floor| floor.source > justified),
                None => self.needs_justified(highest_vote, history.as_ref()),
            };

            let from_archive = archived
                .iter()
                .filter(|archived| archived.public_key == *public_key);
            let recorded = merge_histories(from_archive.chain(&*history));
            let floor_as_history = floor.map(|floor| floor.as_import(*public_key));
            let with_floor = merge_histories(recorded.iter().chain(&floor_as_history));

            let first_duty = match &with_floor {
                Some(with_floor) => describe_first_duty(with_floor),
                None if clock_floor.is_err() => NO_GENESIS_TIME.to_owned(),
                None => continue,
            };
            let hint = if needs_justified { NOT_JUSTIFYING } else { "" };

            // Older rules versions cannot store a floor for a single key. Under those rules, merge
            // the floor into the history.
            *history = if stores_floors_separately {
                recorded
            } else {
                with_floor
            };
            let note = format!("{reason}: {first_duty}{hint}");
            key_starts.insert(
                *public_key,
                KeyStart {
                    floor: floor.filter(|_| stores_floors_separately),
                    note,
                },
            );
        }

        if let Some(first) = key_starts.values().next() {
            tracing::warn!(
                keys = key_starts.len(),
                first = first.note,
                "keys were imported without a signing history"
            );
        }

        key_starts
    }

    /// The source and target epochs of the highest recorded attestation that is not in the future.
    pub(crate) fn highest_vote(&self, state: &State) -> Option<(Epoch, Epoch)> {
        let Ok(Some(floor)) = self.clock_floor(now_ms()) else {
            return None;
        };
        state.highest_vote(floor.target)
    }

    /// Whether the operator should supply the justified epoch: a new key with this history would
    /// get a floor, and the recorded attestations show that the chain is not justifying.
    pub(crate) fn needs_justified(
        &self,
        highest_vote: Option<(Epoch, Epoch)>,
        history: Option<&HistoryImport>,
    ) -> bool {
        let now_ms = now_ms();
        let Ok(Some(floor)) = self.clock_floor(now_ms) else {
            return false;
        };

        let imported_vote = history
            .and_then(|history| history.attestation)
            .map(|vote| (vote.max_source_epoch, vote.max_target_epoch));
        let recent_votes = imported_vote
            .into_iter()
            .chain(highest_vote)
            .filter(|(source, _)| floor.target.saturating_sub(*source) < STALL_EPOCHS_MAX);

        let gets_floor =
            history.is_none_or(|history| self.age_if_outdated(history, now_ms).is_some());
        gets_floor && stalled_at(recent_votes).is_some()
    }

    /// Refuses a justified epoch that has not begun.
    pub(crate) fn check_justified(&self, justified: Option<Epoch>) -> Result<(), ApiError> {
        let current_epoch = self
            .clock
            .as_deref()
            .and_then(|clock| clock.epoch_at_time(now_ms()));

        if let (Some(justified), Some(current_epoch)) = (justified, current_epoch)
            && justified > current_epoch
        {
            return Err(ApiError::BadRequest(format!(
                "epoch {justified} cannot be justified yet: the clock shows epoch {current_epoch}. A \
                 beacon node reports the justified epoch as current_justified in \
                 /eth/v1/beacon/states/head/finality_checkpoints"
            )));
        }

        Ok(())
    }

    /// How many epochs ago a history ended, if that is so long ago that records may be missing.
    pub(crate) fn age_if_outdated(&self, history: &HistoryImport, now_ms: u64) -> Option<u64> {
        let clock = self.clock.as_deref().filter(|_| !self.is_development)?;
        let current_epoch = clock.epoch_at_time(now_ms)?;
        let last_signed_epoch = newest_epoch(clock, history)?;

        let age = current_epoch.saturating_sub(last_signed_epoch);
        (age > HISTORY_AGE_EPOCHS_MAX).then_some(age)
    }

    /// The floor that covers everything signed up to `now_ms`. There is none before genesis, when
    /// nothing can have been signed.
    fn clock_floor(&self, now_ms: u64) -> Result<Option<Floor>, NoGenesisTime> {
        if self.is_development {
            return Ok(None);
        }

        let network = self.clock.as_deref().ok_or(NoGenesisTime)?;
        let genesis_s = network.genesis_time().ok_or(NoGenesisTime)?;
        let clock = network.clock().ok_or(NoGenesisTime)?;

        let covering = Floor::covering(clock, now_ms);
        // Block proposals also wait for the next epoch, because the previous signer may have had no
        // ceiling.
        let floor = Floor {
            slot: floor_before(network, covering.target.saturating_add(1)).slot,
            ..covering
        };

        Ok((now_ms / 1000 >= genesis_s).then_some(floor))
    }

    /// The archived histories of these keys. Signing must not depend on the database, so if the
    /// archive does not respond, the result is empty and only the floor from the clock applies.
    async fn archived_histories(&self, keys: &[PublicKey]) -> Vec<HistoryImport> {
        let Some(archive) = &self.archive else {
            return Vec::new();
        };

        let reason =
            match tokio::time::timeout(ARCHIVE_DEADLINE, archive.signed_at_most(keys)).await {
                Ok(Ok(histories)) => return histories,
                Ok(Err(error)) => one_line(&error),
                Err(_) => format!("no answer within {ARCHIVE_DEADLINE:?}"),
            };

        tracing::warn!(
            keys = keys.len(),
            why = reason,
            "could not read the archive; keys that lack a signing history are imported without \
             the archive's records"
        );
        Vec::new()
    }
}

/// Without a genesis time, the clock gives no epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NoGenesisTime;

const NO_GENESIS_TIME: &str = "signs at once, because the genesis time of the network is not known; set genesis-time in \
     the configuration";

const NOT_JUSTIFYING: &str = ", but attests only once the chain justifies again, or after `consigner cluster resume \
                              --justified-epoch EPOCH`";

/// Merges histories of one validator into one with the highest slot and epochs.
fn merge_histories<'h>(
    histories: impl Iterator<Item = &'h HistoryImport>,
) -> Option<HistoryImport> {
    // Any genesis validators root will do, since only the maxima are read back.
    let mut file = Interchange::new(Root([0; 32]));
    for history in histories {
        add_history(&mut file, history);
    }
    file.reduce().pop()
}

/// Whether the history's last block and last attestation are exactly at `floor`.
fn ends_at(history: &HistoryImport, floor: Floor) -> bool {
    history.block.is_some_and(|block| block.slot == floor.slot)
        && history
            .attestation
            .is_some_and(|vote| vote.max_target_epoch == floor.target)
}

/// Tells the operator from which epoch or slot a key with this history signs.
fn describe_first_duty(history: &HistoryImport) -> String {
    match (&history.attestation, &history.block) {
        (Some(last), _) => format!(
            "signs from epoch {} on",
            last.max_target_epoch.saturating_add(1)
        ),
        (None, Some(last)) => format!("signs blocks from slot {} on", last.slot.saturating_add(1)),
        (None, None) => "signs at once".to_owned(),
    }
}

/// The newest timestamp in the last log entries, or 0. A floor must cover that time too, because
/// this node's clock may be behind those of the other nodes.
async fn newest_committed_ms(cluster: &Cluster) -> u64 {
    // Prefer the timeline: unlike the log entries, it drops a wrong timestamp once the operator
    // corrects it.
    if let Some(newest_ms) =
        cluster.read(|state| state.timeline().rules().and(state.timeline().newest_ms()))
    {
        return newest_ms;
    }

    let cluster = cluster.clone();
    let read_task = tokio::task::spawn_blocking(move || {
        let after = cluster.applied_index().saturating_sub(LAST_ENTRIES);
        cluster.recorded_after(after, usize::MAX)
    });
    let Ok(Ok(entries)) = read_task.await else {
        return 0;
    };

    entries
        .into_iter()
        .map(|entry| entry.proposed_at_ms)
        .max()
        .unwrap_or(0)
}
