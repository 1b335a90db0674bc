//! Chooses which threshold keys an import deals, from what their holders report.

use consigner_api::client::holders::Holders;
use consigner_api::client::{ClusterClient, admin};
use consigner_api::wire::KeyEntry;
use consigner_base::error::Result;
use consigner_rules::PublicKey;
use consigner_rules::threshold::command::{Report, is_dealt};
use consigner_rules::threshold::threshold;
use std::collections::BTreeSet;

const TWO_OF_THREE: &str =
    "with only three holders, an intruder on one host can get validators slashed";

/// The cluster's threshold keys.
#[derive(Default)]
pub(super) struct Survey {
    /// All listed holders have shares of these, and no new ones are wanted.
    pub(super) complete: BTreeSet<PublicKey>,
    /// These sign, but need new shares.
    pub(super) due: BTreeSet<PublicKey>,
    /// Too few of the listed holders have shares of these.
    pub(super) silent: BTreeSet<PublicKey>,
    pub(super) warnings: Vec<String>,
}

impl Survey {
    pub(super) async fn take(
        client: &ClusterClient,
        holders: &Holders<'_>,
        entries: &[KeyEntry],
        wants_fresh_shares: bool,
    ) -> Result<Self> {
        let shared = BTreeSet::from_iter(entries.iter().filter(|it| it.shared).map(|it| it.pubkey));
        let mut survey = Self::default();
        let mut had_more_than_three = false;
        let mut known_shares = vec![0; holders.names().len()];
        let sort = |key, reports: &[Option<Report>]| {
            let mut sets = reports.iter().flatten().flat_map(|it| &it.record.sets);
            had_more_than_three |= sets.any(|set| set.ids().len() > 3);

            for (count, report) in known_shares.iter_mut().zip(reports) {
                *count += u64::from(report.as_ref().is_some_and(|it| it.record.share.is_some()));
            }

            let group = if is_dealt(reports) && !wants_fresh_shares {
                &mut survey.complete
            } else if can_sign(reports) {
                &mut survey.due
            } else {
                &mut survey.silent
            };
            group.insert(key);
        };
        holders.survey(&Vec::from_iter(shared), sort).await?;

        let answers = holders.inspect(&[], false).await;
        let answers = answers.all()?;
        for ((name, answer), known) in holders.names().zip(&answers).zip(known_shares) {
            if let unlisted @ 1.. = answer.counts.open.saturating_sub(known) {
                survey.warnings.push(format!("before this import, holder {name} had shares of {unlisted} keys that the log does \
                     not list. If a repeat says so too, compare `consigner keys list` with your own \
                     list of validators, and import or delete the missing ones"));
            }
        }

        let mismatch =
            compare_with_voters(client, answers.iter().map(|it| it.node).collect()).await;
        if had_more_than_three && holders.names().len() == 3 {
            survey.warnings.push(TWO_OF_THREE.to_owned());
        }
        survey.warnings.extend(mismatch);
        Ok(survey)
    }

    /// What the import will cost, if it stops keys that sign.
    pub(super) fn describe_cost(&self) -> Option<String> {
        (!self.due.is_empty()).then(|| {
            format!(
                "up to {} keys that sign now get new shares; each then signs no vote and no block \
                 until the next epoch",
                self.due.len()
            )
        })
    }

    /// Names the keys that need new shares, but were not among `found`.
    pub(super) fn describe_missing(&self, found: &BTreeSet<PublicKey>) -> Vec<String> {
        let groups = [
            (&self.silent, "it cannot sign"),
            (&self.due, "it keeps its old shares"),
        ];
        let missing = groups.into_iter().flat_map(|(keys, effect)| {
            let describe = move |key| format!("the keystore of {key} was not found, so {effect}");
            keys.difference(found).map(describe)
        });
        missing.collect()
    }
}

fn can_sign(reports: &[Option<Report>]) -> bool {
    let shares = || reports.iter().flatten().filter_map(|it| it.record.share);
    shares().any(|share| {
        shares().filter(|it| it.dealing == share.dealing).count() >= threshold(share.holders.into())
    })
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
