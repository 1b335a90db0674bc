//! Makes single calls with a chosen certificate, source address and `Host`. Each uses a new
//! connection, without redirects or retries.

use super::outside::Tool;
use super::relay::{Relay, Route};
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::tls::{ALPN_API, ClientConfig, client_config};
use consigner_net::{ClientTls, HttpsClient, TlsError};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderName, HeaderValue, Method};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Allows for a loaded machine with debug binaries; no call made here blocks for long.
pub const CALL_DEADLINE: Duration = Duration::from_secs(60);

/// A client with a certificate.
#[derive(Clone)]
pub struct Caller {
    tls: Arc<ClientConfig>,
}

/// A request.
#[derive(Debug, Clone)]
pub struct Call {
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// JSON, or nothing.
    pub body: Bytes,
    /// The `Host` header, instead of the address.
    pub host: Option<String>,
    /// A source address other than `127.0.0.1`.
    pub from: Option<Ipv4Addr>,
    /// The client address to put in a balancer's PROXY header.
    pub on_behalf_of: Option<Ipv4Addr>,
    /// `Authorization`.
    pub authorization: Option<String>,
    /// `User-Agent`.
    pub agent: Option<&'static str>,
}

/// The outcome of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallOutcome {
    /// An answer.
    Answer { status: u16, body: Bytes },
    /// The connection ended without an answer.
    Nothing(String),
}

impl Caller {
    /// Creates a caller with the certificate in these files.
    pub fn new(files: &ClientTls) -> Result<Self, TlsError> {
        Ok(Self {
            tls: client_config(files, ALPN_API)?,
        })
    }

    /// Makes a call on a new connection.
    pub async fn call(&self, listener: SocketAddr, call: &Call) -> CallOutcome {
        self.sent("https", listener, call).await
    }

    /// Calls a plain HTTP listener.
    pub async fn call_plainly(&self, listener: SocketAddr, call: &Call) -> CallOutcome {
        self.sent("http", listener, call).await
    }

    /// A client that keeps connections.
    #[must_use]
    pub fn keeping(&self, connections: usize) -> HttpsClient {
        HttpsClient::new(self.tls.clone(), connections)
    }

    async fn sent(&self, scheme: &str, listener: SocketAddr, call: &Call) -> CallOutcome {
        let relay = match call.route(listener) {
            None => None,
            Some(route) => match Relay::start(route).await {
                Ok(relay) => Some(relay),
                Err(error) => return CallOutcome::Nothing(error.to_string()),
            },
        };

        let address = relay.as_ref().map_or(listener, Relay::address);
        let url = format!("{scheme}://{address}{}", call.path);
        let client = self.keeping(0);
        let headers = call.headers(listener);
        let response = client
            .request(
                call.method.clone(),
                &url,
                &headers,
                call.body.clone(),
                CALL_DEADLINE,
            )
            .await;

        match response {
            Ok(response) => CallOutcome::Answer {
                status: response.status.as_u16(),
                body: response.body,
            },
            Err(error) => CallOutcome::Nothing(one_line(&error)),
        }
    }
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Caller")
    }
}

impl Call {
    /// `GET`.
    #[must_use]
    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path, Bytes::new())
    }

    /// `POST` of JSON.
    #[must_use]
    pub fn post(path: &str, body: impl Into<Bytes>) -> Self {
        Self::new(Method::POST, path, body.into())
    }

    /// Any method.
    #[must_use]
    pub fn new(method: Method, path: &str, body: Bytes) -> Self {
        let host = None;
        let from = None;
        let on_behalf_of = None;
        let authorization = None;
        let agent = None;

        Self {
            method,
            path: path.to_owned(),
            body,
            host,
            from,
            on_behalf_of,
            authorization,
            agent,
        }
    }

    /// Calls with curl, which unlike our own client can present no certificate, or one outside its
    /// validity period.
    pub async fn by_curl(
        &self,
        curl: &Tool,
        listener: SocketAddr,
        ca: &Path,
        identity: Option<&ClientTls>,
    ) -> CallOutcome {
        let url = format!("https://{listener}{}", self.path);
        let ca = ca.to_string_lossy();
        let identity =
            identity.map(|files| [files.cert.to_string_lossy(), files.key.to_string_lossy()]);

        let mut arguments = vec![
            "-sS",
            "--max-time",
            "60",
            "-w",
            "\n%{http_code}",
            "--cacert",
            &ca,
        ];
        arguments.extend([
            "-X",
            self.method.as_str(),
            "-H",
            "Content-Type: application/json",
            "--data-binary",
            "@-",
        ]);
        arguments.extend(["-H", "Accept: application/json"]);
        if let Some([cert, key]) = &identity {
            arguments.extend(["--cert", cert, "--key", key]);
        }
        let authorization = self
            .authorization
            .as_ref()
            .map(|text| format!("Authorization: {text}"));
        if let Some(header) = &authorization {
            arguments.extend(["-H", header]);
        }
        arguments.push(&url);

        let output = match curl
            .run(&arguments, &String::from_utf8_lossy(&self.body))
            .await
        {
            Ok(output) => output,
            Err(error) => return CallOutcome::Nothing(error.to_string()),
        };

        let answer = output
            .text
            .rsplit_once('\n')
            .and_then(|(body, status)| Some((body, status.parse().ok()?)));
        match (output.code, answer) {
            (Some(0), Some((body, status))) => CallOutcome::Answer {
                status,
                body: body.to_owned().into(),
            },
            _ => CallOutcome::Nothing(output.text),
        }
    }

    /// Another source address needs a relay.
    fn route(&self, to: SocketAddr) -> Option<Route> {
        let is_elsewhere = self.from.is_some() || self.on_behalf_of.is_some();
        let from = self.from.unwrap_or(Ipv4Addr::LOCALHOST);
        is_elsewhere.then_some(Route {
            to,
            from,
            on_behalf_of: self.on_behalf_of,
        })
    }

    fn headers(&self, listener: SocketAddr) -> Vec<(HeaderName, HeaderValue)> {
        let json = HeaderValue::from_static("application/json");
        let host = self.host.clone().unwrap_or_else(|| listener.to_string());

        let mut headers = vec![(ACCEPT, json.clone()), (CONTENT_TYPE, json)];
        // An invalid header value is not sent; the test's table then fails on the answer.
        headers.extend(HeaderValue::try_from(host).ok().map(|host| (HOST, host)));
        let authorization = self
            .authorization
            .as_deref()
            .and_then(|text| HeaderValue::from_str(text).ok());
        headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
        headers.extend(
            self.agent
                .map(|agent| (USER_AGENT, HeaderValue::from_static(agent))),
        );
        headers
    }
}

impl CallOutcome {
    /// The status, if there was an answer.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Answer { status, .. } => Some(*status),
            Self::Nothing(_) => None,
        }
    }

    /// The body as text, or the reason why there was no answer.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Answer { body, .. } => String::from_utf8_lossy(body).into_owned(),
            Self::Nothing(reason) => reason.clone(),
        }
    }

    /// Whether the answer holds a signature.
    #[must_use]
    pub fn is_signature(&self) -> bool {
        self.status() == Some(200) && self.text().contains("\"signature\"")
    }
}

impl std::fmt::Display for CallOutcome {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Answer { status, .. } => write!(formatter, "{status} {}", self.text()),
            Self::Nothing(reason) => write!(formatter, "no answer: {reason}"),
        }
    }
}
