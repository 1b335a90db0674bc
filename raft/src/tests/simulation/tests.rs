//! Plays the seeds.

use super::day::{Day, FAULTS, Fault};
use super::node::Node;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

const VARIABLE: &str = "CONSIGNER_SIMULATION_SEEDS";
const THREADS: usize = 2;

fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let seed = |text: &str| {
        text.parse()
            .map_err(|error| format!("{text:?} is no seed ({error}); give N or FIRST-LAST"))
    };

    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let seeds = seed(first)?..=seed(last)?;
    if seeds.is_empty() {
        Err(format!("the range {text} ends before it begins"))
    } else {
        Ok(seeds)
    }
}

/// What a day has exercised.
struct Played {
    faults: Vec<Fault>,
    signatures: usize,
    elections: usize,
    may_fork: bool,
}

fn play(seed: u64) -> Played {
    let mut day = Day::new(seed);
    if catch_unwind(AssertUnwindSafe(|| day.play())).is_err() {
        let events = day
            .sim
            .story
            .iter()
            .map(|(at, what)| format!("{at:.3?} {what}"));
        let story: Vec<String> = events
            .chain(day.sim.nodes.values().map(Node::describe))
            .collect();
        panic!(
            "seed {seed} fails at {:.3?}, with {} voters:\n{}\n\
             to repeat it: {VARIABLE}={seed} cargo test --workspace --lib every_simulated_day",
            day.sim.now,
            day.sim.nodes.len(),
            story.join("\n"),
        );
    }

    Played {
        faults: day.played,
        signatures: day.sim.oracle.signed.len(),
        elections: day.sim.stood.len(),
        may_fork: day.sim.oracle.may_fork,
    }
}

#[test]
fn every_simulated_day_is_safe_and_live() {
    let chosen = std::env::var_os(VARIABLE).map(|text| parse_seeds(&text.to_string_lossy()));
    play_all(
        chosen
            .unwrap_or(Ok(1..=300))
            .unwrap_or_else(|reason| panic!("{VARIABLE}: {reason}")),
    );
}

#[test]
#[ignore = "slow"]
fn ten_thousand_simulated_days_are_safe_and_live() {
    play_all(1..=10_000);
}

fn play_all(seeds: RangeInclusive<u64>) {
    let shares: [_; THREADS] =
        std::array::from_fn(|share| seeds.clone().skip(share).step_by(THREADS));
    let threads = shares.map(|share| thread::spawn(|| share.map(play).collect::<Vec<_>>()));
    let days: Vec<Played> = threads
        .map(|thread| thread.join())
        .into_iter()
        .flat_map(Result::unwrap)
        .collect();

    // A few seeds, chosen to repeat a failure, need not exercise everything.
    if days.len() >= 300 {
        let is_common = |happened: &dyn Fn(&Played) -> bool| {
            days.iter().filter(|day| happened(day)).count() > days.len() / 10
        };
        assert!(is_common(&|day| day.signatures >= 10), "few signatures");
        assert!(
            is_common(&|day| day.elections >= 2),
            "few changes of the leader"
        );
        assert!(
            is_common(&|day| day.may_fork),
            "few rollbacks that only the gap rule covers"
        );
        assert!(
            is_common(&|day| !day.may_fork),
            "few days that must keep every committed entry"
        );

        for fault in FAULTS {
            assert!(
                is_common(&|day| day.faults.contains(&fault)),
                "few days with {fault:?}"
            );
        }
    }
}

#[test]
fn a_seed_plays_the_same_day_each_time() {
    for seed in 1..=20 {
        let [one, other] = [Day::new(seed), Day::new(seed)].map(|mut day| {
            day.play();
            (day.sim.story, day.sim.oracle.signed, day.sim.random.0)
        });
        assert_eq!(one, other, "seed {seed}");
    }
}

#[test]
fn seeds_that_cannot_be_played_are_refused_with_the_reason() {
    assert_eq!(
        (parse_seeds("7"), parse_seeds("7-9")),
        (Ok(7..=7), Ok(7..=9))
    );

    for (text, reason) in [
        ("", "no seed"),
        ("-1", "no seed"),
        ("1..5", "FIRST-LAST"),
        ("9-7", "ends before"),
    ] {
        assert!(parse_seeds(text).unwrap_err().contains(reason), "{text:?}");
    }
}
