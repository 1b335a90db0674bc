//! A cluster ends with the test that started it, also when the test panics and a node is frozen.

use crate::common::harness::{Harness, NODES};
use crate::common::keyholder;
use consigner_chaos::fleet::{Setup, process};
use consigner_testkit::wait::Deadline;
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_leaves_no_process_behind() {
    let harness = Harness::found(Setup::new(3, 0)).await;
    let dir = harness.fleet.home().to_owned();
    let mut pids = Vec::new();
    for id in NODES {
        pids.extend([harness.node(id).pid(), keyholder::child(&harness, id).await]);
    }
    assert!(pids.iter().all(|pid| process::is_of(*pid, &dir)));

    harness.node(1).signal_group(Signal::STOP).unwrap();
    let panicked = tokio::spawn(async move {
        let _held = harness;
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
