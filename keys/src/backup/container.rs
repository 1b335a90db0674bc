//! The encrypted file of a backup, version 1.
//!
//! ```text
//! 0..8 magic "CNSGNbak" | 8..12 version u32 | 12 log2 of scrypt's N | 13..16 zero | 16..32 salt | 32..48 key check
//! 48..52 plain bytes of a chunk u32 | 52..56 zero | 56..88 SHA-256 of 0..56 | chunks: ciphertext, tag (16)
//! ```
//! Integers are little-endian. scrypt (r 8, p 1) stretches the passphrase to 64 bytes: the
//! AES-256-GCM key, and 32 bytes whose hash is the key check, which distinguishes a wrong
//! passphrase from damage. The header is the associated data of every chunk. The nonce is zeros,
//! the chunk number (u32 big-endian), and 1 for the last chunk or 0 for the others, so no chunk can
//! be dropped, repeated, moved, or mistaken for the end. The salt is random, so no two files share
//! a key.

use crate::secret_file::{SecretFile, SecretVariant, Variants};
use aes_gcm::aead::{AeadInOut, KeyInit};
use aes_gcm::{Aes256Gcm, Key, Nonce, Tag};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use sha2::{Digest, Sha256};
use std::fmt;
use std::ops::Range;
use zeroize::Zeroizing;

/// The only file format version that is read and written.
const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"CNSGNbak";
const HEADER_BYTES: usize = 88;
const SALT: Range<usize> = 16..32;
const KEY_CHECK: Range<usize> = 32..48;
const CHUNK_SIZE: Range<usize> = 48..52;
const HASHED_BYTES: usize = 56;
const TAG_BYTES: usize = 16;

/// Bytes per chunk: small enough to locate damage, large enough that the tags are negligible.
const CHUNK_BYTES: usize = 64 * 1024;

/// The scrypt parameters: 128 MiB and about 0.4 s on one core. An attacker pays this for each
/// guess, and Consigner once per file.
//= OWASP Password Storage Cheat Sheet: scrypt with N=2^17, r=8, p=1
const LOG_N: u8 = 17;
const R: u32 = 8;
const P: u32 = 1;
/// The highest cost accepted (1 GiB of memory). Consigner never writes a header that asks for more.
const LOG_N_MAX: u8 = 20;

/// Below this length, scrypt alone does not protect a stolen backup: use at least four words.
const PASSPHRASE_BYTES_MIN: usize = 16;
/// Nobody types a longer passphrase, so a longer file must be something else.
const PASSPHRASE_BYTES_MAX: usize = 1024;

const DAMAGED_HEADER: &str = "the header of the backup is damaged";
const ENCRYPTION_FAILED: &str = "AES-GCM could not encrypt";

/// A passphrase for backups, erased when dropped.
pub struct BackupPassphrase {
    variants: Variants,
    is_single_line: bool,
}

impl BackupPassphrase {
    /// The passphrase is the file's single line of text. If the file is anything else, it is the
    /// file's raw bytes without a final line end.
    pub fn new(file: &SecretFile) -> Result<Self, Error> {
        let bytes = file.bytes();
        let raw_bytes = bytes
            .strip_suffix(b"\r\n")
            .or_else(|| bytes.strip_suffix(b"\n"))
            .unwrap_or(bytes);

        let has_valid_length =
            |bytes: &[u8]| (PASSPHRASE_BYTES_MIN..=PASSPHRASE_BYTES_MAX).contains(&bytes.len());
        let typed = file
            .single_line()
            .ok()
            .map(str::as_bytes)
            .filter(|typed| has_valid_length(typed));
        let fallback = has_valid_length(raw_bytes).then_some(raw_bytes);
        let preferred = typed.or(fallback).with_context(|| {
            format!(
                "the passphrase is shorter than {PASSPHRASE_BYTES_MIN} bytes, or longer than {PASSPHRASE_BYTES_MAX}"
            )
        })?;

        Ok(Self {
            variants: file.passphrase_variants(Some(preferred), raw_bytes),
            is_single_line: typed.is_some(),
        })
    }

    /// Whether new backups are encrypted with the file's single line of text, rather than its raw
    /// bytes.
    #[must_use]
    pub const fn uses_single_line(&self) -> bool {
        self.is_single_line
    }
}

#[cfg(test)]
impl BackupPassphrase {
    /// Uses exactly these bytes, as the stored backups of early releases do.
    pub(super) fn verbatim(bytes: &[u8]) -> Self {
        let mut variants = Variants::default();
        variants.add(SecretVariant::Plain, bytes);
        Self {
            variants,
            is_single_line: true,
        }
    }
}

impl fmt::Debug for BackupPassphrase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BackupPassphrase")
    }
}

/// Encrypts the content of a backup. Takes half a second and 128 MiB, so call it on a blocking
/// thread.
pub fn encrypt(passphrase: &BackupPassphrase, plain: &[u8]) -> Result<Vec<u8>, Error> {
    encrypt_at_cost(passphrase, plain, LOG_N)
}

pub(super) fn encrypt_at_cost(
    passphrase: &BackupPassphrase,
    plain: &[u8],
    log_n: u8,
) -> Result<Vec<u8>, Error> {
    let salt = crate::random::random::<16>()?;
    let keys = BackupKeys::derive(passphrase.variants.first(), &salt, log_n)?;
    let header = encode_header(log_n, &salt, &keys.check);

    // An empty backup still needs a last chunk to authenticate.
    let parts = plain.len().div_ceil(CHUNK_BYTES).max(1);
    let mut file = Vec::with_capacity(HEADER_BYTES + plain.len() + parts * TAG_BYTES);
    file.extend_from_slice(&header);

    for part in 0..parts {
        let start = part * CHUNK_BYTES;
        let end = plain.len().min(start + CHUNK_BYTES);
        let chunk = plain.get(start..end).unwrap_or_default();
        let mut body = Zeroizing::new(chunk.to_vec());

        let tag = keys
            .cipher
            .encrypt_inout_detached(
                &nonce(part as u64, part + 1 == parts)?,
                &header,
                body.as_mut_slice().into(),
            )
            .map_err(|_| Error::new(ENCRYPTION_FAILED))?;
        file.extend_from_slice(&body);
        file.extend_from_slice(&tag);
    }

    Ok(file)
}

/// Decrypts a backup, and returns its content and the passphrase variant that matched. Takes half a
/// second for each variant tried, so call it on a blocking thread.
pub fn decrypt(
    passphrase: &BackupPassphrase,
    file: &[u8],
) -> Result<(Zeroizing<Vec<u8>>, SecretVariant), Error> {
    let (header, body) = split_header(file)?;
    let (keys, variant) = BackupKeys::derive_matching(passphrase, header)?;

    let parts = body.len().div_ceil(CHUNK_BYTES + TAG_BYTES) as u64;
    let mut plain = Zeroizing::new(Vec::with_capacity(body.len()));
    for (part, chunk) in (0_u64..).zip(body.chunks(CHUNK_BYTES + TAG_BYTES)) {
        let is_last = part + 1 == parts;
        match keys.decrypt_chunk(header, chunk, part, is_last)? {
            Some(decrypted) => plain.extend_from_slice(&decrypted),
            // Retrying with the last-chunk flag flipped distinguishes truncation or trailing bytes
            // from damage.
            None => return Err(keys.diagnose_bad_chunk(header, chunk, part, parts)?),
        }
    }

    if parts == 0 {
        Err(truncated_error(parts))
    } else {
        Ok((plain, variant))
    }
}

fn split_header(file: &[u8]) -> Result<(&[u8; HEADER_BYTES], &[u8]), Error> {
    if file.get(..8) != Some(MAGIC.as_slice()) {
        bail!("this is not a consigner backup: the file header is not recognised");
    }

    // Check the version first, because a newer format may have a different header.
    let version = u32::from_le_bytes(*file[8..].first_chunk().context(DAMAGED_HEADER)?);
    if version != VERSION {
        bail!(
            "the backup has format {version}; this version reads {VERSION}: use the version that wrote it, or a newer one"
        );
    }

    let (header, body) = file
        .split_first_chunk::<HEADER_BYTES>()
        .context(DAMAGED_HEADER)?;
    let is_valid = Sha256::digest(&header[..HASHED_BYTES]).as_slice() == &header[HASHED_BYTES..]
        && (1..=LOG_N_MAX).contains(&header[12])
        && header[CHUNK_SIZE] == encoded_chunk_size();

    if is_valid {
        Ok((header, body))
    } else {
        Err(Error::new(DAMAGED_HEADER))
    }
}

fn encode_header(log_n: u8, salt: &[u8; 16], check: &[u8; 16]) -> [u8; HEADER_BYTES] {
    let mut header = [0_u8; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[12] = log_n;
    header[SALT].copy_from_slice(salt);
    header[KEY_CHECK].copy_from_slice(check);
    header[CHUNK_SIZE].copy_from_slice(&encoded_chunk_size());

    let hash = Sha256::digest(&header[..HASHED_BYTES]);
    header[HASHED_BYTES..].copy_from_slice(&hash);
    header
}

#[expect(clippy::cast_possible_truncation, reason = "64 KiB")]
const fn encoded_chunk_size() -> [u8; 4] {
    (CHUNK_BYTES as u32).to_le_bytes()
}

/// The keys derived from a passphrase; the cipher erases itself.
struct BackupKeys {
    cipher: Aes256Gcm,
    check: [u8; 16],
}

impl BackupKeys {
    fn derive_matching(
        passphrase: &BackupPassphrase,
        header: &[u8; HEADER_BYTES],
    ) -> Result<(Self, SecretVariant), Error> {
        for (variant, bytes) in passphrase.variants.iter() {
            let keys = Self::derive(bytes, &header[SALT], header[12])?;
            if keys.check == header[KEY_CHECK] {
                return Ok((keys, variant));
            }
        }
        Err(Error::new("wrong passphrase for this backup"))
    }

    fn derive(passphrase: &[u8], salt: &[u8], log_n: u8) -> Result<Self, Error> {
        let mut keys = Zeroizing::new([0_u8; 64]);
        let parameters =
            scrypt::Params::new(log_n, R, P).map_err(|_| Error::new(DAMAGED_HEADER))?;
        scrypt::scrypt(passphrase, salt, &parameters, keys.as_mut_slice())
            .map_err(|_| Error::new(DAMAGED_HEADER))?;

        let (key, check_input) = keys.split_at(32);
        let mut secret = Zeroizing::new([0_u8; 32]);
        secret.copy_from_slice(key);
        let key: &Key<Aes256Gcm> = (&*secret).into();

        let hash = Sha256::new()
            .chain_update(b"consigner backup key check")
            .chain_update(check_input)
            .finalize();
        let mut check = [0_u8; 16];
        check.copy_from_slice(&hash[..16]);

        Ok(Self {
            cipher: Aes256Gcm::new(key),
            check,
        })
    }

    /// Decrypts one chunk. Returns `None` if the chunk is damaged or does not belong at this
    /// position of this file.
    fn decrypt_chunk(
        &self,
        header: &[u8; HEADER_BYTES],
        chunk: &[u8],
        part: u64,
        is_last: bool,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        let Some(end) = chunk.len().checked_sub(TAG_BYTES) else {
            return Ok(None);
        };
        let (body, tag) = chunk.split_at(end);
        let Ok(tag): Result<Tag, _> = tag.try_into() else {
            return Ok(None);
        };

        let mut body = Zeroizing::new(body.to_vec());
        let nonce = nonce(part, is_last)?;
        let result =
            self.cipher
                .decrypt_inout_detached(&nonce, header, body.as_mut_slice().into(), &tag);
        Ok(result.is_ok().then_some(body))
    }

    fn diagnose_bad_chunk(
        &self,
        header: &[u8; HEADER_BYTES],
        chunk: &[u8],
        part: u64,
        parts: u64,
    ) -> Result<Error, Error> {
        let is_last = part + 1 == parts;
        Ok(match self.decrypt_chunk(header, chunk, part, !is_last)? {
            Some(_) if is_last => truncated_error(parts),
            Some(_) => Error::new(format!(
                "unexpected bytes follow the end of the backup, after part {}",
                part + 1
            )),
            None => Error::new(format!(
                "the backup is damaged in part {} of {parts}: altered, truncated, or out of order",
                part + 1
            )),
        })
    }
}

fn truncated_error(parts: u64) -> Error {
    Error::new(format!(
        "the backup is cut short: it ends after part {parts}, which is not its last part"
    ))
}

fn nonce(
    part: u64,
    is_last: bool,
) -> Result<Nonce<<Aes256Gcm as aes_gcm::AeadCore>::NonceSize>, Error> {
    let number = u32::try_from(part)
        .map_err(|_| Error::new(ENCRYPTION_FAILED))?
        .to_be_bytes();
    let mut nonce = [0_u8; 12];
    nonce[7..11].copy_from_slice(&number);
    nonce[11] = u8::from(is_last);
    Ok(nonce.into())
}

#[cfg(test)]
mod tests;
