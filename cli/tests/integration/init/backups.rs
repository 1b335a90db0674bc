//! Daily backups: who gets them, what their certificate may do, which ones `--keep` deletes, and
//! whom a restore admits.

use super::machines::Machines;
use super::site::{Site, assert_says};
use super::threshold::cluster::{Cluster, IMPORT};

const INIT: &str =
    "init --to cluster --network hoodi --fee-recipient 0x71C7656EC7ab88b098defB751B7401B5f6d8976F";
const PASSPHRASE: &str = "a passphrase for the test";

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn apply_starts_the_daily_backups() {
    Machines::new().run(include_str!("backups.sh"));
}

#[test]
fn whole_keys_get_daily_backups_unless_they_are_declined() {
    for (flags, has_backups) in [
        ("--host a,b,c", true),
        ("--host a --requests", true),
        ("--host a --client daily-backup", true),
        ("--host a,b,c --no-backups", false),
        ("--host a,b,c --threshold", false),
        ("--host a:9100,a:9110,a:9120", false),
    ] {
        let site = Site::new();
        site.ends(0, &format!("{INIT} {flags}"));

        let policy = site.read("cluster/admin/policy.yaml");
        assert_eq!(policy.contains("roles: [backup]"), has_backups, "{flags}");
        assert_eq!(
            site.path("cluster/backup.pass").exists(),
            has_backups,
            "{flags}"
        );
    }
}

#[test]
fn a_cluster_without_a_policy_gets_no_unattended_administrator() {
    let site = Site::new();

    let said = site.ends(0, "init --to cluster --network hoodi --host a --no-policy");

    assert_says(&said, &["There are no daily backups"]);
    assert_says(
        &site.ends(2, "init update --dir cluster --daily-backups"),
        &["without a policy"],
    );
}

fn formed(flags: &str) -> Cluster {
    let mut cluster = Cluster::init(1, flags);
    // The node must keep its data in the test's directory.
    let data = cluster.site.path("data");
    let settings = format!("node: {{data-dir: {data:?}}}");
    cluster.site.write("cluster/shared.yaml", &settings);
    cluster.site.ends(0, "init update --dir cluster");
    cluster.form();
    cluster.site.write("pass", PASSPHRASE);
    cluster
}

#[test]
#[ignore = "slow"]
fn the_role_backup_allows_nothing_else() {
    let cluster = formed("");
    let site = &cluster.site;
    let profile = "--profile cluster/admins/daily-backup/profile.yaml";
    let back_up = format!("cluster backup {profile} --passphrase-file pass --to");

    site.ends(0, &format!("{back_up} first"));
    for command in [
        "cluster remove --id 1",
        "cluster join-token --id 2",
        "policy show",
        "keys list",
    ] {
        assert_says(&site.ends(1, &format!("{command} {profile}")), &["403"]);
    }

    // The role as 0.5.0 defined it.
    let policy = site.read("cluster/admin/policy.yaml");
    site.write("old.yaml", &policy.replace("admin.backup", "admin.cluster"));
    site.ends(0, "policy apply --dir cluster old.yaml");
    site.ends(0, &format!("{back_up} second"));
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_is_held_at_rules_7_forms_with_the_role_of_that_version() {
    let mut cluster = Cluster::init(1, "--no-backups");
    let data = cluster.site.path("data");
    let settings = format!("node: {{data-dir: {data:?}}}\nraft: {{rules-max: 7}}");
    cluster.site.write("cluster/shared.yaml", &settings);
    cluster.site.ends(0, "init update --dir cluster");
    cluster.form();

    let policy = cluster.site.ends(0, "policy show --dir cluster");
    assert_says(&policy, &["admin.cluster", "validator"]);
    let status = cluster.site.ends(0, "cluster status --dir cluster");
    assert_says(&status, &["rules version 8 is not in force yet"]);
}

#[test]
#[ignore = "slow"]
fn no_rewrap_succeeds_before_the_nodes_have_the_new_master_key() {
    let cluster = formed("");
    let site = &cluster.site;
    site.ends(0, IMPORT);
    site.ends(0, "init update --dir cluster --new-master-key");

    let refusal = site.ends(2, "keys rewrap --profile cluster/admin/profile.yaml");

    assert_says(&refusal, &["do not use shared/master-2.key yet"]);
}

#[test]
#[ignore = "needs bash"]
fn keep_leaves_the_last_backup_of_a_key_that_nobody_has_deleted() {
    let [lost, new] = [formed(""), formed("")];
    let site = &new.site;
    let old = |day| format!("backups/backup-2020-01-0{day}T000000Z.consigner");
    let back_up = |from: &Site, to: &str| {
        let to = site.path(to);
        let flags = format!("--passphrase-file pass --to {}", to.display());
        from.ends(0, &format!("cluster backup --dir cluster {flags}"))
    };
    site.shell("mkdir backups");
    site.write(&old(1), "damaged, or under another passphrase");
    for site in [&lost.site, site] {
        site.ends(0, IMPORT);
    }
    back_up(&lost.site, &old(2));
    back_up(&lost.site, &old(3));
    back_up(site, &old(4));
    let key = new.keys()[0];
    site.ends(
        0,
        &format!("keys delete --dir cluster {key} --slashing-protection-out history"),
    );

    let said = site.ends(
        0,
        "cluster backup --dir cluster --passphrase-file pass --to backups --keep 1",
    );

    assert_says(&said, &[&old(1), &old(3), &key.to_string()]);
    assert_eq!(
        [1, 2, 3, 4].map(|day| site.path(&old(day)).exists()),
        [true, false, true, false]
    );
}

#[test]
#[ignore = "needs bash"]
fn a_restore_by_hand_admits_nobody_who_is_retired() {
    let mut cluster = formed("--client validator,leaked");
    let site = &cluster.site;
    site.ends(
        0,
        "cluster backup --dir cluster --to backup --passphrase-file pass",
    );
    site.ends(0, "init admin --dir cluster second");
    site.write("older.yaml", &site.read("cluster/admin/policy.yaml"));
    site.ends(0, "init update --dir cluster --retire leaked,admin");
    for change in ["--grant leaked=validator", "older.yaml"] {
        let refusal = site.ends(2, &format!("policy apply --dir cluster {change}"));
        assert_says(&refusal, &["retired certificate of leaked"]);
    }
    cluster.kill("node1");
    let site = &mut cluster.site;
    site.shell("rm -r data");
    site.ends(0, "init restore --dir cluster --to restored");

    let config = "--config restored/node1/consigner.yaml";
    let restore = format!(
        "cluster restore {config} --backup backup --passphrase-file pass --resume-at-epoch now --yes"
    );
    assert_says(&site.ends(1, &restore), &["not retired", "--policy"]);
    let report = site.ends(0, &format!("{restore} --policy older.yaml"));
    assert_says(&report, &["without the retired leaked, admin"]);

    site.spawn("restored", &mut site.command(&format!("run {config}")));
    site.ends(0, "cluster status --dir restored --wait 2min");
    let policy = site.ends(0, "policy show --dir restored");
    assert_says(&policy, &["validator", "second"]);
    assert!(!policy.contains("leaked"), "{policy}");
    assert_says(
        &site.ends(1, "policy show --profile cluster/admin/profile.yaml"),
        &["403"],
    );
}
