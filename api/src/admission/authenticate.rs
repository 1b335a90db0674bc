//! Verifies the credentials of a request.
//!
//! An invalid credential is refused even if another one would suffice. Errors never quote the
//! credential.

use super::caller::Caller;
use super::credentials::{self, Credential};
use crate::app::ListenerState;
use crate::error::ApiError;
use crate::keymanager::token::TokenHash;
use crate::listener::ListenerKind;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_net::Peer;
use consigner_rules::policy::{Claims, Operation, TokenRecord};
use http::request::Parts;
use std::sync::Arc;
use subtle::ConstantTimeEq as _;

const NO_POLICY: &str =
    "tokens are not accepted before a policy is applied: run consigner policy apply";

/// Identifies the caller, provided that its address may request `operation`. `node_token` is the
/// hash of the token in the token file, on listeners that accept it.
///
/// A node refuses an address or an unknown token only while it is in contact with a quorum.
/// Otherwise its policy may be outdated, so it answers 503.
pub(super) async fn authenticate(
    parts: &Parts,
    shared: &ListenerState,
    operation: Option<Operation>,
    node_token: Option<&TokenHash>,
) -> Result<Caller, ApiError> {
    let Some(peer) = parts.extensions.get::<Peer>() else {
        return Err(ApiError::Forbidden(
            "the caller could not be identified".to_owned(),
        ));
    };
    if shared.listener.requires_certificate() && peer.certificate.is_none() {
        return Err(ApiError::Forbidden(
            "a client certificate is required".to_owned(),
        ));
    }

    if let Some(operation) = operation
        && let Err(reason) = shared
            .source_rules
            .current()
            .check_address(operation, peer.addr.ip())
    {
        shared.app.cluster.ready()?;
        return Err(ApiError::Forbidden(reason));
    }

    shared.limiter.check_credential_backoff(peer)?;
    let credential = credentials::parse_authorization(&parts.headers)
        .map_err(|problem| ApiError::BadRequest(problem.to_string()))?;

    let verifier = Verifier { shared, peer };
    let mut caller = Caller::without_credentials(shared.listener, peer.clone(), parts);
    match credential {
        Credential::Nothing => {}
        Credential::Basic(_) if shared.listener != ListenerKind::Token => {
            // Proxies may add a Basic header of their own, so ignore it as long as there is no
            // policy.
            if verifier.has_policy() {
                return unauthorized(
                    "Basic credentials are accepted on the token listener only (token-door.listen)",
                );
            }
        }
        Credential::Bearer(text)
            if node_token.is_some_and(|expected| expected.matches(text.as_bytes())) =>
        {
            caller.has_node_token = true;
        }
        Credential::Basic(text) | Credential::Bearer(text)
            if credentials::is_cluster_token(&text) =>
        {
            caller.token = Some(verifier.verify_cluster_token(&text)?);
        }
        Credential::Basic(_) => {
            return verifier.reject_guess("the password is not a cluster token (cst_..)");
        }
        Credential::Bearer(text) => {
            caller.claims = verifier
                .verify_access_token(&text, node_token.is_some())
                .await?
        }
    }

    Ok(caller)
}

struct Verifier<'a> {
    shared: &'a ListenerState,
    peer: &'a Peer,
}

impl Verifier<'_> {
    fn verify_cluster_token(&self, text: &str) -> Result<Arc<TokenRecord>, ApiError> {
        let cluster = &self.shared.app.cluster;
        let Some(claim) = credentials::parse_token_claim(text) else {
            return self.reject_guess(
                "malformed token: expected cst_, 16 hexadecimal digits, _ and 64 hexadecimal \
                 digits",
            );
        };

        let token_id_hex = || hex::encode(claim.id);
        let (has_policy, record) =
            cluster.read(|state| (state.policy().is_some(), state.token(&claim.id).cloned()));
        let Some(record) = record.filter(|_| has_policy) else {
            // Answer 503 instead of 401 without a quorum: this node may have missed a new token.
            cluster.ready()?;
            if !has_policy {
                return unauthorized(NO_POLICY);
            }
            return self.reject_guess(&format!(
                "unknown token {}: it was revoked, or was not created in this cluster",
                token_id_hex()
            ));
        };

        if !bool::from(record.hash.ct_eq(&claim.hash)) {
            return self.reject_guess(&format!("wrong secret for token {}", token_id_hex()));
        }
        if record.is_expired(now_ms()) {
            return unauthorized(&format!(
                "the token {} ({}) has expired",
                record.name,
                token_id_hex()
            ));
        }

        Ok(record)
    }

    /// Verifies an OAuth access token. Returns `None` if the token is ignored, as it is on a node
    /// with neither a policy nor an issuer.
    async fn verify_access_token(
        &self,
        text: &str,
        accepts_node_token: bool,
    ) -> Result<Option<Arc<Claims>>, ApiError> {
        let app = &self.shared.app;
        let has_policy = self.has_policy();

        match &app.oauth {
            _ if self.shared.listener == ListenerKind::Token => {
                unauthorized("this listener accepts only cluster tokens (cst_..)")
            }
            Some(_) if !has_policy && !accepts_node_token => {
                app.cluster.ready()?;
                unauthorized(NO_POLICY)
            }
            Some(oauth) if has_policy => match oauth.verify(text).await {
                Ok(claims) => {
                    let claims = Claims {
                        issuer: claims.issuer,
                        subject: claims.subject,
                        values: claims.values,
                    };
                    Ok(Some(Arc::new(claims)))
                }
                Err(error) => {
                    let prefix = if accepts_node_token {
                        "the bearer token is not the token in this node's keymanager.token-file, \
                         and it could not be verified as an "
                    } else {
                        ""
                    };
                    let reason = format!("{prefix}access token: {}", one_line(&error));
                    if error.is_unavailable() {
                        Err(ApiError::Unavailable(reason))
                    } else {
                        self.reject_guess(&reason)
                    }
                }
            },
            _ if accepts_node_token => self.reject_guess(
                "the bearer token is not the token in this node's keymanager.token-file",
            ),
            _ if has_policy => unauthorized(
                "the bearer token is not a cluster token (cst_..), and this node has no oauth \
                 issuer configured",
            ),
            _ => Ok(None),
        }
    }

    fn has_policy(&self) -> bool {
        self.shared
            .app
            .cluster
            .read(|state| state.policy().is_some())
    }

    /// Refuses a credential that may be a brute-force guess, and counts the failure against the
    /// caller's address.
    fn reject_guess<T>(&self, reason: &str) -> Result<T, ApiError> {
        self.shared.limiter.record_failed_credentials(self.peer);
        unauthorized(reason)
    }
}

fn unauthorized<T>(reason: &str) -> Result<T, ApiError> {
    Err(ApiError::Unauthorized(reason.to_owned()))
}
