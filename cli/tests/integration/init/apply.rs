//! `consigner apply` on machines, and what `init` keeps for it.

use super::machines::{Machines, curl_for_a_signature};
use super::site::{Site, assert_says};
use consigner_testkit::need;
use serde_json::{Value, json};

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn apply_looks_before_it_acts() {
    let machines = Machines::new();
    let curl = curl_for_a_signature();

    machines.run(&format!(
        "sign() {{ {curl}; }}\n{}",
        include_str!("apply.sh")
    ));

    machines.assert_signed(curl.split('\'').nth(1).unwrap(), "signed.json");
    let report = |file| serde_json::from_str::<Value>(&machines.site.read(file)).unwrap();
    assert_eq!(
        report("planned.json")["planned"][6],
        json!({"host": null, "action": "form", "description": "form a new cluster", "files": [], "settings": []})
    );
    assert_eq!(
        report("idle.json"),
        json!({"changed": false, "done": [], "planned": [], "policy": [], "left": [], "notes": [], "error": null})
    );
}

#[test]
#[ignore = "needs root, iproute2, HAProxy, curl and faketime"]
fn the_survey_finds_what_would_break_the_plan() {
    need::program("faketime");
    Machines::new().run(include_str!("survey.sh"));
}

#[test]
fn a_later_host_serves_its_metrics_under_its_own_name() {
    for (list, expected) in [
        ("", "[localhost, 127.0.0.1, d]"),
        (", host-allowlist: [a, b, c]", "[a, b, c, d]"),
    ] {
        let site = Site::new();
        site.ends(0, "init --to cluster --network hoodi --host a,b,c");
        let metrics =
            format!("metrics: {{listen: \"0.0.0.0:9002\", ip-allowlist: [10.0.0.9]{list}}}");
        site.write("cluster/shared.yaml", &metrics);

        site.ends(0, "init node --dir cluster d --replaces 2");

        assert_says(&site.read("cluster/node4/consigner.yaml"), &[expected]);
    }
}

#[test]
fn a_removal_is_taken_back_only_until_the_node_has_left() {
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host a,b,c");
    let profile = site.read("cluster/admin/profile.yaml");

    site.ends(0, "init update --dir cluster --remove 2");
    site.ends(0, "init update --dir cluster --cancel 2");
    assert_eq!(site.read("cluster/admin/profile.yaml"), profile);

    site.ends(0, "init update --dir cluster --remove 2");
    site.write("cluster/node2/no-member", "");
    assert_says(
        &site.ends(2, "init update --dir cluster --cancel 2"),
        &["has left"],
    );
}
