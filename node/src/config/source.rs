//! `keys.source.*` and `keys.decrypt.*`: where a node finds keys to import.

use super::resolve::Resolver;
use super::values;
use consigner_keys::remote::{AzureAuthMode, AzureVault, ClientSecret, GcpProject};
use consigner_keys::source::{
    AwsSecretsSource, AzureVaultSource, DirectorySource, GcpSecretsSource, LoosePermissions,
    Passwords, VaultKvSource,
};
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

/// `name=value`, or a name alone for a tag without a value, as Web3Signer has it.
#[must_use]
pub fn azure_tag(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    Some((values::text(name.trim())?, value.trim().to_owned()))
}

impl Resolver<'_> {
    pub(super) fn source(&mut self) -> SourceConfig {
        SourceConfig {
            key_config: self.path("keys.source.key-config-path"),
            keystores: self.keystores(),
            aws_secrets: self.aws_secrets(),
            azure_vault: self.azure_vault(),
            gcp_secrets: self.gcp_secrets(),
            vault_kv: self.vault_kv(),
            poll_interval: self.duration("keys.source.poll-interval"),
            allow_loose_permissions: self.switch("keys.source.allow-loose-permissions"),
            awaits_history: self.settings.has_slashing_database,
        }
    }

    fn keystores(&mut self) -> Option<DirectorySource> {
        const PATH: &str = "keys.source.keystores-path";
        const DIRECTORY: &str = "keys.source.keystores-passwords-path";
        const FILE: &str = "keys.source.keystores-password-file";

        let directory = self.path(DIRECTORY).map(Passwords::Directory);
        let file = self.path(FILE).map(Passwords::File);

        if !self.is_set(PATH) {
            self.unused(
                |path| [DIRECTORY, FILE].contains(&path),
                PATH,
                "there are no keystores to open",
            );
        }

        self.excludes(FILE, DIRECTORY, "choose one source for the passwords");
        Some(DirectorySource {
            keystores: self.path(PATH)?,
            passwords: directory.or(file).unwrap_or(Passwords::Beside),
        })
    }

    fn aws_secrets(&mut self) -> Option<AwsSecretsSource> {
        let source = AwsSecretsSource {
            aws: self.aws_access("keys.source.aws-secrets"),
            access_key: self.settings.logins.aws.clone(),
            prefixes: self
                .list("keys.source.aws-secrets.prefixes-filter", values::texts)
                .unwrap_or_default(),
            tags: self
                .list("keys.source.aws-secrets.tags", values::pairs)
                .unwrap_or_default(),
        };
        self.enabled(
            "keys.source.aws-secrets.enabled",
            "aws",
            cfg!(feature = "aws"),
        )
        .then_some(source)
    }

    fn azure_vault(&mut self) -> Option<AzureVaultSource> {
        let key = |word: &str| format!("keys.source.azure-vault.{word}");
        let secret_file = self
            .path(&key("client-secret-file"))
            .map(ClientSecret::File);
        let vault = AzureVault {
            authority: None,
            ca: None,
            name: self.text(&key("name")).unwrap_or_default(),
            endpoint: self.optional(&key("endpoint"), values::service_url),
            auth_mode: self
                .optional(&key("auth-mode"), AzureAuthMode::named)
                .unwrap_or(AzureAuthMode::ClientSecret),
            tenant_id: self.text(&key("tenant-id")),
            client_id: self.text(&key("client-id")),
            client_secret: secret_file
                .or_else(|| self.settings.logins.azure.clone().map(ClientSecret::Text)),
            timeout: self.duration(&key("timeout")),
        };
        let tags = self
            .list(&key("tags"), |tags| {
                tags.iter().map(|tag| azure_tag(tag)).collect()
            })
            .unwrap_or_default();

        if !self.enabled(&key("enabled"), "azure", cfg!(feature = "azure")) {
            return None;
        }
        self.needs(&key("name"), "needed because this source is enabled");
        Some(AzureVaultSource { vault, tags })
    }

    fn gcp_secrets(&mut self) -> Option<GcpSecretsSource> {
        let project = GcpProject {
            id: self
                .text("keys.source.gcp-secrets.project-id")
                .unwrap_or_default(),
            endpoint: self.optional("keys.source.gcp-secrets.endpoint", values::service_url),
        };
        let filter = self.text("keys.source.gcp-secrets.filter");

        if !self.enabled(
            "keys.source.gcp-secrets.enabled",
            "gcp",
            cfg!(feature = "gcp"),
        ) {
            return None;
        }
        self.needs(
            "keys.source.gcp-secrets.project-id",
            "needed because this source is enabled",
        );
        Some(GcpSecretsSource { project, filter })
    }

    /// Whether a source is switched on; it then needs its Cargo feature.
    fn enabled(&mut self, path: &str, feature: &str, is_built: bool) -> bool {
        let enabled = self.switch(path);
        if enabled {
            self.needs_feature(path, feature, is_built);
        }
        enabled
    }

    fn vault_kv(&mut self) -> Option<VaultKvSource> {
        let mount = self.value("keys.source.vault-kv.mount", values::text);
        let path = self.value("keys.source.vault-kv.path", |path| {
            Some(path.trim_matches('/').to_owned())
        });
        Some(VaultKvSource {
            vault: self.vault_access("keys.source.vault-kv")?,
            mount,
            path,
        })
    }

    pub(super) fn decrypt(&mut self) -> DecryptConfig {
        let threads =
            NonZeroUsize::new(self.number("keys.decrypt.threads")).unwrap_or(NonZeroUsize::MIN);
        let memory_max = self.value("keys.decrypt.memory-max", values::bytes);

        let message = format!(
            "must be at least {} MiB, which is the memory needed to decrypt one scrypt keystore",
            DECRYPT_MEMORY_MIN >> 20
        );
        self.require(
            memory_max >= DECRYPT_MEMORY_MIN,
            "keys.decrypt.memory-max",
            message,
        );

        DecryptConfig {
            threads,
            memory_max,
        }
    }
}
