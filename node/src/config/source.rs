//! `keys.source.*` and `keys.decrypt.*`: where a node finds keys to import.

use super::keys::{Defaulted, TABLE};
use super::resolve::Resolver;
use consigner_key_services::{AwsSecretsSource, AzureVaultSource, GcpSecretsSource, VaultKvSource};
use consigner_keys::remote::{AzureVault, ClientSecret, GcpProject};
use consigner_keys::source::{DirectorySource, LoosePermissions, Passwords};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// The sources of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceConfig {
    /// Directory of Web3Signer key configuration files.
    pub key_config: Option<PathBuf>,
    /// Directory of keystores.
    pub keystores: Option<DirectorySource>,
    /// AWS Secrets Manager.
    pub aws_secrets: Option<AwsSecretsSource>,
    /// An Azure Key Vault.
    pub azure_vault: Option<AzureVaultSource>,
    /// GCP Secret Manager.
    pub gcp_secrets: Option<GcpSecretsSource>,
    /// A Vault KV v2 engine.
    pub vault_kv: Option<VaultKvSource>,
    /// The tag of new keys.
    pub tag: Option<String>,
    /// Time between scans of the directories.
    pub poll_interval: Duration,
    /// Whether to accept key files that other users can read.
    pub allow_loose_permissions: bool,
    /// Whether new keys are left to `keys take-over`, because another signer has their history and
    /// may still sign.
    pub awaits_history: bool,
}

impl SourceConfig {
    /// Whether no source is set up.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.key_config.is_none()
            && self.keystores.is_none()
            && self.aws_secrets.is_none()
            && self.azure_vault.is_none()
            && self.gcp_secrets.is_none()
            && self.vault_kv.is_none()
    }

    /// How to treat key files that other users can read.
    #[must_use]
    pub const fn loose_files(&self) -> LoosePermissions {
        if self.allow_loose_permissions {
            LoosePermissions::Warn
        } else {
            LoosePermissions::Refuse
        }
    }
}

/// See `keys.decrypt.*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecryptConfig {
    /// Keystores decrypted in parallel.
    pub threads: NonZeroUsize,
    /// The total memory of their key derivations, in bytes.
    pub memory_max: u64,
}

/// One keystore of the usual cost (scrypt, n = 2^18, r = 8) takes 256 MiB; less would refuse every
/// such keystore.
const DECRYPT_MEMORY_MIN: u64 = 256 << 20;

impl Resolver<'_> {
    pub(super) fn source(&mut self) -> SourceConfig {
        let section = &TABLE.keys.source;
        SourceConfig {
            key_config: self.get(&section.key_config_path),
            keystores: self.keystores(),
            aws_secrets: self.aws_secrets(),
            azure_vault: self.azure_vault(),
            gcp_secrets: self.gcp_secrets(),
            vault_kv: self.vault_kv(),
            tag: self.get(&section.tag),
            poll_interval: self.get_or_default(&section.poll_interval),
            allow_loose_permissions: self.get_or_default(&section.allow_loose_permissions),
            awaits_history: self.settings.has_slashing_database,
        }
    }

    fn keystores(&mut self) -> Option<DirectorySource> {
        let section = &TABLE.keys.source;
        let directory = self
            .get(&section.keystores_passwords_path)
            .map(Passwords::Directory);
        let file = self
            .get(&section.keystores_password_file)
            .map(Passwords::File);

        if !self.is_set(&section.keystores_path) {
            self.report_ineffective(
                &[
                    &section.keystores_passwords_path,
                    &section.keystores_password_file,
                ],
                &section.keystores_path,
                "there are no keystores to open",
            );
        }

        self.forbid_together(
            &section.keystores_password_file,
            &section.keystores_passwords_path,
            "choose one source for the passwords",
        );
        Some(DirectorySource {
            keystores: self.get(&section.keystores_path)?,
            passwords: directory.or(file).unwrap_or(Passwords::Beside),
        })
    }

    fn aws_secrets(&mut self) -> Option<AwsSecretsSource> {
        let section = &TABLE.keys.source.aws_secrets;
        let source = AwsSecretsSource {
            aws: self.aws_access(&section.aws),
            access_key: self.settings.logins.aws.clone(),
            prefixes: self.get_or_default(&section.prefixes_filter),
            tags: self.get_or_default(&section.tags),
        };
        self.check_enabled(&section.enabled, "aws", cfg!(feature = "aws"))
            .then_some(source)
    }

    fn azure_vault(&mut self) -> Option<AzureVaultSource> {
        let section = &TABLE.keys.source.azure_vault;
        let secret_file = self
            .get(&section.client_secret_file)
            .map(ClientSecret::File);
        let vault = AzureVault {
            authority: None,
            ca: None,
            name: self.get(&section.name).unwrap_or_default(),
            endpoint: self.get(&section.endpoint),
            auth_mode: self.get_or_default(&section.auth_mode),
            tenant_id: self.get(&section.tenant_id),
            client_id: self.get(&section.client_id),
            client_secret: secret_file
                .or_else(|| self.settings.logins.azure.clone().map(ClientSecret::Text)),
            timeout: self.get_or_default(&section.timeout),
        };
        let tags = self.get_or_default(&section.tags);

        if !self.check_enabled(&section.enabled, "azure", cfg!(feature = "azure")) {
            return None;
        }
        self.require_set(&section.name, "needed because this source is enabled");
        Some(AzureVaultSource { vault, tags })
    }

    fn gcp_secrets(&mut self) -> Option<GcpSecretsSource> {
        let section = &TABLE.keys.source.gcp_secrets;
        let project = GcpProject {
            id: self.get(&section.project_id).unwrap_or_default(),
            endpoint: self.get(&section.endpoint),
        };
        let filter = self.get(&section.filter);

        if !self.check_enabled(&section.enabled, "gcp", cfg!(feature = "gcp")) {
            return None;
        }
        self.require_set(&section.project_id, "needed because this source is enabled");
        Some(GcpSecretsSource { project, filter })
    }

    /// Whether a source is enabled. Reports a problem if it is, but its Cargo feature is not built.
    fn check_enabled(&mut self, setting: &Defaulted<bool>, feature: &str, is_built: bool) -> bool {
        let enabled = self.get_or_default(setting);
        if enabled {
            self.require_feature(setting, feature, is_built);
        }
        enabled
    }

    fn vault_kv(&mut self) -> Option<VaultKvSource> {
        let section = &TABLE.keys.source.vault_kv;
        let mount = self.get_or_default(&section.mount);
        let path = self.get_or_default(&section.path);
        Some(VaultKvSource {
            vault: self.vault_access(&section.address, &section.vault)?,
            mount,
            path,
        })
    }

    pub(super) fn decrypt(&mut self) -> DecryptConfig {
        let section = &TABLE.keys.decrypt;
        let threads =
            NonZeroUsize::new(self.get_or_default(&section.threads)).unwrap_or(NonZeroUsize::MIN);
        let memory_max = self.get_or_default(&section.memory_max);

        let message = format!(
            "must be at least {} MiB, which is the memory needed to decrypt one scrypt keystore",
            DECRYPT_MEMORY_MIN >> 20
        );
        self.require(
            memory_max >= DECRYPT_MEMORY_MIN,
            &section.memory_max,
            message,
        );

        DecryptConfig {
            threads,
            memory_max,
        }
    }
}
