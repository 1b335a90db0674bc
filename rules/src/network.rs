//! Fork schedule, preset and genesis of a [`Network`], built in or read from a consensus
//! specification config file.
//!
//! An unknown genesis validators root or genesis time is `None`, never guessed.

mod builtin;
mod config;
mod fork;
mod numbers;
mod preset;
mod schedule;
mod spec;
#[cfg(test)]
mod tests;

use crate::primitives::{Epoch, Root, Slot};
pub use config::NetworkError;
pub use consigner_safety::clock::SlotClock;
pub use fork::{Fork, ForkEntry, Version};
pub use preset::Preset;
pub use schedule::OtherSchedule;
pub use spec::{NetworkSpec, OtherNetwork};

/// The epoch of a known but unscheduled fork (consensus specification: `FAR_FUTURE_EPOCH`).
pub const FAR_FUTURE_EPOCH: Epoch = u64::MAX;

/// The network parameters needed to compute signing roots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    name: String,
    preset: Preset,
    /// Indexed by [`Fork`]; phase 0 always has a version and epoch 0.
    forks: [ForkEntry; Fork::COUNT],
    slot_duration_ms: u64,
    genesis_validators_root: Option<Root>,
    genesis_time: Option<u64>,
}

impl Network {
    /// The networks that [`Self::by_name`] knows.
    pub const NAMES: &'static [&'static str] = builtin::NAMES;

    /// Looks up a built-in network by name, ignoring case.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        builtin::by_name(name)
    }

    /// The built-in network with this genesis validators root.
    #[must_use]
    pub fn by_root(root: &Root) -> Option<Self> {
        let mut networks = Self::NAMES.iter().filter_map(|name| Self::by_name(name));
        networks.find(|network| network.genesis_validators_root() == Some(*root))
    }

    /// A genesis validators root for messages, with the name of its network if that is built in.
    #[must_use]
    pub fn describe_root(root: &Root) -> String {
        Self::by_root(root).map_or_else(
            || root.to_string(),
            |network| format!("{root} ({})", network.name()),
        )
    }

    /// Reads a configuration file in the format of the consensus specification
    /// (`configs/mainnet.yaml`), or a beacon node's response to `/eth/v1/config/spec`. Unknown keys
    /// are ignored and omitted forks are unscheduled. `PRESET_BASE` selects the preset (mainnet,
    /// minimal, gnosis), and preset values in the file override it. The name is `CONFIG_NAME`, else
    /// `name`. A file that schedules an unknown fork or another slot length is refused.
    ///
    /// The genesis validators root is not part of the format: see
    /// [`Self::with_genesis_validators_root`].
    pub fn from_yaml(text: &str, name: &str) -> Result<Self, NetworkError> {
        config::read(text, name)
    }

    /// The same network on the chain with this genesis validators root.
    #[must_use]
    pub fn with_genesis_validators_root(mut self, root: Root) -> Self {
        self.genesis_validators_root = Some(root);
        self
    }

    /// The same network with this genesis time, in seconds since the Unix epoch.
    #[must_use]
    pub const fn with_genesis_time(mut self, seconds: u64) -> Self {
        self.genesis_time = Some(seconds);
        self
    }

    /// The display name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Limits of SSZ types.
    #[must_use]
    pub const fn preset(&self) -> &Preset {
        &self.preset
    }

    /// The chain's genesis validators root, if known.
    #[must_use]
    pub const fn genesis_validators_root(&self) -> Option<Root> {
        self.genesis_validators_root
    }

    /// Genesis in seconds since the Unix epoch, if known.
    #[must_use]
    pub const fn genesis_time(&self) -> Option<u64> {
        self.genesis_time
    }

    /// Length of a slot in milliseconds.
    #[must_use]
    pub const fn slot_duration_ms(&self) -> u64 {
        self.slot_duration_ms
    }

    /// Slots of an epoch.
    #[must_use]
    pub const fn slots_per_epoch(&self) -> u64 {
        self.preset.slots_per_epoch
    }

    /// Consensus specification `compute_epoch_at_slot`.
    #[must_use]
    pub const fn epoch_at_slot(&self, slot: Slot) -> Epoch {
        slot / self.preset.slots_per_epoch
    }

    /// The slot at a time in milliseconds since the Unix epoch; 0 before genesis, `None` without a
    /// genesis time.
    #[must_use]
    pub fn slot_at_time(&self, unix_ms: u64) -> Option<Slot> {
        Some(self.clock()?.slot_at(unix_ms))
    }

    /// The epoch at a time in milliseconds since the Unix epoch; 0 before genesis, `None` without a
    /// genesis time.
    #[must_use]
    pub fn epoch_at_time(&self, unix_ms: u64) -> Option<Epoch> {
        Some(self.clock()?.epoch_at(unix_ms))
    }

    /// When an epoch begins, in milliseconds since the Unix epoch; at most `u64::MAX`, `None`
    /// without a genesis time.
    #[must_use]
    pub fn epoch_start_ms(&self, epoch: Epoch) -> Option<u64> {
        Some(self.clock()?.epoch_start_ms(epoch))
    }

    /// The chain's clock; `None` without a genesis time.
    #[must_use]
    pub fn clock(&self) -> Option<SlotClock> {
        SlotClock::new(
            self.genesis_time?,
            self.slot_duration_ms,
            self.slots_per_epoch(),
        )
    }

    /// Length of an epoch in milliseconds.
    #[must_use]
    pub const fn epoch_duration_ms(&self) -> u64 {
        self.slot_duration_ms()
            .saturating_mul(self.slots_per_epoch())
    }

    /// The fork version of genesis.
    #[must_use]
    pub fn genesis_fork_version(&self) -> Version {
        self.forks[Fork::Phase0 as usize]
            .version
            .unwrap_or_default()
    }

    /// The fork's version, if this network has one.
    #[must_use]
    pub const fn fork_version(&self, fork: Fork) -> Option<Version> {
        self.forks[fork as usize].version
    }

    /// The fork's first epoch; [`FAR_FUTURE_EPOCH`] if it is not scheduled.
    #[must_use]
    pub const fn fork_epoch(&self, fork: Fork) -> Epoch {
        self.forks[fork as usize].epoch
    }

    /// Whether the fork has an activation epoch.
    #[must_use]
    pub const fn is_scheduled(&self, fork: Fork) -> bool {
        self.fork_epoch(fork) != FAR_FUTURE_EPOCH
    }

    /// The fork that is active at an epoch.
    #[must_use]
    pub fn fork_at_epoch(&self, epoch: Epoch) -> Fork {
        let has_begun =
            |fork: &&Fork| self.is_scheduled(**fork) && self.fork_epoch(**fork) <= epoch;
        Fork::ALL
            .iter()
            .rev()
            .find(has_begun)
            .copied()
            .unwrap_or(Fork::Phase0)
    }

    /// The fork that is active at a slot.
    #[must_use]
    pub fn fork_at_slot(&self, slot: Slot) -> Fork {
        self.fork_at_epoch(self.epoch_at_slot(slot))
    }

    /// The fork with this version; the first one if a network file gives several forks the same
    /// version.
    #[must_use]
    pub fn fork_of_version(&self, version: Version) -> Option<Fork> {
        Fork::ALL
            .iter()
            .copied()
            .find(|fork| self.fork_version(*fork) == Some(version))
    }
}
