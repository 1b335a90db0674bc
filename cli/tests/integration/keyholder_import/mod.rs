//! What operators send to keyholders, and whom they verify first: imports, `keyholder unlock`, and
//! `doctor`.

mod balancers;
mod site;

use crate::common::{START, consigner, mainnet, output, patiently};
use balancers::ByRequest;
use consigner_client::{CallError, keyholder, keys};
use consigner_dev::signing::{Duty, Signed};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::{Parcel, ParcelKey, Recipient};
use consigner_rules::interchange::Interchange;
use consigner_testkit::wait::until;
use consigner_wire::{Data, KeyStatus, ParcelText, path};
use serde_json::{Value, json};
use site::{APART, IMAGE, SIGNER, Site, WITHIN};
use std::ops::Range;

fn secrets(indexes: Range<u64>) -> Vec<SecretKey> {
    indexes.map(interop_secret).collect()
}

/// One field of each item of an answer's list.
fn column(report: &Value, field: &str) -> Value {
    report["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| line[field].clone())
        .collect()
}

/// The statuses of `keys.keyholder`, and its reasons.
fn doctor(site: &Site, urls: &[String], flags: &[&str]) -> (Vec<String>, String) {
    let (_, report, printed) = site.run(urls, &[&["doctor", "--json"], flags].concat());
    let findings = report["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{printed}"));
    let ours = findings
        .iter()
        .filter(|finding| finding["id"] == "keys.keyholder");
    let text = |finding: &Value, field| finding[field].as_str().unwrap().to_owned();
    ours.map(|finding| (text(finding, "status"), text(finding, "reason")))
        .unzip()
}

async fn assert_signs(site: &Site, node: u16, secret: &SecretKey) {
    let chain = mainnet();
    // Unlike an attestation, it does not wait for the floor of a new key.
    let duty = Duty {
        public_key: secret.public_key(),
        body: chain.randao(chain.first_slot(chain.newest_fork_epoch())),
    };

    let signed = patiently(&site.client(node), &duty).await;
    assert!(
        matches!(&signed, Signed::Signature(signature) if chain.verify(&duty, signature).unwrap()),
        "{signed:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn enclaves_are_unlocked_and_take_secrets_that_no_node_sees() {
    let mut site = Site::start(&[WITHIN, APART, APART]);
    site.initialise().await;
    site.start_keyholder(2, Some(IMAGE)).await;
    site.start_keyholder(3, Some(IMAGE)).await;

    let [pcr0, root] = [hex::encode(IMAGE), site.path("root.pem")];
    let named = ["--pcr0", &pcr0, "--root-ca", &root];
    let balancer = [balancers::by_connection([1, 2, 3].map(|id| site.address(id, 0)).into()).await];

    let unlock = |site: &Site, file: &str| {
        site.run(
            &balancer,
            &[
                &[
                    "keyholder",
                    "unlock",
                    "--json",
                    "--key-file",
                    &site.path(file),
                ],
                &named[..],
            ]
            .concat(),
        )
    };

    let import = |site: &Site, urls: &[String], indexes: Range<u64>| {
        let files = site.key_files(&format!("keys{}", indexes.start), &secrets(indexes.clone()));
        let (code, report, printed) = site.run(
            urls,
            &[
                &["keys", "import", "--json", "--web3signer-config", &files],
                &named[..],
            ]
            .concat(),
        );
        assert_eq!(
            (code, &report["encryption"]),
            (0, &json!("attested")),
            "{printed}"
        );
        assert_eq!(report["imported"], indexes.count(), "{printed}");
    };

    let (code, report, printed) = unlock(&site, "other.key");
    assert_eq!(
        (code, column(&report, "own_master_key")),
        (1, json!([null, false, false])),
        "{printed}"
    );

    let (code, report, printed) = unlock(&site, "sealing.key");
    assert_eq!(
        (code, column(&report, "status")),
        (0, json!(["skipped", "unlocked", "unlocked"])),
        "{printed}"
    );
    assert_eq!(column(&report, "own_master_key"), json!([null, true, true]));
    site.audit_with(2, "keyholder_unlock");

    // No two requests in a row reach the same node.
    let proxy = ByRequest::to([1, 2, 3].map(|id| site.client(id)).into(), false).await;
    import(&site, std::slice::from_ref(&proxy.url), 0..3);
    let posted = proxy.posted.lock().unwrap().concat();
    for secret in secrets(0..3) {
        assert!(
            posted.contains(&secret.public_key().to_string()),
            "{posted}"
        );
        assert!(
            !posted.contains(secret.expose_hex().trim_start_matches("0x")),
            "{posted}"
        );
    }

    import(&site, &balancer, 3..5);
    for node in 1..=3 {
        assert_signs(&site, node, &interop_secret(node.into())).await;
    }

    let all = [1, 2, 3].map(|id| site.url(id));
    let (statuses, reasons) = doctor(&site, &all, &named);
    assert_eq!(statuses, ["FAIL", "PASS", "PASS"], "{reasons}");
    assert!(
        reasons.contains(&format!("PCR0 {pcr0}")) && reasons.contains("holds 5 keys"),
        "{reasons}"
    );
    assert_eq!(
        doctor(&site, &all, &["--root-ca", &root]).0,
        ["FAIL", "WARN", "WARN"]
    );

    site.stop_keyholder(2).await;
    assert_eq!(doctor(&site, &all, &[]).0, ["SKIP", "FAIL", "WARN"]);

    let (_, _, printed) = site.run(&all, &["cluster", "status"]);
    assert!(printed.contains("no keyholder: "), "{printed}");

    let page = site
        .client(1)
        .call(
            http::Method::GET,
            path::STATUS_PAGE,
            &[],
            bytes::Bytes::new(),
            START,
        )
        .await;
    assert!(String::from_utf8_lossy(&page.unwrap().response.body).contains("no keyholder: "));

    import(&site, &all, 5..6);

    site.start_keyholder(2, Some(IMAGE)).await;
    let (_, report, printed) = unlock(&site, "sealing.key");
    assert_eq!(
        column(&report, "keys_open"),
        json!([null, true, true]),
        "{printed}"
    );
    assert_eq!(column(&report, "keys"), json!([null, 6, 6]), "{printed}");
    assert_signs(&site, 2, &interop_secret(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nothing_is_sent_to_a_node_that_is_not_attested_as_expected() {
    // The node itself expects nothing of its keyholder, like one that was taken over.
    let mut site = Site::start(&[APART]);
    site.initialise().await;
    let [pcr0, pcr8, other, root] = [
        hex::encode(IMAGE),
        hex::encode(SIGNER),
        "bb".repeat(48),
        site.path("root.pem"),
    ];

    let named = ["--pcr0", &pcr0, "--root-ca", &root];
    let proxy = ByRequest::to(vec![site.client(1)], false).await;
    let hiding = ByRequest::to(vec![site.client(1)], true).await;
    let files = site.key_files("keys", &secrets(0..1));
    let chain = mainnet().network().genesis_validators_root().unwrap();
    let history = site.write("history.json", &Interchange::new(chain).to_json());
    let key_file = site.path("sealing.key");

    let import = [
        "keys",
        "import",
        "--web3signer-config",
        &files,
        "--slashing-protection",
        &history,
    ];
    let unlock = ["keyholder", "unlock", "--key-file", &key_file];

    let refused = |site: &Site, through: &ByRequest, flags: &[&str], reason: &str| {
        for command in [&import[..], &unlock] {
            let (code, _, printed) = site.run(
                std::slice::from_ref(&through.url),
                &[command, flags].concat(),
            );
            assert!(
                code == 1 && printed.contains(reason),
                "{command:?} {flags:?}: {code}: {printed}"
            );
        }
        assert_eq!(*through.posted.lock().unwrap(), Vec::<String>::new());
    };

    let fails = |site: &Site, flags: &[&str], reason: &str| {
        refused(site, &proxy, flags, reason);
        let (statuses, reasons) = doctor(site, &[site.url(1)], flags);
        assert!(
            statuses == ["FAIL"] && reasons.contains(reason),
            "{statuses:?}: {reasons}"
        );
    };

    let device = site.start_keyholder(1, Some(IMAGE)).await.unwrap();
    fails(
        &site,
        &["--pcr0", &other, "--root-ca", &root],
        &format!("PCR0 is {pcr0}"),
    );
    fails(
        &site,
        &["--pcr0", &pcr0, "--pcr8", &other, "--root-ca", &root],
        &format!("PCR8 is {pcr8}"),
    );
    fails(&site, &["--pcr0", &pcr0], "trusted root CA");

    refused(
        &site,
        &proxy,
        &[],
        &format!(
            "PCR0 {pcr0}, PCR3 {}, PCR8 {pcr8}, but no expected measurement was given",
            "03".repeat(48)
        ),
    );

    let (code, _, printed) = site.run(
        &[site.url(1)],
        &[&unlock[..], &["--pcr8", &pcr8, "--root-ca", &root]].concat(),
    );
    assert!(
        code == 2 && printed.contains("PCR8 alone"),
        "{code}: {printed}"
    );

    refused(&site, &hiding, &named, "404");

    device.set_clock_offset_ms(-3_600_000);
    fails(&site, &named, "s old");

    site.start_keyholder(1, Some([0; 48])).await;
    fails(&site, &named, "debug mode");
    fails(&site, &[], "debug mode");

    site.start_keyholder(1, None).await;
    fails(&site, &named, "no attestation document");

    let access = "ca: certs/ca.pem\ncert: certs/admin.pem\nkey: certs/admin-key.pem";
    let plain = site.write(
        "plain.yaml",
        &format!("endpoint: {}\n{access}\n", site.url(1)),
    );
    let strict = site.write(
        "strict.yaml",
        &format!(
            "endpoint: {}\n{access}\npcr0: [{other}, {pcr0}]\n",
            site.url(1)
        ),
    );

    for (profile, variable) in [(&plain, pcr0.as_str()), (&strict, "")] {
        let ended = consigner()
            .args(import)
            .args(["--profile", profile])
            .env("CONSIGNER_PCR0", variable)
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&ended.stderr).contains("no attestation document"),
            "{ended:?}"
        );
    }

    let password = site.write("password", "a long enough password");
    let [out, mnemonic] = [site.path("new"), site.path("mnemonic")];
    let generate = [
        "keys",
        "generate",
        "--count",
        "1",
        "--network",
        "mainnet",
        "--import",
        "--out",
        &out,
    ];
    let more = ["--password-file", &password, "--mnemonic-out", &mnemonic];
    let (code, _, printed) = site.run(&[site.url(1)], &[&generate[..], &more, &named].concat());
    assert!(
        code == 1
            && printed.contains("nothing was generated")
            && !std::fs::exists(mnemonic).unwrap(),
        "{printed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_process_takes_parcels_that_are_for_it_and_fit_their_keys() {
    let mut site = Site::start(&[APART]);
    site.start_keyholder(1, None).await;
    let node = [site.url(1)];

    let unlock = |site: &Site, file: &str, flags: &[&str]| {
        site.run(
            &node,
            &[
                &["keyholder", "unlock", "--key-file", &site.path(file)],
                flags,
            ]
            .concat(),
        )
    };

    // There is no cluster yet.
    let (code, _, printed) = unlock(&site, "sealing.key", &[]);
    assert!(code == 1 && printed.contains("--unattested"), "{printed}");

    let (code, _, printed) = unlock(&site, "sealing.key", &["--unattested"]);
    assert!(
        code == 0 && printed.contains("is the keyholder's own"),
        "{printed}"
    );

    site.initialise().await;
    let (code, _, printed) = site.run(
        &node,
        &[
            "keys",
            "import",
            "--web3signer-config",
            &site.key_files("keys", &secrets(0..1)),
        ],
    );
    assert!(
        code == 0 && printed.contains("encrypted to the node's keyholder, which is not attested"),
        "{printed}"
    );
    assert_eq!(doctor(&site, &node, &[]).0, ["PASS"]);

    let client = site.client(1);
    let own = keyholder::show(&client)
        .await
        .unwrap()
        .report
        .identity
        .unwrap()
        .recipient;

    let key = |index| interop_secret(index).public_key();
    let send = async |recipient: Recipient, pairs: &[(u64, u64)]| {
        let item = |&(named, secret): &(u64, u64)| {
            let parcel =
                Parcel::of_secret(&key(named), &interop_secret(secret), &recipient).unwrap();
            json!({"pubkey": key(named), "parcel": ParcelText::from(parcel)})
        };
        let mut keys: Vec<Value> = pairs.iter().map(item).collect();
        keys.push(json!({"pubkey": key(9), "parcel": "00".repeat(5 << 20)}));
        let request = json!({"keys": [], "encrypted": {"recipient": recipient, "keys": keys}});
        client
            .post::<Data<KeyStatus>>(path::KEYS_IMPORT, &request)
            .await
    };

    let misdirected = send(ParcelKey::generate().unwrap().recipient(), &[(1, 1)]).await;
    assert!(
        matches!(misdirected, Err(CallError::Status { status, .. }) if status == 421),
        "{misdirected:?}"
    );

    let answers = send(own, &[(2, 3), (4, 4)]).await.unwrap().data;
    let statuses: Vec<&str> = answers
        .iter()
        .map(|answer| answer.status.as_str())
        .collect();
    assert_eq!(statuses, ["error", "imported", "error"], "{answers:?}");
    assert!(
        !site
            .audit_with(1, &key(4).to_string())
            .contains(&key(1).to_string())
    );

    let plain = keys::import(
        &client.clone().into(),
        &[&interop_secret(5)],
        None,
        keys::ImportTerms::default(),
    )
    .await
    .unwrap();
    assert_eq!(plain[0].status, "imported");

    site.start_keyholder(1, None).await;
    until("closed keys", async || {
        keys::list(&client)
            .await
            .unwrap()
            .iter()
            .all(|key| !key.open)
    })
    .await;

    let (code, _, printed) = unlock(&site, "other.key", &["--unattested"]);
    assert!(
        code == 1 && printed.contains("nothing was sent: the key file is master key"),
        "{printed}"
    );

    let (code, _, printed) = unlock(&site, "sealing.key", &["--unattested"]);
    assert!(
        code == 0 && printed.contains("is the keyholder's own; all 3 keys are decrypted"),
        "{printed}"
    );
    assert_signs(&site, 1, &interop_secret(4)).await;

    let config = site.path("node1/config.yaml");
    let (code, _, printed) = output(&[
        "cluster",
        "restore",
        "--config",
        &config,
        "--survivor",
        &site.path("node1/data"),
    ]);
    assert!(
        code == 2 && printed.contains("CONSIGNER_KEYS_SEALER_LOCAL_KEY_FILE=FILE"),
        "{printed}"
    );
}
