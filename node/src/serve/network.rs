//! Loads the configured network and its genesis validators root.

mod warnings;

use crate::config::keys::Form;
use crate::config::{Config, Diagnostics, NetworkConfig};
use crate::report::no_break_space_hint;
use consigner_raft::{TimeSettings, check_noted_network};
use consigner_rules::Network;
use consigner_rules::network::{NetworkError, NetworkSpec};
use consigner_rules::primitives::Root;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use warnings::mismatch_warnings;

/// Network files have some 10 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Why there is no chain to sign for.
#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    /// Neither a built-in network nor a file.
    #[error("network {0:?} is not known, and there is no such file; give {allowed}", allowed = Form::Network.allowed())]
    Unknown(String),
    /// The network file cannot be read.
    #[error("network file {} cannot be read", path.display())]
    Read {
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The network file is no network configuration.
    #[error("network file {}{hint}", path.display())]
    Parse {
        path: PathBuf,
        /// A likely cause that the parser cannot name.
        hint: String,
        /// Which key is wrong.
        source: NetworkError,
    },
    /// The genesis validators root is not known.
    #[error(
        "the genesis validators root of network {0} is not known; set genesis-validators-root (for a running chain: \
         `curl BEACON-NODE/eth/v1/beacon/genesis`)"
    )]
    NoRoot(String),
}

/// Loads a network by name or from a file, and returns it with its genesis validators root.
pub fn load(config: &NetworkConfig) -> Result<(Network, Root), ChainError> {
    let network = read(&config.name_or_file)?;
    let root = config
        .genesis_validators_root
        .or(network.genesis_validators_root());
    let root = root.ok_or_else(|| ChainError::NoRoot(network.name().to_owned()))?;

    let network = network.with_genesis_validators_root(root);
    let network = match public_genesis_time(&network).or(config.genesis_time) {
        Some(seconds) => network.with_genesis_time(seconds),
        None => network,
    };

    Ok((network, root))
}

/// Loads a node's network, warns of settings that do not fit it, and compares it with the network
/// recorded in the data directory. Returns `None` if a problem was added to `diagnostics`.
pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics<'_>) -> Option<(Network, Root)> {
    let (network, root) = load(&config.network)
        .inspect_err(|error| diagnostics.refuse_with_error("network", error))
        .ok()?;

    for (key, warning) in mismatch_warnings(&config.network, &network) {
        diagnostics.warn(key, warning);
    }

    if config.api.preferred_client.is_some() && !has_clock(&config.network, &network) {
        let problem = "needs to know when slots begin: set genesis-time, or remove this setting";
        diagnostics.refuse("api.preferred-client", problem);
        return None;
    }

    let comparison = check_noted_network(&config.node.data_dir, &spec(&config.network, &network));
    comparison
        .inspect_err(|error| diagnostics.refuse_with_error("network", error))
        .ok()
        .map(|_| (network, root))
}

fn public_networks() -> impl Iterator<Item = Network> {
    Network::NAMES
        .iter()
        .filter_map(|name| Network::by_name(name))
}

/// Whether `network` has the genesis validators root of a public network, whether it was given by
/// name or as a file.
#[must_use]
pub fn is_public(network: &Network) -> bool {
    let root = network.genesis_validators_root();
    root.is_some() && public_networks().any(|public| public.genesis_validators_root() == root)
}

/// The built-in genesis time, if `network` is a public network, whether given by name or as a file.
///
/// If the root belongs to one public network and the fork schedule to another, the schedule's
/// network is used. Such a root is assumed to be a leftover setting, not a private chain.
fn public_genesis_time(network: &Network) -> Option<u64> {
    if !is_public(network) {
        return None;
    }

    let schedule = |network: &Network| (network.genesis_fork_version(), network.slot_duration_ms());
    public_networks()
        .find(|public| schedule(public) == schedule(network))?
        .genesis_time()
}

/// Whether a public network is configured by name but with a different genesis validators root, as
/// for a private chain that reuses its schedule.
fn borrows_public_schedule(config: &NetworkConfig, network: &Network) -> bool {
    let public_root =
        Network::by_name(&config.name_or_file).and_then(|public| public.genesis_validators_root());
    public_root.is_some() && network.genesis_validators_root() != public_root
}

/// Whether the network's genesis time can be trusted. A private chain that reuses a public
/// network's schedule has its own genesis time, which is known only if `genesis-time` is set.
fn has_clock(config: &NetworkConfig, network: &Network) -> bool {
    // A public network without a built-in genesis time must not use another's: its floors would be
    // years off.
    let has_other_networks_time = is_public(network)
        && public_genesis_time(network).is_none()
        && public_networks().any(|public| {
            public.genesis_time().is_some() && public.genesis_time() == config.genesis_time
        });
    if has_other_networks_time {
        return false;
    }

    config.genesis_time.is_some()
        || (network.genesis_time().is_some() && !borrows_public_schedule(config, network))
}

/// The network, if its genesis time is known.
#[must_use]
pub fn clock(config: &NetworkConfig, network: &Arc<Network>) -> Option<Arc<Network>> {
    has_clock(config, network).then(|| network.clone())
}

/// A node's settings for the ceiling and the gap rule.
#[must_use]
pub fn time_settings(config: &Config, network: &Network) -> TimeSettings {
    TimeSettings {
        is_enabled: config.clock_protection && !config.is_development(),
        clock: network
            .clock()
            .filter(|_| has_clock(&config.network, network)),
        pauses: config.pause_after_outage,
        is_stand_in: config.stand_in.is_some(),
    }
}

/// The description of the network that a node sends to its peers.
#[must_use]
pub fn spec(config: &NetworkConfig, network: &Network) -> NetworkSpec {
    NetworkSpec::of(network, has_clock(config, network))
}

/// A network by its name in any case, or from its file.
pub fn read(name_or_file: &str) -> Result<Network, ChainError> {
    if let Some(network) = Network::by_name(name_or_file) {
        return Ok(network);
    }

    let path = PathBuf::from(name_or_file);
    let text = match consigner_base::text::read(&path, FILE_BYTES_MAX) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(ChainError::Unknown(name_or_file.to_owned()));
        }
        Err(source) => return Err(ChainError::Read { path, source }),
    };

    let name = path.file_stem().map_or_else(
        || "custom".to_owned(),
        |stem| stem.to_string_lossy().into_owned(),
    );
    Network::from_yaml(&text, &name).map_err(|source| ChainError::Parse {
        path,
        hint: no_break_space_hint(&text),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_windows_saves_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\u{feff}GENESIS_FORK_VERSION: 268437776\r\nSECONDS_PER_SLOT: 12\r\n";

        for bytes in [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(
                read(file.path().to_str().unwrap())
                    .unwrap()
                    .genesis_fork_version()
                    .to_string(),
                "0x10000910"
            );
        }
    }

    #[test]
    fn a_network_that_only_web3signer_knows_is_refused_with_the_way_out() {
        assert_eq!(read("Plataberget").unwrap().name(), "plataberget");
        for name in [
            "EPHEMERY",
            "swift",
            "less-swift",
            "https://devnet.example/config.yaml",
        ] {
            let message = read(name).unwrap_err().to_string();
            assert!(
                message.contains(name) && message.contains("save its config.yaml"),
                "{message}"
            );
        }
    }

    #[test]
    fn a_network_that_does_not_know_when_it_began_is_told() {
        let mut config = NetworkConfig::new("minimal".to_owned(), Some(Root([7; 32])));
        assert_eq!(load(&config).unwrap().0.genesis_time(), None);

        config.genesis_time = Some(1_700_000_000);
        assert_eq!(load(&config).unwrap().0.genesis_time(), Some(1_700_000_000));

        let mainnet = NetworkConfig::new("mainnet".to_owned(), None);
        assert!(
            load(&mainnet).unwrap().0.genesis_time().is_some(),
            "public networks know"
        );
    }

    #[test]
    fn a_public_network_keeps_its_own_time_and_warns_of_another() {
        let mainnet = Network::by_name("mainnet").unwrap();
        let loaded = |name: &str, root| {
            let genesis_time = mainnet.genesis_time();
            let config = NetworkConfig {
                genesis_time,
                ..NetworkConfig::new(name.to_owned(), root)
            };
            let (network, _) = load(&config).unwrap();
            (
                network.genesis_time().unwrap(),
                mismatch_warnings(&config, &network)
                    .into_iter()
                    .map(|(_, message)| message)
                    .collect::<String>(),
            )
        };

        assert_eq!(
            loaded("mainnet", mainnet.genesis_validators_root()),
            (1_606_824_023, String::new())
        );

        let (time, message) = loaded("hoodi", None);
        assert!(
            time == 1_742_213_400 && message.contains("does not match network hoodi"),
            "{time} {message}"
        );

        let (time, message) = loaded("hoodi", mainnet.genesis_validators_root());
        assert!(
            time == 1_742_213_400 && message.contains("is the root of mainnet, not of hoodi"),
            "{time} {message}"
        );

        for (name, root) in [("lukso", None), ("minimal", Some(Root([7; 32])))] {
            let (time, message) = loaded(name, root);
            assert!(
                time == 1_606_824_023 && message.contains("is the genesis time of mainnet"),
                "{time} {message}"
            );
        }
    }

    #[test]
    fn the_clock_of_a_public_network_is_not_that_of_another_chain() {
        let has_clock = |name: &str, root, genesis_time| {
            let config = NetworkConfig {
                genesis_time,
                ..NetworkConfig::new(name.to_owned(), root)
            };
            clock(&config, &Arc::new(load(&config).unwrap().0)).is_some()
        };

        let other = Some(Root([7; 32]));
        assert!(has_clock("mainnet", None, None));
        assert!(
            has_clock("lukso", None, Some(5)) && !has_clock("lukso", None, Some(1_606_824_023))
        );
        assert!(has_clock("mainnet", other, Some(5)) && has_clock("minimal", other, Some(5)));
        assert!(!has_clock("mainnet", other, None) && !has_clock("minimal", other, None));
    }
}
