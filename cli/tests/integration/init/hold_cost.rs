//! A benchmark: what 100,000 held keys cost the leader, and the duties of the keys that run.

use super::beacon::Beacon;
use super::threshold::cluster::{Cluster, IMPORT};
use super::watched::{RESUME, Watched};
use consigner_dev::bench::Meter;
use consigner_dev::signing::{Signed, sign};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use std::time::{Duration, Instant};

const HELD: u64 = 100_000;
const RUNNING: usize = 960;

/// A quarter of mainnet's, so the beacon node is asked four times as often.
const SLOTS: (u64, u64) = (3_000, 32);

/// Each running key votes once in a phase, which lasts an epoch.
const VOTE_EVERY: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stdout, reason = "the figures are its result")]
#[ignore = "a benchmark"]
async fn running_keys_vote_beside_a_hundred_thousand_held_ones() {
    let secrets: Vec<_> = (0..RUNNING as u64 + HELD).map(interop_secret).collect();
    let keys: Vec<_> = secrets.iter().map(SecretKey::public_key).collect();
    let (running, held) = keys.split_at(RUNNING);
    let mut watched = watched(keys.clone());
    watched.cluster.form();
    let cluster = &watched.cluster;
    let site = &cluster.site;
    let end_holds = || site.ends(0, &format!("{RESUME} --no-other-signer"));

    site.write_keys(&secrets[..RUNNING]);
    site.ends(0, IMPORT);
    end_holds();
    watched.until_epoch(cluster.epoch() + 2).await;

    // Blocked keys are watched like the others, and stay held for as long as the measurement needs.
    let other_signer = &watched.beacon.other_signer;
    other_signer
        .lock()
        .unwrap()
        .extend(held.iter().step_by(100));
    site.write_keys(&secrets);
    site.ends(0, IMPORT);
    let during = measure(&watched, running).await;
    let holds = watched.holds("cluster").unwrap();
    assert_eq!(holds.held(), HELD);

    other_signer.lock().unwrap().clear();
    site.ends(0, RESUME);
    end_holds();
    watched.until_epoch(cluster.epoch() + 1).await;
    let after = measure(&watched, running).await;

    println!("{:<28}{:>10}{:>10}{:>8}", "", "held", "not held", "ratio");
    for ((name, during), (_, after)) in during.into_iter().zip(after) {
        println!(
            "{name:<28}{during:>10.1}{after:>10.1}{:>8.2}",
            during / after
        );
    }
}

fn watched(validators: Vec<PublicKey>) -> Watched {
    let cluster = Cluster::init_with_slots(3, "", SLOTS);
    let beacon = Beacon {
        network: Some(cluster.chain.network().clone()),
        validators,
        ..Beacon::default()
    };
    let watched = Watched {
        beacon_url: beacon.clone().serve(),
        cluster,
        beacon,
    };
    watched.update(&format!("--beacon-url {}", watched.beacon_url));
    watched
}

async fn measure(watched: &Watched, running: &[PublicKey]) -> [(&'static str, f64); 5] {
    let cluster = &watched.cluster;
    let leader = watched.status("cluster").unwrap().leader().unwrap();
    let [pid, _keyholder] = cluster.pids(&format!("node{leader}"));
    let client = cluster.validator(leader.try_into().unwrap());
    let mut meter = Meter::start(pid, false).unwrap();

    let began = Instant::now();
    let mut ticks = tokio::time::interval(VOTE_EVERY);
    let mut waits = Vec::new();
    let mut memory_mib = 0.0_f64;
    for key in running {
        ticks.tick().await;
        let duty = cluster.vote(*key, cluster.epoch(), 1);
        let asked = Instant::now();
        let answer = sign(&client, &duty).await;
        waits.push(asked.elapsed());
        assert!(matches!(answer, Ok(Signed::Signature(_))), "{answer:?}");
        memory_mib = memory_mib.max(resident_mib(pid).unwrap());
    }

    let cores = meter.lap().unwrap().div_duration_f64(began.elapsed());
    waits.sort();
    let wait_ms = |percent: usize| waits[(waits.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    [
        ("leader's CPU, % of a core", cores * 100.0),
        ("leader's memory, MiB", memory_mib),
        ("median wait, ms", wait_ms(50)),
        ("99th percentile, ms", wait_ms(99)),
        ("longest wait, ms", wait_ms(100)),
    ]
}

/// `None` once the process has ended.
pub fn resident_mib(pid: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.trim_end_matches("kB").trim().parse().unwrap();
    Some(kib / 1024.0)
}
