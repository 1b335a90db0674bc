//! Lists the master keys that a backup needs, and checks that the operator's master keys unseal it.

use crate::exit::CommandResult;
use clap::Args;
use consigner_base::error::{Context as _, one_line};
use consigner_client::job::usage;
use consigner_keys::backup::{ClusterSealers, check_keys};
use consigner_keys::sealer::master_key_of;
use consigner_keys::{LocalSealer, Sealers};
use consigner_node::config;
use consigner_node::serve::sealers;
use consigner_rules::State;
use consigner_rules::primitives::ClusterId;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// A master key that is required to unseal some of a backup's keys.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct NeededKey {
    pub sealer: String,
    /// `None` if this build lacks the sealer.
    pub name: Option<String>,
}

/// The master keys needed to restore `state`. Like a restore, this ignores data keys that seal no
/// validator key.
pub(super) fn needed_keys(state: &State) -> BTreeSet<NeededKey> {
    let in_use: BTreeSet<_> = state.whole_keys().map(|sealed| sealed.data_key).collect();
    let data_keys = state
        .data_keys()
        .filter(|data_key| in_use.contains(&data_key.id));
    data_keys
        .map(|data_key| NeededKey {
            sealer: data_key.sealer.clone(),
            name: master_key_of(data_key),
        })
        .collect()
}

/// Where the master key to try comes from.
#[derive(Debug, Args)]
pub(super) struct MasterKeyArgs {
    /// Also decrypt every key with this master key, such as the sealing.key of `consigner init`
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Also decrypt every key with the sealers of this node's configuration: KMS, Vault, a
    /// passphrase or several key files
    #[arg(long, value_name = "FILE", conflicts_with = "key_file")]
    config: Option<PathBuf>,
}

impl MasterKeyArgs {
    /// Checks that every key of a backup can be unsealed. Returns `false`, without checking, if no
    /// master key was given.
    pub async fn check_can_unseal(&self, state: &State, cluster: ClusterId) -> CommandResult<bool> {
        let Some(sealers) = self.build_sealers(cluster).await? else {
            return Ok(false);
        };

        let data_keys: Vec<_> = state.data_keys().cloned().collect();
        let keys = state.whole_keys().cloned().collect();
        let checked = check_keys(
            ClusterSealers {
                sealers: &sealers,
                cluster,
            },
            &data_keys,
            keys,
        )
        .await;

        checked.context(
            "the backup is intact, but its keys cannot be decrypted with this master key",
        )?;
        Ok(true)
    }

    async fn build_sealers(&self, cluster: ClusterId) -> CommandResult<Option<Sealers>> {
        if let Some(file) = &self.key_file {
            crate::keys::harden_or_warn();
            let sealer = LocalSealer::from_key_file(file)
                .map_err(|error| usage(format!("--key-file: {}", one_line(&error))))?;
            return Ok(Some(Sealers::new(Arc::new(sealer), Vec::new())));
        }

        let Some(file) = &self.config else {
            return Ok(None);
        };
        crate::keys::harden_or_warn();
        // Only the sealers' files are needed, so this also works on a machine that does not run a
        // node.
        let config = config::load(file, config::environment(), &[])
            .map_err(usage)?
            .config;
        let sealers = sealers::build(&config.keys.sealer, cluster, None)
            .await
            .map_err(|error| usage(format!("{}: {}", file.display(), one_line(&error))))?;
        Ok(Some(sealers))
    }
}
