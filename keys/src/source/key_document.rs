//! A YAML document of Web3Signer or Lighthouse, with its known fields as text that is wiped.
//!
//! The YAML library's error messages are never shown: they quote the file.

use super::error::SourceError;
use crate::remote::SecretText;
use serde::de::{
    Deserialize, DeserializeOwned, Deserializer, Error as _, IgnoredAny, MapAccess, Visitor,
};
use serde_saphyr::options::DuplicateKeyPolicy;
use std::collections::BTreeMap;
use std::fmt;
use zeroize::Zeroizing;

/// The size limit of a key configuration file, as in Web3Signer: 2 KiB for each of its documents.
pub(super) const FILE_BYTES_MAX: u64 = 100 << 20;
/// The most documents in one file.
const DOCUMENTS_MAX: usize = 50_000;
/// The most YAML nodes in one file: the longest kind of document has about 35.
const NODES_MAX: usize = 50 * DOCUMENTS_MAX;

const REPEATED: &str = "given twice, with different values";

/// Fields that are read; others are ignored, as Web3Signer does.
const FIELDS: &[&str] = &[
    "type",
    "keyType",
    "privateKey",
    "keystoreFile",
    "keystorePasswordFile",
    "serverHost",
    "serverPort",
    "keyPath",
    "keyName",
    "timeout",
    "tlsEnabled",
    "tlsKnownServersPath",
    "authMethod",
    "token",
    "kubernetesRole",
    "kubernetesAuthPath",
    "kubernetesServiceAccountTokenPath",
    "region",
    "secretName",
    "authenticationMode",
    "accessKeyId",
    "secretAccessKey",
    "endpointOverride",
    "authorityHostOverride",
    "trustCertificateOverride",
    "vaultName",
    "tenantId",
    "clientId",
    "clientSecret",
    "projectId",
    "enabled",
    "voting_public_key",
    "voting_keystore_path",
    "voting_keystore_password_path",
    "voting_keystore_password",
];

/// Fields that hold a secret.
const SECRETS: &[&str] = &[
    "privateKey",
    "token",
    "secretAccessKey",
    "clientSecret",
    "voting_keystore_password",
];

/// The known fields of a document. Values are kept as text, because parsing `privateKey: 0x25...`
/// as a YAML number would lose digits.
pub(super) struct KeyDocument(BTreeMap<&'static str, Zeroizing<String>>);

/// Reads all documents of a file; empty ones are skipped.
pub(super) fn read<D: DeserializeOwned>(text: &str) -> Result<Vec<D>, SourceError> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            // The parser counts empty documents too, such as the one after a last `---`.
            max_documents: 2 * DOCUMENTS_MAX + 1,
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
            max_total_scalar_bytes: FILE_BYTES_MAX as usize,
            max_total_comment_bytes: FILE_BYTES_MAX as usize,
            // Keys that were commented out make long runs of comments.
            max_buffered_comment_events: NODES_MAX,
        },
        with_snippet: false,
        // Web3Signer's key manager writes `type` twice. `KeyDocument` compares the values.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
    };
    let too_large = || {
        let limits = format!("more than {DOCUMENTS_MAX} documents, or too many values or aliases");
        SourceError::Invalid(format!("{limits}; split the file"))
    };

    let documents: Vec<D> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
            if matches!(error, serde_saphyr::Error::Budget { .. }) {
                return too_large();
            }
            if let serde_saphyr::Error::Message { msg, .. } = &error
                && msg.ends_with(REPEATED)
            {
                return SourceError::Invalid(msg.clone());
            }
            let (line, column) = error
                .location()
                .map_or((0, 0), |location| (location.line(), location.column()));
            SourceError::Invalid(format!("not readable as YAML: line {line} column {column}"))
        })?;

    if documents.len() > DOCUMENTS_MAX {
        Err(too_large())
    } else {
        Ok(documents)
    }
}

impl KeyDocument {
    /// A field that must be there and not empty.
    pub(super) fn required(&self, field: &'static str) -> Result<&str, SourceError> {
        self.optional(field)
            .ok_or_else(|| self.field_error(field, "missing"))
    }

    /// A field that may be absent; an empty one counts as absent.
    pub(super) fn optional(&self, field: &'static str) -> Option<&str> {
        self.0
            .get(field)
            .map(|text| text.trim())
            .filter(|text| !text.is_empty())
    }

    /// A field without trimming, because surrounding whitespace may be part of a password.
    pub(super) fn verbatim(&self, field: &'static str) -> Option<&str> {
        self.0
            .get(field)
            .map(|text| text.as_str())
            .filter(|text| !text.is_empty())
    }

    /// A copy of a required field that is erased when dropped.
    pub(super) fn secret(&self, field: &'static str) -> Result<SecretText, SourceError> {
        self.required(field).map(|text| text.to_owned().into())
    }

    /// A whole number.
    pub(super) fn number(&self, field: &'static str) -> Result<Option<u64>, SourceError> {
        let parse = |text: &str| {
            text.parse()
                .map_err(|_| self.field_error(field, "not a whole number"))
        };
        self.optional(field).map(parse).transpose()
    }

    /// `true` or `false`.
    pub(super) fn flag(&self, field: &'static str) -> Result<Option<bool>, SourceError> {
        match self.optional(field).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(_) => Err(self.field_error(field, "neither true nor false")),
        }
    }

    /// The error for a field; it never quotes the value.
    pub(super) fn field_error(&self, field: &'static str, problem: &str) -> SourceError {
        SourceError::Invalid(format!("{field}: {problem}"))
    }

    /// Whether the document holds a secret itself.
    pub(super) fn holds_secret(&self) -> bool {
        SECRETS.iter().any(|field| self.0.contains_key(field))
    }
}

impl<'de> Deserialize<'de> for KeyDocument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct DocumentVisitor;
        impl<'de> Visitor<'de> for DocumentVisitor {
            type Value = KeyDocument;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a mapping of fields to values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<KeyDocument, A::Error> {
                let mut fields = BTreeMap::new();
                while let Some(name) = access.next_key::<String>()? {
                    match FIELDS.iter().find(|field| **field == name) {
                        Some(field) => {
                            // `None` is a YAML null, which counts as absent.
                            let value = access.next_value::<Option<String>>()?.unwrap_or_default();
                            let earlier = fields.insert(*field, Zeroizing::new(value));
                            if earlier.is_some_and(|earlier| earlier != fields[field]) {
                                return Err(A::Error::custom(format!("{field}: {REPEATED}")));
                            }
                        }
                        None => {
                            access.next_value::<IgnoredAny>()?;
                        }
                    }
                }
                Ok(KeyDocument(fields))
            }
        }

        deserializer.deserialize_map(DocumentVisitor)
    }
}
