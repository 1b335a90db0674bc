//! Reads the JSON of a keystore field by field, so that every error names the field.

use super::error::KeystoreError;
use consigner_base::text;
use serde_json::Value;

/// A JSON document, or a value inside of it together with its path.
pub(super) struct Field<'v> {
    path: String,
    value: &'v Value,
}

/// Parses the JSON, after checking that it is within the size limit.
pub(super) fn read(json: &[u8], bytes_max: usize) -> Result<Value, KeystoreError> {
    if json.len() > bytes_max {
        let bytes = json.len();
        return Err(KeystoreError::Other(format!(
            "the keystore is too large: it has {bytes} bytes, and the limit is {bytes_max}"
        )));
    }

    let json = text::decode(json).map_err(KeystoreError::other)?;
    if json.trim_ascii().is_empty() {
        return Err(KeystoreError::other("the keystore is empty"));
    }

    serde_json::from_str(&json).map_err(|error| {
        let problem = if error.is_eof() {
            "the keystore is truncated: its JSON ends at"
        } else {
            "not JSON:"
        };
        KeystoreError::Other(format!(
            "{problem} line {} column {}",
            error.line(),
            error.column()
        ))
    })
}

impl<'v> Field<'v> {
    /// The document itself.
    pub(super) fn root(value: &'v Value) -> Result<Self, KeystoreError> {
        let root = Self {
            path: String::new(),
            value,
        };
        if value.is_object() {
            Ok(root)
        } else {
            Err(root.wrong_type_error("an object"))
        }
    }

    /// A required member.
    pub(super) fn field(&self, name: &str) -> Result<Self, KeystoreError> {
        self.optional(name)
            .ok_or_else(|| KeystoreError::Structure(format!("{} is missing", self.path_of(name))))
    }

    /// A member that may be absent or null.
    pub(super) fn optional(&self, name: &str) -> Option<Self> {
        let value = self.value.get(name).filter(|value| !value.is_null())?;
        Some(Self {
            path: self.path_of(name),
            value,
        })
    }

    /// The member as an object.
    pub(super) fn object(&self, name: &str) -> Result<Self, KeystoreError> {
        let field = self.field(name)?;
        if field.value.is_object() {
            Ok(field)
        } else {
            Err(field.wrong_type_error("an object"))
        }
    }

    pub(super) fn text(&self) -> Result<&'v str, KeystoreError> {
        self.value
            .as_str()
            .ok_or_else(|| self.wrong_type_error("a text"))
    }

    pub(super) fn number(&self) -> Result<u64, KeystoreError> {
        self.value
            .as_u64()
            .ok_or_else(|| self.wrong_type_error("a whole number"))
    }

    /// Hexadecimal of any length; `0x` is tolerated.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, KeystoreError> {
        let text = self.text()?;
        hex::decode(text.strip_prefix("0x").unwrap_or(text))
            .map_err(|_| self.wrong_type_error("hexadecimal"))
    }

    /// Hexadecimal of `N` bytes.
    pub(super) fn array<const N: usize>(
        &self,
        expected: &'static str,
    ) -> Result<[u8; N], KeystoreError> {
        self.bytes()?
            .try_into()
            .map_err(|_| self.wrong_type_error(expected))
    }

    /// Fails unless the value is the supported one.
    pub(super) fn require_value(&self, supported: &'static str) -> Result<(), KeystoreError> {
        if self.text()? == supported {
            Ok(())
        } else {
            Err(self.unsupported_error(supported))
        }
    }

    /// The error for an unsupported function or parameter.
    pub(super) fn unsupported_error(&self, supported: &'static str) -> KeystoreError {
        KeystoreError::Other(format!(
            "{} \"{}\" is not supported; supported: {supported}",
            self.path,
            self.truncated_text()
        ))
    }

    /// The error for a value of the wrong form.
    pub(super) fn wrong_type_error(&self, expected: &'static str) -> KeystoreError {
        let field = if self.path.is_empty() {
            "the keystore"
        } else {
            &self.path
        };
        KeystoreError::Structure(format!("{field} is not {expected}"))
    }

    /// The error for a cost parameter out of bounds.
    pub(super) fn out_of_bounds(&self, found: u64, bound: &str) -> KeystoreError {
        KeystoreError::out_of_bounds(&self.path, found, bound)
    }

    /// The value, truncated for an error message. Use it only for function names and numbers, never
    /// for a ciphertext, checksum or salt.
    pub(super) fn truncated_text(&self) -> String {
        let text = self
            .value
            .as_str()
            .map_or_else(|| self.value.to_string(), str::to_owned);
        text.chars().take(SHOWN_CHARS_MAX).collect()
    }

    fn path_of(&self, name: &str) -> String {
        if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        }
    }
}

/// How many characters of an untrusted value an error quotes; the longest name in EIP-2335 has 11.
const SHOWN_CHARS_MAX: usize = 40;
