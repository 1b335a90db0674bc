//! Finds key services that a node would have to reach over plain HTTP, which their clients refuse.
//!
//! Settings refuse such an address by its form. This covers the addresses that come from elsewhere.

use crate::config::{Config, Diagnostics, values};
use consigner_keys::source::{KeyConfigSource, LoosePermissions, Material, RemoteSecret};

/// The variables by which AWS's SDK sends a node's calls to another address.
const AWS_VARIABLES: [&str; 4] = [
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_KMS",
    "AWS_ENDPOINT_URL_SECRETS_MANAGER",
    "AWS_ENDPOINT_URL_STS",
];

const PROBLEM: &str = "names another machine over http://, which would carry credentials and keys \
     unencrypted";

pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics<'_>) {
    check_key_files(config, diagnostics);

    let (key, uses_aws) = match &config.keys.sealer.aws_kms {
        Some(_) => ("keys.sealer.aws-kms.key-id", true),
        None => (
            "keys.source.aws-secrets.enabled",
            config.keys.source.aws_secrets.is_some(),
        ),
    };
    for name in AWS_VARIABLES.iter().filter(|_| uses_aws) {
        if std::env::var(name).is_ok_and(|address| is_plain_and_remote(&address)) {
            diagnostics.refuse(key, format!("{name} {PROBLEM}: use https://"));
        }
    }
}

fn check_key_files(config: &Config, diagnostics: &mut Diagnostics<'_>) {
    let Some(directory) = config.keys.source.key_config.clone() else {
        return;
    };

    // A source that cannot be read is reported when the node reads it.
    let candidates = KeyConfigSource { directory }
        .read_with(LoosePermissions::Warn)
        .unwrap_or_default();
    let mut refused = candidates.iter().filter_map(|candidate| {
        let Material::Remote(secret) = &candidate.material else {
            return None;
        };
        Some((&candidate.origin, way_out(secret)?))
    });

    if let Some((origin, way_out)) = refused.next() {
        let others = match refused.count() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        let problem = format!("{origin}{others} {PROBLEM}: {way_out}");
        diagnostics.refuse("keys.source.key-config-path", problem);
    }
}

/// What to change in a key configuration, if its secret would travel unencrypted.
fn way_out(secret: &RemoteSecret) -> Option<&'static str> {
    let overrides = match secret {
        RemoteSecret::Vault(spec) => {
            let address = format!("http://{}:{}", spec.server_host, spec.server_port);
            let way_out = "give Vault a certificate and set `tlsEnabled: true`, or name a Vault \
                 proxy on this machine in serverHost";
            return (!spec.tls_enabled && is_plain_and_remote(&address)).then_some(way_out);
        }
        RemoteSecret::Aws(spec) => [&spec.endpoint_override, &None],
        RemoteSecret::Azure(vault, _) => [&vault.endpoint, &vault.authority],
        RemoteSecret::Gcp(project, _) => [&project.endpoint, &None],
    };

    let mut overrides = overrides.into_iter().flatten();
    overrides
        .any(|address| is_plain_and_remote(address))
        .then_some("use https:// in its overrides")
}

fn is_plain_and_remote(address: &str) -> bool {
    let address = address.trim().to_ascii_lowercase();
    address.starts_with("http://") && values::link(&address).is_none()
}
