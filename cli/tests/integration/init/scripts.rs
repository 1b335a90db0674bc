//! `apply` and `restore`: what they refuse, and that they may be killed at any step.

use super::machines::{Machines, curl_for_a_signature};
use super::site::{Site, assert_says, ended};
use consigner_testkit::manual::block;

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn a_host_is_replaced_and_the_cluster_restored() {
    replace_and_restore(false, "");
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn killed_scripts_finish_with_whole_keys() {
    replace_and_restore(false, "interrupt");
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn killed_scripts_finish_with_shares() {
    replace_and_restore(true, "interrupt");
}

fn replace_and_restore(has_shares: bool, runner: &str) {
    let machines = Machines::new();
    let curl = curl_for_a_signature();
    let script = [
        &format!("has_shares={has_shares} runner={runner}\nsign() {{ {curl}; }}\n"),
        &block(if has_shares {
            "threshold: nodes"
        } else {
            "install: nodes"
        })
        .replace("consigner apply", "$runner consigner apply"),
        block("install: cluster"),
        block("install: sign"),
        include_str!("replace-and-restore.sh"),
    ];

    if runner.is_empty() {
        machines.run(&script.concat());
    } else {
        machines.run_within(44, &script.concat());
    }

    for file in ["replaced.json", "restored.json"] {
        machines.assert_signed(curl.split('\'').nth(1).unwrap(), file);
    }
    let keys: Vec<String> = serde_json::from_str(&machines.site.read("keys.json")).unwrap();
    assert_eq!(keys, [machines.public_key], "a deleted key has come back");
}

/// The machines that a command tries, with an `ssh` that reaches none.
fn hosts_called(site: &Site, line: &str) -> String {
    site.write(
        "ssh",
        "#!/bin/sh\nuntil [ $1 = -- ]; do shift; done; printf '%s ' $2 >>called; exit 255",
    );
    site.shell("chmod +x ssh");
    ended(1, site.command(line).env("PATH", site.path("")));
    site.read("called").trim().to_owned()
}

#[test]
#[ignore = "needs bash"]
fn the_scripts_follow_the_machines_of_the_clients() {
    let site = Site::new();
    site.ends(
        0,
        "init --to cluster --network hoodi --host a,b,c --client one=203.0.113.8,two",
    );
    assert_says(&site.read("cluster/node1/consigner.yaml"), &["203.0.113.8"]);

    for (client, reason) in [
        ("two", "write NAME=HOST"),
        ("three=x", "there is no client three"),
        ("two=203.0.113.8", "one sidecar on a machine"),
        ("two=x:22", "~/.ssh/config"),
        ("two=x;y", "neither a DNS name"),
    ] {
        assert_says(
            &site.ends(2, &format!("init update --dir cluster --client {client}")),
            &[reason],
        );
    }

    site.ends(0, "init client --dir cluster three=z");
    site.ends(
        0,
        "init update --dir cluster --client one=,two=y --retire three",
    );
    site.ends(0, "init node --dir cluster d --replaces 1");
    assert_eq!(
        hosts_called(&site, "apply --dir cluster --only files"),
        "b c d y"
    );
    assert_says(
        &site.read("cluster/clients/one/profile.yaml"),
        &[r#"endpoint: ["https://b:9000", "https://c:9000", "https://d:9000"]"#],
    );
}

#[test]
#[ignore = "needs bash"]
fn a_restore_onto_other_hosts_remembers_those_that_it_must_stop() {
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host a,b,c");
    site.ends(2, "init restore --dir cluster --to first --host d,d,b");
    site.ends(0, "init restore --dir cluster --to first --host d,e,b");
    site.ends(0, "init restore --dir first --to second --host a,b,e");
    site.ends(0, "init update --dir second --cancel 5");

    assert_eq!(hosts_called(&site, "restore --dir second"), "b a c d e");
    site.ends(0, "init update --dir second --revoke node1,node4");
}
