//! Decides which enclave an operator trusts with secrets, and checks the evidence that a node
//! presents. Nothing that a node merely claims lowers the requirements.

use consigner_client::job::{JobResult, usage};
use consigner_client::keyholder::KeyholderEvidence;
use consigner_keyholder::attestation::{self, AttestationError, Document, Expected};
use consigner_keyholder::identity::{self, UntrustedKeyholder};
use consigner_keys::keyholder::{Identity, Recipient};
use consigner_node::config::keyholder::Measurements;
use serde::Serialize;

/// How secrets are encrypted in addition to TLS, ordered from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// The node has no keyholder, and sees the secrets in the clear.
    None,
    /// Encrypted to the public key that the node claims is its keyholder's.
    Unattested,
    /// Encrypted to the key of an expected enclave.
    Attested,
}

/// The kind of keyholder that a node has, once its evidence was accepted.
#[derive(Debug, Clone)]
pub enum Accepted {
    /// No keyholder.
    Node,
    /// A keyholder without an attestation.
    Process(Recipient),
    /// An expected enclave.
    Enclave(Recipient, Box<Document>),
}

impl Accepted {
    /// The recipient that secrets must be encrypted to; `None` without a keyholder.
    pub const fn recipient(&self) -> Option<&Recipient> {
        match self {
            Self::Node => None,
            Self::Process(recipient) | Self::Enclave(recipient, _) => Some(recipient),
        }
    }

    /// The encryption that secrets sent to this node get.
    pub const fn encryption(&self) -> Encryption {
        match self {
            Self::Node => Encryption::None,
            Self::Process(_) => Encryption::Unattested,
            Self::Enclave(..) => Encryption::Attested,
        }
    }
}

/// Why a node must not be sent secrets.
#[derive(Debug, Clone)]
pub enum TrustError {
    /// The node's keyholder does not answer; holds the reason.
    Down(String),
    /// An enclave is expected, but the node has no keyholder.
    NoKeyholder,
    /// The node presents this attestation document, but the operator specified no measurement to
    /// compare it with.
    NoExpectedMeasurement(Box<Document>),
    /// The node's keyholder is not the expected enclave.
    Distrusted(UntrustedKeyholder),
}

impl std::fmt::Display for TrustError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Down(reason) => formatter.write_str(reason),
            Self::NoKeyholder => formatter.write_str(
                "an enclave is expected, but the node has no keyholder; set \
                 keys.keyholder.address there, or do not require an enclave",
            ),
            Self::NoExpectedMeasurement(document) => write!(
                formatter,
                "its keyholder shows an attestation document with {}, but no expected \
                 measurement was given. Compare the document's measurements with what `consigner \
                 keyholder image` prints for your image, and pass the measurement with --pcr0",
                format_measurements(document)
            ),
            Self::Distrusted(reason) => reason.fmt(formatter),
        }
    }
}

/// Formats the measurements of a document for display.
pub fn format_measurements(document: &Document) -> String {
    let signer =
        (document.pcr8 != [0; 48]).then(|| format!(", PCR8 {}", hex::encode(document.pcr8)));
    format!(
        "PCR0 {}, PCR3 {}{}",
        hex::encode(document.pcr0),
        hex::encode(document.pcr3),
        signer.unwrap_or_default()
    )
}

/// Verifies the evidence that nodes present.
#[derive(Debug, Clone)]
pub struct Trust {
    expected: Expected,
    /// Whether the operator specified a measurement or a root CA, and so requires an enclave.
    pub wants_enclave: bool,
}

impl Trust {
    /// Builds the trust policy, reading the root CA file if one is specified.
    pub fn new(measurements: &Measurements) -> JobResult<Self> {
        let expected = measurements
            .expected()
            .map_err(|error| usage(format!("--root-ca: {error}")))?;
        Ok(Self {
            expected,
            wants_enclave: *measurements != Measurements::default(),
        })
    }

    /// Decides whether a node that presents this evidence may be sent secrets, and how.
    pub fn verify_evidence(
        &self,
        KeyholderEvidence { nonce, report }: &KeyholderEvidence,
    ) -> Result<Accepted, TrustError> {
        if !report.configured {
            return if self.wants_enclave {
                Err(TrustError::NoKeyholder)
            } else {
                Ok(Accepted::Node)
            };
        }

        let keyholder_down = || {
            TrustError::Down(
                report
                    .error
                    .clone()
                    .unwrap_or_else(|| "its keyholder does not answer".to_owned()),
            )
        };
        let identity = Identity::from(report.identity.as_ref().ok_or_else(keyholder_down)?);
        let has_expected_measurements =
            !self.expected.pcr0.is_empty() || self.expected.pcr8.is_some();

        match identity::verify(&identity, &self.expected, nonce) {
            Ok(document) if has_expected_measurements => {
                Ok(Accepted::Enclave(identity.recipient, Box::new(document)))
            }
            Ok(document) => Err(TrustError::NoExpectedMeasurement(Box::new(document))),
            Err(UntrustedKeyholder::NotAttested) if !self.wants_enclave => {
                Ok(Accepted::Process(identity.recipient))
            }
            // The operator specified neither a root CA nor measurements. Report the missing
            // measurements first, rather than the unknown certificate chain.
            Err(UntrustedKeyholder::Document(AttestationError::ForeignChain))
                if !self.wants_enclave =>
            {
                Err(missing_measurements_error(&identity))
            }
            Err(reason) => Err(TrustError::Distrusted(reason)),
        }
    }
}

fn missing_measurements_error(identity: &Identity) -> TrustError {
    match attestation::read_unverified(
        identity
            .document
            .as_ref()
            .map_or(&[], |signed| signed.as_slice()),
    ) {
        Ok(document) if document.pcr0 == [0; 48] => {
            TrustError::Distrusted(AttestationError::DebugEnclave.into())
        }
        Ok(document) => TrustError::NoExpectedMeasurement(Box::new(document)),
        Err(error) => TrustError::Distrusted(error.into()),
    }
}
