//! The file that holds the process id while the node runs.

use consigner_base::durable;
use std::path::{Path, PathBuf};

/// Removed when dropped.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file, over one that a killed node left behind.
    pub fn write(path: &Path) -> std::io::Result<Self> {
        durable::replace(
            path,
            format!("{}\n", std::process::id()).as_bytes(),
            durable::PUBLIC,
        )?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _already_gone = std::fs::remove_file(&self.0);
    }
}
