//! How a node connects to its keyholder: a TLS handshake, then the attestation of the TLS key.

use crate::attestation::Expected;
use crate::identity::{self, UntrustedKeyholder};
use crate::tls::{self, TlsKey};
use consigner_base::error::Error;
use consigner_keys::keyholder::{Answer, Identity, Refusal, Reply, Request, frame};
use rustls_pki_types::ServerName;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;

/// Leaves time for a keyholder that has just started to generate its keys.
const DEADLINE: Duration = Duration::from_secs(20);

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The keyholder cannot be reached.
    #[error("{0}")]
    Failed(Error),
    /// The keyholder refused this node, or sent an invalid frame.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node does not trust the keyholder.
    #[error(transparent)]
    Distrusted(#[from] UntrustedKeyholder),
}

impl ConnectError {
    /// The label value for this error in metrics, if either side refused the other.
    #[must_use]
    pub const fn label(&self) -> Option<&'static str> {
        match self {
            Self::Failed(_) => None,
            Self::Refused(refusal) => refusal.label(),
            Self::Distrusted(distrust) => Some(distrust.label()),
        }
    }
}

fn connection_failed(error: impl Into<Error>) -> ConnectError {
    ConnectError::Failed(error.into())
}

/// Secures a stream to a keyholder, and verifies its attestation if one is `expected`.
pub async fn secure_and_attest<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    node_key: &TlsKey,
    expected: Option<&Expected>,
) -> Result<(TlsStream<S>, Identity), ConnectError> {
    let nonce = identity::nonce().map_err(connection_failed)?;

    let handshake = async {
        let placeholder_name = ServerName::from(std::net::IpAddr::from(Ipv4Addr::UNSPECIFIED));
        let mut stream = node_key
            .connector()
            .map_err(connection_failed)?
            .connect(placeholder_name, stream)
            .await
            .map_err(connection_failed)?;

        frame::write(&mut stream, &[(0, Request::Attest(nonce))])
            .await
            .map_err(connection_failed)?;
        let replies = frame::read::<Reply>(&mut stream).await?;
        let reply = replies.and_then(|mut replies| replies.pop());
        let (_, reply) =
            reply.ok_or_else(|| connection_failed(Error::new("the connection has ended")))?;
        let Answer::Identity(identity) = reply? else {
            return Err(Refusal::MalformedFrame.into());
        };
        Ok::<_, ConnectError>((stream, identity))
    };

    let timed_out = |_| {
        connection_failed(Error::new(format!(
            "no answer within {} s",
            DEADLINE.as_secs()
        )))
    };
    let (stream, identity) = tokio::time::timeout(DEADLINE, handshake)
        .await
        .map_err(timed_out)??;

    if let Some(expected) = expected {
        identity::verify(&identity, expected, &nonce)?;
    }
    // The identity must name the TLS keys of both ends of this very connection, which rules out a
    // man in the middle.
    if tls::peer_fingerprint(stream.get_ref().1) != Some(identity.tls_key)
        || identity.node_key != node_key.fingerprint()
    {
        return Err(UntrustedKeyholder::OtherKeys.into());
    }

    Ok((stream, identity))
}
