//! Kept-alive connections, by server.
//!
//! hyper-util's pooling client (0.1.21) also repeats only requests that were never sent, but it
//! lacks two things:
//! - It cannot close the idle connections to one server. [`Pool::close_idle`] does, so that the
//!   next request passes through the balancer again and may reach another node.
//! - It spawns each connection's task itself, so [`dial::drive_while_trusted`] could not drop a
//!   connection whose server's certificate is no longer accepted. That would take a stream wrapper
//!   and a connector, which together are about as long as this file.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};

use super::ClientError;
use super::url::Target;
use crate::dial;
use crate::peer::PeerCertificate;
use crate::tls::outgoing::ServerProof;

pub(super) type Sender = http1::SendRequest<Full<Bytes>>;

/// Whether the server uses TLS, and its authority in lower case.
type Server = (bool, String);

pub(super) struct Pool {
    tls: Arc<ClientConfig>,
    /// The common name that the server must have, beside the host of the URL.
    server_name: Option<String>,
    max_idle_per_host: usize,
    idle: Mutex<HashMap<Server, Vec<Sender>>>,
}

impl Pool {
    pub(super) fn new(tls: Arc<ClientConfig>, max_idle_per_host: usize) -> Self {
        Self {
            tls: dial::with_alpn(&tls, b"http/1.1"),
            server_name: None,
            max_idle_per_host,
            idle: Mutex::new(HashMap::new()),
        }
    }

    pub(super) fn only_to(&self, server_name: &str) -> Self {
        // A resumed session would show the certificate of whichever server began it.
        let mut tls = ClientConfig::clone(&self.tls);
        tls.resumption = Resumption::disabled();
        Self {
            server_name: Some(server_name.to_owned()),
            ..Self::new(Arc::new(tls), self.max_idle_per_host)
        }
    }

    fn check_name(
        &self,
        target: &Target,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Result<(), ClientError> {
        let Some(expected) = &self.server_name else {
            return Ok(());
        };
        let found =
            chain.and_then(|chain| PeerCertificate::parse(chain.first()?).ok()?.common_name);
        if found.as_ref() == Some(expected) {
            return Ok(());
        }

        let found = found.unwrap_or_default();
        Err(ClientError::Tls {
            url: target.to_string(),
            source: format!("the server's certificate names {found:?}, not {expected:?}").into(),
        })
    }

    /// The most recently used idle connection that is still open.
    pub(super) async fn take_idle(&self, target: &Target) -> Option<Sender> {
        let server = server_key(target);
        loop {
            let mut sender = self.idle.lock().get_mut(&server)?.pop()?;
            // This completes at once, or as soon as the connection's task has seen the end of the
            // last response. An error means that the connection is closed.
            if sender.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }

    pub(super) fn put_back(&self, target: &Target, sender: Sender) {
        if sender.is_closed() {
            return;
        }

        let mut idle = self.idle.lock();
        let senders = idle.entry(server_key(target)).or_default();
        senders.retain(|sender| !sender.is_closed());
        if senders.len() < self.max_idle_per_host {
            senders.push(sender);
        }
    }

    /// Closes the idle connections to a server.
    pub(super) fn close_idle(&self, target: &Target) {
        self.idle.lock().remove(&server_key(target));
    }

    pub(super) async fn connect(&self, target: &Target) -> Result<Sender, ClientError> {
        let connect_error = |source| ClientError::Connect {
            url: target.to_string(),
            source,
        };
        let stream = consigner_base::dial::tcp(&target.host_port())
            .await
            .map_err(connect_error)?;

        if !target.is_tls {
            self.check_name(target, None)?;
            return start_http1(stream, target, None)
                .await
                .map_err(|error| ClientError::from_hyper(target, error));
        }

        let name =
            ServerName::try_from(target.host().to_owned()).map_err(|why| ClientError::Url {
                url: target.to_string(),
                reason: why.to_string(),
            })?;
        let tls_result = dial::connect_tls(stream, name, self.tls.clone()).await;
        let (stream, proof) = tls_result.map_err(|source| tls_error(target, source))?;
        self.check_name(target, stream.get_ref().1.peer_certificates())?;
        start_http1(stream, target, proof)
            .await
            .map_err(|error| ClientError::from_hyper(target, error))
    }
}

fn server_key(target: &Target) -> Server {
    (
        target.is_tls,
        target.authority.as_str().to_ascii_lowercase(),
    )
}

async fn start_http1<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    io: I,
    target: &Target,
    proof: Option<ServerProof>,
) -> hyper::Result<Sender> {
    let (sender, connection) = http1::handshake(TokioIo::new(io)).await?;

    // The task ends with the connection, or when the `Sender` is dropped, so cancelling a call
    // closes its connection.
    let addr = target.host_port();
    tokio::spawn(async move { dial::drive_while_trusted(&addr, proof, connection).await });
    Ok(sender)
}

fn tls_error(target: &Target, source: io::Error) -> ClientError {
    let url = target.to_string();
    if dial::tls_error_in(&source).is_some() {
        return ClientError::Tls {
            url,
            source: source.into(),
        };
    }
    ClientError::Connect { url, source }
}
