//! The folders follow `shared.yaml` and the list of nodes.

use super::site::{Site, assert_says};
use consigner_node::config;
use consigner_node::config::keyholder::KeyholderAddress;
use consigner_node::config::tree::Tree;
use consigner_testkit::need;

const UPDATE: &str = "init update --dir cluster";

fn initialised() -> Site {
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host a,b,c");
    site
}

#[test]
fn shared_settings_and_files_reach_present_future_and_restored_nodes() {
    let site = initialised();
    let plain = site.read("cluster/node1/consigner.yaml");
    site.write(
        "cluster/shared.yaml",
        "limits: {identity: {burst: 77777}}\n",
    );
    std::fs::create_dir(site.path("cluster/shared")).unwrap();
    site.write("cluster/shared/db.password", "secret");

    site.ends(0, UPDATE);
    site.ends(0, "init node --dir cluster d");
    site.ends(0, "init restore --dir cluster --to restored");

    for folder in ["cluster/node1", "cluster/node4", "restored/node4"] {
        assert_says(
            &site.read(&format!("{folder}/consigner.yaml")),
            &["77777", "5000"],
        );
        assert_eq!(site.read(&format!("{folder}/shared/db.password")), "secret");

        let check = format!("config check --config {folder}/consigner.yaml");
        let output = site
            .command(&check)
            .env("CONSIGNER_NODE_DATA_DIR", site.path("data"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    std::fs::remove_file(site.path("cluster/shared.yaml")).unwrap();
    assert_says(
        &site.ends(2, UPDATE),
        &["the nodes would lose its settings"],
    );

    site.write("cluster/shared.yaml", "");
    site.ends(0, UPDATE);
    assert_eq!(site.read("cluster/node1/consigner.yaml"), plain);
}

#[test]
fn a_wrong_setting_is_named_and_changes_nothing() {
    let site = initialised();
    let before = site.read("cluster/node1/consigner.yaml");

    for (settings, reason) in [
        ("log: {level: debug}\nlgo: 1", "shared.yaml:2: lgo"),
        ("raft: {heartbeat: 10s}", "raft.heartbeat"),
        (
            "node: {id: 1}",
            "node.id: `consigner init` manages this setting",
        ),
        ("api: {clients: [teku]}", "lacks the client validator"),
        (
            "api: {host-allowlist: [a, c, localhost]}",
            "lacks the host b",
        ),
        (
            "api: {host-allowlist: [a, b, c]}",
            "lacks the host localhost",
        ),
        (
            "api: {ip-allowlist:127.0.0.77}",
            "shared.yaml:1: api.ip-allowlist:127.0.0.77",
        ),
        ("log:\n  fromat:", "shared.yaml:2: log.fromat"),
        (
            "\napi: {ip-allowlist: [nowhere]}",
            "shared.yaml:2: api.ip-allowlist",
        ),
        (
            "log: {format: json}\nlog.format: text",
            "shared.yaml:2: log.format disagrees with log.format in line 1",
        ),
        ("log:\n  format:\u{a0}json", "line 2 has a no-break space"),
        ("[1]", "a mapping"),
        ("a: [", "shared.yaml:"),
    ] {
        site.write("cluster/shared.yaml", settings);
        assert_says(&site.ends(2, UPDATE), &[reason]);
        assert_eq!(site.read("cluster/node1/consigner.yaml"), before);
    }
}

#[test]
fn nodes_have_a_keyholder_until_its_address_is_taken_away() {
    let site = initialised();
    let keyholder = || {
        let settings = config::gather(&site.path("cluster/node1/consigner.yaml"), [], &[]);
        config::resolve(&settings)
            .unwrap()
            .config
            .keys
            .keyholder
            .map(|keyholder| keyholder.address)
    };

    for spelling in [
        "keys: {keyholder: {address: null}}",
        "keys.keyholder.address:",
        "keys: {keyholder.address: ~}",
    ] {
        site.write("cluster/shared.yaml", "");
        site.ends(0, UPDATE);
        assert_eq!(keyholder(), Some(KeyholderAddress::Child));

        site.write("cluster/shared.yaml", spelling);
        site.ends(0, UPDATE);
        assert_eq!(keyholder(), None, "{spelling}");
    }
}

/// The lines of a node's file that an update with these settings removes, and those that it adds.
fn changed_lines(site: &Site, settings: &str) -> [Vec<String>; 2] {
    let before = site.read("cluster/node1/consigner.yaml");
    site.write("cluster/shared.yaml", settings);
    site.ends(0, UPDATE);
    let after = site.read("cluster/node1/consigner.yaml");

    [(&before, &after), (&after, &before)].map(|(text, other)| {
        let only_here = text
            .lines()
            .filter(|line| !other.lines().any(|other| other == *line));
        only_here.map(str::to_owned).collect()
    })
}

#[test]
fn the_first_change_of_a_setting_shows_only_that_change() {
    let site = initialised();

    let [removed, added] = changed_lines(&site, "log: {format: json}\n");
    assert!(removed.is_empty(), "{removed:?}");
    assert_eq!(added, ["log:", "  format: json"]);

    let [removed, added] = changed_lines(
        &site,
        "log: {format: json}\napi.ip-allowlist: [10.1.0.0/16]",
    );
    assert_eq!(added, ["  ip-allowlist: [10.1.0.0/16]"]);
    assert!(removed.is_empty(), "the peer section has the same line");
}

#[test]
fn a_node_names_both_lines_if_two_spellings_disagree() {
    let site = initialised();
    let file = "cluster/node1/consigner.yaml";
    let lines = site.read(file).lines().count();
    site.write(
        file,
        &(site.read(file) + "log: {format: json}\nlog.format: text\n"),
    );

    let settings = config::gather(&site.path(file), [], &[]);

    assert_eq!(settings.texts("log.format"), ["text"]);
    let [first, second] = [1, 2].map(|more| format!("consigner.yaml:{}", lines + more));
    assert_says(&settings.warnings.concat(), &[&first, &second]);
}

#[test]
fn files_as_0_2_0_wrote_them_count_as_generated_and_keep_their_form() {
    let site = initialised();
    let shared = "api.ip-allowlist: [10.1.0.0/16]\nlog: {format: json}\n";
    site.write("cluster/shared.yaml", shared);
    let base = ["node1", "node2", "node3"].map(|node| {
        let file = format!("cluster/{node}/consigner.yaml");
        let tree = Tree::parse(&site.read(&file)).unwrap();
        (file, tree)
    });
    site.ends(0, UPDATE);

    for (id, (file, mut tree)) in (1..).zip(base) {
        tree.merge(Tree::parse(shared).unwrap());
        let head = "as `consigner init` derived it. Change shared.yaml, not this file.";
        let body = serde_saphyr::to_string(&tree).unwrap();
        site.write(&file, &format!("# Node {id}, {head}\n{body}"));
    }

    site.ends(0, UPDATE);

    let changed = changed_lines(&site, &shared.replace("json", "text"));
    assert_eq!(changed, [["  format: json"], ["  format: text"]]);
}

#[test]
fn the_balancer_follows_names_and_keeps_their_addresses_while_dns_fails() {
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host a,b,10.0.0.3");
    assert_says(
        &site.read("cluster/haproxy/haproxy.cfg"),
        &[
            "verifyhost node3-api check-sni node3-api",
            "hold timeout",
            "hold refused",
            "hold nx",
            "hold other",
        ],
    );
}

#[test]
fn only_scripts_from_before_the_revisions_are_taken_out_of_use() {
    for (has_checksums, command) in [
        (true, UPDATE),
        (false, UPDATE),
        (false, "init renew --dir cluster"),
    ] {
        let site = initialised();
        assert!(!site.path("cluster/hand-out.sh").exists());
        site.write("cluster/hand-out.sh", "as a release wrote it");
        if !has_checksums {
            let mut plan: serde_json::Value =
                serde_json::from_str(&site.read("cluster/plan.json")).unwrap();
            plan.as_object_mut().unwrap().remove("checksums").unwrap();
            site.write("cluster/plan.json", &plan.to_string());
        }

        site.ends(0, command);

        assert_eq!(site.path("cluster/hand-out.sh").exists(), has_checksums);
        assert_eq!(
            site.path("cluster/hand-out.sh.old").exists(),
            !has_checksums
        );
    }
}

#[test]
fn a_null_that_0_2_0_ignored_removes_nothing_unasked() {
    let site = initialised();
    let before = site.read("cluster/node1/consigner.yaml");
    let ignored = "keys.keyholder.address:\n";
    let mut plan: serde_json::Value =
        serde_json::from_str(&site.read("cluster/plan.json")).unwrap();
    plan["shared_settings"] = ignored.into();
    site.write("cluster/plan.json", &plan.to_string());
    site.write("cluster/shared.yaml", ignored);

    for command in [
        UPDATE,
        "init client --dir cluster teku",
        "init restore --dir cluster --to restored",
    ] {
        assert_says(
            &site.ends(2, command),
            &["shared.yaml:1: keys.keyholder.address"],
        );
        assert_eq!(site.read("cluster/node1/consigner.yaml"), before);
    }

    site.write("cluster/shared.yaml", "keys: {keyholder: {address: null}}");
    site.ends(0, UPDATE);
    assert!(!site.read("cluster/node1/consigner.yaml").contains("child"));
}

#[test]
fn a_heading_without_lines_deletes_nothing() {
    let site = initialised();
    site.write(
        "cluster/shared.yaml",
        "api:\n  ip-allowlist:\n  tls:\n  # crl: []\nlimits:\nkeys:\n  keyholder:\n",
    );

    site.ends(0, UPDATE);

    let config = site.read("cluster/node1/consigner.yaml");
    assert_says(&config, &["admins-ca.pem", "50000", "child"]);
    assert_eq!(config.matches("10.0.0.0/8").count(), 2, "{config}");
}

#[test]
fn a_master_key_is_not_overwritten_and_a_replaced_one_may_be_destroyed() {
    let site = initialised();
    site.write(
        "cluster/shared.yaml",
        "keys: {sealer: {local: {key-file: shared/master.key}}}\n",
    );
    std::fs::create_dir(site.path("cluster/shared")).unwrap();
    site.write("cluster/shared/master.key", "in use");
    site.ends(0, UPDATE);

    site.write("cluster/shared/master.key", "another");
    assert_says(
        &site.ends(2, UPDATE),
        &["shared/master.key is a master key"],
    );
    assert_eq!(site.read("cluster/node1/shared/master.key"), "in use");

    site.write("cluster/shared/master.key", "in use");
    std::fs::remove_file(site.path("cluster/sealing.key")).unwrap();
    site.ends(0, "init node --dir cluster d");

    assert_says(
        &site.ends(2, "init restore --dir cluster --to cluster/inner"),
        &["choose a directory outside it"],
    );

    site.ends(0, "init restore --dir cluster --to cluster/../restored");
    assert!(!site.path("restored/node1/credentials.conf").exists());
}

#[test]
fn a_retired_name_comes_back_in_no_file_and_no_printed_step() {
    // Only a cluster with a policy has the certificate of the daily backups.
    for (flags, file, renewed) in [
        ("", "admin/policy.yaml", "8 of 8"),
        ("--no-policy", "node2/consigner.yaml", "7 of 7"),
    ] {
        let site = Site::new();
        site.ends(0, &format!("init --to cluster --network hoodi --host a --client leaked,good --admin first {flags}"));

        assert_says(
            &site.ends(2, &format!("{UPDATE} --retire first")),
            &["would leave no administrator"],
        );
        site.ends(0, "init admin --dir cluster second");

        site.ends(0, &format!("{UPDATE} --retire leaked,first"));

        site.ends(0, "init node --dir cluster b");
        assert_says(
            &site.ends(0, &format!("{UPDATE} --new-master-key")),
            &["--profile cluster/admins/second/profile.yaml"],
        );

        let text = site.read(&format!("cluster/{file}"));
        assert_says(&text, &["good", "second"]);
        assert!(
            !text.contains("leaked") && !text.contains("\"first\""),
            "{text}"
        );

        assert_says(
            &site.ends(2, "init client --dir cluster leaked"),
            &["is taken"],
        );
        assert_says(&site.ends(0, "init renew --dir cluster"), &[renewed]);
    }
}

#[test]
fn an_edited_file_stays_until_it_is_deleted() {
    let site = initialised();
    let edited = site.read("cluster/node2/consigner.yaml") + "log: {level: debug}\n";
    site.write("cluster/node2/consigner.yaml", &edited);
    site.write("cluster/shared.yaml", "log: {format: json}\n");

    for _repeated in 0..2 {
        assert_says(&site.ends(3, UPDATE), &["node2/consigner.yaml was edited"]);
        assert_eq!(site.read("cluster/node2/consigner.yaml"), edited);
    }

    assert_says(
        &site.ends(0, "init restore --dir cluster --to restored"),
        &["node2/consigner.yaml was edited"],
    );

    std::fs::remove_file(site.path("cluster/node2/consigner.yaml")).unwrap();
    site.ends(0, UPDATE);
    assert_says(&site.read("cluster/node2/consigner.yaml"), &["json"]);
}

#[test]
fn a_removed_node_leaves_every_file_and_frees_its_host_but_not_its_id() {
    let site = initialised();
    site.ends(0, "init admin --dir cluster second");

    assert_says(
        &site.ends(2, &format!("{UPDATE} --remove 4")),
        &["no node has had this id"],
    );
    assert_says(
        &site.ends(2, &format!("{UPDATE} --remove 1,2,3")),
        &["would leave no node"],
    );

    for _repeated in 0..2 {
        assert_says(
            &site.ends(0, &format!("{UPDATE} --remove 3")),
            &["consigner apply --dir cluster"],
        );
    }

    for file in [
        "haproxy/haproxy.cfg",
        "admin/profile.yaml",
        "admins/second/profile.yaml",
    ] {
        let text = site.read(&format!("cluster/{file}"));
        assert!(text.contains("node2") && !text.contains("node3"), "{text}");
    }

    assert_says(&site.ends(0, "init renew --dir cluster"), &["9 of 9"]);
    assert_says(
        &site.ends(0, "init node --dir cluster c"),
        &["Wrote cluster/node4"],
    );
}

#[test]
#[ignore = "needs bash"]
fn a_restored_directory_keeps_the_credentials_and_nothing_of_the_old_cluster() {
    let site = initialised();
    site.shell("mkdir cluster/node1/data; touch cluster/node1/data/log cluster/node2/join-token");
    let before = site.files("cluster");
    let plan: serde_json::Value = serde_json::from_str(&site.read("cluster/plan.json")).unwrap();

    site.ends(0, "init restore --dir cluster --to restored");

    assert!(site.files("cluster") == before);
    assert_eq!(
        site.shell(&format!("grep -rl {} restored | sort", plan["cluster_id"])),
        "restored/plan.json\nrestored/restore.json\n",
        "only to tell the nodes that must stop"
    );

    let differences = site.shell(
        "LC_ALL=C diff -rq cluster restored | grep -v -e consigner.yaml -e /revisions | cut -d' ' -f2- || true",
    );
    let expected =
        "cluster/clients/validator/profile.yaml and restored/clients/validator/profile.yaml differ
in cluster: formation
cluster/haproxy/haproxy.cfg and restored/haproxy/haproxy.cfg differ
in cluster/node1: data
in cluster/node2: join-token
cluster/plan.json and restored/plan.json differ
in restored: restore.json
";
    assert_eq!(differences, expected);

    assert_says(
        &site.ends(2, "init restore --dir cluster --to restored"),
        &["nothing is overwritten"],
    );
}

#[test]
fn a_restore_remembers_the_address_of_a_host_whose_name_goes_to_a_spare() {
    let site = Site::new();
    site.ends(
        0,
        "init --network hoodi --to cluster --host a=10.0.0.1,b=10.0.0.2,c",
    );
    site.ends(0, "init node --dir cluster b=10.0.0.5 --replaces 2");
    site.ends(
        0,
        "init restore --dir cluster --to restored --host a=10.0.0.4,b,c",
    );

    let record: serde_json::Value =
        serde_json::from_str(&site.read("restored/restore.json")).unwrap();
    let members = record["members"].as_array().unwrap().iter();
    assert_eq!(
        members
            .map(|member| member["peer_addr"].as_str().unwrap())
            .collect::<Vec<_>>(),
        [
            "10.0.0.1:9001",
            "a:9001",
            "10.0.0.2:9001",
            "b:9001",
            "c:9001",
            "b:9001"
        ]
    );
}

#[test]
fn each_new_master_key_has_a_file_of_its_own_and_a_restore_has_all_older_ones() {
    let site = initialised();
    let new_key = format!("{UPDATE} --new-master-key");

    assert_says(&site.ends(0, &new_key), &["keys rewrap"]);

    assert_says(
        &site.ends(2, &new_key),
        &["the rotation to master key shared/master-2.key is not finished"],
    );
    assert!(site.path("cluster/not-restarted").exists());

    // As --drop-old-master-keys leaves it, which needs a running cluster.
    let mut plan: serde_json::Value =
        serde_json::from_str(&site.read("cluster/plan.json")).unwrap();
    plan["master_keys"] = serde_json::json!(["shared/master-2.key"]);
    site.write("cluster/plan.json", &plan.to_string());
    (1..=3).for_each(|id| {
        std::fs::remove_file(site.path(&format!("cluster/node{id}/consigner.yaml"))).unwrap()
    });

    site.ends(0, &new_key);
    assert_eq!(
        site.read("cluster/node3/shared/master-3.key"),
        site.read("cluster/shared/master-3.key")
    );
    assert_ne!(
        site.read("cluster/shared/master-2.key"),
        site.read("cluster/shared/master-3.key")
    );
    assert!(
        !site
            .read("cluster/node3/consigner.yaml")
            .contains("sealing.key")
    );

    site.ends(0, "init restore --dir cluster --to restored");
    let files = r#"key-file: shared/master-3.key, previous-key-files: ["shared/master-2.key", "sealing.key"]"#;
    assert_says(&site.read("restored/node3/consigner.yaml"), &[files]);
    assert_eq!(
        site.read("restored/node3/sealing.key"),
        site.read("cluster/sealing.key")
    );

    std::fs::remove_file(site.path("cluster/shared/master-3.key")).unwrap();

    for command in [
        UPDATE,
        "init node --dir cluster d",
        "init restore --dir cluster --to again",
    ] {
        assert_says(
            &site.ends(2, command),
            &["cluster/shared/master-3.key is missing"],
        );
    }

    site.write(
        "cluster/shared.yaml",
        "keys: {sealer: {local: {key-file: shared/own.key}}}\n",
    );
    assert_says(
        &site.ends(2, &format!("{UPDATE} --new-master-key")),
        &["change keys.sealer in shared.yaml"],
    );
}

#[test]
fn an_administrator_with_a_limited_role_never_takes_the_operators_place() {
    let site = initialised();
    assert_says(
        &site.ends(0, "init admin --dir cluster nightly --role backup"),
        &["--grant nightly=backup"],
    );
    assert_says(
        &site.ends(2, &format!("{UPDATE} --retire admin")),
        &["would leave no administrator"],
    );

    site.ends(0, "init admin --dir cluster second");
    site.ends(0, &format!("{UPDATE} --retire admin"));

    assert_says(
        &site.ends(0, "init client --dir cluster another"),
        &["--profile cluster/admins/second/profile.yaml"],
    );
    assert_says(
        &site.read("cluster/admin/policy.yaml"),
        &["roles: [backup]"],
    );
}

#[test]
fn a_comment_does_not_hand_access_to_the_policy() {
    let site = Site::new();
    site.init_three("--no-policy");
    let retire = format!("{UPDATE} --retire validator");

    site.write("cluster/shared.yaml", "# api: {clients: [\"@policy\"]}\n");
    assert_says(&site.ends(2, &retire), &["would leave api.clients empty"]);

    site.write("cluster/shared.yaml", "api: {clients: [\"@policy\"]}\n");
    assert_says(
        &site.ends(0, &retire),
        &["make sure that the cluster has a policy"],
    );
}

#[test]
fn commands_that_cannot_use_the_directory_say_what_they_need() {
    let site = initialised();

    assert_says(
        &site.ends(2, "connect --dir cluster"),
        &["cluster/clients/NAME"],
    );
    assert_says(
        &site.ends(2, "audit show --dir cluster"),
        &["--config /etc/consigner/consigner.yaml"],
    );
}

#[test]
#[ignore = "needs bash, tar and xz"]
fn a_directory_of_the_last_release_takes_every_command() {
    need::program("xz");
    let site = Site::new();
    site.shell(&format!(
        "tar -xJf '{}/tests/released/babbffb0.init.tar.xz'",
        env!("CARGO_MANIFEST_DIR")
    ));
    let config = site.read("cluster/node1/consigner.yaml");
    let master_key = site.read("cluster/sealing.key");

    site.ends(0, "init renew --dir cluster");
    assert_eq!(site.read("cluster/node1/consigner.yaml"), config);

    // That release wrote other lines for a host with a name.
    assert_says(
        &site.ends(3, UPDATE),
        &["haproxy.cfg was edited or written by another version"],
    );
    std::fs::remove_file(site.path("cluster/haproxy/haproxy.cfg")).unwrap();
    site.ends(0, UPDATE);

    site.ends(0, "init client --dir cluster teku");
    site.ends(0, "init node --dir cluster 10.0.0.4");
    site.ends(0, &format!("{UPDATE} --new-master-key"));
    site.ends(
        0,
        "init restore --dir cluster --to restored --no-doppelganger-protection",
    );

    assert_says(
        &site.read("restored/node4/consigner.yaml"),
        &[r#"clients: ["validator", "teku"]"#, "master-2.key"],
    );
    assert_eq!(site.read("restored/node4/sealing.key"), master_key);
}

#[test]
fn an_edited_network_file_is_refused_with_the_steps_that_bring_it_to_the_nodes() {
    let site = super::threshold::cluster::Cluster::init(3, "").site;
    let edited = site.read("cluster/network.yaml") + "ELECTRA_FORK_VERSION: 0x050000f1\n";
    site.write("cluster/network.yaml", &edited);
    assert_says(&site.ends(2, UPDATE), &["network: shared/network.yaml"]);

    std::fs::create_dir(site.path("cluster/shared")).unwrap();
    site.write("cluster/shared/network.yaml", &edited);
    let settings = site.read("cluster/shared.yaml") + "network: shared/network.yaml\n";
    site.write("cluster/shared.yaml", &settings);
    site.ends(0, UPDATE);
    assert_eq!(site.read("cluster/node3/shared/network.yaml"), edited);
    assert_says(
        &site.read("cluster/node3/consigner.yaml"),
        &["shared/network.yaml"],
    );
}
