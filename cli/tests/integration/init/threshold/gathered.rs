//! A repair of gathered keys that fails, and is repeated. No keystore could make up for a key that it loses.

use super::cluster::{Cluster, IMPORT};
use crate::init::front::{Call, Front, Handling, error, post, reports_of, stop_again};
use consigner_client::job::JobResult;
use consigner_keys::DecryptPool;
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
async fn a_repair_without_keystores_loses_no_key_to_a_late_stop_or_an_announcement() {
    let mut cluster = Cluster::init(4, "--threshold");
    let front = Front::form(&mut cluster).await;
    cluster.site.ends(0, IMPORT);

    a_late_stop_is_void_after_the_repeated_repair(&cluster, &front).await;
    announced_keys_are_kept_in_the_batch_file(&mut cluster, &front).await;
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

async fn announced_keys_are_kept_in_the_batch_file(cluster: &mut Cluster, front: &Front) {
    let gathered = gather(cluster);
    for node in ["node2", "node3", "node4"] {
        cluster.renew_holder(node).await;
    }

    // With three new holders, the first stop is the announcement.
    refuse(front, |call| call.body["stop"].is_object());
    assert!(!repair(cluster, gathered, Flag::OldHoldersStopped).await);
    front.stop_meddling();

    let gathered = gather(cluster);
    assert_eq!(gathered.secrets.len(), 3);
    assert!(repair(cluster, gathered, Flag::OldHoldersStopped).await);
}
