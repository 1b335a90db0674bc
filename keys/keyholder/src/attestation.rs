//! Verifies the attestation document of a Nitro Enclave: a COSE_Sign1 over a CBOR map that holds
//! its own certificates.

use aws_lc_rs::digest::{SHA384, digest};
use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED, UnparsedPublicKey};
use ciborium::Value;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

/// The protected header `{1: -35}`: the algorithm is ES384.
pub(crate) const ES384: [u8; 4] = [0xa1, 0x01, 0x38, 0x22];
pub(crate) const DIGEST: &str = "SHA384";

/// AWS limits the payload to 16 KiB; real documents take about 5 KiB.
pub const DOCUMENT_BYTES_MAX: usize = 17 * 1024;
const NESTING_MAX: usize = 8;
const COSE_SIGN1_TAG: u64 = 18;
/// How far the time of a document may be from the verifier's.
const SKEW_MS_MAX: u64 = 5 * 60 * 1000;
/// What a register holds if nothing was measured into it.
pub(crate) const UNMEASURED: Pcr = [0; 48];

/// A platform configuration register: a SHA-384 measurement.
pub type Pcr = [u8; 48];

/// Which enclaves are accepted. Debug enclaves, and enclaves on a host without an IAM role, are
/// always rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The root certificate, as DER.
    pub root: Vec<u8>,
    /// The accepted images; any, if empty.
    pub pcr0: Vec<Pcr>,
    /// The certificate that must have signed the image.
    pub pcr8: Option<Pcr>,
}

/// The contents of an attestation document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// Names the instance and the enclave.
    pub module_id: String,
    /// When it was created, in milliseconds since the Unix epoch, by the hypervisor's clock.
    pub timestamp_ms: u64,
    /// The measurement of the image.
    pub pcr0: Pcr,
    /// The measurement of the host's IAM role.
    pub pcr3: Pcr,
    /// The measurement of the certificate that signed the image; zeros if none did.
    pub pcr8: Pcr,
    /// The public key that the enclave asked to include; empty if none.
    pub public_key: Vec<u8>,
    /// The data that the enclave added; empty if none.
    pub user_data: Vec<u8>,
}

/// Why a document is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AttestationError {
    /// The document cannot be parsed.
    #[error(
        "the attestation document is truncated or malformed; check that the address points to a \
         keyholder"
    )]
    Malformed,
    /// The expected root cannot be read.
    #[error(
        "the root CA for attestation documents is not an X.509 certificate; correct it, or omit \
         it to use AWS's root"
    )]
    BadRoot,
    /// The document's certificate chain does not lead to the trusted root.
    #[error(
        "the certificates of the attestation document do not lead to the trusted root CA; check \
         that the keyholder runs in a Nitro Enclave and that the correct root CA is configured"
    )]
    ForeignChain,
    /// The signature does not match the document's content.
    #[error(
        "the signature of the attestation document is wrong: the document was altered; check any \
         proxy between the node and the keyholder"
    )]
    BadSignature,
    /// A certificate in the chain is expired or not yet valid.
    #[error(
        "a certificate of the attestation document has expired or is not valid yet; ask for a new document, and \
         check this machine's clock"
    )]
    ExpiredChain,
    /// The document was created for another request.
    #[error(
        "the attestation document has the wrong nonce: the document is a replay; check any proxy \
         between the node and the keyholder"
    )]
    OtherNonce,
    /// The document was created this many seconds ago.
    #[error(
        "the attestation document is {0} s old, and the limit is 5 minutes; request a new one, \
         and check this machine's clock"
    )]
    TooOld(u64),
    /// The document is dated this many seconds in the future.
    #[error(
        "the attestation document is dated {0} s ahead of this machine's time, and the limit is \
         5 minutes; check this machine's clock"
    )]
    FromTheFuture(u64),
    /// The host can read the enclave's console, and nothing is measured.
    #[error(
        "the enclave runs in debug mode (PCR0 is all zeros); start it without --debug-mode and --attach-console"
    )]
    DebugEnclave,
    /// The host has no IAM role, so nothing ties the enclave to an AWS account: PCR3 is then zero
    /// in every account.
    #[error(
        "the enclave's host has no IAM role (PCR3 is all zeros); attach one to the instance and restart the enclave"
    )]
    NoRole,
    /// The enclave runs this image, which is not expected.
    #[error(
        "the enclave's PCR0 is {}, which is not an accepted one; start the right image, or accept this PCR0 if you \
         built it",
        hex::encode(.0)
    )]
    WrongPcr0(Pcr),
    /// The image has this signer, who is not expected.
    #[error(
        "the enclave's PCR8 is {}, which is not the accepted one; start an image signed with the right certificate",
        hex::encode(.0)
    )]
    WrongPcr8(Pcr),
    /// A signer is expected, and the image has none.
    #[error(
        "the enclave's image is not signed (PCR8 is all zeros); sign the image, or remove the \
         expected PCR8 from the configuration"
    )]
    Unsigned,
}

impl AttestationError {
    /// The label value for this error in metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Malformed => "malformed_document",
            Self::BadRoot | Self::ForeignChain | Self::BadSignature => "untrusted_document",
            Self::ExpiredChain | Self::OtherNonce | Self::TooOld(_) | Self::FromTheFuture(_) => {
                "old_document"
            }
            Self::DebugEnclave => "debug_enclave",
            Self::WrongPcr0(_) | Self::WrongPcr8(_) | Self::Unsigned | Self::NoRole => {
                "wrong_measurement"
            }
        }
    }
}

/// The root certificate of AWS Nitro Enclaves, as DER.
#[must_use]
pub fn aws_root() -> Vec<u8> {
    // The fallback is safe: a test checks this certificate's fingerprint, and an empty root would
    // reject every document.
    CertificateDer::from_pem_slice(include_bytes!("aws-nitro-root-g1.pem"))
        .map(|der| der.to_vec())
        .unwrap_or_default()
}

/// PCR3 of an enclave whose host has the IAM role with this ARN.
#[must_use]
pub fn measure_role(arn: &str) -> Pcr {
    let mut pcr3 = UNMEASURED;
    pcr3.copy_from_slice(digest(&SHA384, &[&UNMEASURED, arn.as_bytes()].concat()).as_ref());
    pcr3
}

/// Accepts a document that is genuine, fresh and from an expected enclave. If `nonce` is `None`,
/// the document's nonce is not checked.
pub fn verify(
    signed: &[u8],
    expected: &Expected,
    nonce: Option<&[u8]>,
    now_ms: u64,
) -> Result<Document, AttestationError> {
    let message = CoseSign1::parse(signed).ok_or(AttestationError::Malformed)?;
    let document = message
        .payload
        .to_document()
        .ok_or(AttestationError::Malformed)?;

    // A certificate may be only seconds older than the document. Validate the chain at the later of
    // the two times, so that a slightly slow local clock does not reject it as not yet valid.
    message.authenticate(&expected.root, now_ms.max(document.timestamp_ms))?;

    let signed_nonce = message.payload.nonce.as_ref().map(|nonce| nonce.as_slice());
    if nonce.is_some() && nonce != signed_nonce {
        return Err(AttestationError::OtherNonce);
    }

    check_age(document.timestamp_ms, now_ms)?;
    check_measurements(&document, expected)?;
    Ok(document)
}

/// Parses a document without verifying it. Use this only for a document that an enclave got from
/// its own device.
pub fn read_unverified(signed: &[u8]) -> Result<Document, AttestationError> {
    CoseSign1::parse(signed)
        .and_then(|message| message.payload.to_document())
        .ok_or(AttestationError::Malformed)
}

const fn check_age(created_ms: u64, now_ms: u64) -> Result<(), AttestationError> {
    match created_ms.abs_diff(now_ms) {
        0..=SKEW_MS_MAX => Ok(()),
        skew if created_ms < now_ms => Err(AttestationError::TooOld(skew.div_ceil(1000))),
        skew => Err(AttestationError::FromTheFuture(skew.div_ceil(1000))),
    }
}

fn check_measurements(document: &Document, expected: &Expected) -> Result<(), AttestationError> {
    if document.pcr0 == UNMEASURED {
        return Err(AttestationError::DebugEnclave);
    }
    if document.pcr3 == UNMEASURED {
        return Err(AttestationError::NoRole);
    }
    if !expected.pcr0.is_empty() && !expected.pcr0.contains(&document.pcr0) {
        return Err(AttestationError::WrongPcr0(document.pcr0));
    }

    match expected.pcr8 {
        Some(_) if document.pcr8 == UNMEASURED => Err(AttestationError::Unsigned),
        Some(pcr8) if pcr8 != document.pcr8 => Err(AttestationError::WrongPcr8(document.pcr8)),
        Some(_) | None => Ok(()),
    }
}

/// What the device signs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Payload {
    pub(crate) module_id: String,
    pub(crate) digest: String,
    pub(crate) timestamp: u64,
    pub(crate) pcrs: BTreeMap<u8, ByteBuf>,
    pub(crate) certificate: ByteBuf,
    /// The CA certificates, starting with the root.
    pub(crate) cabundle: Vec<ByteBuf>,
    pub(crate) public_key: Option<ByteBuf>,
    pub(crate) user_data: Option<ByteBuf>,
    pub(crate) nonce: Option<ByteBuf>,
}

impl Payload {
    fn to_document(&self) -> Option<Document> {
        let pcr = |index| Pcr::try_from(self.pcrs.get(&index)?.as_slice()).ok();
        let bytes_or_empty = |field: &Option<ByteBuf>| field.clone().unwrap_or_default().into_vec();

        (self.digest == DIGEST).then_some(Document {
            module_id: self.module_id.clone(),
            timestamp_ms: self.timestamp,
            pcr0: pcr(0)?,
            pcr3: pcr(3)?,
            pcr8: pcr(8)?,
            public_key: bytes_or_empty(&self.public_key),
            user_data: bytes_or_empty(&self.user_data),
        })
    }
}

/// A parsed COSE_Sign1.
struct CoseSign1 {
    payload: Payload,
    /// The payload as it was signed.
    encoded: Vec<u8>,
    signature: Vec<u8>,
}

impl CoseSign1 {
    fn parse(signed: &[u8]) -> Option<Self> {
        if signed.len() > DOCUMENT_BYTES_MAX {
            return None;
        }

        let mut value: Value = from_cbor(signed)?;
        if let Value::Tag(COSE_SIGN1_TAG, inner) = value {
            value = *inner;
        }

        let parts = <[Value; 4]>::try_from(value.into_array().ok()?).ok()?;
        let [
            Value::Bytes(protected),
            Value::Map(_),
            Value::Bytes(encoded),
            Value::Bytes(signature),
        ] = parts
        else {
            return None;
        };

        (protected == ES384).then_some(Self {
            payload: from_cbor(&encoded)?,
            encoded,
            signature,
        })
    }

    /// Verifies the signature, and the certificate chain as of `at_ms`.
    fn authenticate(&self, root: &[u8], at_ms: u64) -> Result<(), AttestationError> {
        let root = CertificateDer::from(root);
        let roots = [anchor_from_trusted_cert(&root).map_err(|_| AttestationError::BadRoot)?];
        let chain: Vec<CertificateDer<'_>> = self
            .payload
            .cabundle
            .iter()
            .map(|der| der.as_slice().into())
            .collect();
        let signer = CertificateDer::from(self.payload.certificate.as_slice());
        let signer = EndEntityCert::try_from(&signer).map_err(|_| AttestationError::Malformed)?;

        // The subject public key info of P-384 ends with the uncompressed point.
        let key_info = signer.subject_public_key_info();
        let point = key_info
            .last_chunk::<97>()
            .ok_or(AttestationError::Malformed)?;
        UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, point)
            .verify(&to_be_signed(&self.encoded), &self.signature)
            .map_err(|_| AttestationError::BadSignature)?;

        let algorithms = [webpki::aws_lc_rs::ECDSA_P384_SHA384];
        let at = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
        // AWS's certificates have no extended key usage extension, so any usage passes this check.
        match signer.verify_for_usage(
            &algorithms,
            &roots,
            &chain,
            at,
            KeyUsage::client_auth(),
            None,
            None,
        ) {
            Ok(_) => Ok(()),
            Err(webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. }) => {
                Err(AttestationError::ExpiredChain)
            }
            Err(_) => Err(AttestationError::ForeignChain),
        }
    }
}

//= RFC 9052 section 4.4: the Sig_structure of a COSE_Sign1, without external data.
pub(crate) fn to_be_signed(payload: &[u8]) -> Vec<u8> {
    to_cbor(&Value::Array(vec![
        "Signature1".into(),
        ES384[..].into(),
        Value::Bytes(Vec::new()),
        payload.into(),
    ]))
}

/// Reads one value that fills all of the bytes.
pub(crate) fn from_cbor<T: DeserializeOwned>(mut bytes: &[u8]) -> Option<T> {
    let value = ciborium::de::from_reader_with_recursion_limit(&mut bytes, NESTING_MAX).ok()?;
    bytes.is_empty().then_some(value)
}

pub(crate) fn to_cbor(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Serializing plain data into a vector cannot fail, and no reader accepts an empty message.
    ciborium::into_writer(value, &mut bytes)
        .map(|()| bytes)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
