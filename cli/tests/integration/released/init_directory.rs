//! The cluster that 0.2.0 ran from a directory of `consigner init`: `fe570577.init.tar.xz`.
//!
//! Its three nodes have keyholders, and its chain has slots of 1 s and epochs of four slots. Four
//! keys signed, and the last of them was deleted. Then an outage set a floor, and the other three
//! signed above it. Beside `cluster`, the archive has the keystores and an `expected.json`.

use super::directory::{
    Directory, GENESIS_ROOT, has_the_remaining_keys, signs_above_the_floors, succeeds,
};
use super::{signer_at, unpack};
use crate::common::{STOP, deployment, patiently, start_dev};
use consigner_api::client::records::{self, KeySelection};
use consigner_api::wire::Marks;
use consigner_dev::signing::{Signed, sign};
use consigner_raft::restore::Source;
use consigner_rules::slashing::{Floor, FloorCause};
use consigner_rules::{Epoch, PublicKey, Slot};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::ports::{Reservation, reserve_nodes};
use consigner_testkit::wait::until;
use http::StatusCode;
use std::fs;

/// The members' addresses are part of the stored data.
const FIRST_PORT: u16 = 19400;
const HOSTS: [&str; 3] = ["127.0.0.1:19400", "127.0.0.1:19410", "127.0.0.1:19420"];

/// The floor that the outage set.
const FLOOR: Floor = Floor {
    slot: 400_033,
    source: 100_007,
    target: 100_008,
};

/// The slot of the last block, and the source and target of the last attestation, of each key that
/// remains and of the deleted one.
const LAST_SIGNED: (Slot, Epoch, Epoch) = (400_036, 100_008, 100_009);
const LAST_SIGNED_BY_DELETED: (Slot, Epoch, Epoch) = (400_006, 100_000, 100_001);

fn unpacked() -> Directory {
    Directory::read(unpack("fe570577", ".init.tar.xz"), &HOSTS)
}

fn last_signed(directory: &Directory, key: PublicKey) -> (Slot, Epoch, Epoch) {
    if key == directory.deleted_key() {
        LAST_SIGNED_BY_DELETED
    } else {
        LAST_SIGNED
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_cluster_of_init_opens_whole_pauses_and_resumes() {
    let directory = unpacked();
    disks_have_rules_floor_and_histories(&directory);

    directory.replace_certificates(&[]);
    let _ports = Reservation::wait_for(FIRST_PORT, 3);
    wait_for_room();
    let _nodes = directory.start();

    for host in HOSTS {
        is_paused(&directory, host).await;
        has_histories(&directory, host).await;
    }

    let cluster = directory.text("cluster");
    succeeds(&["cluster", "resume", "--dir", &cluster, "--at-epoch=now"]);
    succeeds(&["cluster", "status", "--dir", &cluster, "--wait=2min"]);

    for host in HOSTS {
        has_the_remaining_keys(&directory, host).await;
    }
    signs_above_the_floors(&directory).await;

    for node in directory.nodes() {
        let data = directory.text(&format!("cluster/{node}/data"));
        succeeds(&["audit", "verify", "--data-dir", &data]);
    }
}

/// Only a stopped node shows the floor of 0.2.0. The first entry that a running cluster writes
/// follows a gap, and so raises the floor to the present.
fn disks_have_rules_floor_and_histories(directory: &Directory) {
    for node in directory.nodes() {
        let data = directory.path(&format!("cluster/{node}/data"));
        let state = Source::from_survivor(&data).unwrap().state;
        assert_eq!(state.rules_version(), 5, "{node}");

        let floor = state.timeline().floor().unwrap();
        assert_eq!((floor.marks, floor.cause), (FLOOR, FloorCause::Gap));

        for key in directory.expected.keys {
            let history = state.validator(&key).unwrap().history;
            let (block, vote) = (history.block.unwrap(), history.attestation.unwrap());
            assert_eq!(
                (block.max_slot, vote.max_source, vote.max_target),
                last_signed(directory, key),
                "{node}, {key}"
            );
        }
    }
}

async fn is_paused(directory: &Directory, host: &str) {
    let signer = directory.client("clients/validator", host);
    let key = directory.remaining_keys()[0];
    let [block, _] = directory.duties(key, directory.current_slot(), 1);

    until(
        "the cluster to say that it is paused",
        async || match sign(&signer, &block).await {
            Ok(Signed::Other(StatusCode::SERVICE_UNAVAILABLE, reason)) => {
                reason.contains("the cluster is paused")
            }
            Ok(answer) => panic!("{host} has not paused: {answer}"),
            Err(_) => false,
        },
    )
    .await;
}

/// Compares what is recorded below the new floor, because that floor would hide a lost history.
async fn has_histories(directory: &Directory, host: &str) {
    let admin = directory.client("admin", host);
    let mut shown = Vec::new();
    until("the watermarks", async || {
        let answer = records::watermarks(&admin, &KeySelection::All).await;
        answer.map(|watermarks| shown = watermarks.data).is_ok()
    })
    .await;

    let shown: Vec<_> = shown
        .into_iter()
        .map(|line| (line.pubkey, line.held, line.floor.unwrap().recorded))
        .collect();
    let expected = directory.expected.keys.map(|key| {
        let (slot, source, target) = last_signed(directory, key);
        let recorded = Marks {
            slot: Some(slot.to_string()),
            source_epoch: Some(source.to_string()),
            target_epoch: Some(target.to_string()),
        };
        (key.to_string(), key != directory.deleted_key(), recorded)
    });
    assert_eq!(shown, expected, "{host}");
}

/// In their own cluster, the keyholders are never asked for a rival, because the nodes refuse it
/// first. So their files go to a cluster that has the keys but no history, where only they can
/// refuse. It is a development cluster because any other gives such keys a floor.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_keyholders_of_init_keep_their_watermarks() {
    let directory = unpacked();
    let (dir, chain) = (directory.path("dev"), directory.text("chain.yaml"));
    let port = reserve_nodes(3).to_string();
    let arguments = [
        "--keyholder",
        "--validators=0",
        "--follower-requests=forward",
        "--base-port",
        &port,
        "--network",
        &chain,
        "--genesis-validators-root",
        GENESIS_ROOT,
    ];

    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));

    for node in directory.nodes() {
        let file = format!("{node}/data/keyholder-watermarks");
        fs::copy(directory.path("cluster").join(&file), dir.join(&file)).unwrap();
    }

    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    succeeds(&[
        "keys",
        "import",
        "--dir",
        &directory.text("dev"),
        "--from",
        &directory.text("keystores"),
        "--password-file",
        &directory.text("password"),
    ]);

    let cluster = deployment(&dir);
    let nodes = cluster.nodes.iter();
    let signers: Vec<_> = nodes.map(|node| signer_at(&cluster, node)).collect();

    let (slot, _, target) = LAST_SIGNED;
    for key in directory.remaining_keys() {
        for rival in directory.duties(*key, slot, 1) {
            for signer in &signers {
                let answer = patiently(signer, &rival).await;
                assert!(matches!(answer, Signed::Refused(_)), "{rival:?}: {answer}");
            }
        }

        for next in directory.duties(*key, directory.chain.first_slot(target + 1), 1) {
            for signer in &signers {
                directory.assert_signs(signer, &next).await;
            }
        }
    }
}
