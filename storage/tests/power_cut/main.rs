//! Simulated power cuts on a real kernel and a real file system.
//!
//! An ext4 image is stored on an XFS with reflinks, both loop-mounted. While a writer acknowledges
//! what it has made durable in log, state store and snapshots, one atomic reflink copies the image:
//! every block written so far and nothing else. The copy is mounted (ext4 replays its journal) and
//! opened: nothing acknowledged may be missing. As a control, the same test without the log's
//! fsyncs must lose something.
//!
//! The test runs itself again as the writer and as the verifier, so that a crash of either is only
//! a result.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a test, whose sleep chooses the moment of the cut"
)]

mod acks;
mod barrier;
mod mounts;
mod verify;
mod writer;

use consigner_testkit::need;
use consigner_testkit::process::{Process, is_child, this_test};
use consigner_testkit::wait::eventually;
use std::path::Path;
use std::time::Duration;

use acks::Acks;
use mounts::{Mount, Stage};

/// Cuts that must all be clean.
const RUNS: u32 = 25;
/// Cuts without barrier; one loss among them is enough to show that a loss is seen.
const PLANTED_RUNS: u32 = 4;

/// The outcome of a cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    Clean,
    Lost,
    Refused,
}

#[test]
#[ignore = "needs root, loop devices and mkfs.xfs"]
fn a_power_cut_loses_nothing_that_was_acknowledged() {
    if is_child() {
        return play_role();
    }

    let stage = Stage::build().unwrap_or_else(|reason| need::missing("mounts", reason));

    for run in 0..RUNS {
        assert_eq!(cut(&stage, run, true), Cut::Clean, "run {run}");
    }

    let is_noticed = (0..PLANTED_RUNS).any(|run| cut(&stage, run, false) != Cut::Clean);
    assert!(
        is_noticed,
        "the missing barrier was not noticed, so the clean runs prove nothing"
    );
}

/// Starts a child that runs [`play_role`].
fn start_role(role: &str, dir: &Path, acks: &Path) -> Process {
    Process(
        this_test()
            .env("ROLE", role)
            .env("DIR", dir)
            .env("ACKS", acks)
            .spawn()
            .unwrap(),
    )
}

fn play_role() {
    let [role, dir, acks] = ["ROLE", "DIR", "ACKS"].map(|name| std::env::var(name).unwrap());
    match role.as_str() {
        "writer" => writer::run(dir.as_ref(), acks.as_ref(), true),
        "writer without barrier" => writer::run(dir.as_ref(), acks.as_ref(), false),
        "verifier" => std::process::exit(verify::run(dir.as_ref(), acks.as_ref())),
        other => panic!("unknown role {other}"),
    }
}

/// One run: write, cut, mount the copy, verify.
fn cut(stage: &Stage, run: u32, barrier: bool) -> Cut {
    let acks = stage.acks();
    stage.fresh();
    let mut writer = start_role(
        if barrier {
            "writer"
        } else {
            "writer without barrier"
        },
        &stage.data(),
        &acks,
    );
    eventually("the first acknowledgement", || {
        assert!(writer.try_wait().unwrap().is_none(), "the writer ended");
        Acks::read(&acks).log
    });

    // Varies the moment of the cut between runs.
    std::thread::sleep(Duration::from_millis(150 + u64::from(run) * 211 % 700));

    // Copy the acknowledgements first: everything in them must be in the image.
    let promised = stage.keep(&acks);
    let copy = stage.copy_image();
    assert!(
        writer.0.try_wait().unwrap().is_none(),
        "the writer ended by itself"
    );
    drop(writer);

    let mount = Mount::image(&copy, &stage.copy_dir());
    let cut = verify(&mount.dir().join("s"), &promised);
    let acks = Acks::read(&promised);
    println!(
        "power_cut run {run}{}: {cut:?}, acknowledged {acks:?}",
        if barrier { "" } else { " without barrier" }
    );

    drop(mount);
    std::fs::remove_file(&copy).unwrap();
    cut
}

fn verify(dir: &Path, acks: &Path) -> Cut {
    match start_role("verifier", dir, acks).ended() {
        Some(0) => Cut::Clean,
        Some(1) => Cut::Lost,
        _ => Cut::Refused,
    }
}
