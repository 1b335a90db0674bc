//! Adds, chooses and removes data keys. New keys are sealed under one that every member can open.

mod choice;
pub(crate) mod rewrap;

use crate::error::SignerError;
use crate::keys::describe::describe_keys;
use crate::signer::Signer;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use choice::{DataKeyUsage, MemberViews};
use consigner_base::error::one_line;
use consigner_keys::KeyLoader;
use consigner_keys::keyholder::{KeyholderError, Parcel};
use consigner_keys::sealing::LOCAL_SEALER;
use consigner_raft::{Cluster, Committer, ProposeError, Unavailable};
use consigner_rules::State;
use consigner_rules::command::{DataKey, RULES_WITH_SHARED_KEYS, Rejection, proposal};
use consigner_status::NodeStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long members may take to open a data key; a healthy sealer answers in milliseconds.
const OPENING_DEADLINE: Duration = Duration::from_secs(10);

/// How long members may take to receive a new data key.
const ARRIVAL_DEADLINE: Duration = Duration::from_secs(3);

/// The polling interval while members are unsealing a data key.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for a node to catch up and write a snapshot, which takes seconds with 100,000 validators.
const ERASE_DEADLINE: Duration = Duration::from_secs(60);

/// How long an unlock waits for the keys to be unsealed; 100,000 keys take a few seconds.
const UNSEAL_DEADLINE: Duration = Duration::from_secs(60);

impl Signer {
    /// Creates a data key with the sealer of `kind`, or the one in use, and returns its id.
    pub async fn add_data_key(&self, kind: Option<&str>) -> Result<[u8; 16], SignerError> {
        let added = add_data_key(&self.cluster, &self.keys.loader, kind).await;
        added.map_err(|reason| {
            SignerError::Unavailable(format!("could not create a data key: {reason}"))
        })
    }

    /// Removes data keys that seal no key. Returns for each whether the cluster had it.
    pub async fn remove_data_keys(
        &self,
        ids: &[[u8; 16]],
    ) -> Result<Vec<Result<bool, Rejection>>, ProposeError> {
        let existed: Vec<bool> = self
            .cluster
            .read(|state| ids.iter().map(|id| state.data_key(id).is_some()).collect());
        let proposals = ids.iter().copied().map(proposal::remove_data_key).collect();
        let responses = self.cluster.commit_all(proposals, COMMIT_DEADLINE).await?;

        // A proposal is retried if its response is lost, and the retry finds nothing to remove. So
        // a data key that existed before the call also counts as removed.
        let answers = responses.into_iter().zip(existed);
        Ok(answers
            .map(|(logged, existed)| Ok(logged.answer? || existed))
            .collect())
    }

    /// Erases removed data keys from this node's files.
    pub async fn erase_removed_data_keys(&self) -> Result<(), Unavailable> {
        self.cluster.erase_earlier_states(ERASE_DEADLINE).await
    }

    /// Why no key could be sealed now, as far as can be told without changing anything.
    pub async fn import_obstacle(&self) -> Option<String> {
        if self.threshold.is_some() {
            let is_supported = self.cluster.supports_rules(RULES_WITH_SHARED_KEYS).await;
            return (!is_supported).then(|| format!("threshold keys need rules version {RULES_WITH_SHARED_KEYS}: upgrade every member, and remove raft.rules-max"));
        }

        let key_loader = &self.keys.loader;
        let views = collect_reports(&self.cluster, key_loader).await;
        match views.best_data_key() {
            _ if views.needs_new_data_key() => None,
            Some(best) => key_loader
                .seal_refusal(best.id)
                .await
                .map(|refusal| refusal.to_string()),
            None => Some(views.explain_no_usable_key(None)),
        }
    }

    /// Gives the keyholder a master key, and waits for the keys that it opens.
    pub async fn unlock_keyholder(&self, master_key: Parcel) -> Result<(), KeyholderError> {
        let key_loader = &self.keys.loader;
        key_loader.unlock(master_key).await?;
        // A timeout is not an error: the status shows how many keys are unsealed so far.
        let _timed_out = tokio::time::timeout(UNSEAL_DEADLINE, key_loader.settled()).await;

        // Probe now. Otherwise the sealer counts as failing, and imports are refused, until the
        // next periodic probe.
        if let Some(local) = key_loader.sealers().get(LOCAL_SEALER) {
            key_loader.probe_sealer(local).await;
        }
        Ok(())
    }
}

/// Like [`current_data_key`], but after a barrier, so that a data key that was just removed is not
/// chosen again.
pub(crate) async fn data_key_after_barrier(
    cluster: &Committer,
    key_loader: &Arc<KeyLoader>,
) -> Result<[u8; 16], String> {
    cluster
        .barrier(BARRIER_DEADLINE)
        .await
        .map_err(|error| error.to_string())?;
    current_data_key(cluster, key_loader).await
}

/// The data key to seal new keys under. While the members are moving to another master key, that is
/// still the old data key. The error says which members cannot unseal which data key, and what to
/// do.
pub(crate) async fn current_data_key(
    cluster: &Committer,
    key_loader: &Arc<KeyLoader>,
) -> Result<[u8; 16], String> {
    let mut views = collect_reports(cluster, key_loader).await;
    let mut failure = None;

    if views.needs_new_data_key() {
        match add_data_key(cluster, key_loader, None).await {
            Ok(id) => {
                // Wait until this node has applied the new data key.
                cluster
                    .barrier(BARRIER_DEADLINE)
                    .await
                    .map_err(|error| error.to_string())?;
                views = collect_reports(cluster, key_loader).await;
                let is_new_key_unusable = views
                    .held
                    .iter()
                    .any(|data_key| data_key.id == id && !views.is_usable(data_key));
                if is_new_key_unusable {
                    // Some member cannot use the new data key, so remove it. If that fails, a later
                    // rewrap does.
                    let _left_to_rewrap = cluster
                        .commit(proposal::remove_data_key(id), COMMIT_DEADLINE)
                        .await;
                }
            }
            Err(error) => {
                failure = Some(format!(
                    "node {} cannot create a data key: {error}",
                    cluster.node_id()
                ))
            }
        }
    }

    let Some(best) = views.best_data_key() else {
        return Err(views.explain_no_usable_key(failure));
    };

    if !views.is_current(best) {
        tracing::warn!(
            data_key = hex::encode(best.id),
            sealer = best.sealer,
            failure,
            "new keys are sealed under the old master key until every member can open the new one; see `cluster status`"
        );
    }

    Ok(best.id)
}

/// Collects the reports of all members, and polls while one of them is still unsealing a better
/// data key.
async fn collect_reports(cluster: &Cluster, key_loader: &KeyLoader) -> MemberViews {
    let deadline = Instant::now() + OPENING_DEADLINE;
    loop {
        let held = cluster.read(data_key_usages);

        // An unused data key may be new: a member's report on it counts only once the member has
        // received it.
        if held.iter().any(|data_key| data_key.keys == 0) {
            // A member that is late reports that it lacks the data key.
            drop(cluster.settle(ARRIVAL_DEADLINE).await);
        }

        let to_description = |(id, status): (u64, Result<NodeStatus, Unavailable>)| {
            let description = match status {
                _ if id == cluster.node_id() => Ok(describe_keys(key_loader)),
                Ok(status) => Ok(status.description),
                Err(error) => Err(error.reason),
            };
            (id, description)
        };

        let views = MemberViews {
            members: cluster
                .cluster_status()
                .await
                .into_iter()
                .map(to_description)
                .collect(),
            held,
        };

        if !views.is_better_key_opening() || Instant::now() >= deadline {
            return views;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn data_key_usages(state: &State) -> Vec<DataKeyUsage> {
    let to_usage = |DataKey { id, sealer, .. }: &DataKey| DataKeyUsage {
        id: *id,
        sealer: sealer.clone(),
        keys: usize::try_from(state.keys_under(id)).unwrap_or(usize::MAX),
    };
    state.data_keys().map(to_usage).collect()
}

/// Generates a data key with the sealer of `kind` (or the one in use), adds it to the state, and
/// returns its id.
async fn add_data_key(
    cluster: &Committer,
    key_loader: &Arc<KeyLoader>,
    kind: Option<&str>,
) -> Result<[u8; 16], String> {
    let data_key = key_loader
        .generate_data_key(kind)
        .await
        .map_err(|error| one_line(&error))?;
    let id = data_key.id;

    let added = match key_loader.probe_data_key(&data_key).await {
        Ok(()) => cluster
            .commit(proposal::add_data_key(data_key), COMMIT_DEADLINE)
            .await
            .map_err(|error| one_line(&error)),
        Err(error) => Err(one_line(&error)),
    };

    // Discarding is safe even if the commit did succeed: the data key is then unsealed again from
    // the state.
    added
        .map(|_| id)
        .inspect_err(|_| key_loader.discard_data_key(&id))
}
