//! What a cluster of `init` lets its validator clients do: go first, and register fee recipients.

use super::site::{Site, assert_says, ended, objections};
use crate::common::{START, mainnet, patiently};
use consigner_base::time::now_ms;
use consigner_dev::signing::{Duty, Signed, Vote};
use consigner_keys::development::interop_secret;
use consigner_net::HttpsClient;
use consigner_rules::Network;
use http::{Method, StatusCode};
use serde_json::json;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_preferred_client_wins_although_the_other_asks_first_and_elsewhere() {
    let mut site = Site::new();
    site.init_three("--client vc-a,vc-b");
    site.write("cluster/shared.yaml", "api: {preferred-client: vc-a}\n");
    site.ends(0, "init update --dir cluster");
    site.form_three();
    let preferred = site.sidecar("vc-a", 1, "");
    let standby = site.sidecar("vc-b", 2, "");

    let chain = mainnet();
    let clock = chain.network().clock().unwrap();
    let http = HttpsClient::plain(1).unwrap();

    // A round proves nothing if the machine is too slow to ask within the preferred client's turn.
    for number in 0..5 {
        let secret = interop_secret(number);
        site.take_over(&secret, clock.epoch_at(now_ms())).await;

        let slot = clock.slot_at(now_ms()) + 1;
        let slot_start = clock.slot_start_ms(slot);
        let target = clock.epoch_at(slot_start);
        let vote = async |sidecar: &str, head, at_ms: u64| {
            let wait = (slot_start + at_ms).saturating_sub(now_ms());
            tokio::time::sleep(Duration::from_millis(wait)).await;

            let source = target - 1;
            let body = chain.attestation(&Vote {
                slot,
                source,
                target,
                head,
            });
            let url = format!("{sidecar}/api/v1/eth2/sign/{}", secret.public_key());
            let answer = http.request(Method::POST, &url, &[], body, START).await;
            (answer.unwrap().status, now_ms() - slot_start)
        };

        let (second, first) = tokio::join!(vote(&preferred, 1, 2_000), vote(&standby, 2, 0));
        if second.1 >= 4_800 {
            continue;
        }

        assert_eq!(second.0, StatusCode::OK);
        assert_eq!(first.0, StatusCode::PRECONDITION_FAILED);
        let status = site.ends(0, "cluster status --dir cluster");
        assert!(!status.contains("was refused"), "{status}");
        return;
    }
    panic!("the preferred client never got an answer within its turn");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn init_pins_the_fee_recipients() {
    let address = |digit: &str| format!("0x{}", digit.repeat(40));
    let mut site = Site::new();
    site.init_three(&format!(
        "--fee-recipient {},{}",
        address("1"),
        address("A")
    ));
    site.form_three();

    let secret = interop_secret(0);
    let epoch = mainnet().network().epoch_at_time(now_ms()).unwrap();
    site.take_over(&secret, epoch).await;
    let client = site.client("clients/validator", &site.host(1));
    let register = async |digit, timestamp: u64| {
        let public_key = secret.public_key();
        let body = json!({"type": "VALIDATOR_REGISTRATION", "validator_registration": {
            "fee_recipient": address(digit), "gas_limit": "60000000",
            "timestamp": timestamp.to_string(), "pubkey": public_key,
        }});
        let body = body.to_string().into();
        patiently(&client, &Duty { public_key, body }).await
    };

    let now = now_ms() / 1000;
    for digit in ["1", "a"] {
        assert!(matches!(register(digit, now).await, Signed::Signature(_)));
    }
    for (digit, timestamp, reason) in [("2", now, "fee recipient"), ("1", now + 600, "future")] {
        let Signed::Other(StatusCode::FORBIDDEN, said) = register(digit, timestamp).await else {
            panic!("{reason}");
        };
        assert_says(&said, &[reason]);
    }

    let is_warned = || {
        let report = site
            .command("doctor --dir cluster --json")
            .output()
            .unwrap();
        let objections = objections(&String::from_utf8(report.stdout).unwrap());
        objections.contains(&"warn access.fee-recipients".to_owned())
    };
    assert!(!is_warned());

    let pinned = site.read("cluster/admin/policy.yaml");
    let list = format!(
        ", fee-recipients: [\"{}\", \"{}\"]",
        address("1"),
        address("a")
    );
    site.write("open.yaml", &pinned.replace(&list, ""));
    site.ends(0, "policy apply --dir cluster open.yaml");
    assert!(is_warned());
}

#[test]
fn on_a_public_network_init_needs_fee_recipients_or_the_word_any() {
    let root = mainnet().network().genesis_validators_root().unwrap();
    let by_file = |root: &str| {
        format!("--network chain.yaml --genesis-time 1606824023 --genesis-validators-root {root}")
    };
    let init = |code, flags: &str| {
        let site = Site::new();
        site.write(
            "chain.yaml",
            "PRESET_BASE: mainnet\nGENESIS_FORK_VERSION: 0x00000000\nSLOT_DURATION_MS: 12000\n",
        );
        // `Site::ends` would add the flag.
        let flags = format!("--no-doppelganger-protection {flags}");
        let said = ended(code, &mut site.operator.init(&["a".to_owned()], &flags));
        assert_eq!(site.path("cluster").exists(), code == 0, "{flags}");
        said
    };

    for network in [
        "--network Hoodi",
        "--network gnosis",
        &by_file(&root.to_string()),
    ] {
        let ways_out = ["--fee-recipient ADDRESS", "--fee-recipient any"];
        assert_says(&init(2, network), &ways_out);
        init(0, &format!("{network} --fee-recipient any"));
        init(0, &format!("{network} --no-policy"));
    }
    init(0, &by_file(&format!("0x{}", "12".repeat(32))));

    let address = format!("0x{}", "1".repeat(40));
    for (flags, message) in [
        (format!(" any,{address}"), "one or the other"),
        (format!(" {address} --no-policy"), "omit --no-policy"),
        ("=".to_owned(), "an address, or `any`"),
    ] {
        let said = init(2, &format!("--network hoodi --fee-recipient{flags}"));
        assert_says(&said, &[message]);
    }
}

#[test]
fn the_chart_knows_the_root_of_every_public_network() {
    let template = include_str!("../../../../deploy/helm/consigner/templates/_policy.tpl");
    let networks = Network::NAMES
        .iter()
        .filter_map(|name| Network::by_name(name));
    for root in networks.filter_map(|network| network.genesis_validators_root()) {
        assert_says(template, &[&root.to_string()[2..]]);
    }
}

#[test]
fn init_refuses_mistyped_or_too_many_fee_recipients() {
    let site = Site::new();
    let init = |code, addresses: &str| {
        let line = "init --to cluster --network hoodi --host 127.0.0.1 --fee-recipient";
        site.ends(code, &format!("{line} {addresses}"))
    };
    let address = "0x71C7656EC7ab88b098defB751B7401B5f6d8976F";
    let others: Vec<_> = (1..=256).map(|number| format!("0x{number:040x}")).collect();

    assert_says(&init(2, &address.replace("7401", "7407")), &["checksum"]);
    assert_says(&init(2, &format!("0x{:040}", 0)), &["belongs to nobody"]);
    assert_says(
        &init(2, &format!("{address},{}", others.join(","))),
        &["at most 256"],
    );
    init(0, &format!("{address},{}", others[1..].join(",")));
}

#[test]
fn an_update_warns_of_an_unknown_preferred_client() {
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host 127.0.0.1");

    for (name, is_unknown) in [("validator", false), ("validater", true)] {
        let settings = format!("api: {{preferred-client: {name}}}\n");
        site.write("cluster/shared.yaml", &settings);
        let said = site.ends(0, "init update --dir cluster");
        assert_eq!(said.contains("no such client"), is_unknown, "{said}");
    }
}
