//! An import that the operator gives up on, while a node is still working on it.

use crate::init::site::assert_says;
use crate::init::threshold::cluster::{Cluster, Frozen, IMPORT};
use consigner_api::client::keys::{self, ImportTerms};
use consigner_testkit::wait::until;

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
    tokio::select! {
        answer = keys::import(&admin, &secrets, None, ImportTerms::default()) => panic!("{answer:?}"),
        () = until_audited("from an operator") => {}
    }
    until_audited("the caller has left").await;
    drop(keyholder);

    cluster.until_ready();
    assert_says(&cluster.site.ends(0, IMPORT), &["3 imported"]);
}
