//! `keys.sealer.*`: the sealers that wrap the cluster's data keys. Also reads
//! `keys.keyholder.*`.
//!
//! One sealer wraps new data keys, and every configured one can unwrap. No section holds a secret:
//! secrets come from files or the environment.

pub use super::values::SealerKind;

use super::keyholder::{KeyholderAddress, KeyholderConfig, Measurements};
use super::keys::table::Aws;
use super::keys::{Rows as _, TABLE};
use super::resolve::Resolver;
use consigner_keys::remote::{AwsConfig, AwsKmsConfig, VaultTransitConfig};
use std::path::PathBuf;

/// The sealers of a node; the one in use is always configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealerConfig {
    /// Which one wraps new data keys.
    pub in_use: SealerKind,
    /// `keys.sealer.local`.
    pub local: Option<LocalConfig>,
    /// Whether the keyholder may have a key file that the node lacks. A child keyholder has only
    /// what the node gives it.
    pub keyholder_may_have_key_file: bool,
    /// `keys.sealer.aws-kms`.
    pub aws_kms: Option<AwsKmsConfig>,
    /// `keys.sealer.vault-transit`.
    pub vault_transit: Option<VaultTransitConfig>,
}

/// See `keys.sealer.local.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalConfig {
    /// The secret that wraps new data keys.
    pub secret: LocalSecret,
    /// Earlier key files, for unwrapping only.
    pub previous_key_files: Vec<PathBuf>,
    /// Earlier passphrase files, for unwrapping only.
    pub previous_passphrase_files: Vec<PathBuf>,
}

/// Where the local sealer's key comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalSecret {
    /// 32 random bytes.
    KeyFile(PathBuf),
    /// A passphrase, stretched.
    PassphraseFile(PathBuf),
}

impl Resolver<'_> {
    pub(super) fn sealer(&mut self) -> SealerConfig {
        let rows = &TABLE.keys.sealer;
        let in_use = self.get(&rows.in_use);
        let keyholder = self.settings.text(TABLE.keys.keyholder.address.path);
        let keyholder_may_have_key_file =
            keyholder.is_some_and(|address| !address.eq_ignore_ascii_case("child"));

        match in_use {
            Some(SealerKind::Local)
                if !keyholder_may_have_key_file && !self.is_set(&rows.local.passphrase_file) =>
            {
                let reason = "keys.sealer.use is local, which needs a path here or a keys.sealer.local.passphrase-file \
                           (a new key file: openssl rand -hex 32)";
                self.needs(&rows.local.key_file, reason);
            }
            Some(SealerKind::AwsKms) => {
                let reason = "keys.sealer.use is aws-kms, which needs a key id, ARN or alias here";
                self.needs(&rows.aws_kms.key_id, reason);
            }
            Some(SealerKind::VaultTransit) if !self.is_set(&rows.vault_transit.key) => {
                let reason = "keys.sealer.use is vault-transit, which needs the server's URL here";
                self.needs(&rows.vault_transit.address, reason);
            }
            Some(SealerKind::Local | SealerKind::VaultTransit) | None => {}
        }

        SealerConfig {
            in_use: in_use.unwrap_or(*rows.in_use.default_value()),
            local: self.local_sealer(),
            keyholder_may_have_key_file,
            aws_kms: self.aws_kms(),
            vault_transit: self.vault_transit(),
        }
    }

    fn local_sealer(&mut self) -> Option<LocalConfig> {
        let rows = &TABLE.keys.sealer.local;
        self.excludes(
            &rows.passphrase_file,
            &rows.key_file,
            "a node can have only one local master key",
        );

        let key_file = self.get(&rows.key_file).map(LocalSecret::KeyFile);
        let passphrase_file = self
            .get(&rows.passphrase_file)
            .map(LocalSecret::PassphraseFile);

        Some(LocalConfig {
            secret: key_file.or(passphrase_file)?,
            previous_key_files: self.value(&rows.previous_key_files),
            previous_passphrase_files: self.value(&rows.previous_passphrase_files),
        })
    }

    fn aws_kms(&mut self) -> Option<AwsKmsConfig> {
        let rows = &TABLE.keys.sealer.aws_kms;
        let aws = self.aws_access(&rows.aws);
        let key_id = self.get(&rows.key_id)?;
        self.needs_feature(&rows.key_id, "aws", cfg!(feature = "aws"));
        Some(AwsKmsConfig { key_id, aws })
    }

    /// Region, endpoint and profile of a section.
    pub(super) fn aws_access(&mut self, rows: &Aws) -> AwsConfig {
        AwsConfig {
            region: self.get(&rows.region),
            endpoint: self.get(&rows.endpoint),
            profile: self.get(&rows.profile),
        }
    }

    fn vault_transit(&mut self) -> Option<VaultTransitConfig> {
        let rows = &TABLE.keys.sealer.vault_transit;
        if self.is_set(&rows.address) {
            self.needs(
                &rows.key,
                "the name of the transit key (vault write -f transit/keys/NAME)",
            );
        } else if self.is_set(&rows.key) {
            self.needs(&rows.address, "keys.sealer.vault-transit.key is set");
        }

        let mount = self.value(&rows.mount);
        let key = self.get(&rows.key);
        Some(VaultTransitConfig {
            vault: self.vault_access(&rows.address, &rows.vault)?,
            mount,
            key: key?,
        })
    }

    pub(super) fn keyholder(&mut self) -> Option<KeyholderConfig> {
        let rows = &TABLE.keys.keyholder;
        if !self.is_set(&rows.address) {
            self.unused(
                &rows.keys(),
                &rows.address,
                "the keys stay in the node's process",
            );
            return None;
        }

        let address = self.get(&rows.address);
        let measurements = Measurements {
            pcr0: self.value(&rows.pcr0),
            pcr8: self.get(&rows.pcr8),
            root_ca: self.get(&rows.root_ca),
        };
        let (pcr0, pcr8) = (rows.pcr0.path, rows.pcr8.path);
        let is_measured = !self.settings.texts(pcr0).concat().is_empty() || self.is_set(&rows.pcr8);

        if matches!(address, Some(KeyholderAddress::Vsock(..))) || measurements.root_ca.is_some() {
            let message =
                format!("missing; name the enclave's image here, or its signer in {pcr8}");
            self.require(is_measured, &rows.pcr0, message);
        }

        let is_attested_child = is_measured && address == Some(KeyholderAddress::Child);
        self.require(
            !is_attested_child,
            &rows.address,
            format!(
                "a keyholder that runs as a child process cannot attest itself; remove {pcr0} \
                 and {pcr8}"
            ),
        );

        Some(KeyholderConfig {
            address: address?,
            enclave: is_measured.then_some(measurements),
        })
    }
}
