//! A cluster ends with the test that started it, also when the test panics and a node is frozen.

use consigner_chaos::binary;
use consigner_chaos::cluster::{Cluster, process};
use consigner_testkit::wait::Deadline;
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_leaves_no_process_behind() {
    let binary = binary::under_test().unwrap();
    let cluster = Cluster::start(&binary, 1).await.unwrap();
    let dir = cluster.dir().to_owned();
    let pids: Vec<u32> = (1..=3).map(|node| cluster.pid(node).unwrap()).collect();
    assert!(pids.iter().all(|pid| process::is_of(*pid, &dir)));

    cluster.signal(pids[0], Signal::STOP).unwrap();
    let panicked = tokio::spawn(async move {
        let _held = cluster;
        panic!("as a failing test would");
    });
    assert!(panicked.await.unwrap_err().is_panic());

    let deadline = Deadline::default();
    while pids.iter().any(|pid| process::is_of(*pid, &dir)) {
        deadline
            .pause(format!("processes {pids:?} of {} still run", dir.display()))
            .await;
    }

    assert!(!dir.exists(), "{} was left behind", dir.display());
}
