//! The open data directory, shared until the node closes it.

use crate::disk::recover::Recovered;
use crate::types::Unavailable;
use consigner_storage::Outbox;
use parking_lot::Mutex;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The stores of the data directory.
pub struct OpenStorage {
    recovered: Mutex<Option<Recovered>>,
}

impl OpenStorage {
    pub fn new(recovered: Recovered) -> Self {
        Self {
            recovered: Mutex::new(Some(recovered)),
        }
    }

    /// Reads from the open storage; `None` once it is closed.
    pub fn read<T>(&self, read: impl FnOnce(&Recovered) -> T) -> Option<T> {
        let recovered = self.recovered.lock();
        recovered.as_ref().map(read)
    }

    /// The data directory, until the node stops.
    pub fn path(&self) -> io::Result<PathBuf> {
        let path = self.read(|recovered| recovered.dir.path().to_path_buf());
        path.ok_or_else(|| io::Error::other("the node is stopping"))
    }

    /// The outbox, until the node stops.
    pub fn outbox(&self) -> Result<Arc<Outbox>, Unavailable> {
        let outbox = self.read(|recovered| Arc::clone(&recovered.outbox));
        outbox.ok_or_else(|| Unavailable::because("the node is stopping"))
    }

    /// The last log index that a durable snapshot covers: entries up to it are never applied again.
    pub fn durable_index(&self) -> u64 {
        let position = self.read(|recovered| recovered.snapshots.position());
        position.flatten().map_or(0, |position| position.index)
    }

    /// Takes the stores in order to close them; `None` if that has happened already.
    pub fn take(&self) -> Option<Recovered> {
        self.recovered.lock().take()
    }
}
