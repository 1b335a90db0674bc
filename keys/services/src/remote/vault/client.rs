//! Sends requests to a Vault server.
//!
//! vaultrs builds the requests, and they are sent here. Its own client needs the system's CAs and
//! trusts them beside the configured ones, follows redirects anywhere, hides `Retry-After`, and
//! insists on fields that servers leave out.

use super::errors;
use super::pinned::Pins;
use super::tls::{self, Trust};
use crate::remote::guard::Call;
use crate::remote::http::{self, ErrorResponse, RequestError};
use crate::remote::transport::{Transport, is_loopback};
use consigner_base::bail;
use consigner_base::error::Error;
use consigner_keys::remote::{CallError, Failure, VaultAuth, VaultConfig};
use reqwest::redirect::Policy;
use reqwest::{Request, Url};
use rustify::Endpoint;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::time::Duration;
use vaultrs::api::EndpointMiddleware;
use zeroize::Zeroize as _;

/// A standby redirects to the active server, which may have been renamed.
const REDIRECTS_MAX: usize = 2;
/// A list of 100,000 long names fits.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// The capability and path that a policy must grant for a request; named in hints.
#[derive(Clone, Copy)]
pub(crate) enum Permission<'a> {
    Read(&'a str),
    List(&'a str),
    Update(&'a str),
}

impl<'a> Permission<'a> {
    const fn path_and_capability(self) -> (&'a str, &'static str) {
        match self {
            Self::Read(path) => (path, "read"),
            Self::List(path) => (path, "list"),
            Self::Update(path) => (path, "update"),
        }
    }
}

/// The envelope of most responses.
#[derive(Deserialize)]
pub(super) struct Data<T> {
    pub(super) data: T,
}

/// Sends requests to one server, with a token once it has one.
pub(super) struct Client {
    http: Transport,
    address: String,
    headers: EndpointMiddleware,
    /// The deadline of an attempt, for errors.
    deadline: Duration,
}

impl Client {
    /// Reads the CA file, and the client certificate if that is the way to log in.
    pub(super) fn new(
        config: &VaultConfig,
        pins: Option<&Pins>,
        deadline: Duration,
    ) -> Result<Self, Error> {
        let identity = if let VaultAuth::Certificate { cert, key, .. } = &config.auth {
            Some((cert.clone(), key.clone()))
        } else {
            None
        };
        let namespace = config.namespace.clone();
        let headers = EndpointMiddleware {
            token: String::new(),
            version: "v1".to_owned(),
            wrap: None,
            namespace,
        };

        Ok(Self {
            http: http_client(config, pins, identity)?,
            address: config.address.clone(),
            headers,
            deadline,
        })
    }

    /// The token must be printable: vaultrs panics on one that does not fit into a header.
    pub(super) fn with_token(mut self, token: &str) -> Self {
        token.clone_into(&mut self.headers.token);
        self
    }

    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        call: Call<'_>,
        permission: Permission<'_>,
        endpoint: impl Endpoint,
    ) -> Result<T, CallError> {
        self.exchange(call, endpoint)
            .await?
            .map_err(|refusal| self.refusal_error(call, permission, &refusal))
    }

    /// Like [`Self::send`], but returns an error response unclassified, for the caller to inspect.
    pub(super) async fn exchange<T: DeserializeOwned>(
        &self,
        call: Call<'_>,
        endpoint: impl Endpoint,
    ) -> Result<Result<T, ErrorResponse>, CallError> {
        let request = self.build_request(endpoint);
        let request = request.map_err(|error| {
            RequestError::new(Failure::Refused, &error.to_string()).for_call(call, String::new())
        })?;

        http::send(
            &self.http,
            request,
            ANSWER_BYTES_MAX,
            Failure::TimedOut(self.deadline),
        )
        .await
        .map_err(|error| {
            let hint = if error.failure == Failure::Malformed {
                String::new()
            } else {
                format!(
                    "is {} up, reachable from this node, and its certificate signed by the right \
                     CA?",
                    self.address
                )
            };
            error.for_call(call, hint)
        })
    }

    fn build_request(&self, endpoint: impl Endpoint) -> Result<Request, Error> {
        let mut request = endpoint
            .with_middleware(&self.headers)
            .request(&self.address)?;
        if let Some(token) = request.headers_mut().get_mut("x-vault-token") {
            token.set_sensitive(true);
        }
        Ok(Request::try_from(request)?)
    }

    pub(super) fn refusal_error(
        &self,
        call: Call<'_>,
        permission: Permission<'_>,
        refusal: &ErrorResponse,
    ) -> CallError {
        let (path, capability) = permission.path_and_capability();
        let error = errors::classify(refusal);
        let hint = errors::hint(error.failure, refusal, &self.address, path, capability);
        error.for_call(call, hint)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.headers.token.zeroize();
    }
}

/// Checks the address, the namespace and the CA file. Credentials may appear later.
pub(super) fn check_config(config: &VaultConfig, pins: Option<&Pins>) -> Result<(), Error> {
    let Ok(url) = Url::parse(&config.address) else {
        bail!("Vault address: not a URL")
    };
    if !matches!(url.scheme(), "https" | "http") || url.host_str().is_none() {
        bail!("Vault address: neither https://host:port nor http://host:port");
    }
    if !matches!(url.path(), "" | "/") || url.query().is_some() || !url.username().is_empty() {
        bail!("Vault address: must contain only scheme, host and port");
    }
    if config
        .namespace
        .as_ref()
        .is_some_and(|namespace| !namespace.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        bail!("Vault namespace: not printable ASCII");
    }

    if url.scheme() == "http" && !is_loopback(&url) {
        bail!(
            "Vault address: http:// to another machine would carry tokens and keys unencrypted; \
             use https:// (`tlsEnabled: true` in a key configuration file), or a Vault proxy on \
             this machine"
        );
    }

    http_client(config, pins, None).map(drop)
}

fn http_client(
    config: &VaultConfig,
    pins: Option<&Pins>,
    identity: Option<(PathBuf, PathBuf)>,
) -> Result<Transport, Error> {
    let is_https = Url::parse(&config.address).is_ok_and(|url| url.scheme() == "https");
    let pins = pins.cloned();
    let ca = config.ca.clone();

    Transport::new(move |builder| {
        let builder = builder.redirect(redirect_policy(is_https));
        // A proxy could read what is sent without TLS.
        let builder = if is_https {
            builder
        } else {
            builder.no_proxy()
        };
        let trust = match &pins {
            Some(pins) => Trust::Pins(pins.clone()),
            // Without TLS no CA is needed, and a machine without any would refuse to build the
            // client.
            None if !is_https && ca.is_none() => return Ok(builder.tls_certs_only([])),
            None => Trust::authorities(ca.as_deref())?,
        };
        Ok(builder.tls_backend_preconfigured(tls::config(trust, identity.as_ref())?))
    })
}

/// Follows a few redirects but, like Vault's own client, never from HTTPS to HTTP. From plain
/// HTTP on this machine, it follows none to plain HTTP on another.
fn redirect_policy(is_https: bool) -> Policy {
    Policy::custom(move |attempt| {
        if attempt.previous().len() > REDIRECTS_MAX
            || (is_https && attempt.url().scheme() != "https")
        {
            attempt.stop()
        } else if attempt.url().scheme() != "https" && !is_loopback(attempt.url()) {
            attempt.error(
                "Vault redirects to http:// on another machine, which would carry the token \
                 unencrypted; give that server an api_addr with https://",
            )
        } else {
            attempt.follow()
        }
    })
}
