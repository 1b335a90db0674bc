//! The chain that a fleet signs for.
//!
//! Its clock is the real one, so the ceiling and the floors work as they do on mainnet.

use crate::storm::Chain;
use consigner_base::time::now_ms;
use consigner_rules::{Network, Root};

/// The length of a chain's slots and epochs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    slot_ms: u64,
    slots_per_epoch: u64,
}

impl Timing {
    /// An epoch takes 20 ms. A few keys can then carry a load without running ahead of the clock,
    /// and a floor lasts only for its 12 s.
    pub const FAST: Self = Self {
        slot_ms: 10,
        slots_per_epoch: 2,
    };

    pub const MAINNET: Self = Self {
        slot_ms: 12_000,
        slots_per_epoch: 32,
    };
}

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
pub(super) fn file(timing: Timing) -> String {
    let Timing {
        slot_ms,
        slots_per_epoch,
    } = timing;
    let epoch = |seconds| (AGE_SECONDS + seconds) * 1000 / (slot_ms * slots_per_epoch);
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
        "CONFIG_NAME: chaos\nSLOT_DURATION_MS: {slot_ms}\n\
         SLOTS_PER_EPOCH: {slots_per_epoch}\nGENESIS_FORK_VERSION: 0x000000f1\n{}",
        forks.into_iter().collect::<String>()
    )
}

/// The chain of [`file()`] that began at this time.
pub(super) fn chain(timing: Timing, genesis_time: u64) -> Option<Chain> {
    let network = Network::from_yaml(&file(timing), "chaos").ok()?;
    Chain::new(
        network
            .with_genesis_validators_root(GENESIS_VALIDATORS_ROOT)
            .with_genesis_time(genesis_time),
    )
}
