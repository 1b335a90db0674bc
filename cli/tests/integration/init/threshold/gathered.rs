//! A repair of gathered keys that fails, and is repeated. No keystore could make up for a key that it loses.

use super::cluster::{Cluster, IMPORT};
use crate::init::front::{Call, Front, Handling, error, post, reports_of, stop_again};
use crate::init::site::assert_says;
use consigner_client::job::JobResult;
use consigner_keys::DecryptPool;
use consigner_keys::keyholder::shares::OrderAnswer;
use consigner_net::Response;
use consigner_node::config::keyholder::Measurements;
use consigner_operator_cluster::beacons::Justification;
use consigner_operator_keys::gather::{BatchFile, Gathered, Gatherer};
use consigner_operator_keys::import::{ImportRequest, Scope, Supply, import_gathered};
use consigner_operator_keys::trust::Trust;
use consigner_operator_keys::{Console, Event, Question};
use consigner_wire::path;
use http::StatusCode;
use std::num::NonZeroUsize;

const BATCH: &str = "cluster/repair-batch";

struct Agreeing;

impl Console for Agreeing {
    fn tell(&self, _: Event<'_>) {}

    fn confirm(&self, _: Question<'_>) -> JobResult<()> {
        Ok(())
    }
}

/// Does in the nodes' folders what `apply` does over SSH. The file `batch-keys` stands for the hosts' copies.
fn gather(cluster: &Cluster) -> Gathered {
    let site = &cluster.site;
    let mut gatherer = Gatherer::new(&cluster.keys().into()).unwrap();
    for node in cluster.nodes() {
        let recipient = gatherer.recipient().0;
        let files =
            format!("cluster/{node}/consigner.yaml cluster/{node}/data/keyholder-watermarks");
        let sent = site.ends(
            0,
            &format!("keys send-shares --to {recipient} --config {files}"),
        );
        gatherer.add(&node, &sent).unwrap();
    }

    let offered = std::fs::read_to_string(site.path("batch-keys")).unwrap_or_default();
    let batch_file = BatchFile::open(&site.path(BATCH), offered.lines()).unwrap();
    std::fs::write(site.path("batch-keys"), &batch_file.key_line()[..]).unwrap();
    gatherer.finish(batch_file, &[]).unwrap()
}

#[derive(Clone, Copy, PartialEq)]
enum Flag {
    None,
    FreshShares,
    OldHoldersStopped,
}

/// Returns whether the repair is complete.
async fn repair(cluster: &Cluster, gathered: Gathered, flag: Flag) -> bool {
    let request = ImportRequest {
        supply: Supply {
            sources: Default::default(),
            pool: DecryptPool::new(NonZeroUsize::MIN, 256 << 20),
            trust: Trust::new(&Measurements::default()).unwrap(),
            beacon_urls: Vec::new(),
            justification: Justification::default(),
        },
        scope: Scope::Repair,
        fresh_shares: flag == Flag::FreshShares,
        interrupted: BatchFile::keys_in(&cluster.site.path(BATCH)).unwrap(),
        histories: None,
        accept: Vec::new(),
        tag: None,
    };
    let client = consigner_client::CheckedClient::from(cluster.admin())
        .with_old_holders_stopped(flag == Flag::OldHoldersStopped);
    let report = import_gathered(&client, &request, gathered, &Agreeing).await;
    report.is_ok_and(|report| report.is_complete())
}

fn refuse(front: &Front, is_refused: fn(&Call) -> bool) {
    front.meddle(move |call| {
        if is_refused(&call) {
            return Handling::Answer(Some(error(StatusCode::FORBIDDEN)));
        }
        Handling::Forward(Box::new(Some))
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repair_loses_no_key_to_a_late_stop_or_an_announcement() {
    let mut cluster = Cluster::init(4, "--threshold");
    let front = Front::form(&mut cluster).await;
    cluster.site.ends(0, IMPORT);

    a_late_stop_is_void_after_the_repeated_repair(&cluster, &front).await;
    no_share_is_erased_for_a_key_that_is_not_at_hand(&mut cluster, &front).await;
    cluster.assert_all_sign(2, &cluster.chain.randao(1)).await;
}

async fn a_late_stop_is_void_after_the_repeated_repair(cluster: &Cluster, front: &Front) {
    // The run ends with its batch on disk, and its stop has reached no holder.
    refuse(front, |call| call.body["inspect"]["rewrap"] == true);
    assert!(!repair(cluster, gather(cluster), Flag::FreshShares).await);
    front.stop_meddling();
    let key = cluster.keys()[0];
    let record = reports_of(&cluster.site, key).await.remove(0).record;
    assert!(record.share.is_some());
    let late = stop_again(key, record.last_stop.unwrap());

    assert!(repair(cluster, gather(cluster), Flag::None).await);
    std::fs::remove_file(cluster.site.path(BATCH)).unwrap();
    for place in 1..=4 {
        let holder = cluster.site.client("admin", &cluster.site.host(place));
        post(&holder, path::HOLDER, &late).await;
    }
    assert_eq!(gather(cluster).secrets.len(), 3);
}

/// The first host denies its shares, so that the keys look as if their holders were new. The keystores have only one.
async fn no_share_is_erased_for_a_key_that_is_not_at_hand(cluster: &mut Cluster, front: &Front) {
    let [offered, missing, _] = cluster.keys();
    let gathered = gather(cluster);
    cluster.renew_holder("node2").await;
    let announcement = reports_of(&cluster.site, missing)
        .await
        .remove(0)
        .record
        .last_stop;
    let second = cluster.site.client("admin", &cluster.site.host(2));
    for key in cluster.keys() {
        post(
            &second,
            path::HOLDER,
            &stop_again(key, announcement.clone().unwrap()),
        )
        .await;
    }
    front.meddle(|_| Handling::Forward(Box::new(|answer| Some(without_shares(answer)))));

    let site = &cluster.site;
    site.shell("rm keys/*");
    site.write_keys(&cluster.secrets[..1]);
    let repair_line =
        "keys repair --dir cluster --web3signer-config keys --old-holders-stopped --yes";
    let said = site.command(repair_line).output().unwrap();
    assert_says(
        &String::from_utf8_lossy(&said.stderr),
        &["Too few holders confirm them"],
    );
    assert_says(
        &String::from_utf8_lossy(&said.stdout),
        &[&offered.to_string()],
    );
    front.stop_meddling();

    let reports = reports_of(site, missing).await;
    assert!(
        reports[2..]
            .iter()
            .all(|report| report.record.share.is_some())
    );
    assert!(repair(cluster, gathered, Flag::OldHoldersStopped).await);
}

fn without_shares(mut answer: Response) -> Response {
    if let Ok(mut order) = serde_json::from_slice::<OrderAnswer>(&answer.body) {
        for report in order.keys.iter_mut().flatten() {
            (report.record.share, report.record.accepted_as) = (None, None);
        }
        answer.body = serde_json::to_vec(&order).unwrap().into();
    }
    answer
}
