//! Lets one run of `consigner-chaos` use the machine at a time, since runs measure latency.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Twice the time that all scenarios of another run take.
const TURN_DEADLINE: Duration = Duration::from_secs(3600);

/// How often the lock is tried.
const TURN_POLL: Duration = Duration::from_millis(200);

/// The lock that keeps other runs waiting, released on drop or when the process dies.
#[derive(Debug)]
pub struct Turn {
    _held: File,
}

impl Turn {
    /// Waits for the lock, up to a deadline.
    pub async fn wait() -> std::io::Result<Self> {
        let file = open(&lock_file())?;
        let deadline = Instant::now() + TURN_DEADLINE;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self { _held: file }),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    tokio::time::sleep(TURN_POLL).await
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Locking needs no write access, which Linux denies for another user's file in `/tmp`.
fn open(file: &Path) -> std::io::Result<File> {
    match File::open(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            File::options().create(true).append(true).open(file)
        }
        other => other,
    }
}

fn lock_file() -> PathBuf {
    std::env::temp_dir().join("consigner-chaos.lock")
}
