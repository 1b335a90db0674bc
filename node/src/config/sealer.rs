//! `keys.sealer.*`: the sealers that wrap the cluster's data keys.
//!
//! One sealer wraps new data keys, and every configured one can unwrap. No section holds a secret:
//! secrets come from files or the environment.

use super::keys::SEALERS;
use super::resolve::Resolver;
use super::values;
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

/// A kind of sealer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealerKind {
    /// A key file or a passphrase.
    Local,
    /// AWS KMS.
    AwsKms,
    /// The transit engine of a Vault server.
    VaultTransit,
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

impl SealerKind {
    /// Parses its word in the configuration.
    fn from_word(word: &str) -> Option<Self> {
        match word {
            "local" => Some(Self::Local),
            "aws-kms" => Some(Self::AwsKms),
            "vault-transit" => Some(Self::VaultTransit),
            _ => None,
        }
    }

    /// Its word in the configuration and in the replicated state.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Local => SEALERS[0],
            Self::AwsKms => SEALERS[1],
            Self::VaultTransit => SEALERS[2],
        }
    }
}

impl Resolver<'_> {
    pub(super) fn sealer(&mut self) -> SealerConfig {
        let in_use = self.word("keys.sealer.use").and_then(SealerKind::from_word);
        let keyholder = self.settings.text("keys.keyholder.address");
        let keyholder_may_have_key_file =
            keyholder.is_some_and(|address| !address.eq_ignore_ascii_case("child"));

        match in_use {
            Some(SealerKind::Local)
                if !keyholder_may_have_key_file
                    && !self.is_set("keys.sealer.local.passphrase-file") =>
            {
                let reason = "keys.sealer.use is local, which needs a path here or a keys.sealer.local.passphrase-file \
                           (a new key file: openssl rand -hex 32)";
                self.needs("keys.sealer.local.key-file", reason);
            }
            Some(SealerKind::AwsKms) => {
                let reason = "keys.sealer.use is aws-kms, which needs a key id, ARN or alias here";
                self.needs("keys.sealer.aws-kms.key-id", reason);
            }
            Some(SealerKind::VaultTransit) if !self.is_set("keys.sealer.vault-transit.key") => {
                let reason = "keys.sealer.use is vault-transit, which needs the server's URL here";
                self.needs("keys.sealer.vault-transit.address", reason);
            }
            Some(SealerKind::Local | SealerKind::VaultTransit) | None => {}
        }

        SealerConfig {
            in_use: in_use.unwrap_or(SealerKind::Local),
            local: self.local_sealer(),
            keyholder_may_have_key_file,
            aws_kms: self.aws_kms(),
            vault_transit: self.vault_transit(),
        }
    }

    fn local_sealer(&mut self) -> Option<LocalConfig> {
        self.excludes(
            "keys.sealer.local.passphrase-file",
            "keys.sealer.local.key-file",
            "a node has one local key",
        );

        let settings = self.settings;
        let file = |text: &str| (!text.is_empty()).then(|| settings.credential_or_path(text));
        let files = |texts: &[String]| {
            Some(
                texts
                    .iter()
                    .map(|text| settings.credential_or_path(text))
                    .collect(),
            )
        };

        let key_file = self
            .optional("keys.sealer.local.key-file", file)
            .map(LocalSecret::KeyFile);
        let passphrase_file = self
            .optional("keys.sealer.local.passphrase-file", file)
            .map(LocalSecret::PassphraseFile);

        Some(LocalConfig {
            secret: key_file.or(passphrase_file)?,
            previous_key_files: self
                .list("keys.sealer.local.previous-key-files", files)
                .unwrap_or_default(),
            previous_passphrase_files: self
                .list("keys.sealer.local.previous-passphrase-files", files)
                .unwrap_or_default(),
        })
    }

    fn aws_kms(&mut self) -> Option<AwsKmsConfig> {
        let aws = self.aws_access("keys.sealer.aws-kms");
        let key_id = self.text("keys.sealer.aws-kms.key-id")?;
        self.needs_feature("keys.sealer.aws-kms.key-id", "aws", cfg!(feature = "aws"));
        Some(AwsKmsConfig { key_id, aws })
    }

    /// Region, endpoint and profile of a section.
    pub(super) fn aws_access(&mut self, section: &str) -> AwsConfig {
        AwsConfig {
            region: self.text(&format!("{section}.region")),
            endpoint: self.optional(&format!("{section}.endpoint"), values::service_url),
            profile: self.text(&format!("{section}.profile")),
        }
    }

    fn vault_transit(&mut self) -> Option<VaultTransitConfig> {
        const ADDRESS: &str = "keys.sealer.vault-transit.address";
        const KEY: &str = "keys.sealer.vault-transit.key";

        if self.is_set(ADDRESS) {
            self.needs(
                KEY,
                "the name of the transit key (vault write -f transit/keys/NAME)",
            );
        } else if self.is_set(KEY) {
            self.needs(ADDRESS, "keys.sealer.vault-transit.key is set");
        }

        let mount = self.value("keys.sealer.vault-transit.mount", values::text);
        let key = self.text(KEY);
        Some(VaultTransitConfig {
            vault: self.vault_access("keys.sealer.vault-transit")?,
            mount,
            key: key?,
        })
    }
}
