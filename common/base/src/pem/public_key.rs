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

    /// Whether this key has signed a TLS 1.2 handshake. There a scheme does not name the curve, so
    /// it stands for several algorithms; `supported` is rustls's table of them.
    #[must_use]
    pub fn has_signed_tls12<Scheme: PartialEq>(
        &self,
        message: &[u8],
        signature: &[u8],
        scheme: Scheme,
        supported: &[(Scheme, &[&dyn SignatureVerificationAlgorithm])],
    ) -> bool {
        supported
            .iter()
            .find(|(known, _)| *known == scheme)
            .is_some_and(|(_, algorithms)| self.has_signed(message, signature, algorithms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls_pki_types::alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_SHA256};
    use rustls_pki_types::{AlgorithmIdentifier, InvalidSignature};

    /// An algorithm for keys on this curve, whose signature is the key followed by the message.
    #[derive(Debug)]
    struct Concatenation(AlgorithmIdentifier);

    impl SignatureVerificationAlgorithm for Concatenation {
        fn verify_signature(
            &self,
            key: &[u8],
            message: &[u8],
            signature: &[u8],
        ) -> Result<(), InvalidSignature> {
            (signature == [key, message].concat())
                .then_some(())
                .ok_or(InvalidSignature)
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            self.0
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            ECDSA_SHA256
        }
    }

    #[test]
    fn a_handshake_needs_a_supported_scheme_for_the_keys_curve_and_a_valid_signature() {
        let (p256, p384) = (Concatenation(ECDSA_P256), Concatenation(ECDSA_P384));
        let supported: [(_, &[&dyn SignatureVerificationAlgorithm]); 2] =
            [("one curve", &[&p256]), ("both curves", &[&p256, &p384])];
        let key = PublicKey {
            info: Vec::new().into(),
            algorithm: &ECDSA_P384,
            bits: b"key ",
        };
        let accepts = |signature: &str, scheme| {
            key.has_signed_tls12(b"hello", signature.as_bytes(), scheme, &supported)
        };

        assert!(accepts("key hello", "both curves"));
        assert!(!accepts("key other", "both curves"));
        assert!(!accepts("key hello", "one curve"));
        assert!(!accepts("key hello", "unknown"));
    }
}
