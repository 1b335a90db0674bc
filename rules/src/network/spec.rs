//! The network parameters that all members of a cluster must agree on, and their comparison.

use super::SlotClock;
use super::{Fork, Network};
use crate::primitives::{ClusterIdentity, Epoch, Root};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const ROOT: &str = "genesis-validators-root";
const GENESIS_TIME: &str = "genesis-time";
const GENESIS_VERSION: &str = "GENESIS_FORK_VERSION";
const SLOT_DURATION: &str = "SLOT_DURATION_MS";
const SLOTS_PER_EPOCH: &str = "SLOTS_PER_EPOCH";

/// A network as exchanged between nodes and stored on disk. Uses string keys, since versions may
/// know different ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Display name; not compared between specs.
    pub name: String,
    /// The chain's constants, by their key in the configuration or network file.
    pub values: BTreeMap<String, String>,
    /// Version and first epoch of each scheduled fork.
    pub forks: BTreeMap<String, (String, Epoch)>,
}

/// Two networks that cannot sign for one cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("network {found} is not network {expected}: {key} is {found_value}, not {expected_value}")]
pub struct OtherNetwork {
    /// Name of the network being checked.
    pub found: String,
    /// Name of the expected network.
    pub expected: String,
    key: String,
    found_value: String,
    expected_value: String,
}

impl NetworkSpec {
    /// Describes a network. The genesis time is included only if `has_clock` is set, meaning that
    /// it is known to be the genesis time of this chain.
    #[must_use]
    pub fn of(network: &Network, has_clock: bool) -> Self {
        let preset = network.preset();
        let numbers = [
            (SLOT_DURATION, network.slot_duration_ms()),
            (SLOTS_PER_EPOCH, preset.slots_per_epoch),
            ("MAX_COMMITTEES_PER_SLOT", preset.max_committees_per_slot),
            (
                "MAX_VALIDATORS_PER_COMMITTEE",
                preset.max_validators_per_committee,
            ),
            ("SYNC_COMMITTEE_SIZE", preset.sync_committee_size),
        ];

        let genesis_time = network
            .genesis_time()
            .filter(|_| has_clock)
            .map(|time| (GENESIS_TIME, time));
        let genesis_root = network
            .genesis_validators_root()
            .map(|root| (ROOT, root.to_string()));
        let values = numbers
            .into_iter()
            .chain(genesis_time)
            .map(|(key, number)| (key, number.to_string()))
            .chain(genesis_root)
            .chain([(GENESIS_VERSION, network.genesis_fork_version().to_string())]);

        let entry_if_scheduled = |fork: &Fork| {
            let version = network
                .fork_version(*fork)
                .filter(|_| network.is_scheduled(*fork))?;
            Some((
                fork.name().to_owned(),
                (version.to_string(), network.fork_epoch(*fork)),
            ))
        };

        Self {
            name: network.name().to_owned(),
            values: values.map(|(key, value)| (key.to_owned(), value)).collect(),
            forks: Fork::ALL
                .iter()
                .skip(1)
                .filter_map(entry_if_scheduled)
                .collect(),
        }
    }

    /// Compares with the cluster's identity, which holds only the genesis validators root and a
    /// network name.
    pub fn check_identity(&self, identity: &ClusterIdentity) -> Result<(), OtherNetwork> {
        let root = identity.genesis_validators_root;
        let mut values = BTreeMap::from([(ROOT.to_owned(), root.to_string())]);
        // Compare with the built-in network of the cluster's name only if our name differs, because
        // a network file may reuse a public network's name with values of its own.
        if !self.name.eq_ignore_ascii_case(&identity.network)
            && let Some(builtin) = Network::by_name(&identity.network)
        {
            values.insert(
                GENESIS_VERSION.to_owned(),
                builtin.genesis_fork_version().to_string(),
            );
        }

        let expected = Self {
            name: identity.network.clone(),
            values,
            forks: BTreeMap::new(),
        };
        // The time is irrelevant, because `expected` lists no forks.
        self.check(&expected, 0)
    }

    /// Checks that this is compatible with `expected` at `now_ms` (milliseconds since the Unix
    /// epoch), and reports the first conflict. Extra keys are allowed.
    ///
    /// Fork schedules are corrected one node at a time, so the dates of two kinds of fork may
    /// differ: forks that have not begun, and forks after Deneb. No signature depends on the date
    /// of a fork after Deneb.
    pub fn check(&self, expected: &Self, now_ms: u64) -> Result<(), OtherNetwork> {
        let has_fixed_date = |name: &str| {
            Fork::ALL
                .iter()
                .any(|fork| *fork <= Fork::Deneb && fork.name() == name)
        };
        self.compare(expected, now_ms, has_fixed_date)
    }

    /// Like [`Self::check`], but every fork that has begun must have the same date, as earlier
    /// releases of Consigner require.
    #[must_use]
    pub fn agrees_on_past_forks(&self, expected: &Self, now_ms: u64) -> bool {
        self.compare(expected, now_ms, |_| true).is_ok()
    }

    fn compare(
        &self,
        expected: &Self,
        now_ms: u64,
        needs_same_date: impl Fn(&str) -> bool,
    ) -> Result<(), OtherNetwork> {
        let mismatch = |key: &str, found_value: String, expected_value: String| OtherNetwork {
            found: self.name.clone(),
            expected: expected.name.clone(),
            key: key.to_owned(),
            found_value,
            expected_value,
        };

        for key in [ROOT, GENESIS_VERSION]
            .into_iter()
            .chain(self.values.keys().map(String::as_str))
        {
            if let (Some(found), Some(expected_entry)) =
                (self.values.get(key), expected.values.get(key))
                && found != expected_entry
            {
                return Err(mismatch(key, found.clone(), expected_entry.clone()));
            }
        }

        let current_epoch = self.epoch_at(now_ms).or_else(|| expected.epoch_at(now_ms));
        for (fork, expected_entry) in &expected.forks {
            let (expected_version, expected_epoch) = expected_entry;
            let found = self.forks.get(fork);
            let earliest_epoch = match found {
                Some((_, found_epoch)) => Epoch::min(*found_epoch, *expected_epoch),
                None => *expected_epoch,
            };
            // Without a clock, a fork counts as started if both sides schedule it, or if it is
            // active at genesis.
            let has_begun = match current_epoch {
                Some(current_epoch) => earliest_epoch <= current_epoch,
                None => found.is_some() || earliest_epoch == 0,
            };
            let has_other_version = found.is_some_and(|(version, _)| version != expected_version);

            if has_begun
                && (has_other_version || (found != Some(expected_entry) && needs_same_date(fork)))
            {
                return Err(mismatch(
                    &format!("fork {fork}"),
                    describe_fork(found),
                    describe_fork(Some(expected_entry)),
                ));
            }
        }

        Ok(())
    }

    /// Human-readable differences from another spec of the same network.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let forks: BTreeSet<&String> = self.forks.keys().chain(other.forks.keys()).collect();
        let fork_differences = forks.into_iter().filter_map(|fork| {
            let here = self.forks.get(fork);
            let there = other.forks.get(fork);
            (here != there).then(|| {
                format!(
                    "fork {fork} is {} there and {} here",
                    describe_fork(there),
                    describe_fork(here)
                )
            })
        });

        let [here, there] = [self, other].map(|spec| {
            spec.values
                .get(GENESIS_TIME)
                .map_or("not set", String::as_str)
        });

        let genesis_difference =
            (here != there).then(|| format!("{GENESIS_TIME} is {there} there and {here} here"));
        fork_differences.chain(genesis_difference).collect()
    }

    /// The chain's genesis validators root, if it is known.
    #[must_use]
    pub fn genesis_validators_root(&self) -> Option<Root> {
        self.values.get(ROOT)?.parse().ok()
    }

    /// The chain's clock, if its genesis time is known.
    #[must_use]
    pub fn clock(&self) -> Option<SlotClock> {
        let number = |key| self.values.get(key)?.parse::<u64>().ok();
        SlotClock::new(
            number(GENESIS_TIME)?,
            number(SLOT_DURATION)?,
            number(SLOTS_PER_EPOCH)?,
        )
    }

    fn epoch_at(&self, now_ms: u64) -> Option<Epoch> {
        Some(self.clock()?.epoch_at(now_ms))
    }
}

fn describe_fork(fork: Option<&(String, Epoch)>) -> String {
    fork.map_or_else(
        || "unscheduled".to_owned(),
        |(version, epoch)| format!("{version} from epoch {epoch}"),
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::primitives::{ClusterId, Root};

    /// Epoch 100 of [`devnet`].
    const NOW_MS: u64 = 1_000 + 100 * 32 * 12_000;
    const ALTAIR: &str = "ALTAIR_FORK_VERSION: 0x01000009\nALTAIR_FORK_EPOCH:";

    fn devnet(extra_keys: &str, has_clock: bool) -> NetworkSpec {
        let slot = if extra_keys.contains(SLOT_DURATION) {
            ""
        } else {
            "SECONDS_PER_SLOT: 12"
        };
        let text = format!("GENESIS_FORK_VERSION: 0x00000009\n{slot}\n{extra_keys}\n");
        let network = Network::from_yaml(&text, "devnet").unwrap();
        NetworkSpec::of(
            &network
                .with_genesis_validators_root(Root([7; 32]))
                .with_genesis_time(1),
            has_clock,
        )
    }

    #[test]
    fn what_never_changes_must_be_equal() {
        for (extra_keys, expected) in [
            (
                "SLOT_DURATION_MS: 6000",
                "SLOT_DURATION_MS is 6000, not 12000",
            ),
            ("PRESET_BASE: gnosis", "SLOTS_PER_EPOCH is 16, not 32"),
            (
                "SYNC_COMMITTEE_SIZE: 32",
                "SYNC_COMMITTEE_SIZE is 32, not 512",
            ),
        ] {
            let error = devnet(extra_keys, true)
                .check(&devnet("", true), NOW_MS)
                .unwrap_err();
            assert!(error.to_string().ends_with(expected), "{error}");
        }

        assert_eq!(
            devnet("CONFIG_NAME: renamed", false).check(&devnet("", true), NOW_MS),
            Ok(())
        );
    }

    #[test]
    fn schedules_may_differ_about_the_future_alone() {
        let fits = |found: Option<u64>, expected: Option<u64>, has_clock| {
            let spec = |at: Option<u64>| {
                devnet(
                    &at.map(|at| format!("{ALTAIR} {at}")).unwrap_or_default(),
                    has_clock,
                )
            };
            assert_eq!(spec(found).differences(&spec(expected)).len(), 1);
            spec(found).check(&spec(expected), NOW_MS).is_ok()
        };

        assert!(
            fits(Some(101), None, true)
                && fits(None, Some(101), true)
                && fits(Some(101), Some(200), true)
        );
        assert!(fits(Some(100), None, true), "a node is upgraded late");
        assert!(
            !fits(None, Some(100), true)
                && !fits(Some(100), Some(200), true)
                && !fits(Some(200), Some(9), true)
        );
        assert!(
            fits(None, Some(9), false)
                && !fits(Some(200), Some(300), false)
                && !fits(None, Some(0), false)
        );
    }

    #[test]
    fn the_date_of_a_recent_fork_can_be_corrected_after_it_has_passed() {
        let with_gloas = |version: &str, epoch| {
            let mut spec = devnet("", true);
            spec.forks
                .insert(Fork::Gloas.name().to_owned(), (version.to_owned(), epoch));
            spec
        };
        let outdated = with_gloas("0x07000009", 90);

        for corrected in [devnet("", true), with_gloas("0x07000009", 200)] {
            assert_eq!(corrected.check(&outdated, NOW_MS), Ok(()));
            assert!(!corrected.agrees_on_past_forks(&outdated, NOW_MS));
        }

        assert_eq!(
            with_gloas("0x07000001", 90)
                .check(&outdated, NOW_MS)
                .unwrap_err()
                .key,
            "fork GLOAS"
        );
    }

    #[test]
    fn the_name_in_the_state_tells_public_networks_apart_whatever_the_root() {
        let mainnet = Network::by_name("mainnet").unwrap();
        let genesis_validators_root = mainnet.genesis_validators_root().unwrap();
        let identity = ClusterIdentity {
            cluster_id: ClusterId([1; 16]),
            network: "mainnet".to_owned(),
            genesis_validators_root,
        };
        let check = |network: &Network| NetworkSpec::of(network, true).check_identity(&identity);

        assert_eq!(check(&mainnet), Ok(()));
        let hoodi = Network::by_name("hoodi").unwrap();
        assert_eq!(check(&hoodi).unwrap_err().key, ROOT);
        assert_eq!(
            check(&hoodi.with_genesis_validators_root(genesis_validators_root))
                .unwrap_err()
                .to_string(),
            "network hoodi is not network mainnet: GENESIS_FORK_VERSION is 0x10000910, not 0x00000000"
        );
    }
}
