//! The flags of `consigner keys import` and `keys repair`, and the sources that they name.

use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, JustifiedArgs};
use crate::enclave::EnclaveArgs;
use crate::exit::CommandResult;
use crate::keys::old_holders::OldHoldersArgs;
use crate::tags;
use clap::Args;
use consigner_client::job::usage;
use consigner_key_services::{AwsSecretsSource, AzureVaultSource, GcpSecretsSource, VaultKvSource};
use consigner_keys::DecryptPool;
use consigner_keys::remote::{
    AwsConfig, AzureAuthMode, AzureVault, ClientSecret, GcpProject, VaultAuth, VaultConfig,
};
use consigner_keys::source::{DirectorySource, Passwords};
use consigner_node::config::{SourceConfig, values};
use consigner_operator_keys::import::Supply;
use consigner_operator_keys::trust::Trust;
use consigner_rules::PublicKey;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// `consigner keys import`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::keys) struct ImportArgs {
    #[command(flatten)]
    pub(super) additions: AdditionArgs,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

/// `consigner keys repair`.
#[derive(Debug, Args)]
#[command(after_help = REPAIR_EXAMPLES)]
pub(in crate::keys) struct RepairArgs {
    /// Also split the cluster's whole keys into shares. This cannot be undone. A key whose keystore
    /// cannot be decrypted stays whole
    #[arg(long)]
    pub(super) split: bool,
    /// Split only the public keys in this file
    #[arg(long, value_name = "FILE", requires = "split")]
    pub(super) pubkey_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

/// The flags about new keys, which a repair therefore lacks.
#[derive(Debug, Args)]
pub(super) struct AdditionArgs {
    /// Import only the public keys in this file, and skip the sources' other keys
    #[arg(long, value_name = "FILE")]
    pub(super) pubkey_file: Option<PathBuf>,
    /// The keys' signing history: files (EIP-3076) or a directory of them; merged before a key is
    /// enabled
    #[arg(long, value_name = "FILE|DIR", num_args = 1..)]
    pub(super) slashing_protection: Option<Vec<PathBuf>>,
    /// Import these keys (comma-separated) even if they were deleted from this cluster or were used
    /// by two signers; confirms that no other signer has them
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    pub(super) accept: Vec<PublicKey>,
    /// Give the keys this tag, which puts them into that pool; the policy must define it
    #[arg(long, value_name = "TAG", value_parser = tags::parse_tag)]
    pub(super) set_tag: Option<String>,
}

/// The flags of both commands.
#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    pub(super) access: AccessArgs,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) supply: SupplyArgs,
}

/// The flags of an import or a repair that `consigner apply` and `restore` take too.
#[derive(Debug, Args)]
pub(crate) struct SupplyArgs {
    /// For threshold keys: make new shares of every key, even if no holder lacks its share. This
    /// makes stolen shares worthless
    #[arg(long)]
    pub(crate) fresh_shares: bool,
    #[command(flatten)]
    pub(super) old_holders: OldHoldersArgs,
    #[command(flatten)]
    pub(crate) beacon: BeaconArgs,
    #[command(flatten)]
    pub(crate) justified: JustifiedArgs,
    #[command(flatten)]
    pub(super) enclave: EnclaveArgs,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

/// The key sources, and how to decrypt them.
#[derive(Debug, Args)]
pub(in crate::keys) struct SourceArgs {
    /// A keystore, or a directory of keystores in the layout of any client (Lighthouse, Teku,
    /// Nimbus, Lodestar, Prysm, Web3Signer, staking-deposit-cli)
    #[arg(long, value_name = "DIR|FILE")]
    from: Option<PathBuf>,
    /// Directory with one password file per keystore [default: where the client's layout has them]
    #[arg(long, value_name = "DIR", requires = "from")]
    passwords: Option<PathBuf>,
    /// One password file for all keystores
    #[arg(
        long,
        value_name = "FILE",
        requires = "from",
        conflicts_with = "passwords"
    )]
    password_file: Option<PathBuf>,
    /// Directory of Web3Signer key configuration files (*.yaml)
    #[arg(long, value_name = "DIR")]
    web3signer_config: Option<PathBuf>,
    /// Keystores to decrypt in parallel [default: one per core]
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,
    /// Memory for decryption in MiB; one scrypt keystore takes 256
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(256..=1 << 20))]
    memory_max: u64,
    // These come last, because their help headings apply to all flags that follow.
    #[command(flatten)]
    aws: AwsArgs,
    #[command(flatten)]
    azure: AzureArgs,
    #[command(flatten)]
    gcp: GcpArgs,
    #[command(flatten)]
    vault: VaultArgs,
}

/// AWS Secrets Manager.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "AWS Secrets Manager (credentials from the standard chain)")]
struct AwsArgs {
    /// Import from AWS Secrets Manager
    #[arg(long)]
    aws_secrets: bool,
    /// AWS region [default: from the standard AWS provider chain]
    #[arg(long, value_name = "REGION", requires = "aws_secrets")]
    region: Option<String>,
    /// Profile in the AWS configuration files
    #[arg(long, value_name = "NAME", requires = "aws_secrets")]
    aws_profile: Option<String>,
    /// Endpoint to use instead of the region's
    #[arg(long, value_name = "URL", requires = "aws_secrets", value_parser = parse_service_url)]
    aws_endpoint: Option<String>,
    /// Only secrets whose names have this prefix; may be repeated
    #[arg(long, value_name = "PREFIX", requires = "aws_secrets")]
    prefix: Vec<String>,
    /// Only secrets with this tag; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "aws_secrets", value_parser = parse_secret_tag)]
    tag: Vec<(String, String)>,
}

/// An Azure Key Vault.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Azure Key Vault")]
struct AzureArgs {
    /// Import from the vault of this name
    #[arg(long, value_name = "NAME")]
    azure_vault: Option<String>,
    /// client_secret (the default), system_assigned_managed_identity,
    /// user_assigned_managed_identity or workload_identity
    #[arg(long, value_name = "MODE", requires = "azure_vault", value_parser = parse_azure_auth_mode)]
    azure_auth_mode: Option<AzureAuthMode>,
    /// Tenant of the application [default: AZURE_TENANT_ID]
    #[arg(long, value_name = "ID", requires = "azure_vault")]
    azure_tenant_id: Option<String>,
    /// Application or user-assigned identity [default: AZURE_CLIENT_ID]
    #[arg(long, value_name = "ID", requires = "azure_vault")]
    azure_client_id: Option<String>,
    /// File with the client secret [default: the secret in AZURE_CLIENT_SECRET]
    #[arg(long, value_name = "FILE", requires = "azure_vault")]
    azure_client_secret_file: Option<PathBuf>,
    /// Only secrets with this tag; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "azure_vault", value_parser = |text: &str| values::azure_tag(text).ok_or("NAME=VALUE"))]
    azure_tag: Vec<(String, String)>,
    /// Address to use instead of the vault's usual one
    #[arg(long, value_name = "URL", requires = "azure_vault", value_parser = parse_service_url)]
    azure_endpoint: Option<String>,
}

/// GCP Secret Manager.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "GCP Secret Manager (application default credentials)")]
struct GcpArgs {
    /// Import from the secrets of this project
    #[arg(long, value_name = "PROJECT")]
    gcp_secrets: Option<String>,
    /// Only secrets that match this filter, in Google's syntax
    #[arg(long, value_name = "FILTER", requires = "gcp_secrets")]
    gcp_filter: Option<String>,
    /// Address to use instead of Google's
    #[arg(long, value_name = "URL", requires = "gcp_secrets", value_parser = parse_service_url)]
    gcp_endpoint: Option<String>,
}

/// A Vault KV v2 engine.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Vault KV v2 (token from VAULT_TOKEN, unless a file is named)")]
struct VaultArgs {
    /// Vault server; everything below --vault-path is imported
    #[arg(long, value_name = "URL", value_parser = parse_service_url)]
    vault_kv: Option<String>,
    /// Mount path of the KV v2 engine
    #[arg(long, value_name = "MOUNT", default_value = "secret")]
    vault_mount: String,
    /// Folder below the mount
    #[arg(long, value_name = "PATH", requires = "vault_kv", default_value = "")]
    vault_path: String,
    /// Vault namespace
    #[arg(long, value_name = "NAMESPACE", requires = "vault_kv")]
    vault_namespace: Option<String>,
    /// CAs of the server, PEM
    #[arg(long, value_name = "FILE", requires = "vault_kv")]
    vault_ca: Option<PathBuf>,
    /// File with a token
    #[arg(long, value_name = "FILE", requires = "vault_kv")]
    vault_token_file: Option<PathBuf>,
}

const EXAMPLES: &str = "Examples:
  consigner keys import --dir cluster --from ./validator_keys --password-file ./password
  consigner keys import --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem --from ~/.lighthouse/mainnet/validators --slashing-protection history.json
  consigner keys import --dir cluster --web3signer-config ./key-configs --set-tag lido
  consigner keys import --dir cluster --aws-secrets --region eu-central-1 --prefix validators/ --tag env=prod
  consigner keys import --dir cluster --azure-vault my-vault --azure-tag env=prod
  consigner keys import --dir cluster --gcp-secrets my-project --gcp-filter labels.env=prod
  consigner keys import --dir cluster --vault-kv https://vault:8200 --vault-path validators

Keys are decrypted on this machine and never written to its disk. Stop the other signer first. The command may be
stopped and repeated. If it was stopped or has failed, run `keys delete` before these keys sign elsewhere.
Exit codes: 0 the cluster holds every key, 1 this run added no key, 2 usage, 3 some keys failed or are unconfirmed (each
is reported with file and reason).";

const REPAIR_EXAMPLES: &str = "Examples:
  consigner keys repair --dir cluster --from ./validator_keys --password-file ./password
  consigner keys repair --dir restored --from ./validator_keys --password-file ./password --old-holders-stopped
  consigner keys repair --dir cluster --from ./validator_keys --password-file ./password --split

Only keys that the cluster has get new shares, so the sources may also hold keys that sign elsewhere. A key is reported
as imported if it got new shares, as duplicate if it needed none, and as skipped if it is not the cluster's. The command
may be stopped and repeated.
With --split, a whole key signs until every holder has its share. At the end, the nodes erase it from their disks.
Exit codes: 0 every holder has a share of every key, 1 nothing was done, 2 usage, 3 some keys failed, or their keystores
are missing.";

impl SourceArgs {
    /// Fails unless the flags name a source. Only a repair that gathers the shares can do without one.
    pub(in crate::keys) fn check_names_source(&self) -> CommandResult<()> {
        if self.config().map_err(usage)?.is_empty() {
            let flags = "--from, --web3signer-config, --aws-secrets, --azure-vault, --gcp-secrets or --vault-kv";
            return Err(usage(format!("no key source specified: use {flags}")));
        }
        Ok(())
    }

    /// The sources that the flags name.
    fn config(&self) -> Result<SourceConfig, String> {
        let keystores = self.from.clone().map(|keystores| DirectorySource {
            keystores,
            passwords: self.password_source(),
        });
        Ok(SourceConfig {
            key_config: self.web3signer_config.clone(),
            keystores,
            aws_secrets: self.aws.config()?,
            azure_vault: self.azure.config()?,
            gcp_secrets: self.gcp.config()?,
            vault_kv: self.vault.config()?,
            tag: None,
            poll_interval: Duration::MAX,
            allow_loose_permissions: false,
            awaits_history: false,
        })
    }

    /// Where the keys come from, and who may receive them.
    pub(in crate::keys) fn supply(
        &self,
        trust: Trust,
        beacon: &BeaconArgs,
        justified: JustifiedArgs,
    ) -> CommandResult<Supply> {
        Ok(Supply {
            sources: self.config().map_err(usage)?,
            pool: self.pool(),
            trust,
            beacon_urls: beacon.beacon_url.clone(),
            justification: justified.justification(),
        })
    }

    /// The places that were searched, for messages.
    pub(in crate::keys) fn searched_locations(&self) -> Vec<String> {
        let directories = self.from.iter().chain(&self.web3signer_config);
        let mut places: Vec<String> = directories.map(|path| path.display().to_string()).collect();
        if self.aws.aws_secrets {
            places.push("AWS Secrets Manager, with the given names and tags".to_owned());
        }

        places.extend(
            self.azure
                .azure_vault
                .iter()
                .map(|name| format!("Azure Key Vault {name}, with the given tags")),
        );
        places.extend(
            self.gcp
                .gcp_secrets
                .iter()
                .map(|id| format!("GCP Secret Manager of project {id}, with the given filter")),
        );
        if let Some(address) = &self.vault.vault_kv {
            places.push(format!(
                "{address}, mount {}, below \"{}\"",
                self.vault.vault_mount, self.vault.vault_path
            ));
        }
        places
    }

    fn password_source(&self) -> Passwords {
        match (&self.passwords, &self.password_file) {
            (Some(directory), _) => Passwords::Directory(directory.clone()),
            (None, Some(file)) => Passwords::File(file.clone()),
            (None, None) => Passwords::Beside,
        }
    }

    /// The pool that decrypts the keys.
    pub(in crate::keys) fn pool(&self) -> DecryptPool {
        let threads = self
            .threads
            .or_else(|| std::thread::available_parallelism().ok())
            .unwrap_or(NonZeroUsize::MIN);
        DecryptPool::new(threads, self.memory_max << 20)
    }
}

impl AwsArgs {
    fn config(&self) -> Result<Option<AwsSecretsSource>, String> {
        if !self.aws_secrets {
            return Ok(None);
        }
        require_feature(cfg!(feature = "aws"), "--aws-secrets", "aws")?;

        let aws = AwsConfig {
            region: self.region.clone(),
            endpoint: self.aws_endpoint.clone(),
            profile: self.aws_profile.clone(),
        };
        Ok(Some(AwsSecretsSource {
            aws,
            access_key: None,
            prefixes: self.prefix.clone(),
            tags: self.tag.clone(),
        }))
    }
}

impl AzureArgs {
    fn config(&self) -> Result<Option<AzureVaultSource>, String> {
        let Some(name) = self.azure_vault.clone() else {
            return Ok(None);
        };
        require_feature(cfg!(feature = "azure"), "--azure-vault", "azure")?;

        let vault = AzureVault {
            authority: None,
            ca: None,
            name,
            endpoint: self.azure_endpoint.clone(),
            auth_mode: self.azure_auth_mode.unwrap_or(AzureAuthMode::ClientSecret),
            tenant_id: self.azure_tenant_id.clone(),
            client_id: self.azure_client_id.clone(),
            client_secret: self
                .azure_client_secret_file
                .clone()
                .map(ClientSecret::File),
            timeout: AzureVault::TIMEOUT_DEFAULT,
        };
        Ok(Some(AzureVaultSource {
            vault,
            tags: self.azure_tag.clone(),
        }))
    }
}

impl GcpArgs {
    fn config(&self) -> Result<Option<GcpSecretsSource>, String> {
        let Some(id) = self.gcp_secrets.clone() else {
            return Ok(None);
        };
        require_feature(cfg!(feature = "gcp"), "--gcp-secrets", "gcp")?;

        let project = GcpProject {
            id,
            endpoint: self.gcp_endpoint.clone(),
        };
        Ok(Some(GcpSecretsSource {
            project,
            filter: self.gcp_filter.clone(),
        }))
    }
}

impl VaultArgs {
    fn config(&self) -> Result<Option<VaultKvSource>, String> {
        let Some(address) = self.vault_kv.clone() else {
            return Ok(None);
        };
        require_feature(cfg!(feature = "vault"), "--vault-kv", "vault")?;

        let vault = VaultConfig {
            address,
            namespace: self.vault_namespace.clone(),
            ca: self.vault_ca.clone(),
            auth: VaultAuth::Token {
                file: self.vault_token_file.clone(),
            },
        };
        let path = self.vault_path.trim_matches('/').to_owned();
        Ok(Some(VaultKvSource {
            vault,
            mount: self.vault_mount.clone(),
            path,
        }))
    }
}

fn require_feature(is_enabled: bool, flag: &str, feature: &str) -> Result<(), String> {
    let message = || {
        format!(
            "{flag}: this program was built without `{feature}`; build it with --features {feature}"
        )
    };
    if is_enabled { Ok(()) } else { Err(message()) }
}

fn parse_service_url(text: &str) -> Result<String, String> {
    values::service_url(text).ok_or_else(|| {
        "expected https://HOST[:PORT]; http:// is allowed only for this machine".to_owned()
    })
}

fn parse_azure_auth_mode(text: &str) -> Result<AzureAuthMode, String> {
    AzureAuthMode::named(text).ok_or_else(|| format!("one of {}", AzureAuthMode::NAMES.join(", ")))
}

fn parse_secret_tag(text: &str) -> Result<(String, String), String> {
    let pair = values::pairs(&[text.to_owned()]).and_then(|mut pairs| pairs.pop());
    pair.ok_or_else(|| {
        "expected NAME=VALUE of an AWS secret. `keys import --set-tag` gives the keys a pool's tag"
            .to_owned()
    })
}
