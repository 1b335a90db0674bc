//! Parses the configuration format of the consensus specification, a flat YAML mapping, into a
//! [`Network`].

use super::fork::{Fork, ForkEntry, Version};
use super::numbers::{self, VersionReadings};
use super::preset::Preset;
use super::{FAR_FUTURE_EPOCH, Network};
use crate::primitives::Epoch;
use serde::de::{
    Deserialize, DeserializeOwned, Deserializer, Error as _, IgnoredAny, MapAccess, Visitor,
};
use std::collections::BTreeMap;
use std::fmt;

/// The keys that give the length of a slot, each with its unit in milliseconds. With the name of a
/// fork appended, they give the length from that fork on.
const SLOT_LENGTHS: [(&str, u64); 2] = [("SLOT_DURATION_MS", 1), ("SECONDS_PER_SLOT", 1000)];

/// A list of slot lengths by epoch (EIP-8198).
const SLOT_SCHEDULE: &str = "SLOT_DURATION_SCHEDULE";

/// An invalid network configuration.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// Not YAML, or not a flat mapping of keys to values.
    #[error("the network configuration is not valid YAML")]
    Yaml(#[source] Box<serde_saphyr::Error>),
    /// A key is missing or invalid.
    #[error("{0}")]
    Invalid(String),
    /// The signatures of an unknown fork cannot be computed, and it may change the chain's clock.
    #[error(
        "{fork}_FORK_EPOCH schedules the fork {fork} for epoch {epoch}. This version of \
         Consigner does not know that fork; upgrade Consigner. If the epoch is still in the \
         future, you can remove the setting for now, but you must upgrade before the epoch begins"
    )]
    UnknownFork {
        /// The fork's name in the file.
        fork: String,
        /// Its first epoch.
        epoch: Epoch,
    },
    /// With a wrong slot length, floors would not cover what was signed.
    #[error(
        "{key} changes the slot length at epoch {epoch}. This version of Consigner cannot follow \
         that change; upgrade Consigner. If the epoch is still in the future, you can remove the \
         setting for now, but you must upgrade before the epoch begins. With a wrong slot length, \
         a validator could sign twice after a restore or an import"
    )]
    SlotLengthChanges {
        /// The key that has the new length.
        key: String,
        /// The first epoch with that length.
        epoch: Epoch,
    },
}

pub(super) fn read(text: &str, name: &str) -> Result<Network, NetworkError> {
    let mut config: ConfigValues =
        parse_yaml(text).map_err(|error| NetworkError::Yaml(Box::new(error)))?;
    // No known key at the top level: this may be a beacon node's response, which wraps the keys in
    // `data`.
    if config.values.is_empty()
        && let Ok(SpecResponse { data }) = parse_yaml(text)
    {
        config = data;
    }

    let slot_duration_ms = match (
        config.uint64("SLOT_DURATION_MS")?,
        config.uint64("SECONDS_PER_SLOT")?,
    ) {
        (Some(0), _) => {
            return Err(config.invalid_value_error("SLOT_DURATION_MS", "more than zero"));
        }
        (None, Some(0)) => {
            return Err(config.invalid_value_error("SECONDS_PER_SLOT", "more than zero"));
        }
        // Whole seconds can only come close to a slot of 2.5 s.
        (Some(milliseconds), Some(seconds))
            if milliseconds.abs_diff(seconds.saturating_mul(1000)) >= 1000 =>
        {
            return Err(NetworkError::Invalid(format!(
                "SECONDS_PER_SLOT is {seconds}, but SLOT_DURATION_MS is {milliseconds}: remove the \
                 one that the chain does not use"
            )));
        }
        (Some(milliseconds), _) => milliseconds,
        (None, Some(seconds)) => seconds.saturating_mul(1000),
        (None, None) => {
            return Err(NetworkError::Invalid(
                "SLOT_DURATION_MS: missing".to_owned(),
            ));
        }
    };

    let network = Network {
        name: config
            .text("CONFIG_NAME")
            .filter(|name| !name.is_empty())
            .unwrap_or(name)
            .to_owned(),
        preset: read_preset(&config)?,
        forks: read_fork_schedule(&config)?,
        slot_duration_ms,
        genesis_validators_root: None,
        genesis_time: None,
    };

    check_slot_length_is_constant(&config, &network)?;
    check_forks_are_known(&config, &network)?;
    Ok(network)
}

fn check_slot_length_is_constant(
    config: &ConfigValues,
    network: &Network,
) -> Result<(), NetworkError> {
    for (length_key, unit_ms) in SLOT_LENGTHS {
        let differs_from_initial =
            |length: u64| length.saturating_mul(unit_ms) != network.slot_duration_ms();

        // Keys such as `SLOT_DURATION_MS_<FORK>` change the slot length from that fork on.
        for key in config.values.keys() {
            let Some(fork) = key
                .strip_prefix(length_key)
                .and_then(|suffix| suffix.strip_prefix('_'))
            else {
                continue;
            };
            if let Some(epoch) = scheduled_epoch(config, network, fork)?
                && config.uint64(key)?.is_some_and(differs_from_initial)
            {
                return Err(NetworkError::SlotLengthChanges {
                    key: key.clone(),
                    epoch,
                });
            }
        }

        // So do the entries of `SLOT_DURATION_SCHEDULE`, each from its own epoch on.
        for entry in &config.slot_schedule {
            let epoch = entry.number("EPOCH", numbers::epoch)?.unwrap_or_default();
            if !means_never(network, epoch)
                && entry.uint64(length_key)?.is_some_and(differs_from_initial)
            {
                return Err(NetworkError::SlotLengthChanges {
                    key: SLOT_SCHEDULE.to_owned(),
                    epoch,
                });
            }
        }
    }

    Ok(())
}

fn check_forks_are_known(config: &ConfigValues, network: &Network) -> Result<(), NetworkError> {
    for key in config.values.keys() {
        let Some(fork) = key.strip_suffix("_FORK_EPOCH") else {
            continue;
        };

        let is_known = fork == "GENESIS" || Fork::ALL.iter().any(|known| known.name() == fork);
        if !is_known && let Some(epoch) = scheduled_epoch(config, network, fork)? {
            return Err(NetworkError::UnknownFork {
                fork: fork.to_owned(),
                epoch,
            });
        }
    }

    Ok(())
}

/// The first epoch of a fork; `None` if the file omits it, leaves it empty or gives a value that
/// means "never".
fn scheduled_epoch(
    config: &ConfigValues,
    network: &Network,
    fork: &str,
) -> Result<Option<Epoch>, NetworkError> {
    if config
        .text(&format!("{fork}_FORK_EPOCH"))
        .is_none_or(str::is_empty)
    {
        return Ok(None);
    }

    let epoch = config.fork_epoch(fork)?;
    Ok((!means_never(network, epoch)).then_some(epoch))
}

/// Whether an epoch is a placeholder for "never". Test networks often write an arbitrary large
/// number instead of `FAR_FUTURE_EPOCH`. The usual one, 99,999,999, is decades away even with the
/// shortest epochs; any epoch a century or more after genesis counts too.
const fn means_never(network: &Network, epoch: Epoch) -> bool {
    const CENTURY_MS: u64 = 100 * 365 * 24 * 60 * 60 * 1000;
    epoch >= 99_999_999 || epoch.saturating_mul(network.epoch_duration_ms()) >= CENTURY_MS
}

/// Parses YAML. `.inf` is read as a string instead of being rejected, because a tool that rewrote
/// the file may have saved a huge epoch that way.
fn parse_yaml<T: DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    let options = serde_saphyr::options! { non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString };
    serde_saphyr::from_str_with_options(text, options)
}

fn read_preset(config: &ConfigValues) -> Result<Preset, NetworkError> {
    /// Keeps the product of two limits from overflowing; no network comes close.
    const LIMIT_MAX: u64 = 1 << 24;

    let base = config
        .text("PRESET_BASE")
        .unwrap_or("mainnet")
        .to_ascii_lowercase();
    let mut preset = Preset::by_name(&base).ok_or_else(|| {
        config.invalid_value_error("PRESET_BASE", &format!("one of {:?}", Preset::NAMES))
    })?;

    for (key, value) in [
        ("SLOTS_PER_EPOCH", &mut preset.slots_per_epoch),
        (
            "MAX_COMMITTEES_PER_SLOT",
            &mut preset.max_committees_per_slot,
        ),
        (
            "MAX_VALIDATORS_PER_COMMITTEE",
            &mut preset.max_validators_per_committee,
        ),
        ("SYNC_COMMITTEE_SIZE", &mut preset.sync_committee_size),
    ] {
        match config.uint64(key)? {
            Some(number) if (1..=LIMIT_MAX).contains(&number) => *value = number,
            Some(_) => {
                return Err(
                    config.invalid_value_error(key, &format!("a number from 1 to {LIMIT_MAX}"))
                );
            }
            None => {}
        }
    }

    Ok(preset)
}

fn read_fork_schedule(config: &ConfigValues) -> Result<[ForkEntry; Fork::COUNT], NetworkError> {
    let genesis_version = config.version(Fork::Phase0)?;
    if genesis_version.is_none() {
        return Err(NetworkError::Invalid(
            "GENESIS_FORK_VERSION: missing".to_owned(),
        ));
    }

    let mut forks = [ForkEntry::UNKNOWN; Fork::COUNT];
    forks[Fork::Phase0 as usize] = ForkEntry {
        version: genesis_version,
        epoch: 0,
    };

    let mut previous = Fork::Phase0;
    for fork in Fork::ALL.iter().copied().skip(1) {
        let version = config.version(fork)?;
        let epoch = config.fork_epoch(fork.name())?;
        if epoch != FAR_FUTURE_EPOCH && version.is_none() {
            return Err(NetworkError::Invalid(format!(
                "{fork}_FORK_EPOCH is {epoch}, but {fork}_FORK_VERSION is missing"
            )));
        }
        if epoch < forks[previous as usize].epoch {
            return Err(NetworkError::Invalid(format!(
                "{fork}_FORK_EPOCH is {epoch}, before {previous}_FORK_EPOCH"
            )));
        }

        forks[fork as usize] = ForkEntry { version, epoch };
        previous = fork;
    }

    Ok(forks)
}

fn version_key(fork: Fork) -> String {
    if fork == Fork::Phase0 {
        "GENESIS_FORK_VERSION".to_owned()
    } else {
        format!("{fork}_FORK_VERSION")
    }
}

/// A beacon node's answer to `/eth/v1/config/spec`.
#[derive(serde::Deserialize)]
struct SpecResponse {
    data: ConfigValues,
}

/// The entries of a network file that Consigner uses, by their upper-case key.
#[derive(Default)]
struct ConfigValues {
    /// The values are kept as text, because parsing `0x00000001` as a YAML number would lose its
    /// form.
    values: BTreeMap<String, String>,
    /// The entries of `SLOT_DURATION_SCHEDULE`.
    slot_schedule: Vec<Self>,
}

impl ConfigValues {
    fn is_known(key: &str) -> bool {
        const EXACT_KEYS: &[&str] = &[
            "PRESET_BASE",
            "CONFIG_NAME",
            "EPOCH",
            "SLOTS_PER_EPOCH",
            "MAX_COMMITTEES_PER_SLOT",
            "MAX_VALIDATORS_PER_COMMITTEE",
            "SYNC_COMMITTEE_SIZE",
        ];

        EXACT_KEYS.contains(&key)
            || SLOT_LENGTHS.iter().any(|(name, _)| key.starts_with(name))
            || key.ends_with("_FORK_VERSION")
            || key.ends_with("_FORK_EPOCH")
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    fn uint64(&self, key: &str) -> Result<Option<u64>, NetworkError> {
        self.number(key, numbers::uint64)
    }

    fn fork_epoch(&self, fork: &str) -> Result<Epoch, NetworkError> {
        Ok(self
            .number(&format!("{fork}_FORK_EPOCH"), numbers::epoch)?
            .unwrap_or(FAR_FUTURE_EPOCH))
    }

    fn number(
        &self,
        key: &str,
        parse: fn(&str) -> Option<u64>,
    ) -> Result<Option<u64>, NetworkError> {
        self.text(key)
            .map(|text| {
                parse(text)
                    .ok_or_else(|| self.invalid_value_error(key, "a decimal number below 2^64"))
            })
            .transpose()
    }

    fn version(&self, fork: Fork) -> Result<Option<Version>, NetworkError> {
        let key = version_key(fork);
        let Some(text) = self.text(&key) else {
            return Ok(None);
        };

        let all_versions: Vec<&str> = Fork::ALL
            .iter()
            .filter_map(|fork| self.text(&version_key(*fork)))
            .collect();
        let readings = VersionReadings::from_text(text);
        match (readings.disambiguate(&all_versions), readings.decimal) {
            (Some(version), _) => Ok(Some(version)),
            (None, Some(decimal)) => Err(NetworkError::Invalid(format!(
                "{key}: {text} is ambiguous: it could be {decimal} written as a decimal number, \
                 or 0x{text} without its prefix; write each fork version with 0x, as the \
                 network's own config.yaml does"
            ))),
            (None, None) => Err(self.invalid_value_error(&key, "4 bytes such as 0x01000000")),
        }
    }

    fn invalid_value_error(&self, key: &str, expected: &str) -> NetworkError {
        const SHOWN_CHARS: usize = 100;

        let found: String = self
            .text(key)
            .unwrap_or_default()
            .chars()
            .take(SHOWN_CHARS)
            .collect();
        NetworkError::Invalid(format!("{key}: expected {expected}, found {found:?}"))
    }
}

impl<'de> Deserialize<'de> for ConfigValues {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct KeysVisitor;

        impl<'de> Visitor<'de> for KeysVisitor {
            type Value = ConfigValues;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a mapping of settings to values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<ConfigValues, A::Error> {
                let mut config = ConfigValues::default();
                while let Some(key) = access.next_key::<String>()? {
                    let key = key.to_ascii_uppercase();
                    if ConfigValues::is_known(&key) {
                        let value = access.next_value::<Option<String>>()?.unwrap_or_default();
                        if config.values.insert(key.clone(), value).is_some() {
                            return Err(A::Error::custom(format!(
                                "{} is given twice",
                                key.escape_debug()
                            )));
                        }
                    } else if key == SLOT_SCHEDULE {
                        config.slot_schedule.extend(
                            access
                                .next_value::<Option<Vec<ConfigValues>>>()?
                                .unwrap_or_default(),
                        );
                    } else {
                        access.next_value::<IgnoredAny>()?;
                    }
                }
                Ok(config)
            }
        }

        deserializer.deserialize_map(KeysVisitor)
    }
}
