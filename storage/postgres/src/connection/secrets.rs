//! Reads the password, and refuses files with secrets that others can access.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use consigner_base::text;
use zeroize::Zeroizing;

use crate::database::PasswordSource;

/// The longest password that is read, in bytes; stops a path that points at a device.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Forbidden mode bits: any access by others, and writing by the group. The group may read, because
/// that is how orchestrators hand secrets to a non-root process.
const FORBIDDEN_MODE_BITS: u32 = 0o027;

/// The password, or why it cannot be used. Blocking.
pub(super) fn password(source: &PasswordSource) -> Result<Option<Zeroizing<String>>, String> {
    let text =
        match source {
            PasswordSource::None => return Ok(None),
            PasswordSource::File(path) => {
                let read = |file| {
                    text::read_open(&file, PASSWORD_BYTES_MAX).map_err(|error| error.to_string())
                };
                open_private(path)
                    .and_then(read)
                    .map_err(|error| format!("{}: {error}", path.display()))?
            }
            PasswordSource::Given(password) => password.0.clone(),
            PasswordSource::Env(name) => Zeroizing::new(std::env::var(name).map_err(|_| {
                format!("the environment variable {name} is not set, or is not UTF-8")
            })?),
        };

    let password = text.lines().next().unwrap_or_default();
    if password.is_empty() {
        return Err("it is empty".to_owned());
    }

    Ok(Some(Zeroizing::new(password.to_owned())))
}

/// Opens a file, unless others can access it.
pub(super) fn open_private(path: &Path) -> Result<File, String> {
    // Without NONBLOCK, opening a pipe would wait for a writer for ever; for files it changes
    // nothing.
    let no_wait = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    let opened = OpenOptions::new()
        .read(true)
        .custom_flags(no_wait)
        .open(path);
    let file = opened.map_err(|error| error.to_string())?;

    let metadata = file.metadata().map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("it is not a regular file".to_owned());
    }

    let mode = metadata.permissions().mode() & 0o777;
    if mode & FORBIDDEN_MODE_BITS != 0 {
        return Err(format!(
            "it has mode {mode:03o}; other users must have no access, and its group at most read \
             access"
        ));
    }

    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_first_line_of_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "hunter2\nmore\n").unwrap();
        let read = password(&PasswordSource::File(file.path().to_owned()));
        assert_eq!(*read.unwrap().unwrap(), "hunter2");
    }
}
