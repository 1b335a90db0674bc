//! How a node logs in to vaults and key services, and how it reaches them.

use crate::doctor::report::CheckResult;
use crate::doctor::setup::NodeSetup;
use consigner_base::error::one_line;
use consigner_keys::remote::{ClientSecret, VaultAuth};
use consigner_keys::source::{
    KeyConfigSource, Material, RemoteSecret, SourceError, VaultSecretAuth,
};
use consigner_node::config::keys::{Form, KEYS};
use consigner_node::config::{KeysConfig, Settings};
use std::collections::BTreeMap;
use std::path::Path;

/// Long-lived credentials in files, in URLs and in key configuration documents.
pub fn check_credentials(node: &NodeSetup) -> CheckResult {
    let KeysConfig { sealer, source, .. } = &node.config.keys;
    let settings = &node.settings;

    let services = [
        sealer.vault_transit.as_ref().map(|transit| {
            check_vault_auth(settings, "keys.sealer.vault-transit", &transit.vault.auth)
        }),
        source
            .vault_kv
            .as_ref()
            .map(|kv| check_vault_auth(settings, "keys.source.vault-kv", &kv.vault.auth)),
        sealer
            .aws_kms
            .as_ref()
            .map(|kms| check_aws_auth("keys.sealer.aws-kms", kms.aws.profile.as_deref())),
        source.aws_secrets.as_ref().map(|secrets| {
            check_aws_auth("keys.source.aws-secrets", secrets.aws.profile.as_deref())
        }),
        source
            .azure_vault
            .as_ref()
            .map(|source| check_azure_auth(settings, source.vault.client_secret.as_ref())),
        source
            .gcp_secrets
            .as_ref()
            .map(|_| CheckResult::pass("keys.source.gcp-secrets uses the default credentials")),
        source.key_config.as_deref().map(check_inline_secrets),
    ];

    let mut results: Vec<CheckResult> = services.into_iter().flatten().collect();
    for key in KEYS.iter() {
        results.extend(
            settings
                .texts(key.path)
                .iter()
                .filter_map(|text| check_password_in_url(key.path, text)),
        );
    }

    if results.is_empty() {
        CheckResult::pass("no vault, cloud service or inline secret is configured")
    } else {
        CheckResult::combine(results)
    }
}

fn check_vault_auth(settings: &Settings, section: &str, auth: &VaultAuth) -> CheckResult {
    if let VaultAuth::Token { file: Some(_) } = auth {
        let fix = format!(
            "set {section}.auth to approle, kubernetes or cert, whose tokens expire and are \
             renewed automatically"
        );
        return CheckResult::warn(format!("{section} has a token in a file"), fix);
    }

    let method = settings
        .text(&format!("{section}.auth"))
        .unwrap_or_default();
    CheckResult::pass(format!("{section} uses the auth method {method}"))
}

fn check_azure_auth(settings: &Settings, secret: Option<&ClientSecret>) -> CheckResult {
    if let Some(ClientSecret::File(_)) = secret {
        let fix =
            "set auth-mode to a managed or workload identity, which needs no secret on the disk";
        return CheckResult::warn("keys.source.azure-vault has a client secret in a file", fix);
    }

    let method = settings
        .text("keys.source.azure-vault.auth-mode")
        .unwrap_or_default();
    CheckResult::pass(format!(
        "keys.source.azure-vault uses the auth mode {method}"
    ))
}

fn check_aws_auth(section: &str, profile: Option<&str>) -> CheckResult {
    match profile {
        Some(profile) => CheckResult::warn(
            format!(
                "{section} uses the AWS profile {profile}; AWS credentials files often hold \
                 long-lived access keys"
            ),
            "remove the profile setting and use an instance role, a task role or web identity, \
             which need no access key on disk",
        ),
        None => CheckResult::pass(format!(
            "{section} uses the default AWS credential chain (environment or IAM role)"
        )),
    }
}

fn check_password_in_url(key: &str, text: &str) -> Option<CheckResult> {
    let (_scheme, rest) = text.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let (userinfo, _host) = authority.rsplit_once('@')?;

    // A user name is normal in a database URL; only a password there is a secret.
    let is_secret = key != "archive.postgres.url" || userinfo.contains(':');
    let fix = format!(
        "remove the credentials from {key}; supply them through a file, the environment or a \
             role"
    );
    is_secret
        .then(|| CheckResult::fail(format!("{key} has a user or a password inside a URL"), fix))
}

/// Reports secrets written directly into key configuration files. The files are parsed by the
/// node's own code, which erases the secrets on drop.
fn check_inline_secrets(directory: &Path) -> CheckResult {
    let source = KeyConfigSource {
        directory: directory.to_owned(),
    };
    let candidates = match source.read() {
        Ok(candidates) => candidates,
        Err(SourceError::NoKeystores { .. }) => Vec::new(),
        Err(error) => return CheckResult::skip(one_line(&error)),
    };

    let mut counts = BTreeMap::<_, usize>::new();
    for candidate in &candidates {
        let what_and_fix = match &candidate.material {
            Material::Raw(_) => (
                "a private key in the clear",
                "use type: file-keystore, or import the key once and delete the file",
            ),
            Material::Remote(RemoteSecret::Vault(spec))
                if matches!(spec.auth, VaultSecretAuth::Token(_)) =>
            {
                (
                    "a Vault token",
                    "authMethod: KUBERNETES, or keys.source.vault-kv",
                )
            }
            Material::Remote(RemoteSecret::Aws(spec)) if spec.credentials.is_some() => {
                ("an AWS secret key", "authenticationMode: ENVIRONMENT")
            }
            Material::Remote(RemoteSecret::Azure(vault, _)) if vault.client_secret.is_some() => (
                "an Azure client secret",
                "use a managed identity, or keys.source.azure-vault",
            ),
            Material::Remote(_)
            | Material::Keystore { .. }
            | Material::Wallet { .. }
            | Material::Failed(_) => continue,
        };
        *counts.entry(what_and_fix).or_default() += 1;
    }

    let fail = |((what, fix), count)| {
        CheckResult::fail(
            format!("{count} key configuration document(s) with {what}"),
            fix,
        )
    };
    CheckResult::worst_of(
        counts.into_iter().map(fail),
        "no key configuration file holds a secret",
    )
}

/// Whether every service is reached over TLS. The configuration accepts `http://` for loopback
/// only.
pub fn check_services_use_tls(settings: &Settings) -> CheckResult {
    let plain = KEYS
        .iter()
        .filter(|key| matches!(key.form, Form::Url | Form::Link))
        .filter_map(|key| {
            let address = settings
                .text(key.path)
                .filter(|address| !address.starts_with("https://"))?;
            let reason = format!(
                "{}: {address} is plain HTTP; every user of this machine can eavesdrop on it or \
                 impersonate it",
                key.path
            );
            Some(CheckResult::warn(
                reason,
                "use an https:// address and configure the server's CA",
            ))
        });
    CheckResult::worst_of(plain, "every configured service is reached over TLS")
}
