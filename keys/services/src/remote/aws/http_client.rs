//! Sends the SDK's requests through a [`Transport`].
//!
//! The SDK's own client is not used because it reads the CA certificates only once per process, and
//! can spend its whole deadline on a slow DNS lookup or on a host's first address.

use crate::remote::transport::{SendError, Transport, is_loopback};
use aws_sdk_kms::config::http::{HttpRequest, HttpResponse};
use aws_sdk_kms::error::ConnectorError;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_types::body::SdkBody;
use parking_lot::Mutex;
use reqwest::header::HeaderName;
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

/// Where EC2's metadata service and EKS Pod Identity are reached over IPv6.
const LOCAL_SERVICES_IPV6: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
];

/// A client for services and credential providers alike.
#[must_use]
pub fn new() -> SharedHttpClient {
    let transports = Arc::default();
    http_client_fn(move |settings, _| {
        SharedHttpConnector::new(Connector {
            transports: Arc::clone(&transports),
            connect_timeout: settings.connect_timeout(),
            read_timeout: settings.read_timeout(),
        })
    })
}

#[derive(Clone)]
struct Connector {
    /// By the scheme, host and port of their server.
    transports: Arc<Mutex<HashMap<String, Arc<Transport>>>>,
    connect_timeout: Option<Duration>,
    read_timeout: Option<Duration>,
}

impl Connector {
    fn transport(&self, url: &reqwest::Url) -> Result<Arc<Transport>, String> {
        let origin = url.origin().ascii_serialization();
        let mut transports = self.transports.lock();
        if let Some(transport) = transports.get(&origin) {
            return Ok(Arc::clone(transport));
        }

        // The SDK also takes addresses from variables and profiles, and all of them come by here.
        let is_plain = url.scheme() == "http";
        if is_plain && !stays_on_this_machine(url) {
            return Err(format!(
                "{origin} would carry credentials and keys unencrypted: use https:// in \
                 endpointOverride, AWS_ENDPOINT_URL or the profile"
            ));
        }

        let connect_timeout = self.connect_timeout;
        let transport = Transport::new(move |mut builder| {
            if let Some(limit) = connect_timeout {
                builder = builder.connect_timeout(limit);
            }
            // Plain HTTP must work on a machine without any CA, and a proxy could read it.
            Ok(if is_plain {
                builder.no_proxy().tls_certs_only([])
            } else {
                builder
            })
        });

        let transport = Arc::new(transport.map_err(|error| error.to_string())?);
        transports.insert(origin, Arc::clone(&transport));
        Ok(transport)
    }

    async fn exchange(self, signed: HttpRequest) -> Result<HttpResponse, BoxError> {
        let mut request = reqwest::Request::new(signed.method().parse()?, signed.uri().parse()?);
        for (name, value) in signed.headers() {
            request
                .headers_mut()
                .append(name.parse::<HeaderName>()?, value.parse()?);
        }
        *request.body_mut() = Some(
            signed
                .body()
                .bytes()
                .ok_or("streaming request bodies are not supported")?
                .to_vec()
                .into(),
        );
        *request.timeout_mut() = self.read_timeout;

        let transport = self.transport(request.url())?;
        let mut received = transport.send(request).await?;
        let status = received.status().as_u16().try_into()?;
        let headers = std::mem::take(received.headers_mut());
        let body = received.bytes().await.map_err(SendError::from)?;

        // Pass the body as a stream. The SDK would write an in-memory body to its trace log,
        // secrets included.
        let mut response =
            HttpResponse::new(status, SdkBody::from_body_1_x(reqwest::Body::from(body)));
        *response.headers_mut() = headers.try_into()?;
        Ok(response)
    }
}

/// Whether the URL names loopback, or one of the link-local services from which an instance or a
/// container gets its credentials. Those speak only plain HTTP.
fn stays_on_this_machine(url: &reqwest::Url) -> bool {
    let host = consigner_base::host::unbracketed(url.host_str().unwrap_or_default());
    let is_local_service = |address| match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => LOCAL_SERVICES_IPV6.contains(&address),
    };
    is_loopback(url) || host.parse().is_ok_and(is_local_service)
}

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let exchange = self.clone().exchange(request);
        HttpConnectorFuture::new(async {
            exchange.await.map_err(|error| {
                let is_timeout = error
                    .downcast_ref()
                    .is_some_and(|error: &SendError| error.is_timeout);
                if is_timeout {
                    ConnectorError::timeout(error)
                } else {
                    ConnectorError::io(error)
                }
            })
        })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connector").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::stays_on_this_machine;

    #[test]
    fn only_loopback_and_the_local_services_may_be_called_without_tls() {
        let is_allowed = |host| stays_on_this_machine(&format!("http://{host}").parse().unwrap());

        for host in ["localhost", "[::1]", "169.254.170.2", "[fd00:ec2::23]"] {
            assert!(is_allowed(host), "{host}");
        }
        for host in [
            "kms.example",
            "10.0.0.1",
            "[fd00::23]",
            "169.254.0.1.example",
        ] {
            assert!(!is_allowed(host), "{host}");
        }
    }
}
