//! The repair of keys that can sign, which costs them no duty.

use super::cluster::Cluster;
use crate::common::patiently;
use crate::init::front::{post, reports_of, stop_again};
use crate::init::site::assert_says;
use consigner_dev::signing::Duty;
use consigner_rules::PublicKey;
use consigner_rules::threshold::holder::Record;
use consigner_wire::path;
use std::time::{Duration, Instant};

const REPAIR: &str = "keys repair --dir cluster --web3signer-config keys";

async fn records(cluster: &Cluster, key: PublicKey) -> [Record; 4] {
    let reports = reports_of(&cluster.site, key).await.into_iter();
    let records: Vec<_> = reports.map(|report| report.record).collect();
    records.try_into().unwrap()
}

/// Fails if the log or the holders refuse a vote for this very epoch.
async fn assert_votes_at_once(cluster: &Cluster, key: PublicKey) {
    let vote = cluster.vote(key, cluster.epoch(), 1);
    cluster.assert_valid(&vote, &patiently(&cluster.validator(1), &vote).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repair_sets_a_floor_only_at_a_new_holder() {
    let mut cluster = Cluster::with_shares(4);
    let key = cluster.keys()[0];
    cluster.until_votes(key).await;
    let imported = records(&cluster, key).await;

    cluster.site.ends(0, &format!("{REPAIR} --fresh-shares"));
    assert_votes_at_once(&cluster, key).await;
    for (before, after) in imported.iter().zip(records(&cluster, key).await) {
        assert_eq!(before.floor, after.floor);
        assert_ne!(before.share, after.share);
    }

    cluster.renew_holder("node4").await;
    cluster.site.ends(0, REPAIR);
    assert_votes_at_once(&cluster, key).await;
    let kept =
        |records: [Record; 4]| [0, 1, 2, 3].map(|at| records[at].floor == imported[at].floor);
    assert_eq!(
        kept(records(&cluster, key).await),
        [true, true, true, false]
    );

    // No other holder may stop until the new one can take its place.
    let may_stop = "cluster status --dir cluster --may-stop 1 --wait 2min";
    cluster.site.ends(0, may_stop);
    let [.., new] = records(&cluster, key).await;
    assert!(new.floor.unwrap().marks.target < cluster.epoch());

    let after_rollback = format!("{REPAIR} --fresh-shares --old-holders-stopped");
    assert_says(
        &cluster.site.ends(0, &after_rollback),
        &["3 keys that sign now get new shares"],
    );
    assert_eq!(kept(records(&cluster, key).await), [false; 4]);

    a_message_waits_for_its_keys_batch(&cluster, key).await;
}

/// Only the first holder is stopped, so the others could sign at once.
async fn a_message_waits_for_its_keys_batch(cluster: &Cluster, public_key: PublicKey) {
    let [record, ..] = records(cluster, public_key).await;
    let order = stop_again(public_key, record.last_stop.unwrap());
    let began = Instant::now();
    post(&cluster.admin(), path::HOLDER, &order).await;

    let randao = Duty {
        public_key,
        body: cluster.chain.randao(1),
    };
    cluster.assert_valid(&randao, &patiently(&cluster.validator(1), &randao).await);
    assert!(began.elapsed() >= Duration::from_secs(4));
}
