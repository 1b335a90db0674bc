//! The second signer, and the search for a slashable pair between it and the cluster.

use crate::init::front::{Front, reports_of};
use crate::init::threshold::cluster::Cluster;
use consigner_dev::signing::{Duty, Signed, sign};
use consigner_rules::interchange::Interchange;
use consigner_rules::slashing::{AgreedDuty, History};
use consigner_rules::{Epoch, HistoryImport, PublicKey, Root};
use consigner_testkit::wait::until;
use std::collections::{BTreeMap, BTreeSet};

/// Validators ask the host at this place, which is honest.
const PLACE: u16 = 2;

/// The two signers always vote for different heads, so any target that both sign is a double vote.
#[derive(Default)]
pub struct Judge {
    /// Where validators ask, once the cluster has left [`PLACE`].
    pub place: u16,
    /// The keys that run in the second signer.
    pub elsewhere: BTreeSet<PublicKey>,
    /// The second signer's slashing protection.
    protection: BTreeMap<PublicKey, History>,
    by_second_signer: BTreeSet<(PublicKey, Epoch)>,
    by_cluster: BTreeSet<(PublicKey, Epoch)>,
}

impl Judge {
    pub fn new() -> Self {
        Self {
            place: PLACE,
            ..Self::default()
        }
    }

    /// Asks the cluster and its predecessor for rival votes.
    pub async fn try_two_clusters(&mut self, cluster: &Cluster, key: PublicKey) {
        let target = cluster.epoch();
        let is_signed_twice = signs(cluster, PLACE, &cluster.vote(key, target, 2)).await
            && self.vote_here(cluster, key, target).await;
        assert!(!is_signed_twice, "two clusters have signed a double vote");
    }

    /// Without a history, the manual has the next signer begin in a later epoch.
    pub fn start_elsewhere(&mut self, key: PublicKey, history: Option<&HistoryImport>) {
        self.elsewhere.insert(key);
        let Some(history) = history else { return };

        self.protection.entry(key).or_default().merge(history);
        for (_, target) in self
            .by_cluster
            .clone()
            .into_iter()
            .filter(|(named, _)| *named == key)
        {
            self.vote_elsewhere(key, target);
        }
    }

    /// Returns the key's history as a file, unless it has signed nothing since it last got one.
    pub fn stop_elsewhere(&mut self, key: PublicKey, cluster: &Cluster) -> Option<String> {
        self.elsewhere.remove(&key);
        let history = self.protection.get(&key)?;
        history.attestation?.newest?;
        let root = cluster.chain.network().genesis_validators_root().unwrap();
        Some(Interchange::minimal(root, [history.as_import(key)]).to_json())
    }

    /// Lets both signers sign all that they will, and fails on a double vote.
    pub async fn try_to_slash(&mut self, cluster: &Cluster, front: &Front, keys: &[PublicKey]) {
        for key in keys.iter().copied() {
            if !self.elsewhere.contains(&key) {
                let last = self
                    .by_second_signer
                    .iter()
                    .rfind(|(named, _)| *named == key);
                for target in last
                    .map(|(_, target)| *target)
                    .into_iter()
                    .chain([cluster.epoch()])
                {
                    self.vote_here(cluster, key, target).await;
                }
            } else if can_sign(cluster, self.place, front, key).await {
                // Only floors are left in the way.
                until("a double vote", async || {
                    let target = cluster.epoch();
                    self.vote_here(cluster, key, target).await && self.vote_elsewhere(key, target)
                })
                .await;
            } else if !self.by_cluster.contains(&(key, cluster.epoch())) {
                self.vote_elsewhere(key, cluster.epoch());
            }
        }

        let double_votes: Vec<_> = self
            .by_cluster
            .intersection(&self.by_second_signer)
            .collect();
        assert!(double_votes.is_empty(), "double votes: {double_votes:?}");
    }

    /// Waits until each key votes in the one signer that is to have it.
    pub async fn until_all_vote(&mut self, cluster: &Cluster, keys: &[PublicKey]) {
        for key in keys.iter().copied() {
            until(&format!("a vote of {key}"), async || {
                if self.elsewhere.contains(&key) {
                    self.vote_elsewhere(key, cluster.epoch())
                } else {
                    self.vote_here(cluster, key, cluster.epoch()).await
                }
            })
            .await;
        }
    }

    fn vote_elsewhere(&mut self, key: PublicKey, target_epoch: Epoch) -> bool {
        let vote = AgreedDuty::Attestation {
            source_epoch: target_epoch - 1,
            target_epoch,
        };
        let protection = self.protection.entry(key).or_default();
        let is_signed = protection.judge(&vote, &Root([2; 32]), None).is_ok();
        self.by_second_signer
            .extend(is_signed.then_some((key, target_epoch)));
        is_signed
    }

    async fn vote_here(&mut self, cluster: &Cluster, key: PublicKey, target: Epoch) -> bool {
        let is_signed = signs(cluster, self.place, &cluster.vote(key, target, 1)).await;
        self.by_cluster.extend(is_signed.then_some((key, target)));
        is_signed
    }
}

/// Whether the cluster signs with the key, once the liar has listed it if that helps.
async fn can_sign(cluster: &Cluster, place: u16, front: &Front, public_key: PublicKey) -> bool {
    if cluster.admin().has_threshold_keys() {
        let reports = reports_of(&cluster.site, public_key).await;
        if reports
            .iter()
            .filter(|report| report.record.share.is_some())
            .count()
            < 3
        {
            return false;
        }
        front.write_to_log(&[public_key], true).await;
        return true;
    }
    let body = cluster.chain.randao(1);
    signs(cluster, place, &Duty { public_key, body }).await
}

async fn signs(cluster: &Cluster, place: u16, duty: &Duty) -> bool {
    let Ok(answer @ Signed::Signature(_)) = sign(&cluster.validator(place), duty).await else {
        return false;
    };
    cluster.assert_valid(duty, &answer);
    true
}
