//! All disks are wiped, the cluster is formed again, and the keys come back from a source without
//! their history.

use crate::common;
use crate::common::{consigner, deployment, mainnet, output, patiently, start_dev};
use consigner_dev::signing::{Chain, Duty, Signed, Vote};
use consigner_keys::development::interop_secret;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use rustix::process::Signal;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The first slot of the running epoch, by the clock.
fn now(chain: &Chain) -> (u64, u64) {
    let seconds = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let epoch = (seconds - chain.network().genesis_time().unwrap()) / 384;
    (epoch, chain.first_slot(epoch))
}

/// Replaces the development keys of a configuration by a source that holds the same one.
fn with_source(dir: &Path) {
    let source = dir.join("source");
    std::fs::create_dir(&source).unwrap();
    let key = source.join("validator.yaml");
    let secret = interop_secret(0).expose_hex();
    std::fs::write(
        &key,
        format!(
            "type: file-raw\nkeyType: BLS\nprivateKey: \"{}\"\n",
            secret.as_str()
        ),
    )
    .unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();

    let config = dir.join("node1/config.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    let (before, after) = text.split_once("  import:\n").expect("development keys");
    let (_count, after) = after.split_once('\n').unwrap();
    std::fs::write(
        &config,
        format!(
            "{before}  source:\n    key-config-path: {}\n{after}",
            source.display()
        ),
    )
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_made_again_signs_no_rival_with_the_keys_of_a_source() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1);
    let mut dev = start_dev(
        dir.path(),
        &[
            "--nodes",
            "1",
            "--validators",
            "1",
            "--base-port",
            &port.to_string(),
        ],
    );
    dev.until_ready();
    let (chain, key, signer) = (
        mainnet(),
        interop_secret(0).public_key(),
        deployment(dir.path()).signer(1).unwrap(),
    );
    let (epoch, slot) = now(&chain);

    let vote = |target, head| {
        let vote = Vote {
            slot: chain.first_slot(target),
            source: target - 1,
            target,
            head,
        };
        Duty {
            public_key: key,
            body: chain.attestation(&vote),
        }
    };
    let block = |slot, head| Duty {
        public_key: key,
        body: chain.block(slot, head),
    };

    for duty in [vote(epoch, 1), block(slot, 1)] {
        let signed = patiently(&signer, &duty).await;
        assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");
    }

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(common::STOP).code(), Some(0));

    std::fs::remove_dir_all(dir.path().join("node1/data")).unwrap();
    with_source(dir.path());
    let log = dir.path().join("second.log");
    let mut run = consigner();
    run.args(["run", "--config"])
        .arg(dir.path().join("node1/config.yaml"))
        // The floor must do without a hold.
        .env("CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION", "false");
    let _node = Process(
        run.stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .unwrap(),
    );

    let member = format!("1,node1,127.0.0.1:{},https://127.0.0.1:{port}", port + 1);
    let init = [
        "cluster",
        "init",
        "--dir",
        dir.path().to_str().unwrap(),
        "--member",
        &member,
    ];
    eventually("a new cluster", || (output(&init).0 == 0).then_some(()));

    // A new client: the first one is pinned to the cluster that is gone.
    let signer = deployment(dir.path()).signer(1).unwrap();
    // The key is unknown until the source has been read.
    let unknown = |answer: &Signed| matches!(answer, Signed::Other(status, _) if *status == http::StatusCode::NOT_FOUND);
    let until = std::time::Instant::now() + common::START;
    let mut rival = patiently(&signer, &vote(epoch, 2)).await;
    while unknown(&rival) && std::time::Instant::now() < until {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        rival = patiently(&signer, &vote(epoch, 2)).await;
    }
    assert!(matches!(rival, Signed::Refused(_)), "{rival:?}");

    let rival = patiently(&signer, &block(slot, 2)).await;
    assert!(matches!(rival, Signed::Refused(_)), "{rival:?}");
    // No test can wait for mainnet's next epoch: `gaps.rs` of raft shows that a floor ends.
    assert!(
        format!("{rival:?}").contains("when the key was imported"),
        "{rival:?}"
    );

    let next_year = patiently(&signer, &vote(epoch + 82_125, 1)).await;
    assert!(
        format!("{next_year:?}").contains("ahead of the clock"),
        "{next_year:?}"
    );

    let mentions_floor =
        |log: &String| log.contains("importing new keys") && log.contains("signs from epoch");
    eventually("the floor in the log", || {
        std::fs::read_to_string(&log).ok().filter(mentions_floor)
    });
}
