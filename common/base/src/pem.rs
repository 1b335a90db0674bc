//! Reads certificates, private keys and revocation lists from PEM. Nothing is silently skipped, and
//! errors give the line.

mod der;
mod public_key;
mod scan;

pub use public_key::PublicKey;

use crate::file;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use scan::{CERTIFICATES, KEYS, LISTS, PKCS7, ScanError, Section, Sections, TRUSTED};
use std::io;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Maximum size of a PEM file. A list of 2^16 revoked certificates takes about 3 MiB.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

const IS_PKCS7: &str = "this is PKCS#7: convert it (openssl pkcs7 -print_certs)";

/// An unusable PEM file. The message names the file and quotes nothing from it except labels.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The file cannot be opened or read, or is too large.
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The file has no section of the wanted kind.
    #[error("no {what} in {}{}", path.display(), holds.as_ref().map(|label| format!(": it holds {label}")).unwrap_or_default())]
    Missing {
        path: PathBuf,
        /// The kind of section wanted.
        what: &'static str,
        /// The label of the file's first section, if it has any.
        holds: Option<String>,
    },
    /// The file, or a part of it, is binary.
    #[error("{} is DER, not PEM: convert it ({how}){}", path.display(), binary_line_suffix(*line))]
    Der {
        path: PathBuf,
        /// The line where the binary part starts, from 1.
        line: usize,
        /// The command that converts it.
        how: &'static str,
    },
    /// The private key has a password.
    #[error("the private key in {} is encrypted: decrypt it first (openssl pkey)", path.display())]
    Encrypted { path: PathBuf },
    /// A section is damaged, or is of a kind that would be silently skipped.
    #[error("{} is not valid PEM: line {line}: {reason}", path.display())]
    Malformed {
        path: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// What is wrong, and what to do.
        reason: String,
    },
}

fn binary_line_suffix(line: usize) -> String {
    if line > 1 {
        format!("; the binary part begins in line {line}")
    } else {
        String::new()
    }
}

/// Reads the certificates of a chain or CA bundle, in order. Fails if there is none, or if one
/// would be skipped.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    certificates_in(path, &read(path)?)
}

/// Like [`certificates`], for bytes already read; `path` is used in errors.
pub fn certificates_in(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, PemError> {
    decode_sections(path, bytes, CERTIFICATES, "certificate")
}

/// The certificates of a file in the strict form of RFC 7468. OpenSSL rejects some files that this
/// module reads.
pub fn normalize_certificates(path: &Path, bytes: &[u8]) -> Result<String, PemError> {
    let mut text = String::new();
    for certificate in certificates_in(path, bytes)? {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        // 64 characters to a line.
        for line in certificate.chunks(48) {
            BASE64_STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }

    Ok(text)
}

/// Reads the revocation lists of a file. Fails if there is none, or if one would be skipped.
pub fn revocation_lists(
    path: &Path,
) -> Result<Vec<CertificateRevocationListDer<'static>>, PemError> {
    revocation_lists_in(path, &read(path)?)
}

/// Like [`revocation_lists`], for bytes already read; `path` is used in errors.
pub fn revocation_lists_in(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateRevocationListDer<'static>>, PemError> {
    decode_sections(path, bytes, LISTS, "revocation list")
}

/// Reads the first private key of a file: unencrypted PKCS#8, PKCS#1 or SEC1. The returned key is
/// the only copy in memory. rustls wipes a key that is passed to it; other callers must wrap the
/// key in [`Zeroizing`].
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    private_key_in(path, &read(path)?)
}

/// Like [`private_key`], for bytes already read or a string from another file; `path` is used in
/// errors.
pub fn private_key_in(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let sections = Sections::scan(bytes, KEYS);
    let Some(section) = sections
        .found
        .iter()
        .find(|section| KEYS.contains(&section.label.as_str()))
    else {
        let is_encrypted = sections
            .found
            .iter()
            .any(|section| section.label == "ENCRYPTED PRIVATE KEY");
        return Err(match sections.fault {
            _ if is_encrypted => PemError::Encrypted { path: path.into() },
            Some(fault) => malformed_error(path, fault),
            None => missing_error(path, bytes, &sections, "private key"),
        });
    };

    // The RFC 1421 header of OpenSSL's legacy encrypted keys.
    if section.body.starts_with(b"Proc-Type:4,ENCRYPTED") {
        return Err(PemError::Encrypted { path: path.into() });
    }

    let der = decode_der(section).map_err(|fault| malformed_error(path, fault))?;
    Ok(match section.label.as_str() {
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        _ => PrivateKeyDer::Pkcs8(der.into()),
    })
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, PemError> {
    file::read(path, FILE_BYTES_MAX).map_err(|source| PemError::Read {
        path: path.into(),
        source,
    })
}

fn decode_sections<T: From<Vec<u8>>>(
    path: &Path,
    bytes: &[u8],
    labels: &[&str],
    what: &'static str,
) -> Result<Vec<T>, PemError> {
    if let Some(offset) = der::find_signed(bytes) {
        return Err(der_error(path, bytes, offset));
    }

    let mut sections = Sections::scan(bytes, labels);
    if let Some(fault) = sections.fault.take().or_else(|| sections.stray.take()) {
        return Err(malformed_error(path, fault));
    }

    let mut items = Vec::new();
    for section in &sections.found {
        if PKCS7.contains(&section.label.as_str()) {
            return Err(malformed_error(
                path,
                ScanError::new(section.line, IS_PKCS7),
            ));
        }
        if labels.contains(&section.label.as_str()) {
            let der = decode_der(section).map_err(|fault| malformed_error(path, fault))?;
            items.push(der.into());
        }
    }

    if items.is_empty() {
        Err(missing_error(path, bytes, &sections, what))
    } else {
        Ok(items)
    }
}

/// Decodes the single DER item of a section.
fn decode_der(section: &Section) -> Result<Vec<u8>, ScanError> {
    let damaged = || {
        let reason = format!(
            "the section of {} is damaged: copy it again from its source",
            section.label
        );
        ScanError::new(section.line, reason.as_str())
    };

    let bytes = section.decode().ok_or_else(damaged)?;
    let (item, rest) = der::sequence(&bytes).ok_or_else(damaged)?;

    // Windows puts PKCS#7 under the label of a certificate.
    if der::is_pkcs7(item) {
        return Err(ScanError::new(section.line, IS_PKCS7));
    }

    if section.label == TRUSTED {
        if der::is_restricted(rest) {
            return Err(ScanError::new(
                section.line,
                "this certificate is marked as rejected or not for TLS: remove the certificate, \
                 or clear its trust settings (openssl x509)",
            ));
        }
    } else if !rest.is_empty() && !KEYS.contains(&section.label.as_str()) {
        return Err(damaged());
    }

    Ok(bytes[..bytes.len() - rest.len()].to_vec())
}

fn malformed_error(path: &Path, ScanError { line, reason }: ScanError) -> PemError {
    PemError::Malformed {
        path: path.into(),
        line,
        reason,
    }
}

fn missing_error(path: &Path, bytes: &[u8], sections: &Sections, what: &'static str) -> PemError {
    // Detect DER: a SEQUENCE (0x30) with a long-form length, or whose first element is a version
    // number. No text file starts like that.
    if matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, 0x01, ..]) {
        return der_error(path, bytes, 0);
    }

    let holds = sections.found.first().map(|section| section.label.clone());
    PemError::Missing {
        path: path.into(),
        what,
        holds,
    }
}

fn der_error(path: &Path, bytes: &[u8], offset: usize) -> PemError {
    let (offset, command) = match der::sequence(bytes) {
        Some((item, _)) if der::is_pkcs7(item) => (0, "openssl pkcs7 -inform DER -print_certs"),
        Some(([0x02, 0x01, 0x03, ..], _)) => (0, "it is PKCS#12: openssl pkcs12 -nodes"),
        _ => (offset, "openssl x509, pkey or crl with -inform DER"),
    };

    PemError::Der {
        path: path.into(),
        line: bytes[..offset].split(|byte| *byte == b'\n').count(),
        how: command,
    }
}

#[cfg(test)]
mod tests;
