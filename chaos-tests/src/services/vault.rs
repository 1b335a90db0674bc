//! Vault's transit engine, with OpenBao standing in for Vault.

use super::{Service, ServiceError};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::server::Server;
use serde_json::{Value, json};

/// The development server's root token; no node gets it.
const ROOT: &str = "root";

/// The transit key.
const KEY: &str = "consigner";

/// The nodes' policy.
const POLICY: &str = r#"path "transit/encrypt/consigner" { capabilities = ["update"] }
path "transit/decrypt/consigner" { capabilities = ["update"] }"#;

/// The nodes' policy after revocation.
const NOTHING: &str = r#"path "transit/nothing" { capabilities = ["deny"] }"#;

/// A Vault with one transit key and one token that may use it.
pub struct Vault {
    service: Service,
    token: String,
}

impl Vault {
    /// Starts the service and creates the key, policy and token.
    pub async fn start() -> Result<Self, ServiceError> {
        let service = Service {
            server: Server::bao(reserve_nodes(1), &[]),
        };
        let mut vault = Self {
            service,
            token: String::new(),
        };

        vault
            .operate("POST", "/v1/sys/mounts/transit", json!({"type": "transit"}))
            .await?;
        vault
            .operate("POST", &format!("/v1/transit/keys/{KEY}"), json!({}))
            .await?;
        vault.restore().await?;

        let token = json!({"policies": [KEY], "period": "1h"});
        let response = vault
            .operate("POST", "/v1/auth/token/create", token)
            .await?;
        response["auth"]["client_token"]
            .as_str()
            .unwrap_or_default()
            .clone_into(&mut vault.token);
        Ok(vault)
    }

    /// The section `vault-transit` of a node's configuration, in one line; the token is in
    /// `token_file`.
    #[must_use]
    pub fn section(&self, token_file: &str) -> String {
        format!(
            "{{address: \"{}\", key: {KEY}, auth: token, token-file: \"{token_file}\"}}",
            self.service.server.url()
        )
    }

    /// The token of the nodes.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Revokes the nodes' access: they get 403.
    pub async fn revoke(&self) -> Result<(), ServiceError> {
        self.policy(NOTHING).await
    }

    /// Restores the nodes' access.
    pub async fn restore(&self) -> Result<(), ServiceError> {
        self.policy(POLICY).await
    }

    async fn policy(&self, text: &str) -> Result<(), ServiceError> {
        self.operate(
            "PUT",
            &format!("/v1/sys/policies/acl/{KEY}"),
            json!({"policy": text}),
        )
        .await
        .map(|_| ())
    }

    async fn operate(&self, method: &str, path: &str, body: Value) -> Result<Value, ServiceError> {
        self.service
            .call(method, path, &[("X-Vault-Token", ROOT)], &body)
            .await
    }
}
