//! The lock that another signer keeps while it runs with a key: on the keystore, or beside it in
//! `<keystore file>.lock`.
//!
//! | client | the lock | it is held |
//! |---|---|---|
//! | Lighthouse | an empty file | while a process has locked it (`flock`) |
//! | Teku | a file with a process id | as long as it is there |
//! | Nimbus | none beside it | while a process has locked the keystore itself (`fcntl`) |
//! | Lodestar | a directory | while it is touched every few seconds |

use super::error::SourceError;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Lodestar's library treats a lock as abandoned when it has not been touched for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// Refuses a keystore that another signer is using, because two signers with one key risk slashing.
pub(super) fn check_not_in_use(keystore: &Path) -> Result<(), SourceError> {
    if is_locked(keystore) {
        return Err(SourceError::InUse {
            lock: keystore.to_owned(),
            hint: "",
        });
    }

    let mut name = keystore.as_os_str().to_owned();
    name.push(".lock");
    let path = PathBuf::from(name);
    let read_error = |source| SourceError::Read(path.clone(), source);
    let metadata = match fs::metadata(&path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(read_error(error)),
    };

    let in_use_error = |hint| {
        Err(SourceError::InUse {
            lock: path.clone(),
            hint,
        })
    };
    if metadata.is_dir() {
        // A modification time in the future is due to another machine's clock and counts as fresh.
        let age = metadata
            .modified()
            .map_err(read_error)?
            .elapsed()
            .unwrap_or_default();
        return if age < ABANDONED_AFTER {
            in_use_error("")
        } else {
            Ok(())
        };
    }

    if metadata.len() > 0 {
        // The file holds a process ID. That process may run on another machine or in a container,
        // so checking whether the ID exists here would prove nothing.
        return in_use_error(
            "; if that signer was killed and is not running anywhere, delete the lock",
        );
    }

    // A shared lock, released at once, so that two imports do not mistake each other for a signer.
    match File::open(&path).map_err(read_error)?.try_lock_shared() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => in_use_error(""),
        Err(TryLockError::Error(source)) => Err(read_error(source)),
    }
}

/// Whether another process has locked the file itself; false on file systems without such locks.
fn is_locked(keystore: &Path) -> bool {
    let Ok(file) = File::open(keystore) else {
        return false;
    };
    let locked = fcntl_lock(&file, FlockOperation::NonBlockingLockShared);
    matches!(locked, Err(Errno::AGAIN | Errno::ACCESS))
}
