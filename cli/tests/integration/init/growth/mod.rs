//! A benchmark: what each job but signing costs with a usual number of keys, and with ten times as many.

mod jobs;
mod meter;

use meter::{Cost, Meter};

const USUAL_KEYS: usize = 2_000;

/// Ten times the work may cost more than ten times as much, because larger maps are deeper and miss the caches.
const GROWTH_MAX: f64 = 15.0;

/// A job that is cheaper than this is measured mostly by the noise of the idle nodes, and counts as this much.
const NOISE_S: f64 = 0.1;

#[test]
#[ignore = "a benchmark; needs Postgres"]
fn jobs_on_whole_keys() {
    compare(jobs::on_whole_keys);
}

#[test]
#[ignore = "a benchmark"]
fn jobs_on_shares() {
    compare(jobs::on_shares);
}

#[test]
#[ignore = "a benchmark; needs Postgres"]
fn jobs_beside_web3signer() {
    compare(jobs::beside_web3signer);
}

#[expect(clippy::print_stdout, reason = "the figures are its result")]
fn compare(jobs: fn(&mut Meter, usize)) {
    let run = |keys| {
        let mut meter = Meter::default();
        jobs(&mut meter, keys);
        meter.costs
    };
    let usual = run(USUAL_KEYS);
    let mut large = run(10 * USUAL_KEYS);
    let too_steep = |large: &[(String, Cost)]| {
        let rows = usual
            .iter()
            .zip(large)
            .filter(|((_, usual), (_, large))| growth(*usual, *large) > GROWTH_MAX);
        rows.map(|((name, _), _)| name).collect::<Vec<_>>()
    };

    // A busy host makes a job dearer and never cheaper, so the lower of two costs is the truer one.
    if !too_steep(&large).is_empty() {
        for ((_, cost), (_, again)) in large.iter_mut().zip(run(10 * USUAL_KEYS)) {
            cost.cpu_s = cost.cpu_s.min(again.cpu_s);
        }
    }

    println!("| job | CPU, s | growth | MiB |\n|---|---:|---:|---:|");
    for ((name, usual), (_, large)) in usual.iter().zip(&large) {
        println!(
            "| {name} | {:.2} → {:.2} | {:.0} | {:.0} → {:.0} |",
            usual.cpu_s,
            large.cpu_s,
            growth(*usual, *large),
            usual.peak_mib,
            large.peak_mib
        );
    }
    assert_eq!(too_steep(&large), [""; 0]);
}

fn growth(usual: Cost, large: Cost) -> f64 {
    large.cpu_s.max(NOISE_S) / usual.cpu_s.max(NOISE_S)
}
