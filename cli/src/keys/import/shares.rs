//! Checks the list of holders before an import splits keys among them.

use consigner_client::holders::{Census, Holders};
use consigner_client::{ClusterClient, admin};
use std::collections::BTreeSet;

const TWO_OF_THREE: &str =
    "with only three holders, an intruder on one host can get validators slashed";

pub(super) async fn warnings(client: &ClusterClient, census: &Census) -> Vec<String> {
    let mut warnings = census.doubts();

    let reports = census
        .keys
        .values()
        .filter(|key| key.standing.is_logged())
        .flat_map(|key| key.reports.iter().flatten());
    let mut sets = reports.flat_map(|it| &it.record.sets);
    if census.holders.0.len() == 3 && sets.any(|set| set.ids().len() > 3) {
        warnings.push(TWO_OF_THREE.to_owned());
    }

    let answers = census.holders.received();
    warnings.extend(compare_with_voters(client, answers.map(|it| it.node).collect()).await);
    warnings
}

/// The voters come from the log, so they never decide who gets a share.
async fn voters(client: &ClusterClient) -> Option<BTreeSet<u64>> {
    let status = admin::status(client).await.ok()?;
    Some(status.reports().next()?.voters.iter().copied().collect())
}

/// Why an outdated or damaged list must not be used: it would split keys 2 of 3 in a larger cluster.
pub(super) async fn objection_to_list(
    client: &ClusterClient,
    holders: &Holders<'_>,
) -> Option<String> {
    if holders.names().len() > 3 {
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

async fn compare_with_voters(client: &ClusterClient, listed: BTreeSet<u64>) -> Option<String> {
    let voters = voters(client).await?;
    (voters != listed).then(|| {
        format!(
            "the voters are nodes {voters:?}, but the listed holders are nodes {listed:?}; only \
             members are asked to sign, and only listed holders get shares"
        )
    })
}
