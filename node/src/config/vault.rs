//! How a Vault server is reached and logged in to; the same keys below `keys.sealer.vault-transit`
//! and `keys.source.vault-kv`.

use super::resolve::Resolver;
use super::values;
use consigner_keys::remote::{VaultAuth, VaultConfig};

impl Resolver<'_> {
    /// The server of a section, if it has an address.
    pub(super) fn vault_access(&mut self, section: &str) -> Option<VaultConfig> {
        let key = |word: &str| format!("{section}.{word}");
        let namespace = self.text(&key("namespace"));
        let ca = self.path(&key("ca"));
        let address = self.optional(&key("address"), values::service_url)?;
        self.needs_feature(&key("address"), "vault", cfg!(feature = "vault"));

        Some(VaultConfig {
            address,
            namespace,
            ca,
            auth: self.vault_auth(section),
        })
    }

    fn vault_auth(&mut self, section: &str) -> VaultAuth {
        let key = |word: &str| format!("{section}.{word}");
        let method = self.word(&key("auth")).unwrap_or_default();
        let mount = self
            .text(&key("auth-mount"))
            .unwrap_or_else(|| method.to_owned());
        let role = self.text(&key("role"));
        let mut file = |word: &str| {
            self.needs(
                &key(word),
                &format!("auth is {method}, which needs a path here"),
            );
            self.path(&key(word)).unwrap_or_default()
        };

        match method {
            "approle" => VaultAuth::AppRole {
                mount,
                role_id_file: file("role-id-file"),
                secret_id_file: file("secret-id-file"),
            },
            "cert" => VaultAuth::Certificate {
                mount,
                role,
                cert: file("cert"),
                key: file("cert-key"),
            },
            "kubernetes" => {
                self.needs(&key("role"), "auth is kubernetes, which needs a role");
                let jwt_file = self.path(&key("jwt-file")).unwrap_or_default();
                VaultAuth::Kubernetes {
                    mount,
                    role: role.unwrap_or_default(),
                    jwt_file,
                }
            }
            _ => VaultAuth::Token {
                file: self.path(&key("token-file")),
            },
        }
    }
}
