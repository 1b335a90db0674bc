//! The table of configuration keys. The YAML reader, the `CONSIGNER_*` variables, the flags of
//! `consigner run` and `docs/reference/settings.md` are all made from it.

mod rows;
#[cfg(test)]
mod tests;

pub use super::form::{Form, NETWORKS};
pub use rows::{FOLLOWER_REQUESTS, Key, SEALERS};

use rows::*;
use std::sync::LazyLock;

/// The prefix of the configuration's environment variables.
pub const VARIABLE_PREFIX: &str = "CONSIGNER_";

/// All keys, with their full paths.
pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let inherited_tls = inherited(&[TLS_FILES, TLS_RULES, API_TLS_VERSION].concat());
    let sections: &[(&str, &[&[Key]])] = &[
        ("", &[NODE]),
        (
            "api.",
            &[
                API,
                ALLOWLISTS,
                BALANCERS,
                TLS_FILES,
                TLS_RULES,
                API_TLS_VERSION,
            ],
        ),
        ("peer.", &[PEER, TLS_RULES]),
        ("metrics.", &[METRICS, ALLOWLISTS]),
        ("keys.sealer.", &[SEALER]),
        ("keys.sealer.aws-kms.", &[AWS_KMS, AWS]),
        ("keys.sealer.vault-transit.", &[VAULT_TRANSIT, VAULT]),
        ("keys.keyholder.", &[KEYHOLDER]),
        ("keys.source.", &[SOURCE]),
        ("keys.source.aws-secrets.", &[AWS_SECRETS, AWS]),
        ("keys.source.azure-vault.", &[AZURE_VAULT]),
        ("keys.source.gcp-secrets.", &[GCP_SECRETS]),
        ("keys.source.vault-kv.", &[VAULT_KV, VAULT]),
        ("keys.", &[DECRYPT_AND_IMPORT]),
        (
            "keymanager.",
            &[
                KEYMANAGER,
                ALLOWLISTS,
                BALANCERS,
                CLIENT_CERTIFICATE,
                &inherited_tls,
            ],
        ),
        (
            "admin.",
            &[
                ADMIN,
                ALLOWLISTS,
                BALANCERS,
                CLIENT_CERTIFICATE,
                &inherited_tls,
            ],
        ),
        (
            "token-door.",
            &[TOKEN_LISTENER, ALLOWLISTS, BALANCERS, &inherited_tls],
        ),
        ("oauth.", &[OAUTH]),
        ("limits.", &[LIMITS]),
        ("audit.", &[AUDIT]),
        ("archive.", &[ARCHIVE]),
        ("archive.postgres.", &[POSTGRES]),
        ("log.", &[LOG]),
        ("traces.", &[TRACES]),
        ("raft.", &[RAFT]),
        ("disk.", &[DISK]),
    ];

    let mut keys = Vec::new();
    for (prefix, rows) in sections {
        keys.extend(rows.concat().into_iter().map(|key| Key {
            path: format!("{prefix}{}", key.path).leak(),
            ..key
        }));
    }

    keys
});

/// The same keys without defaults, for a listener that falls back on `api.tls`.
fn inherited(rows: &[Key]) -> Vec<Key> {
    let inherit = |key: &Key| Key {
        default: None,
        help: format!("{} Inherited from api.tls.", key.help).leak(),
        ..*key
    };
    rows.iter().map(inherit).collect()
}

/// The key of this path.
#[must_use]
pub fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// Whether this path is a section, with keys below it.
#[must_use]
pub fn is_section(path: &str) -> bool {
    KEYS.iter().any(|key| {
        key.path
            .strip_prefix(path)
            .is_some_and(|rest| rest.starts_with('.'))
    })
}

impl Key {
    /// The environment variable that overrides the file: `CONSIGNER_API_TLS_CERT`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!(
            "{VARIABLE_PREFIX}{}",
            self.path.replace(['.', '-'], "_").to_ascii_uppercase()
        )
    }

    /// The flag that overrides file and environment, without the dashes: `api-tls-cert`.
    #[must_use]
    pub fn flag(&self) -> String {
        self.path.replace('.', "-")
    }
}
