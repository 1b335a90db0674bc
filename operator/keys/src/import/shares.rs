//! Compares the administrator's list of holders with the cluster's voters before an import. The list alone
//! decides who gets a share, so an outdated one would split keys among the wrong hosts.

use consigner_client::CheckedClient;
use consigner_client::cross_check::{self, View};
use consigner_rules::threshold::view::KeyView;
use consigner_wire::ClusterStatus;
use std::collections::BTreeSet;

const TWO_OF_THREE: &str =
    "with only three holders, an intruder on one host can get validators slashed";

pub(super) async fn warnings(client: &CheckedClient, view: &View) -> Vec<String> {
    let mut warnings = view.doubts();
    if view.keys().values().any(KeyView::loses_fourth_holder) {
        warnings.push(TWO_OF_THREE.to_owned());
    }

    let listed = view.hosts().iter().filter_map(|host| host.node).collect();
    warnings.extend(compare_with_voters(client, listed).await);
    warnings
}

/// The ids of the voters. They come from the log, which any member can write, so they must never decide who
/// gets a share.
async fn voters(client: &CheckedClient) -> Option<BTreeSet<u64>> {
    let read =
        |status: &ClusterStatus| Some(status.reports().next()?.voters.iter().copied().collect());
    let voters = cross_check::status_fact(client, read).await.ok()?;
    voters.despite_doubts("they can only stop an import, or warn")
}

/// Returns an objection if the list has only three holders, but the cluster has more voters. Such a list is
/// outdated or damaged, and would split keys 2 of 3, which does not withstand one intruder.
pub(super) async fn objection_to_list(client: &CheckedClient, holders: usize) -> Option<String> {
    if holders > 3 {
        return None;
    }

    let voters = voters(client).await?.len();
    (voters > 3).then(|| {
        format!(
            "{TWO_OF_THREE}, and the cluster has {voters} voters. Correct the list of holders, or \
             first remove the other members with `consigner cluster remove`"
        )
    })
}

async fn compare_with_voters(client: &CheckedClient, listed: BTreeSet<u64>) -> Option<String> {
    let voters = voters(client).await?;
    (voters != listed).then(|| {
        format!(
            "the voters are nodes {voters:?}, but the listed holders are nodes {listed:?}; only \
             members are asked to sign, and only listed holders get shares"
        )
    })
}
