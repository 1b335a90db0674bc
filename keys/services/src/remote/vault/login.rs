//! A Vault token and its lease.

use super::client::Client;
use consigner_keys::remote::SecretText;
use rustify::Endpoint;
use rustify::enums::{RequestMethod, RequestType, ResponseType};
use rustify::errors::ClientError;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A denial this soon after a login means a missing permission, not a revoked token.
const FRESH_LOGIN_AGE: Duration = Duration::from_secs(5);
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a failed renewal.
const RENEWAL_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A client with a token.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) client: Arc<Client>,
    /// When the server confirmed the token, if it did.
    pub(super) confirmed_at: Option<Instant>,
    /// `None` if the token does not expire.
    pub(super) lease: Option<Lease>,
}

impl Login {
    /// Whether a denial may be due to the token rather than to its policy.
    pub(super) fn may_be_revoked(&self) -> bool {
        self.confirmed_at
            .is_none_or(|at| at.elapsed() >= FRESH_LOGIN_AGE)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) duration: Duration,
    pub(super) renew_at: Instant,
    pub(super) expires_at: Instant,
    pub(super) renewable: bool,
}

impl Lease {
    /// Vault reports 0 seconds for a token that does not expire.
    pub(super) fn new(seconds: u64, renewable: bool) -> Option<Self> {
        let duration = Duration::from_secs(seconds);
        let now = Instant::now();
        let renew_at = now + (duration * 2 / 3).max(RENEWAL_INTERVAL_MIN);
        (seconds > 0).then_some(Self {
            duration,
            renew_at,
            expires_at: now + duration,
            renewable,
        })
    }

    /// Puts off the next renewal. Returns false if the token has expired.
    pub(super) fn postpone_renewal(&mut self) -> bool {
        let now = Instant::now();
        if now >= self.expires_at {
            return false;
        }

        let remaining = self.expires_at - now;
        let pause = RENEWAL_RETRY_PAUSE.min(remaining / 2);
        self.renew_at = now + pause.max(RENEWAL_INTERVAL_MIN);
        true
    }
}

/// The response to a login or a renewal. The type of vaultrs requires fields that servers leave
/// out.
#[derive(Deserialize)]
pub(super) struct Grant {
    pub(super) auth: GrantedToken,
}

#[derive(Deserialize)]
pub(super) struct GrantedToken {
    pub(super) client_token: SecretText,
    pub(super) lease_duration: u64,
    #[serde(default)]
    pub(super) renewable: bool,
}

/// The response to `lookup-self`.
#[derive(Deserialize)]
pub(super) struct Lookup {
    pub(super) ttl: u64,
    pub(super) renewable: Option<bool>,
}

/// The certificate login. vaultrs sends the role under another name, which the server ignores.
pub(super) struct CertificateLogin<'a> {
    pub(super) mount: &'a str,
    pub(super) role: &'a str,
}

impl Endpoint for CertificateLogin<'_> {
    type Response = ();
    const REQUEST_BODY_TYPE: RequestType = RequestType::JSON;
    const RESPONSE_BODY_TYPE: ResponseType = ResponseType::JSON;

    fn path(&self) -> String {
        format!("auth/{}/login", self.mount)
    }

    fn method(&self) -> RequestMethod {
        RequestMethod::POST
    }

    fn body(&self) -> Result<Option<Vec<u8>>, ClientError> {
        let body = serde_json::json!({ "name": self.role });
        Ok((!self.role.is_empty()).then(|| body.to_string().into_bytes()))
    }
}
