//! The volume of a stand-in for Web3Signer: `RELEASE.stand-in.tar.xz`.
//!
//! Four keys came through the key manager API and signed, and the last of them was deleted.

use super::directory::{
    Directory, GENESIS_ROOT, has_the_remaining_keys, succeeds, until_floors_pass,
};
use super::init_directory::{FIRST_PORT, LastSigned, audit_logs_verify, has_histories};
use super::unpack;
use crate::common::{START, consigner};
use consigner_dev::signing::Duty;
use consigner_net::HttpsClient;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::ports::Reservation;
use consigner_testkit::process::Process;
use consigner_testkit::wait::{eventually, until};
use http::{Method, StatusCode};
use std::fs;

/// The node behind Web3Signer's port, which is [`FIRST_PORT`].
const HOST: &str = "127.0.0.1:19410";

/// Each release, and what the keys of its volume have signed last.
const VOLUMES: [(&str, LastSigned); 2] = [
    ("57e19009", (400_028, 100_006, 100_007)),
    ("7d072261", (400_016, 100_003, 100_004)),
];

/// A stand-in pauses after a day without a signature.
const IDLE_SLOTS: u64 = 86_400;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_volume_of_a_stand_in_opens_whole_and_gets_the_pause() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 4);
    for (release, last_signed) in VOLUMES {
        println!("the volume of {release}");
        opens_whole(release, last_signed).await;
    }
}

async fn opens_whole(release: &str, last_signed: LastSigned) {
    let directory = Directory::read(unpack(release, ".stand-in.tar.xz"), &[HOST]);
    std::os::unix::fs::symlink("volume/cluster", directory.path("cluster")).unwrap();

    let _stand_in = start(&directory);
    for file in ["cluster/shared.yaml", "cluster/node1/consigner.yaml"] {
        let settings = fs::read_to_string(directory.path(file)).unwrap();
        assert!(!settings.contains("pause-after-outage"), "{settings}");
    }
    resume_if_idle(&directory, last_signed.0).await;
    has_the_remaining_keys(&directory, HOST).await;
    has_histories(&directory, HOST, |_| last_signed).await;

    let slot = until_floors_pass(&directory).await;
    for key in directory.remaining_keys() {
        for duty in directory.duties(*key, slot, 1) {
            let (status, text) = sign(&duty).await;
            assert_eq!(status, StatusCode::OK, "{text}");
            let signature = text.parse().unwrap();
            assert!(directory.chain.verify(&duty, &signature).unwrap());
        }
        for rival in directory.duties(*key, slot, 2) {
            assert_eq!(sign(&rival).await.0, StatusCode::PRECONDITION_FAILED);
        }
    }
    audit_logs_verify(&directory);
}

/// Asking for a rival moves no watermark.
async fn resume_if_idle(directory: &Directory, last_slot: u64) {
    let [rival, _] = directory.duties(directory.remaining_keys()[0], last_slot, 2);
    let mut is_paused = false;
    until("a verdict or a pause", async || {
        let (status, text) = sign(&rival).await;
        is_paused = text.contains("the cluster is paused");
        is_paused || status == StatusCode::PRECONDITION_FAILED
    })
    .await;

    if is_paused {
        assert!(directory.current_slot() >= last_slot + IDLE_SLOTS);
        let cluster = directory.text("cluster");
        succeeds(&["cluster", "resume", "--dir", &cluster, "--at-epoch", "now"]);
    }
}

fn start(directory: &Directory) -> Process {
    let options = format!(
        "run --genesis-time={} --genesis-validators-root={GENESIS_ROOT} \
         --http-listen-host=127.0.0.1 --http-listen-port={FIRST_PORT} eth2 --network=chain.yaml",
        directory.expected.genesis
    );
    let mut command = consigner();
    command
        .args(options.split(' '))
        .current_dir(directory.path(""))
        .env("CONSIGNER_STAND_IN", "true")
        .env("CONSIGNER_STAND_IN_DIR", "volume");

    let mut process = directory.spawn("node1", &mut command);
    eventually("Web3Signer's port", || {
        assert_eq!(process.try_wait().unwrap(), None);
        let log = fs::read_to_string(directory.path("node1.log")).unwrap();
        log.contains("HAS NO AUTHENTICATION").then_some(())
    });
    process
}

/// Asks at Web3Signer's port.
async fn sign(duty: &Duty) -> (StatusCode, String) {
    let key = duty.public_key;
    let url = format!("http://127.0.0.1:{FIRST_PORT}/api/v1/eth2/sign/{key}");
    let answer = HttpsClient::plain(1)
        .unwrap()
        .request(Method::POST, &url, &[], duty.body.clone(), START)
        .await
        .unwrap();
    let text = String::from_utf8(answer.body.to_vec()).unwrap();
    (answer.status, text)
}
