//! Backups of a running cluster, and restoring a lost one.

use crate::support::{
    DEADLINE, GENESIS, KEY, Lab, attestation, block, disk_at, sealed, sign, try_sign,
};
use consigner_net::tls::{ALPN_PEER, client_config};
use consigner_net::{
    ClientTls, HttpListener, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls,
};
use consigner_raft::restore::{NewNode, Source, combine, write};
use consigner_raft::{
    AuthorizeError, Cluster, ClusterOptions, Committer, Leadership, Listeners, PeerService, Timing,
    ask_old_members, read_backup,
};
use consigner_rules::command::{ClusterIdentity, DataKey, Floor};
use consigner_rules::primitives::ClusterId;
use consigner_rules::state::RestoreInput;
use consigner_rules::{Command, CommandBatch, Outcome, State};
use consigner_status::Member;
use consigner_storage::backup::Restored;
use consigner_testkit::wait::until;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const NEW: ClusterId = ClusterId([8; 16]);

fn input() -> RestoreInput {
    let identity = ClusterIdentity {
        cluster_id: NEW,
        network: "test".to_owned(),
        genesis_validators_root: GENESIS,
    };
    let data_key = DataKey {
        id: [3; 16],
        sealer: "test".to_owned(),
        wrapped: vec![4, 5, 6],
    };
    RestoreInput {
        identity,
        data_keys: vec![data_key],
        keys: vec![sealed(KEY, 3)],
        rules_max: u32::MAX,
    }
}

/// The first node of the new cluster, on a directory that a restore wrote.
async fn open(lab: &Lab, node: &NewNode) -> Committer {
    open_with_service(lab, node).await.0
}

/// Whose certificate it shows.
fn tls(lab: &Lab) -> ClientTls {
    let file = |name: &str| lab.dir.path().join(name);
    ClientTls {
        cert: file("node1.pem"),
        key: file("node1-key.pem"),
        ca: file("ca.pem"),
    }
}

async fn open_with_service(lab: &Lab, node: &NewNode) -> (Committer, PeerService) {
    let options = ClusterOptions {
        node_id: node.node_id,
        cluster_id: node.cluster_id,
        network: None,
        member: node.member.clone(),
        data_dir: node.data_dir.clone(),
        peer_tls: client_config(&tls(lab), ALPN_PEER).unwrap(),
        peer_tls_settings: None,
        timing: Timing::default(),
        snapshot_every: 1_000,
        disk: disk_at(Arc::new(AtomicU64::new(10))),
        outbox: Default::default(),
        on_keys: Arc::new(|_| {}),
        on_keyholder_call: None,
        on_settle: Arc::new(|| Box::pin(async {})),
        on_policy: Arc::new(|_| {}),
        describe: Arc::new(consigner_status::Description::default),
        join_token: Arc::new(|| None),
        rules_max: consigner_rules::RULES_VERSION,
        accept_digest: None,
        version: env!("CARGO_PKG_VERSION"),
        time: Default::default(),
        on_fatal: Arc::new(|_| {}),
    };
    Cluster::open(options).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_cluster_comes_back_and_signs_only_above_its_floor() {
    let mut lab = Lab::up(3, 20).await;
    let leader = lab.leader().await;
    for target in 1..=30 {
        sign(lab.cluster(leader), &attestation(target - 1, target, 1))
            .await
            .unwrap();
    }

    // From any node, and with everything that was acknowledged before it was asked for.
    let mut backups = Vec::new();
    for id in 1..=3 {
        let slot = 100 + id;
        sign(lab.cluster(leader), &block(slot, 1)).await.unwrap();
        let (summary, content) = lab.cluster(id).backup(7, DEADLINE).await.unwrap();
        assert_eq!(
            (summary.maxima.slot, summary.maxima.target),
            (Some(slot), Some(30)),
            "node {id}"
        );
        assert_eq!(
            (summary.node, summary.keys, summary.members.len()),
            (id, 1, 3)
        );
        backups.push(content);
    }

    for target in 31..=35 {
        sign(lab.cluster(leader), &attestation(target - 1, target, 1))
            .await
            .unwrap();
    }

    let follower = lab.follower().await;
    let one = lab.cluster(follower).clone();
    one.barrier(DEADLINE).await.unwrap();
    for id in 1..=3 {
        lab.stop(id).await;
    }
    let mut expected = one.read(State::clone);
    drop(one);

    // The oldest backup and one disk of three: snapshot and log lead to the very state that the
    // node had.
    let survivor = Source::from_survivor(&lab.data_dir(follower)).unwrap();
    // The leader notes positions by a timer, so the log may end with a note that the node had not
    // applied yet.
    let commands = vec![Command::NotePositions(survivor.state.positions().clone())];
    expected.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    });
    assert_eq!(survivor.state.digest(), expected.digest());

    let (backup, _) = Source::from_backup("backup", &backups[0]).unwrap();
    let combined = combine(vec![backup, survivor], Vec::new()).unwrap();
    assert_eq!(
        (combined.maxima.slot, combined.maxima.target),
        (Some(103), Some(35))
    );
    assert!(combined.reports[0].base && combined.reports[0].kind == "survivor");
    assert_eq!(combined.reports[1].raised, 0, "the survivor knows more");

    let member = Member {
        name: "node1".to_owned(),
        peer_addr: "127.0.0.1:1".to_owned(),
        ..Member::default()
    };
    let data_dir = lab.dir.path().join("restored");
    let node = NewNode {
        node_id: 1,
        cluster_id: NEW,
        member,
        data_dir,
    };
    write(
        &node,
        &combined.state.into_restored(input()),
        &combined.restored,
    )
    .unwrap();

    let cluster = open(&lab, &node).await;
    until("leadership of the new cluster", async || {
        cluster.leadership() == Leadership::This
    })
    .await;

    // A new cluster id: there are no earlier entries, so none is missing, and there is no older
    // cursor.
    assert_eq!(
        (
            cluster.cluster_id(),
            cluster.archive_cursor(),
            cluster.recorded_since().unwrap()
        ),
        (NEW, None, 0)
    );
    signs_only_above_a_floor(&cluster).await;

    // And so it is after a restart.
    cluster.shutdown(Duration::from_secs(5)).await;
    drop(cluster);
    let cluster = open(&lab, &node).await;
    until("leadership again", async || {
        cluster.leadership() == Leadership::This
    })
    .await;
    assert!(matches!(
        sign(&cluster, &attestation(50, 51, 2)).await,
        Err(AuthorizeError::Refused { .. })
    ));
    sign(&cluster, &attestation(51, 52, 1)).await.unwrap();
    cluster.shutdown(Duration::from_secs(5)).await;
}

async fn signs_only_above_a_floor(cluster: &Committer) {
    let refused = try_sign(cluster, &attestation(60, 61, 1))
        .await
        .unwrap_err();
    let AuthorizeError::Unavailable { reason } = &refused else {
        panic!("{refused:?}")
    };
    assert!(reason.contains("consigner cluster resume"), "{reason}");

    let resume = async |slot, epoch| {
        let floor = Floor {
            slot,
            source: epoch,
            target: epoch,
        };
        cluster
            .propose(vec![Command::Resume(floor)], DEADLINE)
            .await
            .unwrap()
            .remove(0)
    };
    assert_eq!(resume(1_599, 50).await, Outcome::Resumed { raised: 1 });

    // What the old cluster signed last, and what it may have signed since, whatever the root.
    for old in [
        attestation(34, 35, 1),
        attestation(49, 50, 1),
        attestation(10, 51, 1),
        block(103, 1),
        block(1_599, 1),
    ] {
        assert!(matches!(
            sign(cluster, &old).await,
            Err(AuthorizeError::Refused { .. })
        ));
    }

    sign(cluster, &attestation(50, 51, 1)).await.unwrap();
    sign(cluster, &block(1_600, 1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_made_while_the_cluster_signs() {
    let lab = Lab::up(3, 50).await;
    let leader = lab.leader().await;
    let (node, signer) = (lab.follower().await, lab.cluster(leader).clone());
    let signing = tokio::spawn(async move {
        let mut target = 0;
        while target < 60 {
            target += 1;
            sign(&signer, &attestation(target - 1, target, 1))
                .await
                .unwrap();
        }
        target
    });

    let mut last = None;
    while !signing.is_finished() {
        let (summary, content) = lab.cluster(node).backup(7, DEADLINE).await.unwrap();
        let (read_summary, state) = read_backup(&content).unwrap();
        assert_eq!(
            (read_summary.digest, read_summary.maxima),
            (state.recomputed_digest(), summary.maxima)
        );
        assert!(
            summary.maxima.target >= last,
            "a later backup knows no less"
        );
        last = summary.maxima.target;
    }

    let signed = signing.await.unwrap();
    let (summary, _) = lab.cluster(node).backup(7, DEADLINE).await.unwrap();
    assert_eq!(summary.maxima.target, Some(signed));
}

fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

/// The new cluster's node takes calls at an address.
async fn serve(lab: &Lab, service: PeerService, addr: &str) {
    let ClientTls { cert, key, ca } = tls(lab);
    let config = ListenerOptions {
        name: "peer".to_owned(),
        addr: addr.parse().unwrap(),
        tls: Some(
            ReloadableTls::load(
                ServerTls {
                    cert,
                    key,
                    client_ca: ca,
                },
                ALPN_PEER,
            )
            .unwrap(),
        ),
        limits: ListenerLimits::peer(),
    };

    let listener = HttpListener::bind(config).await.unwrap();
    tokio::spawn(listener.serve(service, Default::default()));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_resumed_while_a_node_of_the_old_cluster_runs() {
    let mut lab = Lab::up(3, 1_000).await;
    let (summary, content) = lab.cluster(1).backup(7, DEADLINE).await.unwrap();
    lab.stop(2).await;
    lab.stop(3).await;

    let survivor = Source::from_survivor(&lab.data_dir(2)).unwrap();
    let (backup, _) = Source::from_backup("backup", &content).unwrap();
    assert_eq!(
        backup.restored.old_members, survivor.restored.old_members,
        "either names all"
    );

    let combined = combine(vec![backup, survivor], Vec::new()).unwrap();
    let restored = combined.restored;
    assert_eq!(
        (
            restored.old_members.len(),
            restored.newest_of.ends_with("node2")
        ),
        (3, true)
    );

    // It takes the address of a node that is gone.
    let addresses: Vec<String> = summary
        .members
        .values()
        .map(|member| member.peer_addr.clone())
        .collect();
    let member = Member {
        name: "node1".to_owned(),
        peer_addr: addresses[1].clone(),
        ..Member::default()
    };
    let node = NewNode {
        node_id: 1,
        cluster_id: NEW,
        member,
        data_dir: lab.dir.path().join("restored"),
    };

    write(&node, &combined.state.into_restored(input()), &restored).unwrap();
    let (cluster, service) = open_with_service(&lab, &node).await;
    serve(&lab, service, &addresses[1]).await;
    until("leadership of the new cluster", async || {
        cluster.leadership() == Leadership::This
    })
    .await;

    let refused = cluster
        .may_resume(now_ms(), Listeners::Refuse)
        .await
        .unwrap_err();
    let message = refused.to_string();
    assert!(
        message.starts_with("the old cluster still runs") && message.contains("stop it"),
        "{message}"
    );
    assert!(
        message.contains("node 1") && message.contains(&addresses[0]),
        "{message}"
    );
    assert!(
        !message.contains(&addresses[1]) && !message.contains(&addresses[2]),
        "{message}"
    );

    // As `cluster restore --resume-at-epoch` asks, without a node.
    let config = client_config(&tls(&lab), ALPN_PEER).unwrap();
    let result = ask_old_members(&restored.old_members, NEW, &config, Listeners::Refuse).await;
    assert!(
        result
            .unwrap_err()
            .to_string()
            .starts_with("the old cluster still runs")
    );

    let behind = cluster
        .may_resume(now_ms() - 3_600_000, Listeners::Refuse)
        .await
        .unwrap_err();
    assert!(
        behind
            .to_string()
            .starts_with("the clock of this machine is behind"),
        "{behind}"
    );

    // A second restore of the same backup must not sign beside the first.
    lab.stop(1).await;
    let second = ask_old_members(
        &restored.old_members,
        ClusterId([0x77; 16]),
        &config,
        Listeners::Refuse,
    )
    .await
    .unwrap_err()
    .to_string();
    assert!(
        second.starts_with("a node of another cluster is running")
            && second.contains(&addresses[1]),
        "{second}"
    );

    // A listener that accepts the connection without identifying itself may be an old member.
    let stranger = tokio::net::TcpListener::bind(&addresses[0]).await.unwrap();
    let hangs_up = tokio::spawn(async move { while stranger.accept().await.is_ok() {} });
    let refused = cluster
        .may_resume(now_ms(), Listeners::Refuse)
        .await
        .unwrap_err();
    assert!(
        refused
            .to_string()
            .starts_with("something answers at an address of the old cluster"),
        "{refused}"
    );
    assert!(refused.to_string().contains(&addresses[0]), "{refused}");
    cluster
        .may_resume(now_ms(), Listeners::Ignore)
        .await
        .unwrap();

    hangs_up.abort();
    assert!(hangs_up.await.unwrap_err().is_cancelled());
    cluster
        .may_resume(now_ms(), Listeners::Refuse)
        .await
        .unwrap();
    cluster.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_knows_what_one_disk_notes_of_the_restore() {
    let lab = Lab::up(2, 1_000).await;
    lab.cluster(2)
        .may_resume(0, Listeners::Refuse)
        .await
        .unwrap();

    let restored = Restored {
        newest_ms: now_ms(),
        newest_of: "/mnt/node3".to_owned(),
        ..Restored::default()
    };
    restored.write(&lab.data_dir(1)).unwrap();

    for id in [1, 2] {
        let refused = lab
            .cluster(id)
            .may_resume(0, Listeners::Refuse)
            .await
            .unwrap_err()
            .to_string();
        assert!(refused.contains("/mnt/node3"), "{refused}");
        lab.cluster(id)
            .may_resume(now_ms(), Listeners::Refuse)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_that_note_does_not_resume_while_another_is_silent() {
    let mut lab = Lab::up(2, 1_000).await;
    lab.stop(1).await;
    let refused = lab
        .cluster(2)
        .may_resume(now_ms(), Listeners::Refuse)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("and node 1 does not answer"),
        "{refused}"
    );
}
