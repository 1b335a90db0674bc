//! What the sidecar shows to the key manager API of the nodes: a certificate, a token, or both.

use bytes::Bytes;
use consigner_api::{TOKEN_BYTES_MAX, TokenHash};
use consigner_base::text;
use consigner_net::tls::{ALPN_API, ClientConfig, anonymous_client, client_config};
use consigner_net::{ClientTls, TlsError};
use consigner_node::files::{PrivateFileError, open_private};
use http::HeaderValue;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Room for the longest token in UTF-16, with white space around it.
const TOKEN_FILE_BYTES_MAX: u64 = 4 * TOKEN_BYTES_MAX as u64;

/// Where the credential lies.
#[derive(Debug, Clone)]
pub struct CredentialFiles {
    /// CA certificates that issued the nodes' certificates.
    pub ca: PathBuf,
    /// A certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A bearer token.
    pub token: Option<PathBuf>,
}

/// Why the credential cannot be used. Never holds the token.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// A certificate or the key is unusable.
    #[error("cannot use the key manager's certificates")]
    Tls(#[from] TlsError),
    /// Nobody could be trusted.
    #[error("{} holds no CA certificate", .0.display())]
    NoAuthority(PathBuf),
    /// The token's file is missing, or not its owner's alone.
    #[error("--keymanager-token-file")]
    Private(#[from] PrivateFileError),
    /// The file holds no token.
    #[error("--keymanager-token-file: {}", path.display())]
    Token {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
}

/// One reading of the files.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) tls: Arc<ClientConfig>,
    /// The value of `Authorization`.
    pub(super) bearer: Option<HeaderValue>,
}

impl CredentialFiles {
    pub(super) fn read(&self) -> Result<Credential, CredentialError> {
        let ca = self.ca.clone();
        let tls = match self.identity.clone() {
            Some((cert, key)) => client_config(&ClientTls { cert, key, ca }, ALPN_API)?,
            None => anonymous_client(Some(&ca))?.ok_or(CredentialError::NoAuthority(ca))?,
        };
        Ok(Credential { tls, bearer: self.token.as_deref().map(bearer).transpose()? })
    }
}

fn bearer(path: &Path) -> Result<HeaderValue, CredentialError> {
    let file = open_private(path)?;
    let read = || -> io::Result<HeaderValue> {
        let token = text::read_open(&file, TOKEN_FILE_BYTES_MAX)?;
        // What no node would take is said at the start, not at the first import.
        TokenHash::of(&token).map_err(io::Error::other)?;
        let value = Zeroizing::new([b"Bearer ", token.trim().as_bytes()].concat());
        let mut value = HeaderValue::from_maybe_shared(Bytes::from_owner(value)).map_err(io::Error::other)?;
        value.set_sensitive(true);
        Ok(value)
    };
    read().map_err(|source| CredentialError::Token { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_node::report::one_line;
    use std::os::unix::fs::PermissionsExt as _;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn of(content: &[u8], mode: u32) -> Result<HeaderValue, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        bearer(file.path()).map_err(|error| one_line(&error))
    }

    #[test]
    fn a_token_is_read_as_editors_save_it() {
        let marked = format!("\u{feff}{TOKEN}\r\n");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [TOKEN.as_bytes(), marked.as_bytes(), &utf16] {
            assert_eq!(of(content, 0o600).unwrap(), format!("Bearer {TOKEN}"));
        }
    }

    #[test]
    fn what_is_no_token_is_refused_without_being_shown() {
        let twice = format!("{TOKEN}\n{TOKEN}");
        for (content, mode, said) in [("NIL", 0o600, "3 characters"), (&twice, 0o600, "ASCII"), (TOKEN, 0o644, "chmod")]
        {
            let error = of(content.as_bytes(), mode).unwrap_err();
            assert!(error.contains("--keymanager-token-file") && error.contains(said), "{error}");
            assert!(!error.contains(TOKEN), "{error}");
        }
    }
}
