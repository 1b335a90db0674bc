//! Warns of settings that differ from a public network's.

use super::{borrows_public_schedule, public_genesis_time, public_networks};
use crate::config::NetworkConfig;
use consigner_base::time;
use consigner_rules::Network;
use std::time::{Duration, UNIX_EPOCH};

/// Warnings about settings that do not fit the loaded network, each with its key.
pub(super) fn mismatch_warnings(
    config: &NetworkConfig,
    network: &Network,
) -> Vec<(&'static str, String)> {
    let name = network.name();
    let mut warnings = Vec::new();

    if let Some(root) = config
        .genesis_validators_root
        .filter(|_| borrows_public_schedule(config, network))
    {
        let matching_network =
            public_networks().find(|public| public.genesis_validators_root() == Some(root));
        let matching_network = matching_network.map_or_else(
            || "another chain".to_owned(),
            |public| public.name().to_owned(),
        );
        warnings.push((
            "genesis-validators-root",
            format!(
                "{root} is the root of {matching_network}, not of {name}, so {name} duties are refused; \
                 remove this setting unless you run a custom chain"
            ),
        ));
    }

    let Some((configured, builtin)) = config.genesis_time.zip(network.genesis_time()) else {
        return warnings;
    };

    let with_date = |seconds: u64| {
        let date = UNIX_EPOCH
            .checked_add(Duration::from_secs(seconds))
            .map(time::format);
        format!("{seconds} ({})", date.unwrap_or_default())
    };
    let matching_network =
        public_networks().find(|public| public.genesis_time() == Some(configured));

    if configured != builtin {
        warnings.push((
            "genesis-time",
            format!(
                "{} does not match network {name}, whose genesis time is {}. The network's \
                 genesis time is used instead, so remove this setting",
                with_date(configured),
                with_date(builtin)
            ),
        ));
    } else if let Some(matching_network) =
        matching_network.filter(|_| public_genesis_time(network).is_none())
    {
        warnings.push((
            "genesis-time",
            format!(
                "{} is the genesis time of {}, which is a different chain; set this chain's \
                 genesis time (`curl BEACON-NODE/eth/v1/beacon/genesis`)",
                with_date(configured),
                matching_network.name()
            ),
        ));
    }

    warnings
}
