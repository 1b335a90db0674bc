//! Commands that scripts run keep working when the program and the cluster differ in age.

use super::running::formed_alone;
use super::site::{Site, assert_says, ended};
use super::threshold::life::printed_commands;
use consigner_testkit::wait::eventually;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Under this name, the debug build knows one more rules version. The binary under test may be a
/// release build, which does not.
fn next_release(site: &Site, line: &str) -> Command {
    let mut command = site.command_of(env!("CARGO_BIN_EXE_consigner"), line);
    command.arg0("consigner-next-rules");
    command
}

fn upgrade(site: &mut Site, node: &str) {
    site.kill(node);
    let mut run = next_release(site, &format!("run --config cluster/{node}/consigner.yaml"));
    site.spawn(node, &mut run);
}

/// One node, whose rules this version does not know.
fn newer_cluster() -> Site {
    let mut site = formed_alone("", |_| ());
    upgrade(&mut site, "node1");
    let raised = format!("{0} of {0}", consigner_rules::RULES_VERSION + 1);
    eventually("the next rules", || {
        let status = site.ends(0, "cluster status --wait 2min");
        status.contains(&raised).then_some(())
    });
    site
}

#[test]
#[ignore = "needs bash"]
fn a_node_joins_a_newer_cluster_only_after_its_upgrade() {
    let mut site = newer_cluster();
    let steps = site.ends(0, &format!("init node --dir cluster {}", site.host(2)));
    let commands: Vec<_> = printed_commands(&steps).collect();
    let [token, _run, add] = &commands[..] else {
        panic!("{steps}")
    };
    site.ends(0, token);
    site.start("node2");

    assert_says(&site.ends(1, add), &["supports rules", "upgrade the node"]);

    // The refusal has used up neither its id nor its token.
    upgrade(&mut site, "node2");
    site.ends(0, add);
}

#[test]
#[ignore = "needs bash"]
fn the_backup_of_a_newer_cluster_is_saved_and_costs_no_older_one() {
    let site = newer_cluster();
    site.write("pass", "a passphrase for the test");
    let older = "backups/backup-2020-01-01T000000Z.consigner";
    site.shell(&format!("mkdir backups; touch {older}"));

    let backup = "cluster backup --to backups --keep 1 --passphrase-file pass";
    let said = site.ends(0, backup);
    assert_says(
        &said,
        &["not checked", "Upgrade consigner", "deletes no older"],
    );
    assert!(!said.contains("is good"), "{said}");
    assert!(site.path(older).exists());

    let (file, _) = said.split_once(':').unwrap();
    let verify = format!(
        "cluster backup verify {file} --passphrase-file pass --key-file cluster/sealing.key"
    );
    assert_says(&site.ends(1, &verify), &["run a newer binary"]);
    let as_next_release = |line: &str| ended(0, &mut next_release(&site, line));
    assert_says(&as_next_release(&verify), &["is good", "opens them"]);

    as_next_release(backup);
    assert!(!site.path(older).exists());
}

#[test]
#[ignore = "slow"]
fn the_strict_doctor_accepts_a_cluster_from_before_pinned_fee_recipients() {
    let mut site = Site::new();
    site.init_three("");
    site.form_three();

    // A new cluster takes a moment to turn on the gap rule.
    let report = eventually("a strict pass", || {
        let output = site
            .command("doctor --dir cluster --strict")
            .output()
            .unwrap();
        output.status.success().then_some(output.stdout)
    });
    assert_says(
        &String::from_utf8(report).unwrap(),
        &["WARN  Fee recipients are not pinned"],
    );
}
