//! A token, the client that holds it, and how long it is good for; and the ways to get one.
//!
//! In: what the server says of a token. Out: when it is due for renewal. Deliberately absent: renewing it (the session).

use super::super::failure::{CallError, Failure};
use super::client::Client;
use super::errors::VaultError;
use rustify::Endpoint;
use rustify::enums::{RequestMethod, RequestType, ResponseType};
use rustify::errors::ClientError as RestError;
use serde::Deserialize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use vaultrs::api::auth::approle::requests::LoginWithApproleRequest;
use vaultrs::api::auth::kubernetes::requests::LoginWithKubernetesRequest;
use zeroize::{Zeroize, Zeroizing};

/// A token that was refused within this time after its login is not the cause: the right is missing.
const LOGIN_TRUSTED_FOR: Duration = Duration::from_secs(5);
/// A token without end is looked at again after this time; nothing happens then.
const IDLE: Duration = Duration::from_secs(3600);
/// However short a token lives, it is not renewed more often.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A token that could not be renewed is left alone for this time.
const POSTPONED_FOR: Duration = Duration::from_secs(5);

/// A client with a token.
pub(crate) struct Login {
    pub(crate) client: Client,
    at: Instant,
    /// Whether the server has said that the token is good.
    proven: bool,
    lease: Mutex<Option<Lease>>,
}

/// How long a token lives; a token without a lease lives for ever.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) lasts: Duration,
    due: Instant,
    expires: Instant,
    pub(super) renewable: bool,
}

pub(super) enum Stage {
    Fresh,
    Due(Lease),
    Expired,
}

impl Login {
    /// A client that has no token yet.
    pub(super) fn anonymous(client: Client) -> Self {
        Self { client, at: Instant::now(), proven: true, lease: Mutex::new(None) }
    }

    pub(super) fn take(&mut self, token: &str) {
        self.client.set_token(token);
    }

    /// Nobody knows whether the token is good.
    pub(super) fn doubt(&mut self) {
        self.proven = false;
    }

    /// Whether a refusal may be about the token; a token that was good a moment ago is still good.
    pub(super) fn may_be_the_cause(&self) -> bool {
        !self.proven || self.at.elapsed() >= LOGIN_TRUSTED_FOR
    }

    /// Adds to the hint of a refusal that the token itself may be bad, if nobody knows.
    pub(super) fn doubted(&self, mut error: CallError) -> CallError {
        if !self.proven && error.failure == Failure::Denied {
            error.hint = format!("the token is expired or revoked, or {}", error.hint);
        }
        error
    }

    pub(super) fn stage(&self) -> Stage {
        let now = Instant::now();
        match *self.lease() {
            None => Stage::Fresh,
            Some(lease) if now >= lease.expires => Stage::Expired,
            Some(lease) if now >= lease.due => Stage::Due(lease),
            Some(_) => Stage::Fresh,
        }
    }

    pub(super) fn until_due(&self) -> Duration {
        self.lease().map_or(IDLE, |lease| lease.due.saturating_duration_since(Instant::now()))
    }

    /// Leaves a token alone for a while that could not be renewed; false if it is no longer valid.
    pub(super) fn postpone(&self) -> bool {
        let now = Instant::now();
        let mut lease = self.lease();
        let Some(valid) = lease.as_mut().filter(|lease| now < lease.expires) else { return false };
        let left = valid.expires.duration_since(now);
        valid.due = now + POSTPONED_FOR.min(left / 2).max(RENEWAL_INTERVAL_MIN);
        true
    }

    pub(super) fn set_lease(&self, lease: Option<Lease>) {
        *self.lease() = lease;
    }

    fn lease(&self) -> MutexGuard<'_, Option<Lease>> {
        self.lease.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a login or a renewal grants. Servers leave out other fields, such as `token_policies` of a role without any.
#[derive(Deserialize)]
pub(super) struct Grant {
    pub(super) client_token: String,
    pub(super) lease_duration: u64,
    #[serde(default)]
    pub(super) renewable: bool,
}

impl Grant {
    /// Sends a login or a renewal.
    pub(super) async fn ask(client: &Client, endpoint: impl Endpoint) -> Result<Self, VaultError> {
        #[derive(Deserialize)]
        struct Answer {
            auth: Grant,
        }
        let Answer { auth } = client.send(endpoint).await?;
        // It has to fit into a header.
        let is_token = auth.client_token.bytes().all(|byte| byte.is_ascii_graphic());
        if is_token { Ok(auth) } else { Err(VaultError::Unreadable) }
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.client_token.zeroize();
    }
}

/// What a token learns about itself.
#[derive(Deserialize)]
pub(super) struct Lookup {
    pub(super) ttl: u64,
    pub(super) renewable: Option<bool>,
}

impl Lease {
    /// Vault says 0 for tokens without end.
    pub(super) fn of(lasts: Duration, renewable: bool) -> Option<Self> {
        if lasts.is_zero() {
            return None;
        }
        let now = Instant::now();
        Some(Self { lasts, due: now + (lasts * 2 / 3).max(RENEWAL_INTERVAL_MIN), expires: now + lasts, renewable })
    }
}

/// A login that gives a token, with what it shows.
pub(super) enum Method<'a> {
    AppRole { role_id: Zeroizing<String>, secret_id: Zeroizing<String> },
    Kubernetes { role: &'a str, jwt: Zeroizing<String> },
    Certificate { role: &'a str },
}

impl Method<'_> {
    pub(super) async fn log_in(&self, client: &Client, mount: &str) -> Result<Grant, VaultError> {
        match self {
            Self::AppRole { role_id, secret_id } => {
                let role_id = role_id.to_string();
                let secret_id = secret_id.to_string();
                Grant::ask(client, LoginWithApproleRequest { mount: mount.to_owned(), role_id, secret_id }).await
            }
            Self::Kubernetes { role, jwt } => {
                let role = (*role).to_owned();
                let jwt = jwt.to_string();
                Grant::ask(client, LoginWithKubernetesRequest { mount: mount.to_owned(), role, jwt }).await
            }
            Self::Certificate { role } => Grant::ask(client, CertificateLogin { mount, role }).await,
        }
    }
}

/// vaultrs has this call with another name of the parameter, which the server ignores.
struct CertificateLogin<'a> {
    mount: &'a str,
    role: &'a str,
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

    fn body(&self) -> Result<Option<Vec<u8>>, RestError> {
        let body = serde_json::json!({ "name": self.role });
        Ok((!self.role.is_empty()).then(|| body.to_string().into_bytes()))
    }
}
