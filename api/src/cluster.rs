//! How long handlers wait for the cluster, and the waits that several of them share.

use crate::error::ApiError;
use consigner_raft::{Cluster, ProposeError, Settlement};
use consigner_rules::{PublicKey, Root};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a barrier may wait for this node to catch up, before a response that must not be stale.
/// It is longer than an election takes.
pub(crate) const BARRIER_DEADLINE: Duration = Duration::from_secs(3);

/// How long one batch of commands may take, an election included.
pub(crate) const COMMIT_DEADLINE: Duration = Duration::from_secs(10);

/// How long to wait for every member to confirm a change, or for the lease of an unresponsive
/// member to expire.
const SETTLE_DEADLINE: Duration = Duration::from_secs(30);

/// The answer to calls that need a cluster before there is one.
pub(crate) const NOT_INITIALISED: &str = "the cluster is not initialised yet";

/// The genesis validators root of the cluster's chain. `make_error` builds the error if the cluster
/// is not initialised yet.
pub(crate) fn genesis_root(
    cluster: &Cluster,
    make_error: fn(String) -> ApiError,
) -> Result<Root, ApiError> {
    let root = cluster.read(|state| {
        state
            .identity()
            .map(|identity| identity.genesis_validators_root)
    });
    root.ok_or_else(|| make_error(NOT_INITIALISED.to_owned()))
}

/// Those of `keys` that the cluster holds.
pub(crate) fn held_keys(cluster: &Cluster, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
    cluster.read(|state| {
        keys.iter()
            .filter(|key| state.holds(key))
            .copied()
            .collect()
    })
}

/// The error for a failed proposal. It begins with `advice` only if the proposal may have been
/// committed despite the failure.
pub(crate) fn commit_error(advice: &str, error: ProposeError) -> ApiError {
    if matches!(error, ProposeError::Unavailable(_)) {
        ApiError::Unavailable(format!(
            "{advice}: {}",
            consigner_base::error::one_line(&error)
        ))
    } else {
        error.into()
    }
}

/// Waits until every member in contact has applied what was committed so far.
pub(crate) async fn wait_until_applied(cluster: &Cluster, what: &str) -> Result<(), String> {
    log_unreached(cluster.settle(SETTLE_DEADLINE).await, what)
}

/// Like [`wait_until_applied`], but also waits until the leases of unreachable members have
/// expired, so that no node still acts on older state.
pub(crate) async fn wait_until_enforced(cluster: &Cluster, what: &str) -> Result<(), String> {
    log_unreached(cluster.settle_strictly(SETTLE_DEADLINE).await, what)
}

fn log_unreached(settled: Result<Settlement, impl ToString>, what: &str) -> Result<(), String> {
    let unreached = settled.map_err(|error| error.to_string())?.unreached;
    if !unreached.is_empty() {
        tracing::warn!(nodes = ?unreached, what, "some nodes are out of contact; they will apply the change before they serve again");
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_raft::Unavailable;

    #[test]
    fn only_an_unknown_outcome_gets_the_advice_for_one() {
        let answer = |error| {
            let error = commit_error("may or may not", error);
            (
                error.status().as_u16(),
                error.to_string().contains("may or may not"),
            )
        };

        assert_eq!(
            answer(
                Unavailable {
                    reason: "no quorum".to_owned()
                }
                .into()
            ),
            (503, true)
        );
        assert_eq!(
            answer(ProposeError::NeedsRules {
                needed: 5,
                current: 4,
                waiting_for: vec![2]
            }),
            (503, false)
        );
        assert_eq!(
            answer(ProposeError::TooLarge { bytes: 2, limit: 1 }),
            (400, false)
        );
    }
}
