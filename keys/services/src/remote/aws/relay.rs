//! An HTTP client for the AWS SDK whose TLS connection terminates in the keyholder. The node only
//! relays the encrypted bytes.

use aws_sdk_kms::config::http::{HttpRequest, HttpResponse};
use aws_sdk_kms::error::ConnectorError;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use consigner_base::dial;
use consigner_keys::keyholder::kms::{NODE_HEADERS, Progress, SignedDecrypt};
use consigner_keys::keyholder::{Answer, Keyholder, KeyholderError, Request};
use consigner_rules::primitives::ClusterId;
use hyper_util::client::proxy::matcher::Matcher;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

/// The most bytes from KMS in one request to the keyholder.
const CHUNK_BYTES: usize = 16 * 1024;

/// A signed request of the SDK, and where its response goes.
type Exchange = (
    HttpRequest,
    oneshot::Sender<Result<HttpResponse, ConnectorError>>,
);

/// Runs the single `Decrypt` call that `send` makes with the given client. If KMS returns 200, the
/// keyholder keeps the decrypted data key and the SDK gets an empty response.
pub(crate) async fn call_via_keyholder<F: Future>(
    keyholder: &Keyholder,
    cluster_id: ClusterId,
    data_key: [u8; 16],
    send: impl FnOnce(SharedHttpClient) -> F,
) -> Result<F::Output, KeyholderError> {
    // The SDK's HTTP client cannot borrow the keyholder, so it passes its request to this function
    // through a channel.
    let (connector, mut exchanges) = mpsc::channel(1);
    let mut sdk_call = Box::pin(send(http_client_fn(move |_, _| {
        SharedHttpConnector::new(ChannelConnector(connector.clone()))
    })));
    let (request, respond) = tokio::select! {
        outcome = &mut sdk_call => return Ok(outcome),
        Some(exchange) = exchanges.recv() => exchange,
    };

    let headers = NODE_HEADERS
        .iter()
        .filter_map(|&name| Some((name.into(), request.headers().get(name)?.into())));
    let body = String::from_utf8_lossy(request.body().bytes().unwrap_or_default()).into_owned();
    let signed = SignedDecrypt {
        cluster_id,
        data_key,
        headers: headers.collect(),
        body,
    };

    let response = match relay(keyholder, request.uri(), signed).await {
        Ok(response) => Ok(response),
        Err(RelayError::Network(error)) => Err(ConnectorError::io(error.into())),
        Err(RelayError::Keyholder(error)) => return Err(error),
    };

    drop(respond.send(response));
    drop(exchanges);
    Ok(sdk_call.await)
}

#[derive(Debug)]
struct ChannelConnector(mpsc::Sender<Exchange>);

impl HttpConnector for ChannelConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let (respond, response) = oneshot::channel();
        // If the request is not received, the wait below fails.
        drop(self.0.try_send((request, respond)));
        HttpConnectorFuture::new(async {
            response
                .await
                .map_err(|error| ConnectorError::other(error.into(), None))?
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error(transparent)]
    Network(#[from] io::Error),
    #[error(transparent)]
    Keyholder(#[from] KeyholderError),
}

/// Relays the TLS bytes. The keyholder limits their number, and the caller limits the time.
async fn relay(
    keyholder: &Keyholder,
    url: &str,
    signed: SignedDecrypt,
) -> Result<HttpResponse, RelayError> {
    let mut socket = connect(url, &Matcher::from_env()).await?;
    let mut request = Request::CallKms(signed);

    loop {
        let Answer::Kms(progress) = keyholder.ask(request).await? else {
            return Err(KeyholderError::Unexpected.into());
        };
        let (call, bytes) = match progress {
            Progress::Relay { call, bytes } => (call, bytes),
            Progress::Opened(()) => return sdk_response(200, "{}".to_owned()),
            Progress::Refused { status, body } => return sdk_response(status, body),
        };

        socket.write_all(&bytes).await?;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        if socket.read_buf(&mut chunk).await? == 0 {
            return Err(io::Error::other("the connection was closed before the response").into());
        }

        request = Request::RelayKms(call, chunk.into());
    }
}

fn sdk_response(status: u16, body: String) -> Result<HttpResponse, RelayError> {
    Ok(HttpResponse::new(
        status.try_into().map_err(io::Error::other)?,
        body.into(),
    ))
}

/// Connects to an endpoint, through a proxy if one is set for it.
async fn connect(url: &str, proxies: &Matcher) -> io::Result<TcpStream> {
    let endpoint = url.parse().map_err(io::Error::other)?;
    let proxy = proxies.intercept(&endpoint);
    let (Some("https"), Some(host)) = (endpoint.scheme_str(), endpoint.host()) else {
        return Err(io::Error::other(
            "an enclave calls KMS only over TLS; give an endpoint with https://",
        ));
    };

    let address = format!("{host}:{}", endpoint.port_u16().unwrap_or(443));
    let Some(proxy) = proxy else {
        return dial::tcp(&address).await;
    };

    let (Some("http"), Some(host)) = (proxy.uri().scheme_str(), proxy.uri().host()) else {
        return Err(io::Error::other(
            "an enclave can reach KMS only through an http:// proxy; set HTTPS_PROXY to one, or \
             exclude KMS with NO_PROXY",
        ));
    };

    let mut socket = dial::tcp(&format!("{host}:{}", proxy.uri().port_u16().unwrap_or(80))).await?;
    let authorization = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let authorization = authorization
        .map(|value| format!("Proxy-Authorization: {value}\r\n"))
        .unwrap_or_default();
    socket
        .write_all(
            format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{authorization}\r\n")
                .as_bytes(),
        )
        .await?;

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < CHUNK_BYTES {
        head.push(socket.read_u8().await?);
    }

    let head = String::from_utf8_lossy(&head);
    let status = head.split_whitespace().nth(1);
    match status.and_then(|status| status.parse().ok()) {
        Some(200..=299_u16) => Ok(socket),
        Some(status) => Err(io::Error::other(format!(
            "the proxy in HTTPS_PROXY answered the request for a tunnel to {address} with {status}"
        ))),
        None => Err(io::Error::other(
            "the proxy in HTTPS_PROXY sent a response that is not HTTP",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_proxy_is_asked_for_a_tunnel() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Matcher::builder()
            .https(format!("http://a:b@{}", listener.local_addr().unwrap()))
            .build_lossy();
        let expected_request = "CONNECT [::1]:443 HTTP/1.1\r\nHost: [::1]:443\r\nProxy-Authorization: Basic YTpi\r\n\r\n";

        let through = async |response: &str| {
            let proxy = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                let mut request = vec![0; expected_request.len()];
                socket.read_exact(&mut request).await.unwrap();
                assert_eq!(request, expected_request.as_bytes());
                socket.write_all(response.as_bytes()).await.unwrap();
            };
            tokio::join!(connect("https://[::1]/", &proxies), proxy).0
        };

        assert_eq!(
            through("HTTP/1.1 200 OK\r\n\r\nx")
                .await
                .unwrap()
                .read_u8()
                .await
                .unwrap(),
            b'x'
        );
        assert!(
            through("HTTP/1.1 407 Who\r\n\r\n")
                .await
                .unwrap_err()
                .to_string()
                .ends_with("with 407")
        );
        assert!(
            connect("http://[::1]/", &proxies)
                .await
                .unwrap_err()
                .to_string()
                .contains("https://")
        );
    }
}
