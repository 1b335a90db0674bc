//! Reads the files that a login needs. Errors name the file and never quote it.

use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::pem::PemError;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use zeroize::Zeroizing;

/// Tokens, secret ids and PEM chains are far shorter.
const BYTES_MAX: u64 = 64 * 1024;
const WORLD_READABLE: u32 = 0o004;

/// Reads a credential file. Its permissions are not enforced, because Kubernetes projected volumes
/// are readable by a group.
pub(super) fn read_bytes(what: &str, path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    let unreadable = || format!("cannot read the {what} {}", path.display());
    let file = File::open(path).with_context(unreadable)?;
    let metadata = file.metadata().with_context(unreadable)?;

    if !metadata.is_file() {
        bail!("{} is not a {what}: not a regular file", path.display());
    }
    if metadata.len() > BYTES_MAX {
        bail!("{} is not a {what}: longer than 64 KiB", path.display());
    }
    if metadata.permissions().mode() & WORLD_READABLE != 0 {
        tracing::debug!(file = %path.display(), what, "the file is world-readable");
    }

    consigner_base::file::read_open(&file, BYTES_MAX).with_context(unreadable)
}

/// One line of visible ASCII, which is safe in a header and in a JSON string.
#[cfg(any(feature = "azure", feature = "vault"))]
pub(super) fn read_line(what: &str, path: &Path) -> Result<Zeroizing<String>> {
    let content = consigner_base::text::decode(&read_bytes(what, path)?);
    match content.as_ref().map(|content| content.trim_ascii()) {
        Ok(line) if !line.is_empty() && line.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(line.to_owned().into())
        }
        Ok(_) | Err(_) => bail!(
            "{} is not a {what}: not one line of printable text",
            path.display()
        ),
    }
}

pub(super) fn pem_error(what: &str, error: PemError) -> Error {
    if let PemError::Read { path, source } = error {
        return Error::new(format!(
            "cannot read the {what} {}: {source}",
            path.display()
        ));
    }
    Error::new(format!("{what}: {error}"))
}
