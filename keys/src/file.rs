//! Opens and creates files with secrets.

use consigner_base::durable::{self, Mode};
use rustix::fs::OFlags;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Returns the metadata of the open file, so it cannot be swapped between check and use.
pub(crate) fn open(path: &Path) -> io::Result<(File, Metadata)> {
    // Without NONBLOCK, opening a pipe would wait for a writer for ever.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)?;
    let metadata = file.metadata()?;
    Ok((file, metadata))
}

/// Durably writes a new file of mode 600. It never overwrites, and removes a partial file.
pub(crate) fn create_private(path: &Path, content: &[u8]) -> io::Result<()> {
    durable::create(path, content, Mode::Masked(0o600))
}
