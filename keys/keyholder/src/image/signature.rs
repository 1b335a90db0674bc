//! The signature of an image: its PCR0 in a COSE message, with the signer's certificate.

use crate::attestation::{ES384, Pcr, to_be_signed, to_cbor};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use ciborium::Value;
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, pem};
use serde::Serialize;
use std::path::Path;
use zeroize::Zeroizing;

/// The format's limit.
const SECTION_BYTES_MAX: usize = 32_768;

/// The format encodes bytes as CBOR arrays of numbers, not as byte strings, here and in
/// [`SignatureEntry`].
#[derive(Serialize)]
struct Register<'a> {
    register_index: u8,
    register_value: &'a [u8],
}

#[derive(Serialize)]
struct SignatureEntry {
    signing_certificate: Vec<u8>,
    signature: Vec<u8>,
}

/// An operator's certificate and its P-384 key.
pub struct Signer {
    certificate: Vec<u8>,
    key: EcdsaKeyPair,
}

impl Signer {
    /// Reads the certificate and key from PEM files, which may be the same file. Only the first
    /// certificate of a chain is used.
    pub fn read(certificate_path: &Path, key_path: &Path) -> Result<Self> {
        let certificate = pem::certificates(certificate_path)?
            .first()
            .context("no certificate")?
            .to_vec();

        let key = Zeroizing::new(pem::private_key(key_path)?);
        let key_path = key_path.display();
        let Ok(key) =
            EcdsaKeyPair::from_private_key_der(&ECDSA_P384_SHA384_FIXED_SIGNING, key.secret_der())
        else {
            bail!(
                "{key_path} is not a P-384 key: create one with `openssl ecparam -name secp384r1 \
                 -genkey`"
            );
        };

        // Search the certificate for the public key instead of parsing it: webpki refuses the
        // version 1 certificates that `openssl x509 -req` makes.
        let public = key.public_key().as_ref();
        let certificate_has_key = certificate
            .windows(public.len())
            .any(|window| window == public);
        if !certificate_has_key {
            bail!(
                "{} is not the certificate of {key_path}: use a matching certificate and key",
                certificate_path.display()
            );
        }

        Ok(Self { certificate, key })
    }

    /// The certificate as DER.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// The content of the signature section.
    pub(super) fn sign(&self, pcr0: &Pcr) -> Result<Vec<u8>> {
        let payload = to_cbor(&Register {
            register_index: 0,
            register_value: pcr0,
        });
        let signature = self
            .key
            .sign(&SystemRandom::new(), &to_be_signed(&payload))?;

        let message = vec![
            ES384[..].into(),
            Value::Map(Vec::new()),
            Value::Bytes(payload),
            signature.as_ref().into(),
        ];
        let signed = SignatureEntry {
            signing_certificate: to_pem(&self.certificate).into_bytes(),
            signature: to_cbor(&Value::Array(message)),
        };

        let section = to_cbor(&vec![signed]);
        if section.len() > SECTION_BYTES_MAX {
            bail!(
                "a signing certificate of {} bytes does not fit into an image: use a smaller one",
                self.certificate.len()
            );
        }
        Ok(section)
    }
}

/// Encodes a certificate as PEM. Images get this rather than a copy of the operator's file, which
/// may also hold a private key.
#[must_use]
pub fn to_pem(certificate: &[u8]) -> String {
    let line = |bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n";
    let lines: String = certificate.chunks(48).map(line).collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}
