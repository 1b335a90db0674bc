//! Calls whose answers are checked against several hosts. With a [`CheckedClient`], a job reaches the cluster
//! only through this module, and through the imports and deletions of [`crate::keys`].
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
pub mod tags;
mod view;

pub use checked::Checked;
pub use listing::{KeyList, ListedKey, ListingEndpoint};
pub use view::{FloorWait, ListedHost, View};

use crate::holders::Holders;
use crate::members::{self, Members};
use crate::{CallError, CheckedClient, ClusterClient, admin, retry};
use consigner_wire::ClusterStatus;
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::holder_health::HolderHealth;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a change may take to reach a second node.
const REPLICATION_TIME: Duration = Duration::from_secs(3);

pub const UNMARKED: &str = "this certificate is not marked for threshold keys, so it cannot reach their holders. \
     Use the newest administrator's folder";

/// Reads one fact from the cluster's status. With threshold keys, each listed node is asked for its own
/// part of the status, and two must agree. If only one answers, the fact is doubted.
pub async fn status_fact<T: Clone + PartialEq>(
    client: &CheckedClient,
    read: impl Fn(&ClusterStatus) -> T,
) -> Result<Checked<T>, CallError> {
    let Some(holders) = client.inner.holders()? else {
        return Ok(Checked::sure(read(&admin::status(&client.inner).await?)));
    };

    let ask = async |node: &ClusterClient| Ok(read(&own_status(node).await?));
    let answers = holders.read(ask).await?;
    Ok(Checked::doubted(
        answers.agree_on(T::clone)?,
        answers.doubt(),
    ))
}

/// A node's status without the other members' reports, which it only passes on.
async fn own_status(node: &ClusterClient) -> Result<ClusterStatus, CallError> {
    let mut status = admin::status(node).await?;
    status.nodes.retain(|member| member.id == status.node);
    Ok(status)
}

/// With threshold keys, fails unless `agrees` accepts the status of two listed nodes. With whole keys, does
/// nothing.
pub async fn confirm_status(
    client: &CheckedClient,
    agrees: impl Fn(&ClusterStatus) -> bool,
) -> Result<(), CallError> {
    confirm(client, async |node| Ok(agrees(&admin::status(node).await?))).await
}

/// Makes a call at the endpoint. With threshold keys, the answer is doubted unless `agrees` accepts it at two listed
/// nodes. If `agrees` repeats a change, an honest node has then made that change.
pub async fn call<T>(
    client: &CheckedClient,
    call: impl AsyncFnOnce(&ClusterClient) -> Result<T, CallError>,
    agrees: impl AsyncFn(&ClusterClient, &T) -> Result<bool, CallError>,
) -> Result<Checked<T>, CallError> {
    let answer = call(&client.inner).await?;
    let check = || confirm(client, async |node| agrees(node, &answer).await);
    let check = retry(REPLICATION_TIME, |_| true, check).await;
    Ok(Checked::doubted_by(answer, check))
}

/// Reads something on which honest nodes agree. With threshold keys, it is doubted unless two listed nodes do.
pub async fn read<T: PartialEq>(
    client: &CheckedClient,
    read: impl AsyncFn(&ClusterClient) -> Result<T, CallError>,
) -> Result<Checked<T>, CallError> {
    let agrees = async |node: &ClusterClient, answer: &T| Ok(read(node).await? == *answer);
    call(client, &read, agrees).await
}

/// Posts a change that is safe to repeat. With threshold keys it is repeated at the listed nodes, and doubted
/// unless two accept it.
pub async fn post<T: DeserializeOwned>(
    client: &CheckedClient,
    path: &str,
    request: &impl Serialize,
) -> Result<Checked<T>, CallError> {
    let post = async |node: &ClusterClient| node.post::<T>(path, request).await;
    call(client, post, async |node, _| post(node).await.map(|_| true)).await
}

/// The status of each listed node that answers within the `timeout`. Each comes from a different host. There are
/// none with whole keys.
pub async fn statuses(
    client: &CheckedClient,
    timeout: Duration,
) -> Result<Vec<ClusterStatus>, CallError> {
    Ok(match client.inner.holders()? {
        Some(holders) => holders.statuses(timeout).await,
        None => Vec::new(),
    })
}

/// Finds the API URL of each member. With threshold keys, two nodes must agree on the members, and only a listed
/// node can stand for one.
pub async fn members(client: &CheckedClient) -> Result<Members, CallError> {
    let Some(holders) = client.inner.holders()? else {
        return members::find(&client.inner).await;
    };

    let ask = async |node: &ClusterClient| {
        let status = admin::status(node).await?;
        let ids: Vec<_> = status.nodes.iter().map(|member| member.id).collect();
        Ok((status.node, node.last_endpoint(), ids))
    };
    let answers = holders.ask_nodes(ask).await;
    answers.check_witnesses("the members")?;
    let url_of = |id: u64| {
        let mut claims = answers.values().filter(|(node, ..)| *node == id);
        match (claims.next(), claims.next()) {
            (Some((_, url, _)), None) => Ok(url.clone()),
            (None, _) => Err("no listed node answers for it".to_owned()),
            (Some((_, one, _)), Some((_, other, _))) => Err(format!(
                "both {one} and {other} claim its id; replace the host that is wrong"
            )),
        }
    };
    let ids = answers.agree_on(|(.., ids)| ids.clone())?;
    let listed: BTreeSet<_> = answers.values().map(|(node, ..)| node).collect();
    let unlisted = ids.iter().find(|id| !listed.contains(id));
    if let Some(id) = unlisted.filter(|_| listed.len() == holders.names().len()) {
        return Err(CallError::Holders {
            reason: format!(
                "node {id} is not a listed holder. Correct the list of holders, or first remove that member \
                 with `consigner cluster remove`"
            ),
            is_transient: false,
        });
    }
    Ok(ids.into_iter().map(|id| (id, url_of(id))).collect())
}

/// See [`View::wait_before_stop`]. There is no wait with whole keys, or if the holders cannot be asked.
pub async fn wait_before_stop(client: &CheckedClient, nodes: &[u64]) -> Option<FloorWait> {
    if !client.has_threshold_keys() {
        return None;
    }
    View::fetch(client, &[]).await.ok()?.wait_before_stop(nodes)
}

/// Returns the number of listed holders, which is 0 with whole keys. Fails unless all of them answer.
pub async fn reach_holders(client: &CheckedClient) -> Result<usize, CallError> {
    match client.inner.holders()? {
        Some(holders) => Ok(holders.inspect(&[], false).await.all()?.len()),
        None => Ok(0),
    }
}

/// Returns what the nodes report about their holders, for a caller that cannot ask the holders itself.
///
/// Returns `None` with whole keys. Also returns `None` if the caller may not read the status, because such
/// a role must still work with whole keys.
pub async fn reported_by_nodes(client: &CheckedClient) -> Result<Option<HolderHealth>, CallError> {
    match admin::status(&client.inner).await {
        Ok(status) => Ok(ClusterHealth::of(&status).holders),
        Err(error) if error.is_forbidden() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Runs [`Holders::confirm`] if there are holders. With whole keys, one node's answer needs no confirmation.
async fn confirm(
    client: &CheckedClient,
    agrees: impl AsyncFn(&ClusterClient) -> Result<bool, CallError>,
) -> Result<(), CallError> {
    match client.inner.holders()? {
        Some(holders) => holders.confirm(agrees).await,
        None => Ok(()),
    }
}

/// Returns the holders that a change must also reach, or `None` with whole keys. Fails if the nodes report
/// holders, but the caller's certificate is not marked for threshold keys.
async fn holders_to_tell(client: &CheckedClient) -> Result<Option<Holders<'_>>, CallError> {
    if !client.has_threshold_keys() && matches!(reported_by_nodes(client).await, Ok(Some(_))) {
        return Err(CallError::Holders {
            reason: UNMARKED.to_owned(),
            is_transient: false,
        });
    }
    client.inner.holders()
}
