//! What a keyholder is told at its start. An enclave has it in its image, where it is measured.

use crate::attestation;
use crate::kms::Kms;
use consigner_base::error::{Context as _, Result};
use consigner_base::pem;
use consigner_rules::Root;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Whom a keyholder trusts.
///
/// Whoever knows a data key can read what is sealed under it. A keyholder that names a master key
/// therefore seals only under data keys that came from that master key, and uses others only to
/// unseal. A keyholder that names none trusts its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Settings {
    /// The master key is the key file with this [digest](consigner_keys::MasterKey::digest).
    pub key_file_digest: Option<Root>,
    /// The master key is the KMS key with this ARN.
    pub kms_key: Option<String>,
    /// The CAs of KMS, PEM.
    pub kms_ca: Option<String>,
    /// PCR8 of the images that it hands its secrets to, in hexadecimal. Its own PCR8 cannot be used
    /// for this: a host can re-sign the same image.
    pub signer: Option<String>,
    /// The root of other enclaves' attestation documents, PEM; AWS's if not set.
    pub root_ca: Option<String>,
    /// The ARN of its host's IAM role. It attests itself under no other, so whoever checks PCR0 has
    /// checked the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_role: Option<String>,
}

impl Settings {
    pub(crate) const fn names_master_key(&self) -> bool {
        self.key_file_digest.is_some() || self.kms_key.is_some()
    }

    /// The KMS key, if it names one.
    pub(crate) fn kms(&self) -> Result<Option<Kms>> {
        let ca = self.kms_ca.as_deref().unwrap_or_default();
        self.kms_key
            .as_ref()
            .map(|key| Kms::new(key, ca))
            .transpose()
    }

    /// The digest of the settings that an enclave attests. The role is left out: a hand-over
    /// compares PCR3 directly, and so also works towards the first image that names the role.
    pub(crate) fn digest(&self) -> Root {
        crate::tls::sha256(&consigner_rules::codec::encode(&Self {
            host_role: None,
            ..self.clone()
        }))
    }

    /// The root of attestation documents, DER.
    pub(crate) fn root(&self) -> Result<Vec<u8>> {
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
