//! How a Vault server is reached and logged in to; the same keys below `keys.sealer.vault-transit`
//! and `keys.source.vault-kv`.

use super::keys::Setting;
use super::keys::table::Vault;
use super::resolve::Resolver;
use super::values::VaultMethod;
use consigner_keys::remote::{VaultAuth, VaultConfig};
use std::path::PathBuf;

impl Resolver<'_> {
    /// The server of a section, if it has an address.
    pub(super) fn vault_access(
        &mut self,
        server: &Setting<String>,
        section: &Vault,
    ) -> Option<VaultConfig> {
        let namespace = self.get(&section.namespace);
        let ca = self.get(&section.ca);
        let address = self.get(server)?;
        self.require_feature(server, "vault", cfg!(feature = "vault"));

        Some(VaultConfig {
            address,
            namespace,
            ca,
            auth: self.vault_auth(section),
        })
    }

    fn vault_auth(&mut self, section: &Vault) -> VaultAuth {
        let method = self.get_or_default(&section.auth);
        let mount = self
            .get(&section.auth_mount)
            .unwrap_or_else(|| method.word().to_owned());
        let role = self.get(&section.role);

        match method {
            VaultMethod::Token => VaultAuth::Token {
                file: self.get(&section.token_file),
            },
            VaultMethod::AppRole => VaultAuth::AppRole {
                mount,
                role_id_file: self.required_auth_file(&section.role_id_file, method),
                secret_id_file: self.required_auth_file(&section.secret_id_file, method),
            },
            VaultMethod::Certificate => VaultAuth::Certificate {
                mount,
                role,
                cert: self.required_auth_file(&section.cert, method),
                key: self.required_auth_file(&section.cert_key, method),
            },
            VaultMethod::Kubernetes => {
                self.require_set(&section.role, "the kubernetes auth method needs a role");
                VaultAuth::Kubernetes {
                    mount,
                    role: role.unwrap_or_default(),
                    jwt_file: self.get_or_default(&section.jwt_file),
                }
            }
        }
    }

    /// A file without which `method` cannot log in.
    fn required_auth_file(&mut self, setting: &Setting<PathBuf>, method: VaultMethod) -> PathBuf {
        let reason = format!("the {} auth method needs a path here", method.word());
        self.require_set(setting, &reason);
        self.get(setting).unwrap_or_default()
    }
}
