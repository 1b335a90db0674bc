//! The Ed25519 key that signs a node's checkpoints. The key is made durable before the first line
//! is written, and its seed never leaves this module.

use std::io;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use zeroize::Zeroizing;

use crate::disk::OpenMode;
use crate::records::{Directory, FileError};

pub(super) const KEY: &str = "key";
pub(super) const PUBLIC_KEY: &str = "key.pub";
pub(super) const SIGNATURE_FIELD: &str = r#","signature":""#;

/// Mode of every file except the key: group-readable, so that a log shipper can read the lines.
pub(super) const GROUP_READABLE: OpenMode = OpenMode::ReplaceWith(0o640);
const OWNER_ONLY: OpenMode = OpenMode::ReplaceWith(0o600);

/// Limit on damaged key files; beyond it an operator must check the directory.
const DAMAGED_MAX: u32 = 1000;

pub(super) struct AuditKey {
    pair: Ed25519KeyPair,
    pub(super) public: [u8; 32],
}

impl AuditKey {
    /// Reads the key, or generates a new one and also returns why that was necessary. A damaged key
    /// file is set aside, because one bad byte must not stop a node.
    pub(super) fn open(dir: Directory<'_>) -> Result<(Self, Option<String>), FileError> {
        let (key, new_key_reason) = match Self::read(dir) {
            Ok(Some(key)) => (key, None),
            Ok(None) => {
                let saved_as = dir.first_unused_name(
                    (1..=DAMAGED_MAX).map(|number| format!("{KEY}.damaged-{number}")),
                )?;
                dir.rename(KEY, &saved_as)?;
                let why = "64 lower-case hexadecimal digits expected";
                tracing::error!(
                    why,
                    kept = saved_as,
                    "the audit key file is damaged; setting it aside and making a new key"
                );
                let why = format!(
                    "the key file was damaged ({why}) and is kept as {saved_as}; a new key was made"
                );
                (Self::generate(dir)?, Some(why))
            }
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => (
                Self::generate(dir)?,
                Some("the key file was gone; a new key was made".to_owned()),
            ),
            Err(error) => return Err(error),
        };

        let public = public_text(&key.public);
        if dir.read_optional(PUBLIC_KEY)?.as_ref() != Some(&public) {
            dir.replace(PUBLIC_KEY, &public, GROUP_READABLE)?;
        }

        Ok((key, new_key_reason))
    }

    /// Reads the key file; `None` if it is damaged.
    pub(super) fn read(dir: Directory<'_>) -> Result<Option<Self>, FileError> {
        let text = Zeroizing::new(dir.read(KEY)?);
        let seed = std::str::from_utf8(&text)
            .ok()
            .and_then(|text| unhex::<32>(text.strip_suffix('\n')?));
        Ok(seed
            .map(Zeroizing::new)
            .and_then(|seed| Self::from_seed(&seed)))
    }

    fn generate(dir: Directory<'_>) -> Result<Self, FileError> {
        let mut text = Zeroizing::new([b'\n'; 65]);
        let key = dir.run("generating", KEY, |_| {
            let mut seed = Zeroizing::new([0; 32]);
            aws_lc_rs::rand::fill(&mut *seed).map_err(|_| io::Error::other("no randomness"))?;
            hex::encode_to_slice(seed.as_slice(), &mut text[..64]).map_err(io::Error::other)?;
            Self::from_seed(&seed).ok_or_else(|| io::Error::other("not an Ed25519 seed"))
        })?;

        dir.replace(KEY, &*text, OWNER_ONLY)?;
        Ok(key)
    }

    fn from_seed(seed: &[u8; 32]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
        let public = pair.public_key().as_ref().try_into().ok()?;
        Some(Self { pair, public })
    }

    /// Signs an unclosed JSON object and appends the signature as its next field.
    pub(super) fn sign(&self, purpose: &str, text: &mut String) {
        let signature = hex::encode(self.pair.sign(&message(purpose, text)));
        text.push_str(&format!("{SIGNATURE_FIELD}{signature}\""));
    }
}

pub(super) fn is_signed(
    public: &[u8; 32],
    purpose: &str,
    text: &str,
    signature: &[u8; 64],
) -> bool {
    UnparsedPublicKey::new(&ED25519, public)
        .verify(&message(purpose, text), signature)
        .is_ok()
}

/// Prefixes the text with its purpose, so that a signature made for one purpose is never valid for
/// another.
fn message(purpose: &str, text: &str) -> Vec<u8> {
    format!("{purpose}\n{text}").into_bytes()
}

/// The content of `key.pub`.
pub(super) fn public_text(public: &[u8; 32]) -> Vec<u8> {
    format!("{}\n", hex::encode(public)).into_bytes()
}

/// Decodes exactly `N` bytes of lower-case hexadecimal; a change of case must count as tampering.
pub(super) fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    (!text.bytes().any(|byte| byte.is_ascii_uppercase())).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_is_lower_case_and_of_one_length() {
        assert_eq!(unhex::<2>("00ff"), Some([0, 255]));
        assert_eq!(
            (unhex::<2>("00FF"), unhex::<2>("00f"), unhex::<2>("00ff00")),
            (None, None, None)
        );
    }
}
