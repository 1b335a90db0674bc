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
        let section = &TABLE.keys.sealer;
        let in_use = self.get(&section.in_use);
        let keyholder = self.settings.text(TABLE.keys.keyholder.address.path);
        let keyholder_may_have_key_file =
            keyholder.is_some_and(|address| !address.eq_ignore_ascii_case("child"));

        match in_use {
            Some(SealerKind::Local)
                if !keyholder_may_have_key_file && !self.is_set(&section.local.passphrase_file) =>
            {
                let reason = "keys.sealer.use is local, which needs a path here or a keys.sealer.local.passphrase-file \
                           (a new key file: openssl rand -hex 32)";
                self.require_set(&section.local.key_file, reason);
            }
            Some(SealerKind::AwsKms) => {
                let reason = "keys.sealer.use is aws-kms, which needs a key id, ARN or alias here";
                self.require_set(&section.aws_kms.key_id, reason);
            }
            Some(SealerKind::VaultTransit) if !self.is_set(&section.vault_transit.key) => {
                let reason = "keys.sealer.use is vault-transit, which needs the server's URL here";
                self.require_set(&section.vault_transit.address, reason);
            }
            Some(SealerKind::Local | SealerKind::VaultTransit) | None => {}
        }

        SealerConfig {
            in_use: in_use.unwrap_or(*section.in_use.default_value()),
            local: self.local_sealer(),
            keyholder_may_have_key_file,
            aws_kms: self.aws_kms(),
            vault_transit: self.vault_transit(),
        }
    }

    fn local_sealer(&mut self) -> Option<LocalConfig> {
        let section = &TABLE.keys.sealer.local;
        self.forbid_together(
            &section.passphrase_file,
            &section.key_file,
            "a node can have only one local master key",
        );

        let key_file = self.get(&section.key_file).map(LocalSecret::KeyFile);
        let passphrase_file = self
            .get(&section.passphrase_file)
            .map(LocalSecret::PassphraseFile);

        Some(LocalConfig {
            secret: key_file.or(passphrase_file)?,
            previous_key_files: self.get_or_default(&section.previous_key_files),
            previous_passphrase_files: self.get_or_default(&section.previous_passphrase_files),
        })
    }

    fn aws_kms(&mut self) -> Option<AwsKmsConfig> {
        let section = &TABLE.keys.sealer.aws_kms;
        let aws = self.aws_access(&section.aws);
        let key_id = self.get(&section.key_id)?;
        self.require_feature(&section.key_id, "aws", cfg!(feature = "aws"));
        Some(AwsKmsConfig { key_id, aws })
    }

    /// Region, endpoint and profile of a section.
    pub(super) fn aws_access(&mut self, section: &Aws) -> AwsConfig {
        AwsConfig {
            region: self.get(&section.region),
            endpoint: self.get(&section.endpoint),
            profile: self.get(&section.profile),
        }
    }

    fn vault_transit(&mut self) -> Option<VaultTransitConfig> {
        let section = &TABLE.keys.sealer.vault_transit;
        if self.is_set(&section.address) {
            self.require_set(
                &section.key,
                "the name of the transit key (vault write -f transit/keys/NAME)",
            );
        } else if self.is_set(&section.key) {
            self.require_set(&section.address, "keys.sealer.vault-transit.key is set");
        }

        let mount = self.get_or_default(&section.mount);
        let key = self.get(&section.key);
        Some(VaultTransitConfig {
            vault: self.vault_access(&section.address, &section.vault)?,
            mount,
            key: key?,
        })
    }

    pub(super) fn keyholder(&mut self) -> Option<KeyholderConfig> {
        let section = &TABLE.keys.keyholder;
        if !self.is_set(&section.address) {
            self.report_ineffective(
                &section.keys(),
                &section.address,
                "the keys stay in the node's process",
            );
            return None;
        }

        let address = self.get(&section.address);
        let measurements = Measurements {
            pcr0: self.get_or_default(&section.pcr0),
            pcr8: self.get(&section.pcr8),
            root_ca: self.get(&section.root_ca),
        };
        let (pcr0, pcr8) = (section.pcr0.path, section.pcr8.path);
        let is_measured =
            !self.settings.texts(pcr0).concat().is_empty() || self.is_set(&section.pcr8);

        if matches!(address, Some(KeyholderAddress::Vsock(..))) || measurements.root_ca.is_some() {
            let message = format!(
                "missing; give the measurement of the enclave's image here, or that of its \
                     signer in {pcr8}"
            );
            self.require(is_measured, &section.pcr0, message);
        }

        let is_attested_child = is_measured && address == Some(KeyholderAddress::Child);
        self.require(
            !is_attested_child,
            &section.address,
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
