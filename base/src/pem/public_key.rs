//! Extracts the public key from an X.509 certificate of any version. rustls reads only version 3,
//! but `openssl x509 -req` created version 1 certificates until OpenSSL 3.2.

use super::der;
use rustls_pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};

/// Tag of a certificate's version, which version 1 leaves out.
const VERSION: u8 = 0xa0;
/// Serial number, signature algorithm, issuer, validity and subject.
const FIELDS_BEFORE_KEY: usize = 5;

/// The public key in a certificate.
#[derive(Debug)]
pub struct PublicKey<'a> {
    /// Algorithm and key, as they are encoded.
    pub info: SubjectPublicKeyInfoDer<'a>,
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// `None` if the bytes are not a certificate.
    #[must_use]
    pub fn of(certificate: &'a [u8]) -> Option<Self> {
        let (certificate, _) = der::sequence(certificate)?;
        let (mut fields, _) = der::sequence(certificate)?;
        let has_version = fields.first() == Some(&VERSION);
        let fields_to_skip = FIELDS_BEFORE_KEY + usize::from(has_version);
        for _ in 0..fields_to_skip {
            (_, _, fields) = der::element(fields)?;
        }

        let (info, later_fields) = der::sequence(fields)?;
        let (algorithm, key) = der::sequence(info)?;
        let (der::BIT_STRING, [0, bits @ ..], []) = der::element(key)? else {
            return None;
        };

        Some(Self {
            info: fields.strip_suffix(later_fields)?.into(),
            algorithm,
            bits,
        })
    }

    /// Whether this key has signed the message with one of these algorithms.
    #[must_use]
    pub fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let mut matching = algorithms
            .iter()
            .filter(|algorithm| *algorithm.public_key_alg_id() == *self.algorithm);
        matching.any(|algorithm| {
            algorithm
                .verify_signature(self.bits, message, signature)
                .is_ok()
        })
    }
}
