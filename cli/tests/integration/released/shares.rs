//! Clusters of `consigner init --threshold` with four hosts: `RELEASE.shares.tar.xz`.
//!
//! Four keys signed a block and an attestation in the slot that the file `signed-slot` names, and
//! the last of them was deleted. The archive has no whole key.
//!
//! The archives of 0.3.0 and 0.4.0 were written in another way, and `init_directory` tests them.

use super::directory::{
    Directory, GENESIS_ROOT, has_the_remaining_keys, signs_above_the_floors, succeeds,
    until_floors_pass,
};
use super::{archive_for_release, unpack};
use crate::common::{START, binary};
use consigner_base::durable;
use consigner_base::time::now_secs;
use consigner_client::{CallError, retry};
use consigner_dev::dishonest::{Attempt, DishonestMember};
use consigner_dev::signing::{Duty, Signed, sign};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::shares::Declined;
use consigner_raft::restore::Source;
use consigner_rules::{PublicKey, Slot, Violation};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::ports::Reservation;
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use consigner_wire::path;
use http::StatusCode;
use std::fs;
use std::path::Path;

/// Candidates for 0.3.0 and 0.4.0, and 0.5.0.
const RELEASES: [&str; 3] = ["da69325b", "c0766c5c", "714ee507"];
const SUFFIX: &str = ".shares.tar.xz";

/// The members' addresses are part of the stored data.
const FIRST_PORT: u16 = 19500;
const HOSTS: [&str; 4] = [
    "127.0.0.1:19500",
    "127.0.0.1:19510",
    "127.0.0.1:19520",
    "127.0.0.1:19530",
];

/// Short epochs, so that floors pass soon.
const CHAIN: &str = "\
CONFIG_NAME: lab
SECONDS_PER_SLOT: 1
SLOTS_PER_EPOCH: 4
GENESIS_FORK_VERSION: 0x000000f1
ALTAIR_FORK_VERSION: 0x010000f1
ALTAIR_FORK_EPOCH: 0
BELLATRIX_FORK_VERSION: 0x020000f1
BELLATRIX_FORK_EPOCH: 0
CAPELLA_FORK_VERSION: 0x030000f1
CAPELLA_FORK_EPOCH: 0
DENEB_FORK_VERSION: 0x040000f1
DENEB_FORK_EPOCH: 0
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_shares_of_this_version_open_whole() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 4);
    let directory = write().await;

    let files = ["cluster", "chain.yaml", "expected.json", "signed-slot"];
    // The balancer's file names the temporary directory.
    let arguments = [&["--exclude=haproxy.cfg"][..], &files].concat();
    archive_for_release(&directory.path("."), SUFFIX, &arguments);

    opens_whole(&directory).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_shares_of_all_releases_open_whole() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 4);
    for release in RELEASES {
        opens_whole(&Directory::read(unpack(release, SUFFIX), &HOSTS)).await;
    }
}

async fn opens_whole(directory: &Directory) {
    let slot = fs::read_to_string(directory.path("signed-slot")).unwrap();
    let slot: Slot = slot.parse().unwrap();
    logs_have_histories(directory, slot);

    directory.replace_certificates(&["--threshold"]);
    let mut nodes = directory.start();
    resume_if_paused(directory, slot).await;
    for host in HOSTS {
        has_the_remaining_keys(directory, host).await;
    }
    holders_remember_the_deletion(directory).await;

    let member = dishonest_member(directory, &mut nodes).await;
    for key in directory.remaining_keys() {
        holders_refuse_rivals(directory, &member, *key, slot).await;
        holders_repeat(directory, &member, *key, slot).await;
    }
    member.stop().await;

    signs_above_the_floors(directory).await;
}

/// Takes the place of the last node, because an honest one refuses a rival before any holder sees it.
pub async fn dishonest_member(directory: &Directory, nodes: &mut Vec<Process>) -> DishonestMember {
    drop(nodes.pop());
    let config = directory.path("cluster/node4/consigner.yaml");
    DishonestMember::start(Path::new(binary()), &config)
        .await
        .unwrap()
}

/// Reads the stopped nodes, because the floor after their start would hide a lost history.
fn logs_have_histories(directory: &Directory, slot: Slot) {
    let target = directory.chain.network().epoch_at_slot(slot);
    for node in directory.nodes() {
        let data = directory.path(&format!("cluster/{node}/data"));
        let state = Source::from_survivor(&data).unwrap().state;

        for key in directory.expected.keys {
            let history = state.validator(&key).unwrap().history;
            let vote = history.attestation.unwrap();
            assert_eq!(
                (
                    history.block.unwrap().max_slot,
                    vote.max_source,
                    vote.max_target
                ),
                (slot, target - 1, target),
                "{node}, {key}"
            );
        }
    }
}

/// Ends a pause as the released commands do. Today's also gives the holders a floor, which would hide a
/// lost watermark.
pub async fn resume_the_log(directory: &Directory) {
    let admin = directory.client("admin", directory.hosts[0]);
    let request = serde_json::json!({"at": "now"});
    let resume = || admin.post::<serde_json::Value>(path::RESUME, &request);
    retry(START, CallError::is_transient, resume).await.unwrap();
}

/// A cluster pauses only if it was written over an hour ago. Asking for a rival moves no watermark.
async fn resume_if_paused(directory: &Directory, slot: Slot) {
    let cluster = directory.text("cluster");
    let [rival, _] = directory.duties(directory.remaining_keys()[0], slot, 2);

    // `cluster resume` needs every holder.
    let mut is_paused = false;
    for host in HOSTS {
        let signer = directory.client("clients/validator", host);
        until("a verdict or a pause", async || {
            match sign(&signer, &rival).await {
                Ok(Signed::Refused(_)) => true,
                Ok(Signed::Other(StatusCode::SERVICE_UNAVAILABLE, reason)) => {
                    is_paused = reason.contains("the cluster is paused");
                    is_paused
                }
                Ok(answer) => panic!("{host}: {answer}"),
                Err(_) => false,
            }
        })
        .await;
    }

    if is_paused {
        resume_the_log(directory).await;
    }
    succeeds(&["cluster", "status", "--dir", &cluster, "--wait=2min"]);
}

pub async fn holders_remember_the_deletion(directory: &Directory) {
    let admin = directory.client("admin", directory.hosts[0]);
    let holders = admin.holders().unwrap().unwrap();
    for report in holders
        .inspect(&[directory.deleted_key()], false)
        .await
        .reports(0)
    {
        let report = report.unwrap();
        assert!(report.record.deleted_at_ms().is_some(), "{report:?}");
        assert_eq!(report.record.share, None);
    }
}

fn attempt(directory: &Directory, duty: &Duty) -> Attempt {
    Attempt::new(&directory.chain, duty.public_key, &duty.body).unwrap()
}

/// The reasons show that the watermarks refuse, and not a floor.
pub async fn holders_refuse_rivals(
    directory: &Directory,
    member: &DishonestMember,
    key: PublicKey,
    slot: Slot,
) {
    let target_epoch = directory.chain.network().epoch_at_slot(slot);
    let violations = [
        Violation::DoubleBlock { slot },
        Violation::DoubleVote {
            source_epoch: target_epoch - 1,
            target_epoch,
            stored_source: target_epoch - 1,
        },
    ];

    let holders = member.cluster.other_members();
    for (duty, violation) in directory.duties(key, slot, 2).iter().zip(violations) {
        let mut rival = attempt(directory, duty);
        member.ask(&mut rival, &holders).await.unwrap();
        assert_eq!(
            rival.refusals.into_values().collect::<Vec<_>>(),
            [Declined::Slashable(violation); 3]
        );
    }
}

/// Only a holder that still knows the signed roots can repeat. The member's own share is needed too.
async fn holders_repeat(
    directory: &Directory,
    member: &DishonestMember,
    key: PublicKey,
    slot: Slot,
) {
    let holders = member.cluster.other_members();
    for duty in directory.duties(key, slot, 1) {
        let mut repeat = attempt(directory, &duty);
        member.sign(&mut repeat).await.unwrap();
        member.ask(&mut repeat, &holders[..2]).await.unwrap();
        let signature = repeat.signature().unwrap();
        assert!(directory.chain.verify(&duty, &signature).unwrap());
    }
}

async fn write() -> Directory {
    let directory = init();
    let cluster = directory.text("cluster");
    let run = |arguments: &[&str]| succeeds(&[arguments, &["--dir", &cluster]].concat());

    let mut nodes = directory.start();
    run(&["cluster", "init", "--wait=2min"]);
    run(&["cluster", "status", "--wait=2min"]);
    run(&[
        "keys",
        "import",
        "--web3signer-config",
        &directory.text("keys"),
    ]);

    let slot = until_floors_pass(&directory).await;
    for key in directory.expected.keys {
        sign_at_all_holders(&directory, key, slot).await;
    }
    fs::write(directory.path("signed-slot"), slot.to_string()).unwrap();

    let deleted = directory.deleted_key().to_string();
    let history = directory.text("deleted.json");
    run(&[
        "keys",
        "delete",
        &deleted,
        "--slashing-protection-out",
        &history,
    ]);

    for node in &nodes {
        node.signal(rustix::process::Signal::TERM);
    }
    for node in &mut nodes {
        assert_eq!(node.ended(), Some(0));
    }
    directory
}

/// Writes the directory of a new cluster, and the folder `keys` for its import.
fn init() -> Directory {
    let home = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        durable::replace(&home.path().join(name), text.as_bytes(), durable::SECRET).unwrap();
    };

    let secrets = [3000, 3001, 3002, 3003].map(interop_secret);
    fs::create_dir(home.path().join("keys")).unwrap();
    for (number, secret) in secrets.iter().enumerate() {
        let hex = secret.expose_hex();
        let text = format!("type: file-raw\nprivateKey: \"{}\"\n", hex.as_str());
        write(&format!("keys/{number}.yaml"), &text);
    }

    let genesis = now_secs() - 3600;
    let mut keys = secrets.each_ref().map(SecretKey::public_key);
    keys.sort();
    let expected = serde_json::json!({"genesis": genesis, "keys": keys});
    write("expected.json", &expected.to_string());
    write("chain.yaml", CHAIN);

    let directory = Directory::read(home, &HOSTS);
    succeeds(&[
        "init",
        "--threshold",
        &format!("--to={}", directory.text("cluster")),
        &format!("--host={}", HOSTS.join(",")),
        &format!("--network={}", directory.text("chain.yaml")),
        &format!("--genesis-time={genesis}"),
        &format!("--genesis-validators-root={GENESIS_ROOT}"),
    ]);
    directory
}

/// A signature shows only that three holders have recorded the message.
async fn sign_at_all_holders(directory: &Directory, key: PublicKey, slot: Slot) {
    let signer = directory.client("clients/validator", HOSTS[0]);
    let admin = directory.client("admin", HOSTS[0]);
    let holders = admin.holders().unwrap().unwrap();

    until("all holders to record both duties", async || {
        for duty in directory.duties(key, slot, 1) {
            directory.assert_signs(&signer, &duty).await;
        }

        let answers = holders.inspect(&[key], false).await;
        answers.reports(0).into_iter().all(|report| {
            report.is_some_and(|report| {
                report.watermarks.block.is_some() && report.watermarks.attestation.is_some()
            })
        })
    })
    .await;
}
