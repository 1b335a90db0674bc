//! The chain that a fleet signs for.
//!
//! Its clock is the real one, so the ceiling and the floors work as they do on mainnet. But an
//! epoch takes 20 ms: a few keys can then carry a load without running ahead of the clock, and a
//! floor lasts only for its 12 s.

use crate::storm::Chain;
use consigner_base::time::now_ms;
use consigner_rules::{Network, Root};

const SLOT_DURATION_MS: u64 = 10;
const SLOTS_PER_EPOCH: u64 = 2;

/// How long the chain has been running when a fleet is made.
const AGE_SECONDS: u64 = 3_600;

/// The last two forks begin this long after that, so that most loads sign on both sides of one.
const ELECTRA_AFTER_SECONDS: u64 = 20;
const FULU_AFTER_SECONDS: u64 = 25;

pub(super) const GENESIS_VALIDATORS_ROOT: Root = Root([0xf1; 32]);

/// The genesis time of a chain that is made now.
pub(super) fn genesis_time() -> u64 {
    now_ms() / 1000 - AGE_SECONDS
}

/// The network's configuration file.
pub(super) fn file() -> String {
    let epoch = |seconds| (AGE_SECONDS + seconds) * 1000 / (SLOT_DURATION_MS * SLOTS_PER_EPOCH);
    let forks = [
        ("ALTAIR", 0),
        ("BELLATRIX", 0),
        ("CAPELLA", 0),
        ("DENEB", 0),
        ("ELECTRA", epoch(ELECTRA_AFTER_SECONDS)),
        ("FULU", epoch(FULU_AFTER_SECONDS)),
    ];
    let forks = (1..).zip(forks).map(|(number, (name, epoch))| {
        format!("{name}_FORK_VERSION: 0x0{number}0000f1\n{name}_FORK_EPOCH: {epoch}\n")
    });

    format!(
        "CONFIG_NAME: chaos\nSLOT_DURATION_MS: {SLOT_DURATION_MS}\n\
         SLOTS_PER_EPOCH: {SLOTS_PER_EPOCH}\nGENESIS_FORK_VERSION: 0x000000f1\n{}",
        String::from_iter(forks)
    )
}

/// The chain of [`file()`] that began at this time.
pub(super) fn chain(genesis_time: u64) -> Option<Chain> {
    let network = Network::from_yaml(&file(), "chaos").ok()?;
    Chain::new(
        network
            .with_genesis_validators_root(GENESIS_VALIDATORS_ROOT)
            .with_genesis_time(genesis_time),
    )
}
