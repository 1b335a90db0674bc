//! `consigner keys exit` with whole keys, and what `init update` says about a list of exits.

use super::beacon::{Beacon, assert_valid_exit};
use super::site::{Site, assert_says};
use crate::common::mainnet;
use consigner_base::time::now_ms;
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use serde_json::{Value, json};
use std::sync::Arc;

/// The cluster has the first eight keys, and the chain the first nine.
fn key(index: u64) -> PublicKey {
    interop_secret(4000 + index).public_key()
}

fn exit(beacon: &Beacon, indices: &[u64], flags: &str) -> String {
    let keys = indices
        .iter()
        .map(|index| key(*index).to_string())
        .collect::<Vec<_>>()
        .join(",");
    let url = beacon.clone().serve();
    format!("keys exit --dir cluster --beacon-url {url} --pubkey {keys} {flags}")
}

/// The command for the holder of this folder, at one node.
fn by(site: &Site, folder: &str, place: u16, line: &str) -> String {
    let files = ["ca", "cert", "key"].map(|name| format!("--{name} cluster/{folder}/{name}.pem"));
    let access = format!(
        "--endpoint https://{} {}",
        site.host(place),
        files.join(" ")
    );
    line.replace("--dir cluster", &access)
}

#[test]
#[ignore = "slow"]
fn one_command_exits_whole_keys() {
    let mut site = Site::new();
    site.init_three("");
    site.write("cluster/shared.yaml", "api.follower-requests: redirect");
    site.ends(0, "init update --dir cluster");
    site.form_three();
    site.write_keys(&(4000..4008).map(interop_secret).collect::<Vec<_>>());
    site.ends(0, "keys import --dir cluster --web3signer-config keys");

    let epoch = mainnet().network().epoch_at_time(now_ms()).unwrap();
    let beacon = Beacon {
        validators: (0..9).map(key).collect(),
        oddities: [
            (3, ("slashed", json!(true))),
            (4, ("activation_epoch", json!(u64::MAX.to_string()))),
            (5, ("activation_epoch", json!((epoch - 9).to_string()))),
            (6, ("exit_epoch", json!("77"))),
        ]
        .into(),
        withdrawing: Some(7),
        ..Beacon::default()
    };

    refusals_come_before_any_signature(&site, &beacon);
    files_are_secret_and_never_overwritten(&site, &beacon);
    a_repeat_finishes_a_list(&site, &beacon);
    a_client_needs_the_role(&site, &beacon);
    the_stake_is_shown_before_the_question(&site, &beacon);
    files_are_signed_ahead(&site, &beacon);
    a_tag_names_its_keys(&site, &beacon);
    another_beacon_node_gets_an_exit_that_is_stuck(&site, &beacon);
    assert_says(
        &site.ends(0, "policy token list --dir cluster"),
        &["0 tokens"],
    );
    site.ends(
        1,
        "policy check --dir cluster --as cn:admin --operation VOLUNTARY_EXIT",
    );
}

fn on_another_network(beacon: &Beacon) -> Beacon {
    Beacon {
        other_root: Some(format!("0x{}", "ab".repeat(32))),
        ..beacon.clone()
    }
}

/// It says that it is synced, and at no distance.
fn stalled(beacon: &Beacon) -> Beacon {
    Beacon {
        slots_ahead: -40,
        ..beacon.clone()
    }
}

fn the_stake_is_shown_before_the_question(site: &Site, beacon: &Beacon) {
    let mut beacon = Beacon {
        consolidating: Some((6, 1)),
        pool: Arc::default(),
        ..beacon.clone()
    };
    let bls = json!(format!("0x00{}", "12".repeat(31)));
    beacon.oddities.insert(0, ("withdrawal_credentials", bls));
    let address = format!("0x{}", "12".repeat(20));

    let target = site.ends(2, &exit(&beacon, &[1], ""));
    assert_says(
        &target,
        &[
            "1900.050 ETH",
            &address,
            "[6] are being consolidated into it",
        ],
    );
    let source = site.ends(1, &exit(&beacon, &[6], ""));
    assert_says(&source, &["into validator 1, so its stake stays staked"]);

    let other = site.ends(2, &exit(&beacon, &[0], ""));
    assert_says(&other, &["BLS credentials"]);
    assert!(
        !other.contains("consolidat") && !other.contains(&address),
        "{other}"
    );

    let output = site.command(&exit(&beacon, &[1], "--yes --json")).output();
    let report: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    assert_eq!(report["data"][0]["balance"], "1900050000000");
    assert_eq!(report["data"][0]["withdrawal_address"], address);
    assert_eq!(report["data"][0]["consolidation_sources"], json!(["6"]));
}

fn files_are_signed_ahead(site: &Site, beacon: &Beacon) {
    site.ends(1, &exit(beacon, &[3, 6, 9], "--yes --out ahead"));

    let said = site.ends(0, &exit(beacon, &[4, 5, 7], "--yes --out ahead"));
    assert_eq!(said.matches("valid only later").count(), 3, "{said}");
    for index in [4, 5, 7] {
        let file = site.read(&format!("ahead/exit-{index}.json"));
        assert_valid_exit(mainnet().network(), &key(index), &file.parse().unwrap());
    }
}

fn a_tag_names_its_keys(site: &Site, beacon: &Beacon) {
    site.ends(0, "init pool --dir cluster leaving --fee-recipient any");
    site.ends(0, "apply --dir cluster --only pools --yes");
    let url = beacon.clone().serve();
    let line = format!("keys exit --dir cluster --beacon-url {url} --tag leaving --yes --out pool");
    assert_says(&site.ends(1, &line), &["has no key"]);

    site.ends(
        0,
        &format!("keys tag --dir cluster {} --to leaving", key(5)),
    );
    assert_eq!(site.ends(0, &line).matches("valid only later").count(), 1);
    let file = site.read("pool/exit-5.json");
    assert_valid_exit(mainnet().network(), &key(5), &file.parse().unwrap());
}

fn another_beacon_node_gets_an_exit_that_is_stuck(site: &Site, stuck: &Beacon) {
    let line = format!("keys exit --dir cluster --yes {}", key(0));
    assert_says(&site.ends(2, &line), &["give --beacon-url"]);

    let before = stuck.exits();
    let other = Beacon {
        pool: Arc::default(),
        ..stuck.clone()
    };
    let urls = [stalled(&other), stuck.clone(), other.clone()]
        .map(Beacon::serve)
        .join(",");
    site.ends(0, &format!("init update --dir cluster --beacon-url {urls}"));
    assert_says(&site.ends(0, &line), &["has stalled", "0: published"]);

    let repeated = site.ends(3, &format!("{line} --beacon-url {urls}"));
    assert_says(&repeated, &["0: in_pool", "name another beacon node"]);
    assert_eq!(other.exits().len(), 1);
    assert_eq!(stuck.exits(), before);
}

fn refusals_come_before_any_signature(site: &Site, beacon: &Beacon) {
    // A token would raise its version, and without one the administrator signs nothing.
    let policy = site.ends(0, "policy show --dir cluster --json");
    let syncing = Beacon {
        is_syncing: true,
        ..beacon.clone()
    };

    for (beacon, index, reason) in [
        (&on_another_network(beacon), 0, "another network"),
        (&syncing, 0, "is syncing"),
        (&stalled(beacon), 0, "has stalled"),
        (beacon, 3, "was slashed"),
        (beacon, 4, "not active yet"),
        (beacon, 5, "too new"),
        (beacon, 7, "partial withdrawal"),
        (beacon, 8, "lacks this key"),
        (beacon, 9, "no such validator"),
    ] {
        assert_says(&site.ends(1, &exit(beacon, &[index], "--yes")), &[reason]);
    }

    let unconfirmed = site.ends(2, &exit(beacon, &[0], ""));
    assert_says(
        &unconfirmed,
        &["active_ongoing", "cannot be undone", "--yes"],
    );
    site.ends(2, &exit(beacon, &[0], "--yes --out cluster/plan.json"));
    assert_eq!(site.ends(0, "policy show --dir cluster --json"), policy);
}

fn files_are_secret_and_never_overwritten(site: &Site, beacon: &Beacon) {
    // Two of the nodes redirect.
    for index in 0..3 {
        let line = exit(beacon, &[index.into()], "--yes --out out");
        site.ends(0, &by(site, "admin", index + 1, &line));
    }
    let first = site.read("out/exit-0.json");
    assert_valid_exit(mainnet().network(), &key(0), &first.parse().unwrap());
    assert_eq!(site.shell("stat -c %a out out/*"), "700\n600\n600\n600\n");

    site.write("out/exit-1.json", &first);
    let repeated = site.ends(3, &exit(beacon, &[0, 1], "--out out"));
    assert_says(&repeated, &["0: already_written", "move it away"]);
    assert_eq!(site.read("out/exit-1.json"), first);
    assert!(beacon.exits().is_empty());
}

fn a_repeat_finishes_a_list(site: &Site, beacon: &Beacon) {
    for (refuses_exits, indices, code, statuses) in [
        (Some(400), [0, 1], 1, ["refused", "refused"]),
        (Some(504), [0, 1], 3, ["unknown", "not_tried"]),
        (None, [3, 0], 3, ["refused", "published"]),
        (None, [0, 1], 3, ["in_pool", "published"]),
        (None, [1, 6], 3, ["in_pool", "already_exiting"]),
    ] {
        let beacon = Beacon {
            refuses_exits,
            ..beacon.clone()
        };
        let output = site
            .command(&exit(&beacon, &indices, "--yes --json"))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");

        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(
            [0, 1].map(|row| report["data"][row]["status"].clone()),
            statuses
        );
    }

    site.ends(0, &exit(beacon, &[6], ""));
    assert_eq!(beacon.exits().len(), 2);
    for (index, exit) in (0..).zip(beacon.exits()) {
        assert_eq!(exit["message"]["validator_index"], format!("{index}"));
        assert_valid_exit(mainnet().network(), &key(index), &exit);
    }
}

fn a_client_needs_the_role(site: &Site, beacon: &Beacon) {
    let line = |beacon: &Beacon| by(site, "clients/validator", 1, &exit(beacon, &[2], "--yes"));
    assert_says(
        &site.ends(1, &line(beacon)),
        &["does not grant VOLUNTARY_EXIT"],
    );

    site.ends(0, "policy apply --dir cluster --grant validator=exits");
    assert_says(&site.ends(1, &line(&on_another_network(beacon))), &["abab"]);
    assert_says(&site.ends(1, &line(&stalled(beacon))), &["has stalled"]);
    assert_eq!(beacon.exits().len(), 2);
    site.ends(0, &line(beacon));
    assert_eq!(beacon.exits().len(), 3);
}

#[test]
fn only_a_change_beside_the_exits_asks_for_a_restart() {
    let site = Site::new();
    site.ends(
        0,
        "init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --threshold",
    );
    let asks_for_a_restart = |settings: &str| {
        site.write("cluster/shared.yaml", settings);
        site.ends(0, "init update --dir cluster");
        site.path("cluster/not-restarted").exists()
    };

    let all = "keys.threshold.exits: all";
    for settings in [all, all, "# nobody"] {
        assert!(!asks_for_a_restart(settings));
    }

    std::fs::create_dir_all(site.path("cluster/shared")).unwrap();
    site.write("cluster/shared/db.password", "new");
    assert!(asks_for_a_restart(all));
    assert!(asks_for_a_restart(""), "the restart is still due");

    std::fs::remove_file(site.path("cluster/not-restarted")).unwrap();
    assert!(asks_for_a_restart(&format!("{all}\nlog.format: json")));
}
