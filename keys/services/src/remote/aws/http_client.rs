//! Sends the SDK's requests through a [`Transport`].
//!
//! The SDK's own client is not used because it reads the CA certificates only once per process, and
//! can spend its whole deadline on a slow DNS lookup or on a host's first address.

use crate::remote::transport::{SendError, Transport};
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
use std::sync::Arc;
use std::time::Duration;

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

        let is_plain = url.scheme() == "http";
        let connect_timeout = self.connect_timeout;
        let transport = Transport::new(move |mut builder| {
            if let Some(limit) = connect_timeout {
                builder = builder.connect_timeout(limit);
            }
            // Plain HTTP must work on a machine without any CA.
            Ok(if is_plain {
                builder.tls_certs_only([])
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
