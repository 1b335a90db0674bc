//! Computes the floor with which a key is imported, because it may have signed more than its
//! history shows.

use super::candidate::{ImportCandidate, ImportSecret};
use super::note::{Outlook, Watch};
use crate::error::SignerError;
use crate::keys::held::signing_keys;
use consigner_base::error::Error;
use consigner_base::time::now_ms;
use consigner_raft::Cluster;
use consigner_raft::restore::newest_epoch;
use consigner_rules::command::{Floor, RULES_WITH_TIMELINE};
use consigner_rules::hold::protection::Wish;
use consigner_rules::interchange::{Interchange, add_history};
use consigner_rules::network::SlotClock;
use consigner_rules::timeline::operator::{NewKey, NotJustified, check_justified, is_long_ago};
use consigner_rules::timeline::stalled_at;
use consigner_rules::{Epoch, HistoryImport, Network, PublicKey, Root, State};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an import waits for the archive before continuing without the archived records.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(5);

/// How many recent log entries are searched for the newest timestamp. One is not enough, because
/// not every entry leaves a record.
const LAST_ENTRIES: u64 = 32;

/// The age in epochs beyond which an attestation no longer shows whether the chain is justifying.
/// This is five weeks on mainnet, by which time the inactivity leak has ended any stall.
const STALL_EPOCHS_MAX: u64 = 8_192;

/// Reads from an archive the highest slots and epochs that these validators have signed.
pub type ReadArchive = Arc<
    dyn Fn(Vec<PublicKey>) -> BoxFuture<'static, Result<Vec<HistoryImport>, Error>> + Send + Sync,
>;

/// Computes the floors of new keys.
#[derive(Clone)]
pub struct KeyFloor {
    /// Gives the current epoch; `None` if the genesis time is unknown.
    pub clock: Option<Arc<Network>>,
    /// The keys of a development cluster may sign any epoch: they get no floor from the clock.
    pub is_development: bool,
    /// Consulted for a key's archived history.
    pub archive: Option<ReadArchive>,
}

/// When a new key may start signing.
pub(crate) struct KeyStart {
    /// The floor to import the key with.
    pub(crate) floor: Option<Floor>,
    /// Tells the operator when the key starts signing.
    pub(crate) note: String,
}

impl KeyFloor {
    /// Finds the floor of each new key in `batch`, and adds the archive's records to its history.
    ///
    /// A whole key that the cluster already has gets no floor; otherwise each repeated import would
    /// stop that key from signing for an epoch.
    pub(crate) async fn prepare_import(
        &self,
        cluster: &Cluster,
        wish: Wish,
        existing: &BTreeSet<PublicKey>,
        batch: &mut [ImportCandidate],
    ) -> BTreeMap<PublicKey, KeyStart> {
        let whole = batch
            .iter()
            .filter(|candidate| !matches!(candidate.secret, ImportSecret::Shared));
        let keys: Vec<PublicKey> = whole.map(|candidate| candidate.public_key).collect();
        // Another node may have imported some of the keys since `existing` was read.
        let existing_now = signing_keys(cluster, &keys);
        let now_ms = now_ms().max(newest_committed_ms(cluster).await);
        let (cluster_floor, is_awaiting_floor, highest_vote) = cluster.read(|state| {
            let floor = state.timeline().floor().map(|floor| floor.marks);
            (floor, state.awaiting_floor(), self.highest_vote(state))
        });

        let mut new_keys: Vec<&mut ImportCandidate> = batch
            .iter_mut()
            .filter(|new| !existing.contains(&new.public_key))
            .filter(|new| !existing_now.contains(&new.public_key))
            .collect();
        if new_keys.is_empty() {
            return BTreeMap::new();
        }

        let archived = self
            .archived_histories(
                &new_keys
                    .iter()
                    .map(|new| new.public_key)
                    .collect::<Vec<_>>(),
            )
            .await;
        let stores_floors_separately =
            self.slot_clock().is_some() && cluster.supports_rules(RULES_WITH_TIMELINE).await;

        let mut key_starts = BTreeMap::new();
        for new in &mut new_keys {
            let public_key = new.public_key;
            let came_with_history =
                new.history.is_some() || cluster.read(|state| state.holds(&public_key));
            let facts = NewKey {
                justified: new.justified,
                ..self.describe_key(new.history.as_ref(), new.is_signer_stopped)
            };
            let floor = self
                .slot_clock()
                .and_then(|clock| facts.floor(clock, now_ms));
            let needs_justified = match new.justified {
                Some(justified) => cluster_floor.is_some_and(|floor| floor.source > justified),
                None => {
                    self.needs_justified(highest_vote, new.history.as_ref(), new.is_signer_stopped)
                }
            };

            let from_archive = archived
                .iter()
                .filter(|archived| archived.public_key == public_key);
            // Older rules versions cannot store a floor for a single key. Under those rules, merge
            // the floor into the history.
            let merged_floor = floor
                .filter(|_| !stores_floors_separately)
                .map(|floor| floor.as_import(public_key));
            let additions: Vec<_> = from_archive.chain(&merged_floor).collect();
            if !additions.is_empty() {
                new.history = merge_histories(additions.into_iter().chain(&new.history));
            }

            if self.is_development {
                continue;
            }

            let outlook = Outlook {
                floors: [floor, cluster_floor],
                history: new.history.as_ref(),
                recorded_target: cluster.read(|state| {
                    let vote = state.validator(&public_key)?.history.attestation;
                    vote.map(|vote| vote.max_target)
                }),
                came_with_history,
                is_awaiting_floor,
                needs_justified,
                watch: cluster.read(|state| {
                    Watch::of(state, &public_key, wish, floor, self.slot_clock(), now_ms)
                }),
            };
            let start = KeyStart {
                floor: floor.filter(|_| stores_floors_separately),
                note: outlook.describe(self.slot_clock(), now_ms),
            };
            key_starts.insert(public_key, start);
        }

        if let Some(first) = key_starts.values().next() {
            let keys = key_starts.len();
            tracing::info!(keys, first = first.note, "importing new keys");
        }

        key_starts
    }

    /// Refuses an import whose floor may come from a wrong genesis time. Also refuses one from a wrong
    /// clock that could never be corrected, because the cluster's rules merge it into the history.
    pub(crate) async fn check_clocks(&self, cluster: &Cluster) -> Result<(), String> {
        cluster
            .check_slot_clock()
            .map_err(|error| error.to_string())?;

        match cluster.clock_disagreement() {
            Some(problem)
                if self.slot_clock().is_some()
                    && !cluster.supports_rules(RULES_WITH_TIMELINE).await =>
            {
                Err(format!("{problem}, and repeat the import"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The clock from which floors are computed.
    fn slot_clock(&self) -> Option<SlotClock> {
        self.clock
            .as_deref()
            .filter(|_| !self.is_development)?
            .clock()
    }

    fn last_signed(&self, history: &HistoryImport) -> Option<Epoch> {
        newest_epoch(self.clock.as_deref()?, history)
    }

    fn describe_key(&self, history: Option<&HistoryImport>, is_signer_stopped: bool) -> NewKey {
        NewKey {
            last_signed: history.and_then(|history| self.last_signed(history)),
            is_signer_stopped,
            justified: None,
        }
    }

    /// The source and target epochs of the highest recorded attestation that is not in the future.
    pub(crate) fn highest_vote(&self, state: &State) -> Option<(Epoch, Epoch)> {
        state.highest_vote(Floor::covering(self.slot_clock()?, now_ms())?.target)
    }

    /// Whether the operator should supply the justified epoch: a new key with this history would
    /// get a floor, and the recorded attestations show that the chain is not justifying.
    pub(crate) fn needs_justified(
        &self,
        highest_vote: Option<(Epoch, Epoch)>,
        history: Option<&HistoryImport>,
        is_signer_stopped: bool,
    ) -> bool {
        let key = self.describe_key(history, is_signer_stopped);
        let Some(floor) = self
            .slot_clock()
            .and_then(|clock| key.floor(clock, now_ms()))
        else {
            return false;
        };

        let imported_vote = history
            .and_then(|history| history.attestation)
            .map(|vote| (vote.max_source_epoch, vote.max_target_epoch));
        let recent_votes = imported_vote
            .into_iter()
            .chain(highest_vote)
            .filter(|(source, _)| floor.target.saturating_sub(*source) < STALL_EPOCHS_MAX);
        stalled_at(recent_votes).is_some()
    }

    /// Refuses a justified epoch that has not begun or, unless the caller allows that, one that the
    /// cluster's own signatures disprove.
    pub(crate) fn check_justified(
        &self,
        cluster: &Cluster,
        justified: Option<Epoch>,
        allow_lower_source: bool,
    ) -> Result<(), SignerError> {
        let clock = self.clock.as_deref().and_then(Network::clock);
        let (Some(justified), Some(clock)) = (justified, clock) else {
            return Ok(());
        };

        let now_ms = now_ms();
        let signed_source = cluster
            .read(|state| state.highest_signed_source(clock, now_ms))
            .filter(|_| !allow_lower_source);

        match check_justified(justified, Some(clock.epoch_at(now_ms)), signed_source) {
            Ok(()) => Ok(()),
            Err(NotJustified::InFuture(current_epoch)) => Err(SignerError::Invalid(format!(
                "epoch {justified} cannot be justified yet: the clock shows epoch {current_epoch}. A \
                 beacon node reports the justified epoch as current_justified in \
                 /eth/v1/beacon/states/head/finality_checkpoints"
            ))),
            Err(NotJustified::BelowSigned(source)) => Err(SignerError::Invalid(format!(
                "epoch {justified} is not the highest justified epoch: this cluster has signed a \
                 vote with source epoch {source}. A beacon node is probably behind, and its epoch \
                 could allow a surround vote. Only if epoch {source} was justified on a fork that \
                 the chain has left, pass --allow-lower-source (\"allow_lower_source\": true)"
            ))),
        }
    }

    /// Whether a history ended so long ago that its key may well be signing elsewhere by now.
    pub(crate) fn is_long_ago(&self, history: &HistoryImport) -> bool {
        self.slot_clock()
            .zip(self.last_signed(history))
            .is_some_and(|(clock, epoch)| is_long_ago(clock, epoch, now_ms()))
    }

    /// The archived histories of these keys. Signing must not depend on the database, so if the
    /// archive does not respond, the result is empty and only the floor from the clock applies.
    async fn archived_histories(&self, keys: &[PublicKey]) -> Vec<HistoryImport> {
        let Some(archive) = &self.archive else {
            return Vec::new();
        };

        let reason = match tokio::time::timeout(ARCHIVE_DEADLINE, archive(keys.to_vec())).await {
            Ok(Ok(histories)) => return histories,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {ARCHIVE_DEADLINE:?}"),
        };

        tracing::warn!(
            keys = keys.len(),
            why = reason,
            "could not read the archive; the keys are imported without its records"
        );
        Vec::new()
    }
}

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
