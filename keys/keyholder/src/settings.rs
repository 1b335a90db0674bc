//! The settings that a keyholder starts with. For an enclave they are part of the image, and so are
//! covered by its measurements.

use crate::attestation;
use crate::kms::Kms;
use consigner_base::error::{Context as _, Result};
use consigner_base::pem;
use consigner_rules::Root;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Whom a keyholder trusts.
///
/// Anyone who knows a data key can read what is sealed under it. So if the settings name a master
/// key, the keyholder seals only under data keys that came from that master key, and uses other
/// data keys only to unseal. If they name no master key, the keyholder trusts its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Settings {
    /// The master key is the key file with this [digest](consigner_keys::MasterKey::digest).
    pub key_file_digest: Option<Root>,
    /// The master key is the KMS key with this ARN.
    pub kms_key: Option<String>,
    /// The CA certificates for the TLS connection to KMS, in PEM.
    pub kms_ca: Option<String>,
    /// The PCR8, in hexadecimal, that another enclave must have to receive this keyholder's
    /// secrets. The keyholder cannot compare with its own PCR8 instead, because a host can re-sign
    /// the same image with its own key.
    pub signer: Option<String>,
    /// The root CA for other enclaves' attestation documents, in PEM. Defaults to AWS's root.
    pub root_ca: Option<String>,
    /// The ARN of the host's IAM role. The enclave refuses to attest itself under any other role,
    /// so verifying PCR0 also verifies the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_role: Option<String>,
}

impl Settings {
    pub(crate) const fn names_master_key(&self) -> bool {
        self.key_file_digest.is_some() || self.kms_key.is_some()
    }

    /// A client for the KMS key, if the settings name one.
    pub(crate) fn kms_client(&self) -> Result<Option<Kms>> {
        let ca = self.kms_ca.as_deref().unwrap_or_default();
        self.kms_key
            .as_ref()
            .map(|key| Kms::new(key, ca))
            .transpose()
    }

    /// The digest of the settings, which an enclave includes in its attestation. `host_role` is
    /// left out because a hand-over compares PCR3 directly. This lets an image without `host_role`
    /// hand its keys to the first image that sets it.
    pub(crate) fn digest(&self) -> Root {
        crate::tls::sha256(&consigner_rules::codec::encode(&Self {
            host_role: None,
            ..self.clone()
        }))
    }

    /// The root CA certificate for attestation documents, in DER.
    pub(crate) fn root_certificate(&self) -> Result<Vec<u8>> {
        let Some(text) = &self.root_ca else {
            return Ok(attestation::aws_root());
        };

        let certificates = pem::certificates_in(Path::new("root-ca"), text.as_bytes())?;
        Ok(certificates
            .first()
            .context("root-ca holds no certificate")?
            .to_vec())
    }
}
