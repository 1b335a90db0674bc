//! Web3Signer's known-clients file: one client per line, common name and SHA-256 fingerprint of its
//! certificate.
//!
//! ```text
//! # a comment
//! teku1 8E:E0:85:9F:FC:2E:2F:21:31:46:0B:82:4C:A6:88:AB:30:34:9A:C6:EA:4F:04:31:ED:0F:69:A7:B5:C2:2F:A7
//! ```
//!
//! The fingerprint identifies one certificate, so no CA is needed. As in Web3Signer, only the
//! fingerprint and the common name are checked; the certificate's dates, key usage and X.509
//! version are not.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use consigner_base::text;
use rustls::{CertificateError, Error, OtherError};
use rustls_pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::{TlsError, certificates};
use crate::peer::common_name;

/// Longest file: more than 10,000 clients.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The pinned certificates.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownClients {
    pinned: Vec<Pinned>,
}

#[derive(Debug, PartialEq, Eq)]
struct Pinned {
    common_name: String,
    fingerprint: [u8; 32],
}

/// A pinned certificate that must not be used.
#[derive(Debug, thiserror::Error)]
#[error("known client, but {0}")]
struct Unusable(&'static str);

/// The fingerprints in a known-clients file, each with its common name in lower case.
pub fn known_fingerprints(path: &Path) -> Result<BTreeMap<[u8; 32], String>, TlsError> {
    let pinned = KnownClients::load(path)?.pinned.into_iter();
    Ok(pinned
        .map(|client| (client.fingerprint, client.common_name))
        .collect())
}

impl KnownClients {
    /// Reads the file. One without any client is valid and admits nobody. An error names the bad
    /// line.
    pub(super) fn load(path: &Path) -> Result<Self, TlsError> {
        Self::parse(path, &certificates::read(path, FILE_BYTES_MAX)?)
    }

    /// The clients in the text of this file.
    pub(crate) fn parse(path: &Path, bytes: &[u8]) -> Result<Self, TlsError> {
        let line_error = |index: usize, reason: &str| {
            let location = format!("{}, line {}", path.display(), index + 1);
            TlsError::Unusable(format!(
                "{location}: {reason}; expected: COMMON-NAME AA:BB:.. (SHA-256)"
            ))
        };
        let text = text::decode(bytes)
            .map_err(|error| line_error(error.line - 1, "not text: save the file as UTF-8"))?;

        let mut pinned = Vec::new();
        for (line_index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
            // Concatenated files have byte-order marks in the middle.
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            pinned.push(
                Pinned::parse_with_comment(line)
                    .map_err(|reason| line_error(line_index, reason))?,
            );
        }

        if pinned.is_empty() {
            tracing::warn!(file = %path.display(), "the known-clients file lists no clients");
        }
        Ok(Self { pinned })
    }

    /// Whether this certificate is pinned under its own name.
    pub(crate) fn check(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let fingerprint: [u8; 32] = Sha256::digest(leaf).into();
        let mut matching = self
            .pinned
            .iter()
            .filter(|pinned| pinned.fingerprint == fingerprint)
            .peekable();
        if matching.peek().is_none() {
            return Err(Error::InvalidCertificate(
                CertificateError::ApplicationVerificationFailure,
            ));
        }

        let (_, parsed) =
            X509Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let name = common_name(&parsed).ok().flatten();
        let is_name_pinned = name
            .is_some_and(|name| matching.any(|pinned| pinned.common_name == normalize_name(&name)));
        if !is_name_pinned {
            return Err(unusable("listed under another common name"));
        }
        Ok(())
    }
}

impl Pinned {
    /// Parses a line that may end in a comment. A name may contain `#`, so the line is first tried
    /// as a whole, then without its comment.
    fn parse_with_comment(line: &str) -> Result<Self, &'static str> {
        Self::parse(line).or_else(|reason| match line.split_once(" #") {
            Some((entry, _comment)) => Self::parse(entry.trim_end()),
            None => Err(reason),
        })
    }

    /// The last word is the fingerprint, so that a common name may have spaces.
    fn parse(line: &str) -> Result<Self, &'static str> {
        let (name, fingerprint) = line
            .rsplit_once(char::is_whitespace)
            .ok_or("a common name and a fingerprint are needed")?;

        // A second fingerprint inside the name means that two lines were joined.
        let starts_with_fingerprint = |word: &str| {
            hex_digits(word)
                .get(..64)
                .is_some_and(|start| hex::decode(start).is_ok())
        };
        if name.split_whitespace().skip(1).any(starts_with_fingerprint) {
            return Err("two clients on one line");
        }

        let fingerprint: [u8; 32] = hex::decode(hex_digits(fingerprint))
            .map_err(|_| "the fingerprint is not hexadecimal")?
            .try_into()
            .map_err(|_| "the fingerprint is not SHA-256 (32 bytes)")?;
        Ok(Self {
            common_name: normalize_name(name),
            fingerprint,
        })
    }
}

fn hex_digits(fingerprint: &str) -> String {
    fingerprint
        .strip_prefix("0x")
        .unwrap_or(fingerprint)
        .replace(':', "")
}

/// Normalises a name for comparison. Quotes are stripped because people put them around names with
/// spaces.
fn normalize_name(name: &str) -> String {
    name.trim().trim_matches(['"', '\'']).to_lowercase()
}

fn unusable(reason: &'static str) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(Unusable(
        reason,
    )))))
}
