//! Loads a server identity from a PKCS#12 file, as Web3Signer's users have it
//! (`--tls-keystore-file`).
//!
//! The password is the first line of a separate file. The PKCS#12 file must hold exactly one key.
//! The library frees a copy of the key without wiping it; rustls keeps the key in memory as long as
//! the listener is open anyway.

use std::path::Path;

use consigner_base::text;
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy, PrivateKeyChain};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{TlsError, certificates};

/// A key and its chain take a few KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Longest password file.
const PASSWORD_FILE_BYTES_MAX: u64 = 64 << 10;

/// Chain and key, checked as those from PEM files are.
pub(super) fn load_certified_key(
    file: &Path,
    password_file: &Path,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let bytes = certificates::read(file, FILE_BYTES_MAX)?;
    let password_bytes = certificates::read(password_file, PASSWORD_FILE_BYTES_MAX)?;
    let text = text::decode(&password_bytes)
        .map_err(|error| TlsError::Read(password_file.into(), error.into()))?;

    let password = text.split(['\r', '\n']).next().unwrap_or_default();
    let result = parse_certified_key(file, &bytes, password, provider);
    if !matches!(result, Err(TlsError::Pkcs12(..))) {
        return result;
    }

    // Try variants of the password. A tool such as openssl that read the same password file treats
    // a byte-order mark or carriage return as part of the password, and `echo` on Windows adds a
    // space.
    let raw_text = std::str::from_utf8(&password_bytes).unwrap_or(password);
    let keep_character_advice = "the PKCS#12 password includes the byte-order mark or carriage return in this password \
         file; do not remove that character";
    let remove_spaces_advice =
        "the spaces around the password in this file are not part of the password: remove them";

    for (candidate, advice) in [
        (raw_text.lines().next(), keep_character_advice),
        (raw_text.split('\n').next(), keep_character_advice),
        (Some(password.trim()), remove_spaces_advice),
    ] {
        let Some(candidate) = candidate.filter(|candidate| *candidate != password) else {
            continue;
        };
        let result = parse_certified_key(file, &bytes, candidate, provider);
        if !matches!(result, Err(TlsError::Pkcs12(..))) {
            tracing::warn!(file = %password_file.display(), "{advice}");
            return result;
        }
    }

    result
}

/// Like [`load_certified_key`], for bytes that are already loaded.
pub(crate) fn parse_certified_key(
    file: &Path,
    bytes: &[u8],
    password: &str,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let pkcs12_error = |reason: &str| TlsError::Pkcs12(file.into(), reason.to_owned());
    if bytes.is_empty() {
        return Err(pkcs12_error("the file is empty"));
    }

    let store =
        KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict).map_err(|error| {
            if matches!(error, p12_keystore::error::Error::MacError(_)) {
                return pkcs12_error(
                    "wrong password, or the file is damaged. Only the first line of the password \
                     file is used",
                );
            }
            pkcs12_error(&format!(
                "it is no PKCS#12 file that can be read, or is cut short ({error})"
            ))
        })?;

    let chain = only_key(&store).map_err(pkcs12_error)?;
    let certificates: Vec<CertificateDer<'static>> = chain
        .certs()
        .iter()
        .map(|certificate| certificate.as_der().to_vec().into())
        .collect();
    let key = PrivatePkcs8KeyDer::from(chain.key().as_der().to_vec());
    certificates::build_certified_key(file, file, certificates, key.into(), provider)
}

fn only_key(store: &KeyStore) -> Result<&PrivateKeyChain, &'static str> {
    let mut found_key = None;
    for (_alias, entry) in store.entries() {
        if let KeyStoreEntry::PrivateKeyChain(chain) = entry {
            if found_key.is_some() {
                return Err("more than one private key: the file must hold exactly one");
            }
            found_key = Some(chain);
        }
    }
    found_key.ok_or("no private key with its certificate")
}
