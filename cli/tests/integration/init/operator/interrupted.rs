//! An import or a repair that the operator gives up on, or repeats.

use crate::init::front::{Front, Handling};
use crate::init::site::assert_says;
use crate::init::threshold::cluster::{Cluster, Frozen, IMPORT};
use consigner_client::keys::{self, ImportTerms};
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::sync::{Arc, OnceLock};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_does_not_arrive_after_its_import_was_given_up() {
    let mut cluster = Cluster::init(3, "");
    cluster.form();
    let until_audited = async |words: &str| {
        until(words, async || {
            cluster
                .site
                .shell("cat cluster/node1/data/audit/*")
                .contains(words)
        })
        .await;
    };

    let keyholder = Frozen::new(cluster.pids("node1")[1]);
    let admin = cluster.admin();
    let secrets = [&cluster.secrets[0]];
    let admin = admin.into();
    tokio::select! {
        answer = keys::import(&admin, &secrets, None, ImportTerms::default()) => panic!("{answer:?}"),
        () = until_audited("from an operator") => {}
    }
    until_audited("the caller has left").await;
    drop(keyholder);

    cluster.until_ready();
    assert_says(&cluster.site.ends(0, IMPORT), &["3 imported"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_import_names_the_deleted_keys_that_its_history_brings_back() {
    for flags in ["", "--threshold"] {
        let mut cluster = Cluster::init(3, flags);
        cluster.form();
        let site = &cluster.site;
        let key = cluster.keys()[0];
        site.ends(0, IMPORT);
        cluster.until_votes(key).await;
        site.ends(
            0,
            &format!("keys delete --dir cluster {key} --slashing-protection-out out.json"),
        );

        let import = format!("{IMPORT} --slashing-protection out.json");
        let named = format!("  {key}\n");
        let question = [named.as_str(), "brings back the 1 deleted"];
        let unanswered = site.ends(2, &import);
        assert_says(&unanswered, &question);
        assert_says(&unanswered, &["give --yes"]);
        let binary = crate::common::binary();
        for answer in ["", "y", "yes no"] {
            let said = site.shell(&format!("! echo {answer} | '{binary}' {import} 2>&1"));
            assert_says(&said, &["nothing was changed"]);
        }
        assert_says(&site.ends(0, "keys list --dir cluster"), &["2 keys"]);

        assert_says(&site.ends(0, &format!("{import} --yes")), &question);
        assert!(!site.ends(0, &import).contains("deleted keys"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repair_that_is_told_to_end_finishes_its_batch() {
    let mut cluster = Cluster::init(4, "--threshold");
    let front = Front::form(&mut cluster).await;
    let site = &cluster.site;
    site.ends(0, IMPORT);

    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let pid = Arc::new(OnceLock::new());
        let repair = Arc::clone(&pid);
        // The holders are erasing their shares when the signal arrives.
        front.meddle(move |call| {
            if call.body["stop"].is_object() {
                kill_process(*repair.wait(), signal).unwrap();
            }
            Handling::Forward(Box::new(Some))
        });

        // The test itself may run with SIGINT or SIGHUP ignored.
        let line = format!(
            "--default-signal {} keys repair --dir cluster --web3signer-config keys --fresh-shares",
            site.command("").get_program().display()
        );
        let mut command = site.command_of("/usr/bin/env", &line);
        command.stderr(File::create(site.path("said")).unwrap());
        let mut process = Process(command.spawn().unwrap());
        pid.set(Pid::from_child(&process)).unwrap();

        assert_eq!(process.ended(), Some(3), "{signal:?}");
        assert_says(&site.read("said"), &["finishing the batch"]);
        front.stop_meddling();
        cluster.assert_all_sign(2, &cluster.chain.randao(1)).await;
    }
}
