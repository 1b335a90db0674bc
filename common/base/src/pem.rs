//! Reads certificates, private keys and revocation lists from PEM. A certificate or list that cannot
//! be read is an error, because skipping it would change who is let in.

mod der;
mod public_key;

pub use public_key::PublicKey;

use crate::{file, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls_pki_types::pem::{self, PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::io;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Maximum size of a PEM file. A list of 2^16 revoked certificates takes about 3 MiB.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

const CUT_OFF: &str = "a section is cut off before its END line: copy it again from its source";
const DAMAGED: &str = "a section is damaged: copy it again from its source";
const NO_BEGIN_LINE: &str = "a section does not start with a line of its own such as \
     -----BEGIN CERTIFICATE-----: mend that line, or put # before every line of the section";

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
    #[error(
        "{} is DER, not PEM: convert it (openssl x509, pkey or crl with -inform DER, or openssl \
         pkcs12 -nodes)",
        path.display()
    )]
    Der { path: PathBuf },
    /// The private key has a password.
    #[error("the private key in {} is encrypted: decrypt it first (openssl pkey)", path.display())]
    Encrypted { path: PathBuf },
    /// A section is damaged, or is of a kind that would be silently skipped.
    #[error("{} is not valid PEM: {reason}", path.display())]
    Malformed {
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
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
    public_items(path, bytes, "certificate")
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
    public_items(path, bytes, "revocation list")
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
    // rustls-pki-types does not wipe its copy of a section, so keys are decoded here. Both buffers
    // get their full size at once, because growing would leave unwiped copies behind.
    let text = text::ascii_of(bytes);
    let mut lines = lines(&text);
    let algorithm =
        lines.find_map(|line| line.strip_prefix(BEGIN)?.strip_suffix("PRIVATE KEY-----"));
    let mut body = Zeroizing::new(String::with_capacity(text.len()));
    body.extend(lines.take_while(|line| !line.starts_with(END)));

    // OpenSSL's older format marks an encrypted key with a header in place of a label.
    if algorithm == Some("ENCRYPTED ") || body.starts_with("Proc-Type:") {
        return Err(PemError::Encrypted { path: path.into() });
    }
    let into_key: fn(Vec<u8>) -> PrivateKeyDer<'static> = match algorithm {
        Some("") => |der| PrivateKeyDer::Pkcs8(der.into()),
        Some("RSA ") => |der| PrivateKeyDer::Pkcs1(der.into()),
        Some("EC ") => |der| PrivateKeyDer::Sec1(der.into()),
        None if labels(&text).any(|label| label.ends_with("PRIVATE KEY")) => {
            return Err(malformed_error(path, NO_BEGIN_LINE));
        }
        _ => return Err(missing_error(path, bytes, "private key")),
    };

    let mut decoded = Zeroizing::new(Vec::with_capacity(body.len() + 3));
    let (_, padding) = BASE64_STANDARD
        .decode_vec(&*body, &mut decoded)
        .ok()
        .and_then(|()| der::sequence(&decoded))
        .ok_or_else(|| malformed_error(path, DAMAGED))?;
    Ok(into_key(decoded[..decoded.len() - padding.len()].to_vec()))
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, PemError> {
    file::read(path, FILE_BYTES_MAX).map_err(|source| PemError::Read {
        path: path.into(),
        source,
    })
}

/// All certificates, or all revocation lists.
fn public_items<T: PemObject>(
    path: &Path,
    bytes: &[u8],
    what: &'static str,
) -> Result<Vec<T>, PemError> {
    // A binary list that was appended to a PEM file would pass for a comment.
    if der::contains_signed(bytes) {
        return Err(PemError::Der { path: path.into() });
    }

    let sections =
        public_sections(&text::ascii_of(bytes)).map_err(|reason| malformed_error(path, &reason))?;
    let items: Vec<T> = sections
        .into_iter()
        .filter_map(|(kind, der)| T::from_pem(kind, der))
        .collect();
    if items.is_empty() {
        return Err(missing_error(path, bytes, what));
    }
    Ok(items)
}

/// The certificates and revocation lists of a text, or the reason why one cannot be read.
fn public_sections(text: &str) -> Result<Vec<(SectionKind, Vec<u8>)>, String> {
    let mut markers = 0;
    for label in labels(text).filter(|label| holds_certificates_or_lists(label)) {
        if !matches!(label, "CERTIFICATE" | "X509 CRL") {
            return Err(format!(
                "the label {label} is not supported: convert that section to CERTIFICATE or X509 \
                 CRL (openssl x509, crl, or pkcs7 -print_certs)"
            ));
        }
        markers += 1;
    }

    // The library's messages list bytes of the file, so they are not passed on.
    let sections: Vec<(SectionKind, Vec<u8>)> =
        PemObject::pem_slice_iter(public_lines(text)?.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|error| {
                if matches!(error, pem::Error::MissingSectionEnd { .. }) {
                    CUT_OFF
                } else {
                    DAMAGED
                }
            })?;

    // The library silently skips a section that has text before its BEGIN marker, or that runs into
    // the next section.
    if sections.len() != markers {
        return Err(format!(
            "only {} of its {markers} sections can be read: each needs a BEGIN and an END line, \
             with no other text on them",
            sections.len()
        ));
    }

    for (_, der) in &sections {
        match der::sequence(der) {
            // Windows puts PKCS#7 under the label of a certificate.
            Some((item, _)) if der::is_pkcs7(item) => {
                return Err("this is PKCS#7: convert it (openssl pkcs7 -print_certs)".to_owned());
            }
            Some((_, [])) => {}
            _ => return Err(DAMAGED.to_owned()),
        }
    }
    Ok(sections)
}

/// The sections of certificates and revocation lists. The file may hold a private key too, which
/// must not get into the unwiped buffers of the library.
fn public_lines(text: &str) -> Result<String, &'static str> {
    let mut public = String::new();
    let mut open_label = None;
    for line in lines(text) {
        if line.starts_with("-----B") {
            let label = line
                .strip_prefix(BEGIN)
                .and_then(|rest| rest.strip_suffix("-----"));
            open_label = Some(label.ok_or(NO_BEGIN_LINE)?);
        }
        match open_label {
            Some("CERTIFICATE" | "X509 CRL") => public.extend([line, "\n"]),
            // In base64, every certificate and list starts with `MI`.
            None if line.starts_with("MI") && line.len() >= 60 && !line.contains(' ') => {
                return Err(NO_BEGIN_LINE);
            }
            _ => {}
        }
        if line.starts_with(END) {
            open_label = None;
        }
    }
    Ok(public)
}

/// The trimmed lines that are no comments.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\r', '\n'])
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| {
            // After a file without a final line end, `cat` puts END and BEGIN on one line.
            let begin = line.find(BEGIN).filter(|_| line.starts_with(END));
            <[&str; 2]>::from(line.split_at(begin.unwrap_or(0)))
        })
        .filter(|line| !line.is_empty())
}

/// The label after each BEGIN marker, wherever it is in its line and whatever its dashes are.
fn labels(text: &str) -> impl Iterator<Item = &str> {
    let ends_label = |character| !matches!(character, 'A'..='Z' | '0'..='9' | ' ' | '#' | '.');
    lines(text)
        .flat_map(|line| line.split("BEGIN ").skip(1))
        .filter_map(move |rest| rest.split(ends_label).next())
        .map(str::trim)
}

fn holds_certificates_or_lists(label: &str) -> bool {
    let words = ["CERTIFICATE", "CRL", "PKCS7", "PKCS #7", "CMS"];
    words.iter().any(|word| label.contains(word)) && !label.ends_with("REQUEST")
}

fn malformed_error(path: &Path, reason: &str) -> PemError {
    PemError::Malformed {
        path: path.into(),
        reason: reason.to_owned(),
    }
}

fn missing_error(path: &Path, bytes: &[u8], what: &'static str) -> PemError {
    // Detect DER: a SEQUENCE (0x30) with a long-form length, or whose first element is a version
    // number. No text file starts like that.
    if matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, 0x01, ..]) {
        return PemError::Der { path: path.into() };
    }

    PemError::Missing {
        path: path.into(),
        what,
        holds: labels(&text::ascii_of(bytes)).next().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests;
