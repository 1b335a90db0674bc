//! The key file: 32 random bytes that no other user may read.

use crate::file_user::FileUser;
use crate::keystore::InsufficientMemory;
use consigner_base::text;
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// 64 digits, `0x` and a line end fit, also in UTF-16; anything longer is not a key file and is not
/// read into memory.
const BYTES_MAX: usize = 256;

/// Why a key file cannot be used. Never holds its content.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read; the cause tells a starting node whether a retry may help.
    #[error("cannot read the key file {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// Stretching a passphrase would get the process killed.
    #[error(transparent)]
    Memory(InsufficientMemory),
    /// Anything else.
    #[error("{0}")]
    Unusable(String),
}

impl KeyFileError {
    pub(super) fn changed(path: &Path) -> Self {
        let path = path.display();
        Self::Unusable(format!(
            "{path} holds a different key than when this node started; keep a copy of the old one"
        ))
    }

    fn invalid(path: &Path, problem: &str) -> Self {
        Self::Unusable(format!("the key file {} {problem}", path.display()))
    }
}

pub(super) fn create(path: &Path) -> Result<(), KeyFileError> {
    let failed = |cause| {
        KeyFileError::Unusable(format!(
            "cannot create the key file {}: {cause}",
            path.display()
        ))
    };

    let mut key = Zeroizing::new([0_u8; 32]);
    getrandom::fill(key.as_mut_slice()).map_err(|cause| {
        KeyFileError::Unusable(format!(
            "the operating system gives no random bytes: {cause}"
        ))
    })?;

    let text = Zeroizing::new(format!(
        "{}\n",
        Zeroizing::new(hex::encode(key.as_slice())).as_str()
    ));
    crate::file::create_private(path, text.as_bytes()).map_err(failed)
}

pub(super) fn read(path: &Path) -> Result<Zeroizing<[u8; 32]>, KeyFileError> {
    let key = parse_key(&read_private_file(path, BYTES_MAX)?);
    let key = key.ok_or_else(|| {
        KeyFileError::invalid(path, "holds neither 32 raw bytes nor 64 hexadecimal digits")
    })?;

    if key.iter().all(|byte| *byte == key[0]) {
        return Err(KeyFileError::invalid(
            path,
            "holds one byte repeated, not a random key",
        ));
    }

    Ok(key)
}

/// Reads a file that no other user may access, truncated one byte after `bytes_max`.
pub(super) fn read_private_file(
    path: &Path,
    bytes_max: usize,
) -> Result<Zeroizing<Vec<u8>>, KeyFileError> {
    let failed = |cause| KeyFileError::Read(path.to_owned(), cause);
    let (file, metadata) = crate::file::open(path).map_err(failed)?;
    if !metadata.is_file() {
        return Err(KeyFileError::invalid(path, "is not a regular file"));
    }
    if let Some(mode) = reader(&metadata).loose_mode(path, &metadata) {
        let problem = format!("has mode {mode:03o}; only its owner may have access: chmod 600 it");
        return Err(KeyFileError::invalid(path, &problem));
    }

    let limit = bytes_max as u64 + 1;
    consigner_base::file::read_stream(file.take(limit), limit).map_err(failed)
}

/// Root may be checking a configuration for a node's user, who reads through the file's group. The
/// caller knows that user, and has judged the file for it.
fn reader(metadata: &Metadata) -> FileUser {
    let own = FileUser::this_process();
    if own.uid == 0 && metadata.gid() != 0 {
        FileUser {
            uid: u32::MAX,
            groups: vec![metadata.gid()],
        }
    } else {
        own
    }
}

fn parse_key(content: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    if let Ok(raw) = <[u8; 32]>::try_from(content) {
        // 32 letters or digits are half of a key in hexadecimal, or a password: not 32 random
        // bytes.
        let text = content.iter().all(u8::is_ascii_graphic);
        return (!text).then(|| Zeroizing::new(raw));
    }

    let text = text::decode(content).ok()?;
    let digits = text.trim_ascii();
    let digits = digits.strip_prefix("0x").unwrap_or(digits);

    let mut key = Zeroizing::new([0_u8; 32]);
    hex::decode_to_slice(digits, key.as_mut_slice()).ok()?;
    Some(key)
}
