//! The Ed25519 key that signs a node's checkpoints. It is durable before the first line, and the seed never leaves.

use std::io;
use std::path::Path;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use zeroize::Zeroizing;

use super::error::{AuditError, failed};
use crate::disk::{self, Disk};
use crate::records::files;

pub(super) const KEY: &str = "key";
pub(super) const PUBLIC_KEY: &str = "key.pub";
pub(super) const SIGNATURE_FIELD: &str = r#","signature":""#;

/// Mode of every file but the key: a group may ship lines elsewhere.
pub(super) const GROUP_READABLE: u32 = 0o640;
const OWNER_ONLY: u32 = 0o600;

/// Limit on damaged key files; beyond it an operator must check the directory.
const DAMAGED_MAX: u32 = 1000;

pub(super) struct AuditKey {
    pair: Ed25519KeyPair,
    pub(super) public: [u8; 32],
}

impl AuditKey {
    /// Reads the key, or generates one and returns the reason. A damaged file is set aside: a bad byte must not stop a
    /// node.
    pub(super) fn open(disk: &dyn Disk, dir: &Path) -> Result<(Self, Option<String>), AuditError> {
        let generate = |why: String| Self::generate(disk, dir).map(|key| (key, Some(why)));
        let opened = match Self::read(disk, dir) {
            Ok(Some(key)) => Ok((key, None)),
            Ok(None) => {
                let kept = set_aside(disk, dir).map_err(failed("setting the damaged key file aside"))?;
                let why = "64 lower-case hexadecimal digits expected";
                tracing::error!(why, kept, "the audit key file is damaged; setting it aside and making a new key");
                generate(format!("the key file was damaged ({why}) and is kept as {kept}; a new key was made"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                generate("the key file was gone; a new key was made".to_owned())
            }
            Err(error) => return Err(failed("reading the key file")(error)),
        };
        let (key, why_new) = opened.map_err(failed("writing the key file"))?;
        let public = public_text(&key.public);
        let found = files::read_optional(disk, &dir.join(PUBLIC_KEY)).map_err(failed("reading key.pub"))?;
        if found.as_ref() != Some(&public) {
            files::replace(disk, dir, PUBLIC_KEY, &public, GROUP_READABLE).map_err(failed("writing key.pub"))?;
        }
        Ok((key, why_new))
    }

    /// Reads the key file; `None` if it is damaged.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let text = Zeroizing::new(disk::read_file(disk, &dir.join(KEY))?);
        let seed = std::str::from_utf8(&text).ok().and_then(|text| unhex::<32>(text.strip_suffix('\n')?));
        Ok(seed.map(Zeroizing::new).and_then(|seed| Self::from_seed(&seed)))
    }

    fn generate(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let mut seed = Zeroizing::new([0; 32]);
        aws_lc_rs::rand::fill(&mut *seed).map_err(|_| io::Error::other("no randomness"))?;
        let key = Self::from_seed(&seed).ok_or_else(|| io::Error::other("not an Ed25519 seed"))?;
        let mut text = Zeroizing::new([b'\n'; 65]);
        hex::encode_to_slice(seed.as_slice(), &mut text[..64]).map_err(io::Error::other)?;
        files::replace(disk, dir, KEY, &*text, OWNER_ONLY)?;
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

pub(super) fn is_signed(public: &[u8; 32], purpose: &str, text: &str, signature: &[u8; 64]) -> bool {
    UnparsedPublicKey::new(&ED25519, public).verify(&message(purpose, text), signature).is_ok()
}

/// The purpose comes first, so that a signature for one purpose never passes for another.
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

fn set_aside(disk: &dyn Disk, dir: &Path) -> io::Result<String> {
    for number in 1..=DAMAGED_MAX {
        let kept = format!("{KEY}.damaged-{number}");
        if !disk.exists(&dir.join(&kept))? {
            return files::rename(disk, dir, KEY, &kept).map(|()| kept);
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_is_lower_case_and_of_one_length() {
        assert_eq!(unhex::<2>("00ff"), Some([0, 255]));
        assert_eq!((unhex::<2>("00FF"), unhex::<2>("00f"), unhex::<2>("00ff00")), (None, None, None));
    }
}
