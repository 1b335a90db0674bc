//! Turns a node's key sources into the flags with which a command reads the same keys.

use crate::output::shell_word;
use consigner_node::config::Settings;

/// Each setting below `keys.source` that Web3Signer has, with its flag.
const FLAGS: &[(&str, &str)] = &[
    ("key-config-path", "--web3signer-config"),
    ("keystores-path", "--from"),
    ("keystores-passwords-path", "--passwords"),
    ("keystores-password-file", "--password-file"),
    ("aws-secrets.region", "--region"),
    ("aws-secrets.endpoint", "--aws-endpoint"),
    ("aws-secrets.prefixes-filter", "--prefix"),
    ("aws-secrets.tags", "--tag"),
    ("azure-vault.name", "--azure-vault"),
    ("azure-vault.auth-mode", "--azure-auth-mode"),
    ("azure-vault.tenant-id", "--azure-tenant-id"),
    ("azure-vault.client-id", "--azure-client-id"),
    ("azure-vault.tags", "--azure-tag"),
    ("gcp-secrets.project-id", "--gcp-secrets"),
    ("gcp-secrets.filter", "--gcp-filter"),
];

/// The key source flags, quoted for a shell.
pub(super) fn source_flags(settings: &Settings) -> String {
    let is_enabled = |store: &str| {
        settings
            .text(&format!("keys.source.{store}.enabled"))
            .as_deref()
            == Some("true")
    };

    let mut flags: Vec<_> = is_enabled("aws-secrets")
        .then(|| "--aws-secrets".to_owned())
        .into_iter()
        .collect();
    for (name, flag) in FLAGS {
        let path = format!("keys.source.{name}");
        if settings.is_set(&path)
            && name
                .split_once('.')
                .is_none_or(|(store, _)| is_enabled(store))
        {
            flags.extend(
                settings
                    .texts(&path)
                    .iter()
                    .map(|value| format!("{flag} {}", shell_word(value))),
            );
        }
    }

    // Without a key source, Web3Signer reads key configuration files from its working directory.
    if flags.is_empty() {
        "--web3signer-config ITS-WORKING-DIRECTORY".to_owned()
    } else {
        flags.join(" ")
    }
}
