//! Calls whose answers are checked against several hosts. Jobs that decide about keys read the cluster only
//! through this module, and import and delete through [`crate::keys`]; `cli/tests/layers` enforces that.
//!
//! With whole keys every node has all keys, so one node's answer is the cluster's. With threshold
//! keys any one host may lie, and three rules hold:
//!
//! * One host's word can stop a command, which then names that host. It never lets a key sign, and
//!   is never written to other hosts.
//! * What the operator says to protect a key reaches the holders, not only the log.
//! * A doubt never passes for success. It is returned as an error, or in a [`Checked`].

pub mod backup;
mod checked;
pub mod history;
mod listing;
pub mod resume;
mod view;

pub use checked::Checked;
pub use listing::{KeyList, ListedKey, ListingEndpoint};
pub use view::{ListedHost, View};

use crate::holders::Holders;
use crate::{CallError, ClusterClient, QUICK_TIMEOUT, admin};
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::holder_health::HolderHealth;
use consigner_wire::{ApplyPolicy, ClusterStatus, PolicyApplied, path};

pub const UNMARKED: &str = "this certificate is not marked for threshold keys, so it cannot reach their holders. \
     Use the newest administrator's folder";

/// Reads one fact from the cluster's status. With threshold keys, each listed node is asked for its own
/// part of the status, and two must agree. If only one answers, the fact is doubted.
pub async fn status_fact<T: Clone + PartialEq>(
    client: &ClusterClient,
    read: impl Fn(&ClusterStatus) -> T,
) -> Result<Checked<T>, CallError> {
    let Some(holders) = client.holders()? else {
        return Ok(Checked::sure(read(&admin::status(client).await?)));
    };

    let ask = async |node: &ClusterClient| {
        let mut status = admin::status(node).await?;
        status.nodes.retain(|member| member.id == status.node);
        Ok(read(&status))
    };
    let answers = holders.read(ask).await?;
    Ok(Checked::doubted(
        answers.agree_on(T::clone)?,
        answers.doubt(),
    ))
}

/// With threshold keys, fails unless `agrees` accepts the status of two listed nodes. With whole keys, does
/// nothing.
pub async fn confirm_status(
    client: &ClusterClient,
    agrees: impl Fn(&ClusterStatus) -> bool,
) -> Result<(), CallError> {
    confirm(client, async |node| Ok(agrees(&admin::status(node).await?))).await
}

/// With threshold keys, fails unless two listed nodes have this document as their policy. With whole keys, does
/// nothing.
pub async fn confirm_policy(client: &ClusterClient, document: &str) -> Result<(), CallError> {
    // A dry run needs no other permission than the change itself.
    let request = ApplyPolicy {
        policy: document.to_owned(),
        dry_run: true,
        replaces: None,
    };
    confirm(client, async |node| {
        let planned = node.post_within(path::POLICY_APPLY, &request, QUICK_TIMEOUT);
        let PolicyApplied { changes, .. } = planned.await?;
        Ok(changes.is_empty())
    })
    .await
}

/// Returns the number of listed holders, which is 0 with whole keys. Fails unless all of them answer.
pub async fn reach_holders(client: &ClusterClient) -> Result<usize, CallError> {
    match client.holders()? {
        Some(holders) => Ok(holders.inspect(&[], false).await.all()?.len()),
        None => Ok(0),
    }
}

/// Returns what the nodes report about their holders, for a caller that cannot ask the holders itself.
///
/// Returns `None` with whole keys. Also returns `None` if the caller may not read the status, because such
/// a role must still work with whole keys.
pub async fn reported_by_nodes(client: &ClusterClient) -> Result<Option<HolderHealth>, CallError> {
    match admin::status(client).await {
        Ok(status) => Ok(ClusterHealth::of(&status).holders),
        Err(error) if error.is_forbidden() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Runs [`Holders::confirm`] if there are holders. With whole keys, one node's answer needs no confirmation.
async fn confirm(
    client: &ClusterClient,
    agrees: impl AsyncFn(&ClusterClient) -> Result<bool, CallError>,
) -> Result<(), CallError> {
    match client.holders()? {
        Some(holders) => holders.confirm(agrees).await,
        None => Ok(()),
    }
}

/// Returns the holders that a change must also reach, or `None` with whole keys. Fails if the nodes report
/// holders, but the caller's certificate is not marked for threshold keys.
async fn holders_to_tell(client: &ClusterClient) -> Result<Option<Holders<'_>>, CallError> {
    if !client.has_threshold_keys() && matches!(reported_by_nodes(client).await, Ok(Some(_))) {
        return Err(CallError::Holders {
            reason: UNMARKED.to_owned(),
            is_transient: false,
        });
    }
    client.holders()
}
