//! Starts TLS on outgoing connections, and closes those whose server is no longer trusted.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::capture;
use crate::tls::outgoing::{SERVER_PROOF, ServerProof};

/// Runs the client handshake and verifies the server as `server_name`. Pass the proof to
/// [`drive_while_trusted`].
pub(crate) async fn connect_tls<I: AsyncRead + AsyncWrite + Unpin>(
    stream: I,
    server_name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> io::Result<(TlsStream<I>, Option<ServerProof>)> {
    let (connected, proof) = capture::run_and_capture(
        &SERVER_PROOF,
        TlsConnector::from(config).connect(server_name, stream),
    )
    .await;
    Ok((connected?, proof))
}

/// Drives a connection to its end, or drops it once its server is no longer trusted. Requests in
/// flight then fail.
pub(crate) async fn drive_while_trusted<E: Display>(
    addr: &str,
    proof: Option<ServerProof>,
    connection: impl Future<Output = Result<(), E>>,
) {
    let trust_lost = async {
        match proof {
            Some(proof) => proof.wait_until_untrusted().await,
            None => std::future::pending().await,
        }
    };

    tokio::select! {
        result = connection => {
            if let Err(error) = result {
                tracing::debug!(to = addr, %error, "connection ended");
            }
        }
        why = trust_lost => {
            metrics::counter!("consigner_outgoing_cut_total").increment(1);
            tracing::warn!(to = addr, %why, "connection cut: the server's certificate is no longer accepted");
        }
    }
}

/// Overrides ALPN, so that no caller can give a client a configuration for the wrong protocol.
pub(crate) fn with_alpn(config: &ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![protocol.to_vec()];
    Arc::new(config)
}

/// The rustls error inside an I/O error, however deep hyper wrapped it.
pub(crate) fn tls_error_in<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> Option<&'e rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(tls_error) = error.downcast_ref::<rustls::Error>() {
            return Some(tls_error);
        }

        // `io::Error::source` skips its own payload and gives the payload's source instead.
        let payload = error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref);
        next = match payload {
            Some(payload) => Some(payload as &(dyn std::error::Error + 'static)),
            None => error.source(),
        };
    }

    None
}
