//! The HTTP client for all key services. It reloads its TLS files, and survives a dead name server
//! or address.

use consigner_base::dial;
use consigner_base::error::{Error, one_line};
use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Request, Response, Url};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The connect timeout, shared by all addresses of a host. It is shorter than an attempt's
/// deadline, so that an unreachable server can be distinguished from a slow one.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

/// How long a client that works is used before its files are read again.
const CLIENT_LIFETIME: Duration = Duration::from_secs(30);

/// Adds a service's settings to the common ones, and reads its CA and certificate files.
type Configure = dyn Fn(ClientBuilder) -> Result<ClientBuilder, Error> + Send + Sync;

/// Why a request got no complete response.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct SendError {
    pub(super) is_timeout: bool,
    pub(super) cause: String,
}

impl From<reqwest::Error> for SendError {
    fn from(error: reqwest::Error) -> Self {
        Self {
            is_timeout: error.is_timeout(),
            cause: one_line(&error.without_url()),
        }
    }
}

pub(super) struct Transport {
    configure: Arc<Configure>,
    proxies: Matcher,
    current: Mutex<CurrentClient>,
}

struct CurrentClient {
    client: Client,
    rebuild_at: Instant,
}

impl Transport {
    /// Builds the client. `configure` is called now, after each failed request, and periodically.
    /// Redirects are not followed unless `configure` enables them, because they could send
    /// credentials to another host.
    pub(super) fn new(
        configure: impl Fn(ClientBuilder) -> Result<ClientBuilder, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let current = CurrentClient {
            client: build_client(&configure)?,
            rebuild_at: Instant::now() + CLIENT_LIFETIME,
        };
        Ok(Self {
            configure: Arc::new(configure),
            proxies: Matcher::from_env(),
            current: Mutex::new(current),
        })
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, SendError> {
        let proxy = request
            .url()
            .as_str()
            .parse()
            .ok()
            .and_then(|uri| self.proxies.intercept(&uri));
        let host = proxy
            .as_ref()
            .map_or(request.url().host_str(), |proxy| proxy.uri().host());
        let lookup_name = with_placeholder_port(host.unwrap_or_default());

        // Resolve the host in advance, because the first DNS lookup may take longer than the
        // connect timeout. A failed lookup of the proxy is ignored, because not every client uses
        // the proxy.
        if let Err(error) = dial::prepare(&lookup_name).await
            && proxy.is_none()
        {
            return Err(SendError {
                is_timeout: false,
                cause: error.to_string(),
            });
        }

        self.rebuild_if_due().await;
        let client = self.current.lock().client.clone();
        let response = client
            .execute(request)
            .await
            .inspect_err(|_| self.current.lock().rebuild_at = Instant::now())?;

        if let Some(peer) = response.remote_addr() {
            dial::prefer(&lookup_name, SocketAddr::new(peer.ip(), 0));
        }
        Ok(response)
    }

    async fn rebuild_if_due(&self) {
        {
            let mut current = self.current.lock();
            if Instant::now() < current.rebuild_at {
                return;
            }
            current.rebuild_at = Instant::now() + CLIENT_LIFETIME;
        }

        let configure = Arc::clone(&self.configure);
        match tokio::task::spawn_blocking(move || build_client(&*configure)).await {
            Ok(Ok(client)) => self.current.lock().client = client,
            Ok(Err(error)) => {
                tracing::warn!(%error, "a TLS file of a key service is unusable; keeping the last good one")
            }
            Err(_shutting_down) => {}
        }
    }
}

/// Whether the URL names this machine.
pub(super) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost"
        || consigner_base::host::unbracketed(host)
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

fn build_client(configure: &Configure) -> Result<Client, Error> {
    let common = Client::builder()
        .tls_backend_rustls()
        .connect_timeout(CONNECT_DEADLINE)
        .dns_resolver(Resolver)
        .redirect(Policy::none());

    configure(common)?.build().map_err(|error| {
        let cause = one_line(&error);
        Error::new(format!(
            "HTTPS client: {cause}; install the system's CAs, or set SSL_CERT_FILE to a CA file"
        ))
    })
}

/// Appends a placeholder port: reqwest passes no port to its resolver, and fills in the real one
/// afterwards.
fn with_placeholder_port(host: &str) -> String {
    format!("{host}:0")
}

struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = dial::resolve(&with_placeholder_port(name.as_str())).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
