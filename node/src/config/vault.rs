//! How a Vault server is reached and logged in to; the same keys below `keys.sealer.vault-transit` and
//! `keys.source.vault-kv`.

use super::resolve::Resolver;
use super::values;
use std::path::PathBuf;

/// A server and a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultAccess {
    /// `https://host:port`.
    pub address: String,
    /// Namespace of everything, the login included.
    pub namespace: Option<String>,
    /// CAs of the server; the system's without it.
    pub ca: Option<PathBuf>,
    /// How to log in.
    pub auth: VaultAuth,
}

/// How to log in. Mounts are the method's own name unless set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VaultAuth {
    /// A token that was issued elsewhere.
    Token {
        /// Its file; the variable `VAULT_TOKEN` without it.
        file: Option<PathBuf>,
    },
    /// `AppRole`.
    AppRole {
        /// Mount of the method.
        mount: String,
        /// File with the role id.
        role_id_file: PathBuf,
        /// File with the secret id.
        secret_id_file: PathBuf,
    },
    /// The pod's service account.
    Kubernetes {
        /// Mount of the method.
        mount: String,
        /// Role at the server.
        role: String,
        /// File with the service account's token.
        jwt_file: PathBuf,
    },
    /// A TLS client certificate.
    Certificate {
        /// Mount of the method.
        mount: String,
        /// Role at the server, if several would fit.
        role: Option<String>,
        /// The certificate.
        cert: PathBuf,
        /// Its private key.
        key: PathBuf,
    },
}

#[cfg(feature = "vault")]
impl VaultAccess {
    /// Converts to the type of `keys`.
    #[must_use]
    pub fn to_config(&self) -> consigner_keys::remote::VaultConfig {
        use consigner_keys::remote::VaultAuth as Auth;
        let auth = match self.auth.clone() {
            VaultAuth::Token { file } => Auth::Token { file },
            VaultAuth::AppRole { mount, role_id_file, secret_id_file } => {
                Auth::AppRole { mount, role_id_file, secret_id_file }
            }
            VaultAuth::Kubernetes { mount, role, jwt_file } => Auth::Kubernetes { mount, role, jwt_file },
            VaultAuth::Certificate { mount, role, cert, key } => Auth::Certificate { mount, role, cert, key },
        };
        let address = self.address.clone();
        let namespace = self.namespace.clone();
        let ca = self.ca.clone();
        consigner_keys::remote::VaultConfig { address, namespace, ca, auth }
    }
}

impl Resolver<'_> {
    /// The server of a section, if it has an address.
    pub(super) fn vault_access(&mut self, section: &str) -> Option<VaultAccess> {
        let key = |word: &str| format!("{section}.{word}");
        let namespace = self.text(&key("namespace"));
        let ca = self.path(&key("ca"));
        let address = self.optional(&key("address"), values::service_url)?;
        self.needs_feature(&key("address"), "vault", cfg!(feature = "vault"));
        Some(VaultAccess { address, namespace, ca, auth: self.vault_auth(section) })
    }

    fn vault_auth(&mut self, section: &str) -> VaultAuth {
        let key = |word: &str| format!("{section}.{word}");
        let method = self.word(&key("auth")).unwrap_or_default();
        let mount = self.text(&key("auth-mount")).unwrap_or_else(|| method.to_owned());
        let role = self.text(&key("role"));
        let mut file = |word: &str| {
            self.needs(&key(word), &format!("auth is {method}, which needs a path here"));
            self.path(&key(word)).unwrap_or_default()
        };
        match method {
            "approle" => {
                VaultAuth::AppRole { mount, role_id_file: file("role-id-file"), secret_id_file: file("secret-id-file") }
            }
            "cert" => VaultAuth::Certificate { mount, role, cert: file("cert"), key: file("cert-key") },
            "kubernetes" => {
                self.needs(&key("role"), "auth is kubernetes, which needs a role");
                let jwt_file = self.path(&key("jwt-file")).unwrap_or_default();
                VaultAuth::Kubernetes { mount, role: role.unwrap_or_default(), jwt_file }
            }
            _ => VaultAuth::Token { file: self.path(&key("token-file")) },
        }
    }
}
