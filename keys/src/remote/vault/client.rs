//! The HTTP client of a login: whom it trusts, what it presents.
//!
//! vaultrs describes the requests; they are sent here. Its own client needs the system's CAs and trusts them beside the
//! configured ones, follows redirects anywhere, hides `Retry-After`, and insists on fields that servers leave out.

use super::super::config::{self, ConfigError, unusable};
use super::super::guard::retry_after;
use super::errors::{Refusal, VaultError};
use super::{Pins, VaultAuth, VaultConfig};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_base::pem;
use reqwest::header::RETRY_AFTER;
use reqwest::redirect::Policy;
use reqwest::{Identity, Url};
use rustify::Endpoint;
use rustls::pki_types::PrivateKeyDer;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::error::Error as _;
use std::path::Path;
use std::time::Duration;
use vaultrs::api::EndpointMiddleware;
use zeroize::{Zeroize as _, Zeroizing};

/// Of an attempt's five seconds, so that an unreachable server is told from a slow one.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// A standby server may send us to the active one, once, and that one may be renamed.
const REDIRECTS_MAX: usize = 2;
/// A list of 100,000 long names fits.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// Sends requests to one server, with a token once it has one.
pub(crate) struct Client {
    http: reqwest::Client,
    address: String,
    headers: EndpointMiddleware,
}

impl Client {
    pub(super) fn set_token(&mut self, token: &str) {
        token.clone_into(&mut self.headers.token);
    }

    /// The `data` of the answer to a request.
    pub(crate) async fn data<T: DeserializeOwned>(&self, endpoint: impl Endpoint) -> Result<T, VaultError> {
        #[derive(Deserialize)]
        struct Answer<T> {
            data: T,
        }
        self.send(endpoint).await.map(|answer: Answer<T>| answer.data)
    }

    /// The whole answer to a request.
    pub(super) async fn send<T: DeserializeOwned>(&self, endpoint: impl Endpoint) -> Result<T, VaultError> {
        let request = endpoint.with_middleware(&self.headers).request(&self.address);
        let request = request.map_err(|error| VaultError::Unsent(error.to_string()))?;
        let mut response = self.http.execute(request.try_into()?).await?;
        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > ANSWER_BYTES_MAX {
                return Err(VaultError::Unreadable);
            }
            body.extend_from_slice(&chunk);
        }
        if response.status().is_success() {
            return serde_json::from_slice(&body).map_err(|_| VaultError::Unreadable);
        }
        let pause = response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?));
        Err(VaultError::Refused(Refusal::new(response.status().as_u16(), pause, &body)))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.headers.token.zeroize();
    }
}

/// Checks what can be checked without a call: the address, the namespace, the CA file.
pub(super) fn check(config: &VaultConfig, pins: Option<&Pins>) -> Result<(), ConfigError> {
    let wrong = |what, problem: &str| Err(ConfigError::Value { what, problem: problem.to_owned() });
    let Ok(url) = Url::parse(&config.address) else { return wrong("Vault address", "not a URL") };
    if !matches!(url.scheme(), "https" | "http") || url.host_str().is_none() {
        return wrong("Vault address", "neither https://host:port nor http://host:port");
    }
    if !matches!(url.path(), "" | "/") || url.query().is_some() || !url.username().is_empty() {
        return wrong("Vault address", "more than scheme, host and port");
    }
    if config.namespace.as_ref().is_some_and(|namespace| !namespace.bytes().all(|byte| byte.is_ascii_graphic())) {
        return wrong("Vault namespace", "not printable ASCII");
    }
    if url.scheme() == "http" && !is_loopback(&url) {
        tracing::warn!(address = %url, "tokens and secrets travel to this Vault server in clear: use https");
    }
    // Everything that a login will need but the credentials, which may appear later.
    http_client(config, pins, None).map(drop)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// A client without a token, with the client certificate if that is the way to log in.
pub(super) fn build(config: &VaultConfig, pins: Option<&Pins>) -> Result<Client, ConfigError> {
    let identity = match &config.auth {
        VaultAuth::Certificate { cert, key, .. } => Some(identity(cert, key)?),
        VaultAuth::Token { .. }
        | VaultAuth::TokenText(_)
        | VaultAuth::AppRole { .. }
        | VaultAuth::Kubernetes { .. } => None,
    };
    let http = http_client(config, pins, identity)?;
    let namespace = config.namespace.clone();
    let headers = EndpointMiddleware { token: String::new(), version: "v1".to_owned(), wrap: None, namespace };
    Ok(Client { http, address: config.address.clone(), headers })
}

fn http_client(
    config: &VaultConfig,
    pins: Option<&Pins>,
    identity: Option<Identity>,
) -> Result<reqwest::Client, ConfigError> {
    let secure = config.address.starts_with("https:");
    let redirects = Policy::custom(move |attempt| {
        // As Vault's own client: never from https to http.
        if attempt.previous().len() > REDIRECTS_MAX || (secure && attempt.url().scheme() != "https") {
            attempt.stop()
        } else {
            attempt.follow()
        }
    });
    let mut builder =
        reqwest::Client::builder().tls_backend_rustls().connect_timeout(CONNECT_DEADLINE).redirect(redirects);
    if let Some(pins) = pins {
        builder = builder.tls_backend_preconfigured(pins.tls()?);
    } else if let Some(path) = &config.ca {
        builder = builder.tls_certs_only(config::authorities("CA file of the Vault server", path)?);
    } else if !secure {
        // Without TLS no CA is needed, and a machine without any would refuse to build the client.
        builder = builder.tls_certs_only([]);
    }
    if let Some(identity) = identity {
        builder = builder.identity(identity);
    }
    builder.build().map_err(|error| {
        let mut problem = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        if secure && pins.is_none() && config.ca.is_none() {
            problem.push_str("; if this system has no CA certificates, name the server's CA (ca, --vault-ca)");
        }
        ConfigError::Value { what: "Vault client", problem }
    })
}

/// reqwest takes an identity as PEM only, so it gets what was read in the plainest form.
fn identity(cert: &Path, key: &Path) -> Result<Identity, ConfigError> {
    let what = "private key for Vault";
    let private = pem::private_key_in(key, &config::bytes(what, key)?).map_err(|error| unusable(what, error))?;
    let private = Zeroizing::new(private);
    let what = "client certificate for Vault";
    let chain = pem::certificates_in(cert, &config::bytes(what, cert)?).map_err(|error| unusable(what, error))?;
    let label = match &*private {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        PrivateKeyDer::Pkcs8(_) | _ => "PRIVATE KEY",
    };
    let mut sections: Vec<_> = chain.iter().map(|der| section("CERTIFICATE", der)).collect();
    sections.push(section(label, private.secret_der()));
    let text = Zeroizing::new(sections.iter().map(|section| section.as_str()).collect::<Vec<_>>().concat());
    let problem = "certificate and key are not a PEM pair";
    Identity::from_pem(text.as_bytes()).map_err(|_| ConfigError::Content { what, path: cert.to_path_buf(), problem })
}

fn section(label: &str, der: &[u8]) -> Zeroizing<String> {
    let body = Zeroizing::new(STANDARD.encode(der));
    Zeroizing::new(["-----BEGIN ", label, "-----\n", &body, "\n-----END ", label, "-----\n"].concat())
}
