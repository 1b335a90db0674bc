//! A login at a Vault server that is kept alive.
//!
//! A token is renewed after two thirds of its lease, and replaced when it expires or is refused. A
//! background task does this even when there are no calls. Opening a session does not wait for
//! Vault, so that a node can start while Vault is down.

use super::client::{self, Client, Data, Permission};
use super::login::{CertificateLogin, Grant, GrantedToken, Lease, Login, Lookup};
use super::pinned::Pins;
use crate::remote::files;
use crate::remote::guard::{Call, Guard, Workload};
use crate::remote::http::ErrorResponse;
use consigner_base::backoff::{Backoff, jitter};
use consigner_base::error::Error;
use consigner_keys::remote::{CallError, Failure, VaultAuth, VaultConfig};
use rustify::Endpoint;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use vaultrs::api::auth::approle::requests::LoginWithApproleRequest;
use vaultrs::api::auth::kubernetes::requests::LoginWithKubernetesRequest;
use vaultrs::api::token::requests::{LookupTokenSelfRequest, RenewTokenSelfRequest};
use zeroize::Zeroizing;

const LOGIN_RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(30));
/// How long the background task sleeps when the token does not expire.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);
const LOOKUP: &str = "vault:auth/token/lookup-self";

/// A server and its current token.
pub(crate) struct Session {
    config: VaultConfig,
    pins: Option<Pins>,
    guard: Guard,
    deadline: Duration,
    /// Locked during a login, so that concurrent calls share one.
    login: Mutex<Option<Login>>,
    /// Wakes the background task for a new lease, and ends it when dropped.
    changed: watch::Sender<()>,
}

impl Session {
    /// Checks the configuration and spawns the background task. With `pins`, the server is trusted
    /// by fingerprint.
    pub(crate) fn open(
        config: VaultConfig,
        pins: Option<Pins>,
        service: &'static str,
        deadline: Duration,
        workload: Workload,
    ) -> Result<Arc<Self>, Error> {
        client::check_config(&config, pins.as_ref())?;

        let guard = Guard::new(service, &config.address, deadline, workload);
        let (changed, changes) = watch::channel(());
        let session = Arc::new(Self {
            config,
            pins,
            guard,
            deadline,
            login: Mutex::new(None),
            changed,
        });

        tokio::spawn(keep_alive(Arc::downgrade(&session), changes));
        Ok(session)
    }

    pub(crate) const fn config(&self) -> &VaultConfig {
        &self.config
    }

    /// Makes a call and returns the `data` of the response, or `None` for an error response that
    /// `is_absent` accepts. `request` builds the request for each attempt.
    pub(crate) async fn call<T: DeserializeOwned, E: Endpoint>(
        &self,
        call: Call<'_>,
        permission: Permission<'_>,
        request: impl Fn() -> E,
        is_absent: fn(&ErrorResponse) -> bool,
    ) -> Result<Option<T>, CallError> {
        let request = &request;
        let attempt = |client: Arc<Client>| async move {
            match client.exchange(call, request()).await? {
                Ok(Data { data }) => Ok(Some(data)),
                Err(refusal) if is_absent(&refusal) => Ok(None),
                Err(refusal) => Err(client.refusal_error(call, permission, &refusal)),
            }
        };

        let login = self.current_login().await?;
        match self
            .guard
            .call(call, || attempt(Arc::clone(&login.client)))
            .await
        {
            // Vault returns the same error for a revoked token as for a missing permission, so log
            // in again and retry once.
            Err(error) if error.failure == Failure::Denied && login.may_be_revoked() => {}
            result => return result,
        }

        // Discard the login, unless another call has already replaced it.
        self.login
            .lock()
            .await
            .take_if(|current| Arc::ptr_eq(&current.client, &login.client));
        let login = self.current_login().await?;
        self.guard
            .call(call, || attempt(Arc::clone(&login.client)))
            .await
            .map_err(|mut error| {
                if login.confirmed_at.is_none() && error.failure == Failure::Denied {
                    error.hint = format!("the token is expired or revoked, or {}", error.hint);
                }
                error
            })
    }

    /// The current login, renewed if that is due, or a new one.
    async fn current_login(&self) -> Result<Login, CallError> {
        let mut current = self.login.lock().await;
        if let Some(login) = current.as_mut() {
            let now = Instant::now();
            match login.lease {
                Some(lease) if now >= lease.expires_at => {}
                Some(lease) if now >= lease.renew_at => {
                    if lease.renewable && self.renew(login, lease).await {
                        return Ok(login.clone());
                    }
                }
                Some(_) | None => return Ok(login.clone()),
            }
        }

        let error = match self.log_in().await {
            Ok(login) => {
                self.changed.send_replace(());
                return Ok(current.insert(login).clone());
            }
            Err(error) => error,
        };

        if let Some(login) = current.as_mut()
            && login.lease.as_mut().is_some_and(Lease::postpone_renewal)
        {
            tracing::warn!(%error, "a Vault token could not be renewed; using it while it is still valid");
            return Ok(login.clone());
        }
        Err(error)
    }

    async fn request_renewal(&self, client: &Client) -> Result<GrantedToken, CallError> {
        let call = Call {
            name: "vault:auth/token/renew-self",
            key: "the token",
        };
        let attempt = || {
            request_grant(
                client,
                call,
                "auth/token/renew-self",
                RenewTokenSelfRequest::default(),
            )
        };
        self.guard.call(call, attempt).await
    }

    /// Returns whether the lease was extended.
    async fn renew(&self, login: &mut Login, previous: Lease) -> bool {
        match self.request_renewal(&login.client).await {
            Ok(auth) => {
                // Near its maximum TTL, a token gets shorter and shorter leases. Once a lease is
                // less than half of the previous one, log in again instead of renewing.
                let renewable = Duration::from_secs(auth.lease_duration) >= previous.duration / 2;
                login.lease = Lease::new(auth.lease_duration, renewable);
                self.changed.send_replace(());
                true
            }
            Err(error) => {
                tracing::info!(%error, "a Vault token was not renewed; logging in again");
                false
            }
        }
    }

    /// Credential files are read for each login, so that they can be rotated.
    async fn log_in(&self) -> Result<Login, CallError> {
        let read = |name, what, path| {
            files::read_line(what, path).map_err(|error| self.credentials_error(name, &error))
        };
        match &self.config.auth {
            VaultAuth::Token { file: Some(file) } => {
                self.use_token(read(LOOKUP, "Vault token", file)?).await
            }
            VaultAuth::Token { file: None } => {
                self.use_token(
                    std::env::var("VAULT_TOKEN")
                        .map(Zeroizing::new)
                        .unwrap_or_default(),
                )
                .await
            }
            VaultAuth::TokenText(token) => self.use_token(token.clone()).await,
            VaultAuth::AppRole {
                mount,
                role_id_file,
                secret_id_file,
            } => {
                let name = "vault:auth/approle/login";
                let role_id = read(name, "AppRole role id", role_id_file)?;
                let secret_id = read(name, "AppRole secret id", secret_id_file)?;
                self.request_token(name, mount, || LoginWithApproleRequest {
                    mount: mount.clone(),
                    role_id: role_id.to_string(),
                    secret_id: secret_id.to_string(),
                })
                .await
            }
            VaultAuth::Kubernetes {
                mount,
                role,
                jwt_file,
            } => {
                let name = "vault:auth/kubernetes/login";
                let jwt = read(name, "service account token", jwt_file)?;
                self.request_token(name, mount, || LoginWithKubernetesRequest {
                    mount: mount.clone(),
                    role: role.clone(),
                    jwt: jwt.to_string(),
                })
                .await
            }
            VaultAuth::Certificate { mount, role, .. } => {
                let role = role.as_deref().unwrap_or_default();
                self.request_token("vault:auth/cert/login", mount, || CertificateLogin {
                    mount,
                    role,
                })
                .await
            }
        }
    }

    /// Takes an existing token and looks up its lease.
    async fn use_token(&self, token: Zeroizing<String>) -> Result<Login, CallError> {
        let call = Call {
            name: LOOKUP,
            key: "the token",
        };
        if token.is_empty() || !is_printable(&token) {
            let hint = "no token: set VAULT_TOKEN or a token file. The token must be one line of \
                 printable text";
            return Err(call.failed(Failure::Unauthenticated, hint, None));
        }

        let client = Arc::new(self.new_client(LOOKUP)?.with_token(&token));
        let attempt = || {
            client.send(
                call,
                Permission::Read("auth/token/lookup-self"),
                LookupTokenSelfRequest {},
            )
        };

        match self.guard.call(call, attempt).await {
            Ok(Data {
                data: Lookup { ttl, renewable },
            }) => Ok(Login {
                client,
                confirmed_at: Some(Instant::now()),
                lease: Lease::new(ttl, renewable == Some(true)),
            }),
            // A token without the policy `default` cannot look itself up, but may be valid. If it
            // may renew itself, that answer has its lease too.
            Err(error) if error.failure == Failure::Denied => {
                let granted = match self.request_renewal(&client).await {
                    Ok(auth) => Some(auth),
                    Err(error)
                        if matches!(
                            error.failure,
                            Failure::Denied | Failure::Refused | Failure::NotFound
                        ) =>
                    {
                        None
                    }
                    Err(error) => return Err(error),
                };
                Ok(Login {
                    client,
                    confirmed_at: granted.is_some().then(Instant::now),
                    lease: granted.and_then(|auth| Lease::new(auth.lease_duration, auth.renewable)),
                })
            }
            Err(error) => Err(error),
        }
    }

    async fn request_token<E: Endpoint>(
        &self,
        name: &'static str,
        mount: &str,
        request: impl Fn() -> E,
    ) -> Result<Login, CallError> {
        let path = format!("auth/{mount}");
        let call = Call { name, key: &path };
        let client = self.new_client(name)?;

        let attempt = || async {
            request_grant(&client, call, &path, request())
                .await
                .map_err(as_unauthenticated)
        };
        let auth = self.guard.call(call, attempt).await?;

        Ok(Login {
            lease: Lease::new(auth.lease_duration, auth.renewable),
            confirmed_at: Some(Instant::now()),
            client: Arc::new(client.with_token(auth.client_token.expose())),
        })
    }

    fn new_client(&self, name: &'static str) -> Result<Client, CallError> {
        Client::new(&self.config, self.pins.as_ref(), self.deadline)
            .map_err(|error| self.credentials_error(name, &error))
    }

    /// Reports unusable credential files as a failed call rather than a configuration error,
    /// because a missing file may appear later.
    fn credentials_error(&self, name: &'static str, error: &Error) -> CallError {
        Call {
            name,
            key: &self.config.address,
        }
        .failed(Failure::Unauthenticated, error.to_string(), None)
    }
}

/// Renews the login in time until the session is dropped.
async fn keep_alive(session: Weak<Session>, mut changes: watch::Receiver<()>) {
    let mut retry = LOGIN_RETRY;
    while let Some(session) = session.upgrade() {
        let wake_at = match session.current_login().await {
            Ok(login) => {
                retry.reset();
                login
                    .lease
                    .map_or_else(|| Instant::now() + IDLE_SLEEP, |lease| lease.renew_at)
            }
            Err(error) => {
                tracing::warn!(%error, "Vault login failed; retrying");
                Instant::now() + jitter(retry.next_pause())
            }
        };

        drop(session);
        let _ = tokio::time::timeout_at(wake_at, changes.changed()).await;
    }
}

/// Sends a login or a renewal.
async fn request_grant(
    client: &Client,
    call: Call<'_>,
    path: &str,
    request: impl Endpoint,
) -> Result<GrantedToken, CallError> {
    let Grant { auth } = client.send(call, Permission::Update(path), request).await?;
    if !is_printable(auth.client_token.expose()) {
        return Err(call.failed(
            Failure::Malformed,
            "",
            Some("the token is not printable text".to_owned()),
        ));
    }
    Ok(auth)
}

/// Whether a token is valid as an HTTP header value.
fn is_printable(token: &str) -> bool {
    token.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Whatever its status, a refused login means bad credentials.
fn as_unauthenticated(mut error: CallError) -> CallError {
    if matches!(error.failure, Failure::Denied | Failure::Refused) {
        error.failure = Failure::Unauthenticated;
        "check that the role, secret or token is correct, and that it has not expired or reached \
         its use limit"
            .clone_into(&mut error.hint);
    }
    error
}
