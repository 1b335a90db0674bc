//! The keyholder's own keys, how it attests them, and how others verify that.

use crate::attestation::{self, AttestationError, Document, Expected, Pcr};
use crate::envelope::RecipientKey;
use crate::nsm::Nsm;
use crate::settings::Settings;
use crate::tls::TlsKey;
use consigner_base::error::Result;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::{Identity, ParcelKey, Recipient, Refusal};
use consigner_rules::Root;
use consigner_rules::primitives::decode_fixed;

/// The keys that a keyholder generates at startup.
pub(crate) struct OwnKeys {
    pub(crate) tls: TlsKey,
    pub(crate) parcel_key: ParcelKey,
    enclave: Option<Enclave>,
    settings_digest: Root,
}

/// The additional state of a keyholder that runs in an enclave.
pub(crate) struct Enclave {
    nsm: Nsm,
    /// The key to which KMS encrypts data keys for this enclave.
    pub(crate) recipient_key: RecipientKey,
    /// The root CA certificate for verifying attestation documents, in DER.
    root: Vec<u8>,
    /// The expected PCR3, which measures the host's IAM role. If set, the enclave refuses to attest
    /// itself under any other role.
    host_role: Option<Pcr>,
}

impl OwnKeys {
    pub(crate) fn generate(nsm: Option<Nsm>, settings: &Settings) -> Result<Self> {
        let root = settings.root_certificate()?;
        let host_role = settings.host_role.as_deref().map(attestation::measure_role);
        let enclave = match nsm {
            Some(nsm) => Some(Enclave {
                nsm,
                recipient_key: RecipientKey::generate()?,
                root,
                host_role,
            }),
            None => None,
        };

        Ok(Self {
            tls: TlsKey::from_pkcs8(&TlsKey::generate_pkcs8()?)?,
            parcel_key: ParcelKey::generate()?,
            enclave,
            settings_digest: settings.digest(),
        })
    }

    /// Refuses unless this keyholder runs in an enclave.
    pub(crate) fn enclave(&self) -> std::result::Result<&Enclave, Refusal> {
        self.enclave.as_ref().ok_or(Refusal::NoAttestation)
    }

    /// Returns this keyholder's identity, with an attestation document if it is an enclave. Blocks
    /// on the security module.
    pub(crate) fn attest(
        &self,
        nonce: &Root,
        node_key: Root,
    ) -> std::result::Result<Identity, Refusal> {
        let mut identity = Identity {
            tls_key: self.tls.fingerprint(),
            recipient: self.parcel_key.recipient(),
            node_key,
            settings: self.settings_digest,
            document: None,
        };
        if let Some(enclave) = &self.enclave {
            identity.document = Some(enclave.attest(&nonce.0, &identity.user_data())?.into());
        }
        Ok(identity)
    }
}

impl Enclave {
    /// Returns a signed attestation document, unless the host has the wrong IAM role. Withholding
    /// the document keeps all secrets from this enclave: operators, other enclaves and KMS all
    /// require one before they encrypt to it.
    fn attest(&self, nonce: &[u8], user_data: &[u8]) -> std::result::Result<Vec<u8>, Refusal> {
        let signed = self
            .nsm
            .attest(nonce, user_data, self.recipient_key.public_der())
            .map_err(|_| Refusal::NoAttestation)?;
        let Some(host_role) = self.host_role else {
            return Ok(signed);
        };

        let own_document =
            attestation::read_unverified(&signed).map_err(|_| Refusal::NoAttestation)?;
        if own_document.pcr3 == host_role {
            Ok(signed)
        } else if own_document.pcr0 == attestation::UNMEASURED {
            Err(Refusal::DebugEnclave)
        } else {
            Err(Refusal::OtherRole)
        }
    }

    /// This enclave's own attestation document, which provides its measurements and a timestamp
    /// that the host cannot manipulate. Blocks on the security module.
    pub(crate) fn own_document(&self) -> std::result::Result<Document, Refusal> {
        let signed = self.attest(&[0; 32], &[0])?;
        attestation::read_unverified(&signed).map_err(|_| Refusal::NoAttestation)
    }

    /// Verifies another enclave's document and returns its recipient key. The enclave must have the
    /// signer named in the settings or, if there is none, the same image. Blocks on the security
    /// module.
    ///
    /// The other enclave must also have the same settings. Otherwise, an image that the signer
    /// built for another master key, such as a leaked one, could reseal the keys under that master
    /// key.
    pub(crate) fn verify_sibling(
        &self,
        signed: &[u8],
        settings: &Settings,
    ) -> std::result::Result<Recipient, Refusal> {
        let own_document = self.own_document()?;

        let signer_pcr8 = settings
            .signer
            .as_deref()
            .and_then(|hex| decode_fixed(hex).ok());
        let expected = Expected {
            root: self.root.clone(),
            pcr0: if signer_pcr8.is_some() {
                Vec::new()
            } else {
                vec![own_document.pcr0]
            },
            pcr8: signer_pcr8,
        };
        let sibling_document =
            attestation::verify(signed, &expected, None, own_document.timestamp_ms)
                .map_err(refusal_for)?;

        // Require the same IAM role. Otherwise, anyone who has the image could start it in their
        // own AWS account, receive the keys, and sign there indefinitely.
        if sibling_document.pcr3 != own_document.pcr3 {
            return Err(Refusal::OtherRole);
        }

        let sibling = Identity::from_user_data(&sibling_document.user_data)
            .ok_or(Refusal::UntrustedDocument)?;
        if sibling.settings == settings.digest() {
            Ok(sibling.recipient)
        } else {
            Err(Refusal::OtherSettings)
        }
    }
}

const fn refusal_for(error: AttestationError) -> Refusal {
    use AttestationError as Error;
    match error {
        Error::Malformed | Error::BadRoot | Error::ForeignChain | Error::BadSignature => {
            Refusal::UntrustedDocument
        }
        Error::ExpiredChain | Error::OtherNonce | Error::TooOld(_) | Error::FromTheFuture(_) => {
            Refusal::OldDocument
        }
        Error::DebugEnclave => Refusal::DebugEnclave,
        Error::NoRole => Refusal::OtherRole,
        Error::WrongPcr0(_) | Error::WrongPcr8(_) | Error::Unsigned => Refusal::WrongMeasurement,
    }
}

/// Why a keyholder is not trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedKeyholder {
    /// The keyholder presented no attestation document.
    #[error("the keyholder presented no attestation document: it does not run in an enclave")]
    NotAttested,
    /// The attestation document failed verification.
    #[error(transparent)]
    Document(#[from] AttestationError),
    /// The document was issued for another keyholder or connection.
    #[error(
        "the keys in the attestation document do not match the keyholder's; check any proxy \
         between the node and the keyholder"
    )]
    OtherKeys,
}

impl UntrustedKeyholder {
    /// The label value for this error in metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::NotAttested => "no_attestation",
            Self::Document(error) => error.label(),
            Self::OtherKeys => "untrusted_document",
        }
    }
}

/// Verifies that `identity` carries a fresh attestation document from an expected enclave, and that
/// the document covers this nonce and the keys in `identity`.
pub fn verify(
    identity: &Identity,
    expected: &Expected,
    nonce: &Root,
) -> std::result::Result<Document, UntrustedKeyholder> {
    let signed = identity
        .document
        .as_ref()
        .ok_or(UntrustedKeyholder::NotAttested)?;
    let document = attestation::verify(signed, expected, Some(&nonce.0), now_ms())?;
    if document.user_data == identity.user_data() {
        Ok(document)
    } else {
        Err(UntrustedKeyholder::OtherKeys)
    }
}

/// A nonce for an attestation.
pub fn nonce() -> Result<Root> {
    let mut nonce = Root([0; Root::LENGTH]);
    aws_lc_rs::rand::fill(&mut nonce.0)?;
    Ok(nonce)
}
