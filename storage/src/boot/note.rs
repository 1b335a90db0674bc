//! An optional small text file in a data directory, replaced atomically.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{BootError, text};
use crate::disk::{self, Disk};

/// A handle to one such file.
pub struct Note {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    magic: String,
}

impl Note {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &std::path::Path, name: &str) -> Self {
        Self { disk, path: dir.join(name), magic: format!("consigner-{name}") }
    }

    /// The content, if the file exists. A damaged or unreadable file is an error and must not be treated as absent.
    pub fn read(&self) -> io::Result<Option<String>> {
        match text::read(&*self.disk, &self.path, &self.magic) {
            Ok(body) => Ok(Some(body)),
            Err(BootError::Lost) => Ok(None),
            Err(BootError::Io(error)) => Err(error),
            Err(error @ (BootError::Damaged(_) | BootError::Format(_))) => Err(io::Error::other(error)),
        }
    }

    /// Replaces the content with whole lines; durable on return.
    pub fn write(&self, body: &str) -> io::Result<()> {
        text::write(&*self.disk, &self.path, &self.magic, body).map_err(|error| match error {
            BootError::Io(error) => error,
            BootError::Lost | BootError::Damaged(_) | BootError::Format(_) => io::Error::other(error),
        })
    }

    /// Removes the file, durably.
    pub fn remove(&self) -> io::Result<()> {
        if self.disk.exists(&self.path)? {
            self.disk.remove(&self.path)?;
            self.disk.sync_dir(disk::parent(&self.path)?)?;
        }
        Ok(())
    }
}
