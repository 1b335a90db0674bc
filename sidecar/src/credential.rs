//! The sidecar's credential for the nodes' key manager API: a certificate, a token, or both.

use bytes::Bytes;
use consigner_base::error::{Context as _, Result};
use consigner_base::text::Text;
use consigner_net::ClientTls;
use consigner_net::tls::{ALPN_API, ClientConfig, Expiry, LoadedClient};
use http::HeaderValue;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

const UNUSABLE: &str = "cannot use the key manager's certificates";

/// The files of the credential.
#[derive(Debug, Clone)]
pub struct CredentialFiles {
    /// CA certificates that issued the nodes' certificates.
    pub ca: PathBuf,
    /// A certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A bearer token.
    pub token: Option<PathBuf>,
    /// Reads the token file the way a node reads its own, so that a bad token fails at startup
    /// rather than at the first import.
    pub read_token: fn(&Path) -> Result<Text>,
}

/// The loaded credential.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) tls: Arc<ClientConfig>,
    /// The value of `Authorization`.
    pub(super) bearer: Option<HeaderValue>,
}

impl CredentialFiles {
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let (cert, key) = self.identity.clone().unzip();
        [Some(self.ca.clone()), cert, key, self.token.clone()]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) fn read(&self) -> Result<(Credential, Vec<Expiry>)> {
        let ca = self.ca.clone();
        let tls = match self.identity.clone() {
            Some((cert, key)) => {
                LoadedClient::with_certificate(&ClientTls { cert, key, ca }, ALPN_API)
                    .context(UNUSABLE)?
            }
            None => LoadedClient::anonymous(&ca).context(UNUSABLE)?,
        };

        let bearer = match &self.token {
            Some(path) => {
                let header = (self.read_token)(path).and_then(|token| bearer_header(&token));
                Some(header.context("--keymanager-token-file")?)
            }
            None => None,
        };

        Ok((
            Credential {
                tls: tls.config,
                bearer,
            },
            tls.expiries,
        ))
    }
}

fn bearer_header(token: &str) -> Result<HeaderValue> {
    let value = Zeroizing::new([b"Bearer ", token.trim().as_bytes()].concat());
    let mut value = HeaderValue::from_maybe_shared(Bytes::from_owner(value))?;
    value.set_sensitive(true);
    Ok(value)
}
