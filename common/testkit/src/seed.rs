//! The seed of property and chaos tests. It is fixed for each commit, so one that passed once passes again;
//! the scheduled run chooses another each time.

use proptest::test_runner::{Config, RngSeed};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;

/// The variable that chooses a seed, and its older name.
const VARIABLES: [&str; 2] = ["CONSIGNER_TEST_SEED", "CONSIGNER_CHAOS_SEED"];

/// The seed of this run. It is printed, so the output of a failed test says how to repeat it.
pub fn seed() -> u64 {
    seed_or(1)
}

/// Like [`seed`], for a test that can try only a small sample of its cases. By default the seed follows from the
/// commit's files, so that each commit tries another sample.
pub fn seed_of_commit() -> u64 {
    let git = crate::process::command("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD^{tree}"])
        .output();
    let tree = git.map(|git| git.stdout).unwrap_or_default();
    let mut hasher = DefaultHasher::new();
    hasher.write(&tree);
    seed_or(hasher.finish() % (1 << 32))
}

#[expect(
    clippy::print_stdout,
    reason = "the harness shows it if the test fails"
)]
fn seed_or(default: u64) -> u64 {
    let chosen = VARIABLES
        .iter()
        .find_map(|name| Some((name, std::env::var(name).ok()?)));
    let seed = match chosen {
        Some((name, text)) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        None => default,
    };

    println!("to repeat this run, set {}={seed}", VARIABLES[0]);
    seed
}

/// One seed for each of `runs` runs of a test: `0..runs` by default. They stay small enough to
/// calculate with.
pub fn series(runs: u64) -> Range<u64> {
    let first = seed().wrapping_sub(1) % (1 << 32) * runs;
    first..first + runs
}

/// The configuration of a property test with this many cases.
pub fn cases(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(seed()),
        failure_persistence: None,
        ..Config::default()
    }
}

/// Draws the steps of a test from [`seed`].
#[derive(Debug)]
pub struct Dice(DefaultHasher);

impl Dice {
    /// The same seed and toolchain give the same draws.
    pub fn seeded() -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(seed());
        Self(hasher)
    }

    /// A number from 0 to `limit - 1`.
    pub fn below(&mut self, limit: usize) -> usize {
        self.0.write_u8(0);
        self.0.finish() as usize % limit
    }
}
