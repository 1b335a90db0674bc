//! The parts of a change of members that concern threshold keys.
//!
//! Enough holders must remain to sign with each key, and a new holder must learn which keys were deleted.

use crate::{Notice, Notify};
use consigner_base::error::{Context as _, Result};
use consigner_client::cross_check::{self, UNMARKED, View, reported_by_nodes};
use consigner_client::job::JobResult;
use consigner_client::{CallError, CheckedClient, retry};
use consigner_rules::PublicKey;
use consigner_wire::ClusterStatus;
use std::collections::BTreeSet;
use std::time::Duration;

/// Why a member may not leave. `doubts` has a clause for each host that could not be asked.
#[derive(Debug, thiserror::Error)]
enum TooFewHolders {
    #[error(
        "nothing was changed, because too few holders might remain: {UNMARKED}, or pass \
         --allow-too-few-holders"
    )]
    Unmarked,
    #[error(
        "nothing was changed, because too few holders might remain{doubts}. Use such a certificate, or \
         pass --allow-too-few-holders"
    )]
    Forbidden { doubts: String },
    #[error(
        "nothing was changed: without node {leaving}, too few holders have a share of {key}{doubts}. \
         First bring back the other nodes, and run `consigner keys repair`. If their shares are lost \
         anyway, pass --allow-too-few-holders"
    )]
    Needed {
        leaving: u64,
        key: PublicKey,
        doubts: String,
    },
}

/// Tells the holders of the deleted keys after a node has joined. A failure is only a notice, because the next
/// repair does the same.
pub(super) async fn pass_on_deletions(client: &CheckedClient, notify: Notify<'_>) {
    let passing =
        async { Result::<()>::Ok(View::fetch(client, &[]).await?.pass_on_deletions().await?) };
    if client.has_threshold_keys()
        && let Err(error) = passing.await
    {
        notify(Notice::DeletionsNotPassedOn(error.to_string()));
    }
}

/// Waits until no floor keeps a new holder from taking the place of these nodes.
pub async fn await_new_holders(client: &CheckedClient, nodes: &[u64], notify: Notify<'_>) {
    if let Some(wait) = cross_check::wait_before_stop(client, nodes).await {
        notify(Notice::Waiting(wait.to_string()));
        // A floor passes by the clock alone, so there is nothing to poll.
        tokio::time::sleep(wait.0).await;
    }
}

/// Asks the holders themselves whether enough of them remain without the member `leaving`.
pub(super) async fn check_enough_remain(
    client: &CheckedClient,
    leaving: u64,
    wait: Duration,
) -> JobResult<()> {
    if !client.has_threshold_keys() {
        let reported = retry(wait, CallError::is_transient, || reported_by_nodes(client));
        if reported.await.context("nothing was changed")?.is_some() {
            return Err(TooFewHolders::Unmarked.into());
        }
        return Ok(());
    }

    let view = retry(wait, CallError::is_transient, || View::fetch(client, &[])).await?;
    let doubts = view
        .doubts()
        .iter()
        .map(|doubt| format!("; {doubt}"))
        .collect();
    if view.is_forbidden() && view.keys().values().any(|key| !key.is_whole()) {
        return Err(TooFewHolders::Forbidden { doubts }.into());
    }

    let members = |status: &ClusterStatus| {
        let ids = status
            .reports()
            .flat_map(|node| node.voters.iter().chain(&node.learners));
        ids.copied().collect::<BTreeSet<_>>()
    };
    let mut staying = cross_check::status_fact(client, members)
        .await?
        .despite_doubts("a silent holder counts as one without shares");
    staying.remove(&leaving);
    let hosts = view.hosts();
    let stays = |position: &usize| {
        hosts[*position]
            .node
            .is_some_and(|node| staying.contains(&node))
    };
    let positions: Vec<_> = (0..hosts.len()).filter(stays).collect();

    match view.select(|key| key.needs_others_than(&positions)).first() {
        Some(&key) => Err(TooFewHolders::Needed {
            leaving,
            key,
            doubts,
        }
        .into()),
        None => Ok(()),
    }
}
