//! The key file: 32 random bytes that no other user may read.

use crate::file_user::FileUser;
use crate::keystore::InsufficientMemory;
use consigner_base::{text, tpm};
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The size limit of a key file. It leaves room for 64 hex digits, `0x` and a line end, even in
/// UTF-16. A longer file is not a key file and is not read in full.
const BYTES_MAX: usize = 256;

/// Why a key file cannot be used. The error never contains the file's content.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read. A starting node inspects the cause to decide whether to retry.
    #[error("cannot read the key file {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// Deriving a key from the passphrase would exceed the memory limit and get the process killed.
    #[error(transparent)]
    Memory(InsufficientMemory),
    /// Anything else.
    #[error("{0}")]
    Unusable(String),
}

impl KeyFileError {
    pub(crate) fn changed(path: &Path) -> Self {
        let path = path.display();
        Self::Unusable(format!(
            "{path} holds a different key than when this node started; keep a copy of the old \
             key file"
        ))
    }

    fn invalid(path: &Path, problem: &str) -> Self {
        Self::Unusable(format!("the key file {} {problem}", path.display()))
    }
}

pub(crate) fn create(path: &Path) -> Result<(), KeyFileError> {
    crate::file::create_private(path, generate()?.as_bytes()).map_err(|cause| {
        KeyFileError::Unusable(format!(
            "cannot create the key file {}: {cause}",
            path.display()
        ))
    })
}

pub(crate) fn generate() -> Result<Zeroizing<String>, KeyFileError> {
    let mut key = Zeroizing::new([0_u8; 32]);
    getrandom::fill(key.as_mut_slice()).map_err(|cause| {
        KeyFileError::Unusable(format!(
            "cannot get random bytes from the operating system: {cause}"
        ))
    })?;

    Ok(Zeroizing::new(format!(
        "{}\n",
        Zeroizing::new(hex::encode(key.as_slice())).as_str()
    )))
}

pub(crate) fn read(path: &Path) -> Result<Zeroizing<[u8; 32]>, KeyFileError> {
    let key = parse_key(&read_private_file(path, BYTES_MAX)?).ok_or_else(|| {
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

/// Reads a file that no other user may access. At most `bytes_max + 1` bytes are read, so that the
/// caller can detect an oversized file.
pub(crate) fn read_private_file(
    path: &Path,
    bytes_max: usize,
) -> Result<Zeroizing<Vec<u8>>, KeyFileError> {
    if let Some(sealed) = tpm::sealed_file(path) {
        return tpm::unseal(&sealed).map_err(|error| {
            let problem = format!(
                "is sealed with a TPM, and cannot be opened: {error}. Only root can open it, and \
                 only on its host. If the TPM was cleared, run `consigner apply`"
            );
            KeyFileError::invalid(path, &problem)
        });
    }

    let read_error = |cause| KeyFileError::Read(path.to_owned(), cause);
    let (file, metadata) = crate::file::open(path).map_err(read_error)?;
    if !metadata.is_file() {
        return Err(KeyFileError::invalid(path, "is not a regular file"));
    }
    if let Some(mode) = presumed_reader(&metadata).loose_mode(path, &metadata) {
        let problem = format!("has mode {mode:03o}; only its owner may have access: chmod 600 it");
        return Err(KeyFileError::invalid(path, &problem));
    }

    let limit = bytes_max as u64 + 1;
    consigner_base::file::read_stream(file.take(limit), limit).map_err(read_error)
}

/// The user for whom the file's permissions are checked; normally this process's user.
///
/// Root may be checking a configuration on behalf of the node's user, who reads the file through
/// its group. In that case, assume a member of the file's group: the caller knows the real user and
/// has already checked the file for that user.
fn presumed_reader(metadata: &Metadata) -> FileUser {
    let current_user = FileUser::this_process();
    if current_user.uid == 0 && metadata.gid() != 0 {
        FileUser {
            uid: u32::MAX,
            groups: vec![metadata.gid()],
        }
    } else {
        current_user
    }
}

fn parse_key(content: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    if let Ok(raw) = <[u8; 32]>::try_from(content) {
        // Reject 32 printable characters: they are half of a hexadecimal key or a password, not 32
        // random bytes.
        let is_printable = content.iter().all(u8::is_ascii_graphic);
        return (!is_printable).then(|| Zeroizing::new(raw));
    }

    let text = text::decode(content).ok()?;
    let digits = text.trim_ascii();
    let digits = digits.strip_prefix("0x").unwrap_or(digits);

    let mut key = Zeroizing::new([0_u8; 32]);
    hex::decode_to_slice(digits, key.as_mut_slice()).ok()?;
    Some(key)
}
