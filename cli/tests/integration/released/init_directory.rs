//! Clusters that releases ran from a directory of `consigner init`.
//!
//! Their nodes have keyholders, and their chain has slots of 1 s and epochs of four slots. Four
//! keys signed, and the last of them was deleted. Then an outage set a floor, and the other three
//! signed above it. Beside `cluster`, each archive has the keystores and an `expected.json`.

use super::directory::{
    Directory, GENESIS_ROOT, has_the_remaining_keys, signs_above_the_floors, succeeds,
};
use super::shares::{
    dishonest_member, holders_refuse_rivals, holders_remember_the_deletion, resume_the_log,
};
use super::{fixture, metrics_are_shown, signer_at, unpack};
use crate::common::{STOP, deployment, patiently, start_dev};
use consigner_client::records::{self, KeySelection};
use consigner_dev::signing::{Signed, sign};
use consigner_raft::restore::Source;
use consigner_rules::slashing::{Floor, FloorCause};
use consigner_rules::{Epoch, PublicKey, Slot};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::ports::{Reservation, reserve_nodes};
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use consigner_wire::Marks;
use http::StatusCode;
use std::fs;

/// The members' addresses are part of the stored data.
pub const FIRST_PORT: u16 = 19400;
const HOSTS: &[&str] = &[
    "127.0.0.1:19400",
    "127.0.0.1:19410",
    "127.0.0.1:19420",
    "127.0.0.1:19430",
];

/// The slot of a key's last block, and the source and target of its last attestation.
pub type LastSigned = (Slot, Epoch, Epoch);

/// An archive, and what the release has written into it.
struct Kept {
    release: &'static str,
    has_shares: bool,
    rules: u32,
    /// The floor that the outage set.
    floor: Floor,
    remaining: LastSigned,
    deleted: LastSigned,
}

const WHOLE_KEYS: [Kept; 4] = [
    Kept {
        release: "fe570577",
        has_shares: false,
        rules: 5,
        floor: Floor {
            slot: 400_033,
            source: 100_007,
            target: 100_008,
        },
        remaining: (400_036, 100_008, 100_009),
        deleted: (400_006, 100_000, 100_001),
    },
    Kept {
        release: "45e3510c",
        has_shares: false,
        rules: 7,
        floor: Floor {
            slot: 400_043,
            source: 100_009,
            target: 100_010,
        },
        remaining: (400_044, 100_010, 100_011),
        deleted: (400_016, 100_003, 100_004),
    },
    Kept {
        release: "57e19009",
        has_shares: false,
        rules: 7,
        floor: Floor {
            slot: 400_067,
            source: 100_015,
            target: 100_016,
        },
        remaining: (400_069, 100_016, 100_017),
        deleted: (400_039, 100_008, 100_009),
    },
    Kept {
        release: "7d072261",
        has_shares: false,
        rules: 7,
        floor: Floor {
            slot: 400_043,
            source: 100_009,
            target: 100_010,
        },
        remaining: (400_044, 100_010, 100_011),
        deleted: (400_016, 100_003, 100_004),
    },
];

const SHARES: [Kept; 3] = [
    Kept {
        release: "45e3510c",
        has_shares: true,
        rules: 7,
        floor: Floor {
            slot: 400_044,
            source: 100_010,
            target: 100_011,
        },
        remaining: (400_048, 100_011, 100_012),
        deleted: (400_017, 100_003, 100_004),
    },
    Kept {
        release: "57e19009",
        has_shares: true,
        rules: 7,
        floor: Floor {
            slot: 400_063,
            source: 100_014,
            target: 100_015,
        },
        remaining: (400_067, 100_015, 100_016),
        deleted: (400_034, 100_007, 100_008),
    },
    Kept {
        release: "7d072261",
        has_shares: true,
        rules: 7,
        floor: Floor {
            slot: 400_044,
            source: 100_010,
            target: 100_011,
        },
        remaining: (400_048, 100_011, 100_012),
        deleted: (400_016, 100_003, 100_004),
    },
];

impl Kept {
    fn unpack(&self) -> Directory {
        println!("the directory of {}", self.release);
        if self.has_shares {
            Directory::read(unpack(self.release, ".shares.tar.xz"), HOSTS)
        } else {
            Directory::read(unpack(self.release, ".init.tar.xz"), &HOSTS[..3])
        }
    }

    fn last_signed(&self, directory: &Directory, key: PublicKey) -> LastSigned {
        if key == directory.deleted_key() {
            self.deleted
        } else {
            self.remaining
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_cluster_of_init_opens_whole_pauses_and_resumes() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 4);
    for kept in &WHOLE_KEYS {
        let directory = kept.unpack();
        let _nodes = opens_pauses_and_resumes(kept, &directory).await;
        signs_above_the_floors(&directory).await;
        audit_logs_verify(&directory);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_holders_of_init_keep_their_watermarks_and_sign_without_an_import() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 4);
    for kept in &SHARES {
        holders_keep_their_watermarks_and_sign(kept).await;
    }
}

async fn holders_keep_their_watermarks_and_sign(kept: &Kept) {
    let directory = kept.unpack();
    let mut nodes = opens_pauses_and_resumes(kept, &directory).await;
    holders_remember_the_deletion(&directory).await;

    let metrics = fs::read_to_string(fixture(kept.release, ".shares.metrics")).unwrap();
    let url = format!("http://127.0.0.1:{}/metrics", FIRST_PORT + 2);
    metrics_are_shown(&directory.identity("admin"), &[&url], &metrics).await;

    let member = dishonest_member(&directory, &mut nodes).await;
    let (slot, ..) = kept.remaining;
    for key in directory.remaining_keys() {
        holders_refuse_rivals(&directory, &member, *key, slot).await;
    }
    member.stop().await;

    signs_above_the_floors(&directory).await;
    audit_logs_verify(&directory);
}

async fn opens_pauses_and_resumes(kept: &Kept, directory: &Directory) -> Vec<Process> {
    disks_have_rules_floor_and_histories(kept, directory);

    directory.replace_certificates(kept.has_shares.then_some("--threshold").as_slice());
    let nodes = directory.start();
    for host in directory.hosts {
        is_paused(directory, host).await;
        has_histories(directory, host, |key| kept.last_signed(directory, key)).await;
    }

    let cluster = directory.text("cluster");
    if kept.has_shares {
        resume_the_log(directory).await;
    } else {
        succeeds(&["cluster", "resume", "--dir", &cluster, "--at-epoch=now"]);
    }
    succeeds(&["cluster", "status", "--dir", &cluster, "--wait=2min"]);

    for host in directory.hosts {
        has_the_remaining_keys(directory, host).await;
    }
    nodes
}

pub fn audit_logs_verify(directory: &Directory) {
    for node in directory.nodes() {
        let data = directory.text(&format!("cluster/{node}/data"));
        succeeds(&["audit", "verify", "--data-dir", &data]);
    }
}

/// Only a stopped node shows the release's floor. The first entry that a running cluster writes
/// follows a gap, and so raises the floor to the present.
fn disks_have_rules_floor_and_histories(kept: &Kept, directory: &Directory) {
    for node in directory.nodes() {
        let data = directory.path(&format!("cluster/{node}/data"));
        let state = Source::from_survivor(&data).unwrap().state;
        assert_eq!(state.rules_version(), kept.rules, "{node}");

        let floor = state.timeline().floor().unwrap();
        assert_eq!((floor.marks, floor.cause), (kept.floor, FloorCause::Gap));

        for key in directory.expected.keys {
            let history = state.validator(&key).unwrap().history;
            let (block, vote) = (history.block.unwrap(), history.attestation.unwrap());
            assert_eq!(
                (block.max_slot, vote.max_source, vote.max_target),
                kept.last_signed(directory, key),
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
pub async fn has_histories(
    directory: &Directory,
    host: &str,
    last_signed: impl Fn(PublicKey) -> LastSigned,
) {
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
    let mut keys = directory.expected.keys;
    keys.sort();
    let expected = keys.map(|key| {
        let (slot, source, target) = last_signed(key);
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
    for kept in &WHOLE_KEYS {
        keyholders_keep_their_watermarks(kept).await;
    }
}

async fn keyholders_keep_their_watermarks(kept: &Kept) {
    let directory = kept.unpack();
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

    // A keyholder knows only the blocks of its own node, and each node has signed one in this epoch.
    let (.., target) = kept.remaining;
    let slot = directory.chain.first_slot(target);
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
