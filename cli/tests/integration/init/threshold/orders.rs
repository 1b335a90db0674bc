//! What administrators can and cannot make four holders do: steps of the test in `signing`.

use super::cluster::{Cluster, IMPORT};
use crate::common::{START, patiently};
use crate::init::site::{assert_says, history_until};
use consigner_base::time::now_ms;
use consigner_client::ClusterClient;
use consigner_client::records::KeySelection;
use consigner_dev::signing::{Duty, Vote};
use consigner_directory::certs::{Authority, Key, Subject, Validity};
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order};
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::OrderId;
use consigner_rules::slashing::{Floor, ImportedBlock};
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::holder::{Record, Waivers};
use consigner_rules::threshold::resume::Bounds;
use consigner_rules::{Epoch, HistoryImport, PublicKey};
use consigner_testkit::wait::until;
use consigner_wire::{HolderList, Marks, THRESHOLD_MARK, path};
use http::Method;
use serde_json::{Value, json};

const LIST: &str = "cluster/admin/holders.json";
const FAR_SLOT: u64 = 1 << 40;

/// What each holder keeps for this key.
async fn records(cluster: &Cluster, key: PublicKey) -> Vec<Record> {
    let admin = cluster.admin();
    let answers = admin
        .holders()
        .unwrap()
        .unwrap()
        .inspect(&[key], false)
        .await;
    answers.all().unwrap();
    answers
        .reports(0)
        .into_iter()
        .map(|report| report.unwrap().record)
        .collect()
}

async fn status_of(client: &ClusterClient, order: &Order) -> u16 {
    let answer = client.post_json(path::HOLDER, json!(order).to_string(), START);
    answer.await.unwrap().response.status.as_u16()
}

pub fn a_wrong_list_of_holders_sends_nothing(cluster: &Cluster) {
    let site = &cluster.site;
    let list = site.read(LIST);
    let delete = format!(
        "keys delete --dir cluster --without-slashing-protection {}",
        cluster.keys()[0]
    );

    std::fs::remove_file(site.path(LIST)).unwrap();
    for command in [IMPORT, &delete] {
        assert_says(&site.ends(1, command), &[LIST, "must lie beside it"]);
    }

    let swapped = list
        .replace("node1", "other")
        .replace("node2", "node1")
        .replace("other", "node2");
    let one_host_twice = list.replace(&site.host(2), &site.host(1));
    for wrong in [swapped, one_host_twice] {
        site.write(LIST, &wrong);
        assert_says(
            &site.ends(1, IMPORT),
            &["nothing was sent", "holder node2-api"],
        );
    }
    site.write(LIST, &list);
}

pub async fn a_repeat_deals_only_what_is_needed(cluster: &Cluster) {
    let site = &cluster.site;
    let key = cluster.keys()[0];
    let file = site.path("cluster/node1/data/keyholder-watermarks");
    let size = file.metadata().unwrap().len();
    let first = records(cluster, key).await;

    assert_says(&site.ends(0, IMPORT), &["0 imported, 3 duplicate"]);
    harmful_imports_are_refused(cluster);
    assert_eq!(records(cluster, key).await, first);

    let dealt = site.ends(0, &format!("{IMPORT} --fresh-shares"));
    assert_says(&dealt, &["3 imported"]);
    assert!(!dealt.contains("until the next epoch"), "{dealt}");
    assert!(!dealt.contains("without a history"), "{dealt}");
    for (old, new) in first.iter().zip(records(cluster, key).await) {
        assert_ne!(old.share.unwrap().dealing, new.share.unwrap().dealing);
    }

    // All that an import does before it dies.
    let stop = Order::Stop {
        stop: Stop {
            id: OrderId([7; 16]),
            at_ms: now_ms(),
            next: first[0].sets.first().cloned(),
        },
        keys: vec![(key, Waivers::default())],
    };
    for place in 1..=4 {
        assert_eq!(
            status_of(&site.client("admin", &site.host(place)), &stop).await,
            200
        );
    }
    cluster
        .until_unavailable(key, &["consigner keys repair"])
        .await;
    cluster.until_status_says("import is unfinished").await;
    cluster.until_status_says("1 of 3 keys cannot sign").await;
    assert_says(
        &site.ends(3, "cluster status --dir cluster"),
        &["2 of 3 keys", "Lodestar"],
    );

    assert_says(&site.ends(0, IMPORT), &["1 imported, 2 duplicate"]);
    cluster.assert_all_sign(1, &cluster.chain.randao(1)).await;
    assert_eq!(file.metadata().unwrap().len(), size);
}

fn harmful_imports_are_refused(cluster: &Cluster) {
    let site = &cluster.site;
    let list = site.read(LIST);
    let mut shorter: HolderList = serde_json::from_str(&list).unwrap();
    shorter.holders.pop();
    site.write(LIST, &json!(shorter).to_string());
    site.write("password", "a password for new keystores");
    let generate = "keys generate --dir cluster --import --count 1 --network network.yaml --out new \
                    --password-file password --mnemonic-out mnemonic";
    for command in [IMPORT, generate, "keys rewrap --dir cluster"] {
        assert_says(&site.ends(1, command), &["Correct the list of holders"]);
    }
    site.write(LIST, &list);

    let network = cluster.chain.network();
    let in_two_hours = network.epoch_at_time(now_ms() + 7_200_000).unwrap();
    let mut history: Value = history_until(&cluster.keys(), in_two_hours)
        .parse()
        .unwrap();
    history["metadata"]["genesis_validators_root"] = json!(network.genesis_validators_root());
    site.write("ahead.json", &history.to_string());
    let import = format!("{IMPORT} --fresh-shares --slashing-protection ahead.json");
    assert_says(&site.ends(3, &import), &["0 imported", "future"]);
}

pub async fn a_raise_of_all_keys_doubts_a_history_that_one_holder_has(cluster: &Cluster) {
    let site = &cluster.site;
    let stranger = interop_secret(76).public_key();
    let history = HistoryImport {
        public_key: stranger,
        block: Some(ImportedBlock {
            slot: 1,
            signing_root: None,
        }),
        attestation: None,
    };
    let marks = Marks {
        slot: Some("1".to_owned()),
        source_epoch: None,
        target_epoch: None,
    };
    let selection = KeySelection::These(vec![stranger]);
    consigner_client::records::raise(&cluster.admin(), &marks, &selection, false, false)
        .await
        .unwrap();
    let order = Order::Raise {
        histories: vec![history],
    };
    let one_holder = site.client("admin", &site.host(2));
    assert_eq!(status_of(&one_holder, &order).await, 200);

    let raise = "history watermark raise --dir cluster --slot 2 --yes";
    assert_says(
        &site.ends(3, &format!("{raise} --all")),
        &["only holder", &stranger.to_string(), "with --pubkey"],
    );
    site.ends(0, &format!("{raise} --pubkey {stranger}"));
    site.ends(0, &format!("{raise} --all"));
}

/// Any member can write such a record into the log, and the nodes then have no objection to it.
pub async fn the_log_does_not_excuse_a_raise_into_the_far_future(cluster: &Cluster) {
    let (site, admin) = (&cluster.site, cluster.admin());
    let stranger = interop_secret(77).public_key();
    let marks = Marks {
        slot: Some(FAR_SLOT.to_string()),
        source_epoch: None,
        target_epoch: None,
    };
    let selection = KeySelection::These(vec![stranger]);
    consigner_client::records::raise(&admin, &marks, &selection, false, true)
        .await
        .unwrap();

    let holders = admin.holders().unwrap().unwrap();
    let slots = async || {
        let reports = holders.inspect(&[stranger], false).await.reports(0);
        reports
            .into_iter()
            .map(|report| Some(report?.watermarks.block?.max_slot))
            .collect::<Vec<_>>()
    };
    let raise =
        format!("history watermark raise --dir cluster --pubkey {stranger} --slot {FAR_SLOT}");
    assert_says(&site.ends(2, &raise), &["--yes"]);
    assert_says(
        &site.ends(3, &format!("{raise} --yes")),
        &["with --allow-future"],
    );
    assert_eq!(slots().await, [None; 4]);

    site.ends(0, &format!("{raise} --yes --allow-future"));
    assert_eq!(slots().await, [Some(FAR_SLOT); 4]);
}

pub async fn only_named_administrators_give_orders(cluster: &Cluster) {
    let site = &cluster.site;
    let inspect = |count: usize| Order::Inspect {
        keys: (0..=u8::MAX)
            .take(count)
            .map(|byte| PublicKey([byte; 48]))
            .collect(),
        rewrap: false,
    };
    site.ends(0, "policy apply --dir cluster --grant other=operator");
    std::fs::create_dir(site.path("cluster/caller")).unwrap();
    site.write("cluster/caller/ca.pem", &site.read("cluster/ca/nodes.pem"));

    for (ca, name, mark, status) in [
        ("admins", "admin", Some(THRESHOLD_MARK), 200),
        ("admins", "admin", None, 403),
        ("admins", "other", Some(THRESHOLD_MARK), 403),
        ("clients", "admin", Some(THRESHOLD_MARK), 403),
    ] {
        let [ca_cert, ca_key] =
            ["pem", "key"].map(|extension| site.path(&format!("cluster/ca/{ca}.{extension}")));
        let subject = Subject {
            uris: mark.map(str::to_owned).into_iter().collect::<Vec<_>>(),
            ..Subject::client(name)
        };
        let key = Key::generate().unwrap();
        let cert =
            Authority::open(&ca_cert, &ca_key)
                .unwrap()
                .issue(&subject, &key, Validity::days(1));
        site.write("cluster/caller/cert.pem", &cert.unwrap());
        site.write("cluster/caller/key.pem", &key.pem());

        let caller = site.client("caller", &site.host(1));
        assert_eq!(
            status_of(&caller, &inspect(1)).await,
            status,
            "{ca} {subject:?}"
        );
        if mark.is_none() {
            site.write(
                "cluster/caller/profile.yaml",
                &site.read("cluster/admin/profile.yaml"),
            );
            let import = IMPORT.replace("--dir cluster", "--profile cluster/caller/profile.yaml");
            assert_says(&site.ends(1, &import), &["nothing was sent", "threshold"]);
        }
    }

    let admin = cluster.admin();
    assert_eq!(status_of(&admin, &inspect(ORDER_KEYS_MAX)).await, 200);
    assert_eq!(status_of(&admin, &inspect(ORDER_KEYS_MAX + 1)).await, 400);
    let padded = json!(inspect(1)).to_string() + &" ".repeat(512 << 10);
    // The node may close the connection while the body is still on its way.
    until("413", async || {
        let answer = admin.post_json(path::HOLDER, padded.clone(), START).await;
        answer.is_ok_and(|answer| answer.response.status == 413)
    })
    .await;
}

pub async fn the_key_manager_api_gives_advice(cluster: &Cluster) {
    const ROUTE: &str = "/eth/v1/keystores";
    let password = "correct horse battery";
    let keystore = Keystore::encrypt(
        &cluster.secrets[0],
        &Password::new(password),
        "m/12381/3600/0/0/0",
        Kdf::Pbkdf2 { c: 2 },
    );
    let import = json!({"keystores": [keystore.unwrap().to_json()], "passwords": [password]});
    let delete = json!({"pubkeys": [cluster.keys()[0]]});

    let admin = cluster.admin();
    let call = async |method, body: Value| {
        let body = body.to_string().into();
        admin.call(method, ROUTE, &[], body, START).await.unwrap()
    };

    let refused = call(Method::POST, import).await;
    let answer: Value = serde_json::from_slice(&refused.response.body).unwrap();
    assert_eq!(refused.response.status, 409, "{answer}");
    assert_says(&answer.to_string(), &["consigner keys import"]);

    let answer: Value = call(Method::DELETE, delete).await.json().unwrap();
    assert_eq!(answer["data"][0]["status"], "error", "{answer}");
    assert_says(&answer.to_string(), &["consigner keys delete"]);
}

/// The chain has justified nothing since this epoch, which is before the import.
pub async fn resume_reaches_the_holders(cluster: &Cluster, justified: Epoch) {
    let public_key = cluster.keys()[0];
    let sources = async || {
        let records = records(cluster, public_key).await;
        records
            .iter()
            .map(|record| record.floor.unwrap().marks.source)
            .collect::<Vec<_>>()
    };
    assert!(sources().await.iter().all(|source| *source > justified));

    let resume = format!("cluster resume --dir cluster --justified-epoch {justified}");
    assert_says(
        &cluster.site.ends(0, &resume),
        &["all holders have corrected"],
    );
    assert_eq!(sources().await, [justified; 4]);

    let stalled_vote = |target| {
        let vote = Vote {
            slot: cluster.chain.first_slot(target),
            source: justified,
            target,
            head: 1,
        };
        Duty {
            public_key,
            body: cluster.chain.attestation(&vote),
        }
    };
    cluster.until_signs(stalled_vote).await;

    // As if two hosts had been replaced since a resume at a later epoch.
    let later = cluster.epoch() + 100_000;
    let order = Order::BoundFloor(Bounds {
        at_least: Some(Floor {
            slot: cluster.chain.first_slot(later),
            source: justified,
            target: later,
        }),
        at_most: None,
    });
    for node in [1, 2] {
        let host = cluster
            .admin()
            .only(&format!("https://{}", cluster.site.host(node)));
        assert_eq!(status_of(&host, &order).await, 200);
    }
    let targets = async || {
        let records = records(cluster, public_key).await;
        records
            .iter()
            .map(|record| record.floor.unwrap().marks.target)
            .collect::<Vec<_>>()
    };
    cluster.site.ends(
        0,
        &format!("{IMPORT} --fresh-shares --justified-epoch {justified}"),
    );
    assert_eq!(targets().await, [later; 4]);
    assert_says(
        &cluster.site.ends(3, &resume),
        &["the holders sign only from epoch"],
    );
    cluster
        .until_status_says(&format!("sign only from epoch {}", later + 1))
        .await;
    assert_eq!(targets().await, [later; 4]);

    let too_late = format!("cluster resume --dir cluster --at-epoch {}", later + 1);
    cluster.site.ends(1, &too_late);
    assert_eq!(targets().await, [later; 4]);

    // The votes above are no reason to keep the source, since a host could have hidden a pause since.
    let shorten = "cluster resume --dir cluster --at-epoch now";
    assert_says(
        &cluster.site.ends(3, shorten),
        &["If the chain is still stalled"],
    );
    assert!(targets().await.iter().all(|target| *target < later));
    assert!(sources().await.iter().all(|source| *source > justified));

    assert_says(
        &cluster.site.ends(0, &resume),
        &["all holders have corrected"],
    );
    assert_eq!(sources().await, [justified; 4]);
}

pub async fn a_deletion_needs_three_holders(cluster: &mut Cluster) {
    let [key, other, _] = cluster.keys();
    cluster.kill("node4");
    cluster
        .until_status_says("HOST --replaces 4` and `consigner apply`")
        .await;
    let target = cluster.until_votes(key).await;

    let site = &cluster.site;
    let fresh = site.ends(1, &format!("{IMPORT} --fresh-shares"));
    assert_says(&fresh, &["nothing was sent", "node4"]);

    let delete = format!("keys delete --dir cluster --pubkey {key} --pubkey {other}");
    let deleted = site.ends(
        0,
        &format!("{delete} --slashing-protection-out history.json"),
    );
    assert_says(&deleted, &["deleted", "erase the last shares", "node4"]);
    let histories = Interchange::parse(site.read("history.json"))
        .unwrap()
        .reduce();
    let history = histories
        .iter()
        .find(|history| history.public_key == key)
        .unwrap();
    assert_eq!(history.attestation.unwrap().max_target_epoch, target);
    let answer = patiently(&cluster.validator(1), &cluster.vote(key, target + 1, 1)).await;
    assert_says(&answer.to_string(), &["404"]);

    cluster.site.start("node4");
    cluster.until_ready();
    let site = &cluster.site;
    assert!(records(cluster, key).await[3].share.is_some());
    site.ends(
        0,
        &format!("keys delete --dir cluster {other} --without-slashing-protection"),
    );
    assert!(records(cluster, other).await[3].share.is_none());
    // An import passes on the deletion that was not repeated.
    assert_says(&site.ends(3, IMPORT), &["was deleted", "2 error"]);
    assert!(
        records(cluster, key)
            .await
            .iter()
            .all(|record| record.share.is_none())
    );

    let accepted = site.ends(3, &format!("{IMPORT} --accept {other}"));
    assert_says(&accepted, &["1 imported, 1 duplicate, 1 error"]);
    site.ends(
        0,
        &format!("{IMPORT} --slashing-protection history.json --yes"),
    );
    cluster.assert_all_sign(4, &cluster.chain.randao(1)).await;
}
