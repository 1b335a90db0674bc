//! Every option of Web3Signer's `eth2` mode, those of older releases included, and its meaning
//! here.

use crate::config::keys::{self, TABLE};
use Meaning::{Credential, DataPath, Database, File, Ignored, Key, Off, Refused, Replaced};
use Shape::{List, One, Switch};
use std::sync::LazyLock;

/// An option of Web3Signer.
#[derive(Debug, PartialEq, Eq)]
pub struct Opt {
    /// Its names without dashes, separated by spaces.
    names: &'static str,
    pub(super) shape: Shape,
    pub(super) meaning: Meaning,
}

/// The kind of value that an option takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// One value.
    One,
    /// `true`, `false`, or nothing for `true`.
    Switch,
    /// Values with this separator; the option may be repeated.
    List(&'static str),
}

/// What an option means here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// It sets this key of ours, or a part of it.
    Key(&'static keys::Key, Part),
    /// It is accepted and ignored, with this note.
    Ignored(&'static str),
    /// It is refused for this reason; a switch only when it is on.
    Refused(&'static str),
    /// A switch that is refused for this reason when it is off.
    Off(&'static str),
    /// A filter that must be rewritten: ignoring it would load more keys.
    Replaced(&'static str),
    /// A part of the login to a key source.
    Credential(Login),
    /// `--config-file`.
    File,
    /// `--data-path`.
    DataPath,
    /// `--slashing-protection-db-url`.
    Database,
}

/// How a value is translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Whole,
    Host,
    Port,
    Seconds,
}

/// The options that log in to a key source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Login {
    AwsMode,
    AwsKeyId,
    AwsSecret,
    AzureSecret,
}

const fn opt(names: &'static str, shape: Shape, meaning: Meaning) -> Opt {
    Opt {
        names,
        shape,
        meaning,
    }
}

const fn maps_to(names: &'static str, shape: Shape, key: &'static keys::Key) -> Opt {
    opt(names, shape, Key(key, Part::Whole))
}

const ANY_CLIENT: &str = "not supported, because anyone who reaches the port could sign. Set the clients' CA in \
     api.tls.client-ca (--api-tls-client-ca), or their certificates in api.tls.known-clients";
/// Web3Signer means all CAs that its Java runtime trusts.
const CA_CLIENTS: &str = "not supported, because any public CA could issue a client certificate. Set the clients' CA \
     in api.tls.client-ca (--api-tls-client-ca)";
const LOADER: &str =
    "not needed: keys.decrypt.threads and keys.decrypt.memory-max control how keys are loaded";
const PUSH: &str = "metrics are not pushed: let Prometheus read them at metrics.listen";
const NO_DATABASE: &str =
    "not needed: the cluster keeps the slashing protection itself, without a database";
const PRUNING: &str = "not needed: the cluster keeps only the newest block and vote of each validator; the full \
     history goes to the archive (archive.*)";
const FORK: &str = "a fork epoch cannot be overridden by a flag: write the epoch into a network file and set \
     `network` to that file";
const COMMIT_BOOST: &str =
    "has no effect: grant COMMIT_BOOST in the policy to serve the Commit-Boost API";
const PROXY_KEYS: &str =
    "Commit-Boost's proxy keys are not supported: modules must sign with the consensus key";
const TAGS: &str =
    "give the tags as pairs: --aws-secrets-tag NAME=VALUE (keys.source.aws-secrets.tags)";
const ENCLAVE: &str =
    "there is no enclave signer here: keys are sealed by keys.sealer, which can be AWS KMS";

/// The options before `eth2`.
pub(super) static GLOBAL: LazyLock<Vec<Opt>> = LazyLock::new(|| {
    vec![
        opt("config-file", One, File),
        opt("data-path", One, DataPath),
        maps_to(
            "key-config-path key-store-path",
            One,
            &TABLE.keys.source.key_config_path,
        ),
        opt(
            "key-store-config-file-max-size",
            One,
            Ignored("not needed: a key file may have up to 100 MiB"),
        ),
        maps_to("logging l", One, &TABLE.log.level),
        maps_to("logging-format", One, &TABLE.log.format),
        opt("http-listen-host", One, Key(&TABLE.api.listen, Part::Host)),
        opt("http-listen-port", One, Key(&TABLE.api.listen, Part::Port)),
        maps_to(
            "http-host-allowlist",
            List(","),
            &TABLE.api.access.allowlists.host_allowlist,
        ),
        opt(
            "http-cors-origins",
            List(","),
            Ignored("no CORS headers are sent: browsers cannot call the API"),
        ),
        opt(
            "idle-connection-timeout-seconds",
            One,
            Key(&TABLE.api.idle_timeout, Part::Seconds),
        ),
        opt(
            "access-logs-enabled",
            Switch,
            Ignored("there is no access log: `consigner audit show` lists the requests"),
        ),
        opt(
            "swagger-ui-enabled",
            Switch,
            Ignored("there is no Swagger UI: docs/reference/api.md describes the API"),
        ),
        opt(
            "vertx-worker-pool-size Xworker-pool-size",
            One,
            Ignored("not needed: api.sign-requests-max limits the load"),
        ),
        opt("reload-timeout", One, Ignored(LOADER)),
        opt("signer-load-timeout", One, Ignored(LOADER)),
        opt("signer-load-batch-size", One, Ignored(LOADER)),
        opt("signer-load-sequential-threshold", One, Ignored(LOADER)),
        opt("signer-load-parallel", Switch, Ignored(LOADER)),
        maps_to("metrics-enabled", Switch, &TABLE.metrics.enabled),
        opt("metrics-host", One, Key(&TABLE.metrics.listen, Part::Host)),
        opt("metrics-port", One, Key(&TABLE.metrics.listen, Part::Port)),
        maps_to(
            "metrics-host-allowlist",
            List(","),
            &TABLE.metrics.allowlists.host_allowlist,
        ),
        opt(
            "metrics-category metrics-categories",
            List(","),
            Ignored("not needed: all metrics are served"),
        ),
        opt("metrics-push-enabled", Switch, Refused(PUSH)),
        opt("metrics-push-host", One, Ignored(PUSH)),
        opt("metrics-push-port", One, Ignored(PUSH)),
        opt("metrics-push-interval", One, Ignored(PUSH)),
        opt("metrics-push-prometheus-job", One, Ignored(PUSH)),
        maps_to("tls-keystore-file", One, &TABLE.api.tls.pkcs12),
        maps_to(
            "tls-keystore-password-file",
            One,
            &TABLE.api.tls.pkcs12_password_file,
        ),
        maps_to("tls-known-clients-file", One, &TABLE.api.tls.known_clients),
        opt("tls-allow-any-client", Switch, Refused(ANY_CLIENT)),
        opt("tls-allow-ca-clients", Switch, Refused(CA_CLIENTS)),
    ]
});

/// The options of `eth2`.
pub(super) static ETH2: LazyLock<Vec<Opt>> = LazyLock::new(|| {
    vec![
        maps_to("network", One, &TABLE.network),
        opt("Xnetwork-altair-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-bellatrix-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-capella-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-deneb-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-electra-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-fulu-fork-epoch", One, Refused(FORK)),
        opt("Xnetwork-gloas-fork-epoch", One, Refused(FORK)),
        opt(
            "Xtrusted-setup",
            One,
            Ignored("not needed: signing does not use a trusted setup"),
        ),
        opt(
            "slashing-protection-enabled",
            Switch,
            Off(
                "slashing protection is always on here and needs no database: leave the option \
                 out, and import the validator client's history with `consigner history import \
                 --from FILE`",
            ),
        ),
        opt("slashing-protection-db-url", One, Database),
        opt("slashing-protection-db-username", One, Ignored(NO_DATABASE)),
        opt("slashing-protection-db-password", One, Ignored(NO_DATABASE)),
        opt(
            "slashing-protection-db-pool-configuration-file",
            One,
            Ignored(NO_DATABASE),
        ),
        opt(
            "slashing-protection-db-health-check-timeout-milliseconds",
            One,
            Ignored(NO_DATABASE),
        ),
        opt(
            "slashing-protection-db-health-check-interval-milliseconds",
            One,
            Ignored(NO_DATABASE),
        ),
        opt(
            "Xslashing-protection-db-connection-pool-enabled",
            Switch,
            Ignored(NO_DATABASE),
        ),
        opt(
            "slashing-protection-pruning-enabled",
            Switch,
            Ignored(PRUNING),
        ),
        opt(
            "slashing-protection-pruning-at-boot-enabled",
            Switch,
            Ignored(PRUNING),
        ),
        opt(
            "slashing-protection-pruning-epochs-to-keep",
            One,
            Ignored(PRUNING),
        ),
        opt(
            "slashing-protection-pruning-slots-per-epoch",
            One,
            Ignored(PRUNING),
        ),
        opt(
            "slashing-protection-pruning-interval",
            One,
            Ignored(PRUNING),
        ),
        opt(
            "slashing-protection-pruning-db-pool-configuration-file",
            One,
            Ignored(PRUNING),
        ),
        maps_to(
            "key-manager-api-enabled enable-key-manager-api",
            Switch,
            &TABLE.keymanager.enabled,
        ),
        opt(
            "Xkey-manager-skip-keystore-storage",
            Switch,
            Ignored(
                "no keystore is written, but imported keys stay in the cluster, sealed, until they are deleted",
            ),
        ),
        maps_to("keystores-path", One, &TABLE.keys.source.keystores_path),
        maps_to(
            "keystores-passwords-path",
            One,
            &TABLE.keys.source.keystores_passwords_path,
        ),
        maps_to(
            "keystores-password-file",
            One,
            &TABLE.keys.source.keystores_password_file,
        ),
        maps_to(
            "aws-secrets-enabled",
            Switch,
            &TABLE.keys.source.aws_secrets.enabled,
        ),
        maps_to(
            "aws-secrets-region",
            One,
            &TABLE.keys.source.aws_secrets.aws.region,
        ),
        maps_to(
            "aws-secrets-prefixes-filter",
            List(","),
            &TABLE.keys.source.aws_secrets.prefixes_filter,
        ),
        maps_to(
            "aws-secrets-tag",
            List("|"),
            &TABLE.keys.source.aws_secrets.tags,
        ),
        opt("aws-secrets-tag-names-filter", List(","), Replaced(TAGS)),
        opt("aws-secrets-tag-values-filter", List(","), Replaced(TAGS)),
        maps_to(
            "aws-endpoint-override",
            One,
            &TABLE.keys.source.aws_secrets.aws.endpoint,
        ),
        opt("aws-secrets-auth-mode", One, Credential(Login::AwsMode)),
        opt(
            "aws-secrets-access-key-id",
            One,
            Credential(Login::AwsKeyId),
        ),
        opt(
            "aws-secrets-secret-access-key",
            One,
            Credential(Login::AwsSecret),
        ),
        opt(
            "aws-connection-cache-size",
            One,
            Ignored("not needed: connections to AWS are reused"),
        ),
        maps_to(
            "azure-vault-enabled",
            Switch,
            &TABLE.keys.source.azure_vault.enabled,
        ),
        maps_to("azure-vault-name", One, &TABLE.keys.source.azure_vault.name),
        maps_to(
            "azure-vault-auth-mode",
            One,
            &TABLE.keys.source.azure_vault.auth_mode,
        ),
        maps_to(
            "azure-tenant-id",
            One,
            &TABLE.keys.source.azure_vault.tenant_id,
        ),
        maps_to(
            "azure-client-id",
            One,
            &TABLE.keys.source.azure_vault.client_id,
        ),
        opt("azure-client-secret", One, Credential(Login::AzureSecret)),
        maps_to(
            "azure-tags azure-secrets-tags",
            List("|"),
            &TABLE.keys.source.azure_vault.tags,
        ),
        opt(
            "azure-response-timeout",
            One,
            Key(&TABLE.keys.source.azure_vault.timeout, Part::Seconds),
        ),
        maps_to(
            "gcp-secrets-enabled",
            Switch,
            &TABLE.keys.source.gcp_secrets.enabled,
        ),
        maps_to(
            "gcp-project-id",
            One,
            &TABLE.keys.source.gcp_secrets.project_id,
        ),
        maps_to(
            "gcp-secrets-filter",
            One,
            &TABLE.keys.source.gcp_secrets.filter,
        ),
        opt("commit-boost-api-enabled", Switch, Ignored(COMMIT_BOOST)),
        opt("proxy-keystores-path", One, Ignored(PROXY_KEYS)),
        opt("proxy-keystores-password-file", One, Ignored(PROXY_KEYS)),
        opt(
            "Xsigning-ext-enabled",
            Switch,
            Refused(
                "/api/v1/eth2/ext/sign is not served: only /api/v1/eth2/sign is. Leave the option out",
            ),
        ),
        opt("Xenclave-signer-enabled", Switch, Refused(ENCLAVE)),
        opt("Xenclave-signer-address", One, Ignored(ENCLAVE)),
        opt("Xenclave-signer-connections", One, Ignored(ENCLAVE)),
        opt("Xenclave-signer-max-batch", One, Ignored(ENCLAVE)),
        opt("Xenclave-signer-request-timeout-ms", One, Ignored(ENCLAVE)),
    ]
});

/// Web3Signer's commands that start no signer for validators, each with what to do here.
pub(super) const COMMANDS: [(&str, &str); 4] = [
    (
        "eth1",
        "only validator signing (`eth2`) is supported: keep Web3Signer for execution-layer \
         transactions",
    ),
    (
        "export",
        "use `consigner history export --to FILE` on the running cluster",
    ),
    (
        "import",
        "use `consigner history import --from FILE` on the running cluster",
    ),
    (
        "watermark-repair",
        "use `consigner history watermark raise`, `set-high` or `clear-high` on the running cluster",
    ),
];

impl Opt {
    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    /// Its keys in Web3Signer's file: `eth2.network`.
    pub(super) fn file_keys(&self) -> impl Iterator<Item = String> {
        let prefix = if ETH2.contains(self) { "eth2." } else { "" };
        self.names().map(move |name| format!("{prefix}{name}"))
    }

    /// Its variables: `WEB3SIGNER_ETH2_NETWORK`.
    pub(super) fn variables(&self) -> impl Iterator<Item = String> {
        self.file_keys().map(|key| {
            format!(
                "WEB3SIGNER_{}",
                key.replace(['.', '-'], "_").to_ascii_uppercase()
            )
        })
    }
}

pub(super) fn all() -> impl Iterator<Item = &'static Opt> {
    GLOBAL.iter().chain(ETH2.iter())
}

/// The option of this name, without dashes.
pub(super) fn find(name: &str) -> Option<&'static Opt> {
    all().find(|option| option.names().any(|known| known == name))
}

/// The options that set a key of ours or are refused, for `--help`.
#[must_use]
pub fn help() -> String {
    let help_line = |option: &Opt| {
        let description = match option.meaning {
            Key(key, _) => key.path,
            DataPath => "node.data-dir, only if it holds a node's state",
            Refused(_) if GLOBAL.contains(option) => "refused",
            Refused(_) | Ignored(_) | Off(_) | Replaced(_) | Credential(_) | File | Database => {
                return None;
            }
        };

        let names: Vec<String> = option
            .names()
            .filter(|name| name.len() > 1)
            .map(|name| format!("--{name}"))
            .collect();
        Some(format!("\n  {:34} {description}", names.join(", ")))
    };

    all().filter_map(help_line).collect()
}
