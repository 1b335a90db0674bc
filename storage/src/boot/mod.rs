//! Identifies each start of a node, so that peers can detect a wiped, copied or rolled-back data directory (S5).
//!
//! ```text
//! DIR/incarnation   random, written when the directory is initialised; a different one means that the disk was wiped
//! DIR/boot          counter and nonce of the latest start, durable before a socket opens: a copy or an older image of a
//!                   directory shows a lower counter, or a second nonce for the same counter
//! DIR/peers         the latest admitted start of each other node ([`PeerBook`])
//! DIR/floor-due     records may be lost: every history must be raised to this before anything is signed ([`Note`])
//! ```
//! `raft` does the comparing. These files are never repaired: a directory that lost one has lost data, and must not
//! continue as the same node.

mod note;
mod peers;
#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::fmt;
use std::io;
use std::path::Path;

use crate::disk::{self, Disk};

pub use note::Note;
pub use peers::PeerBook;

/// One start of a node; unique across all starts of all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Boot {
    /// Random; fixed for the lifetime of the directory.
    pub incarnation: [u8; 16],
    /// Starts of this directory so far, this one included; from 1.
    pub counter: u64,
    /// Random; unique to this start.
    pub nonce: [u8; 16],
}

impl Boot {
    /// The incarnation, 32 hexadecimal digits.
    #[must_use]
    pub fn incarnation_hex(&self) -> String {
        hex::encode(self.incarnation)
    }

    /// Counter and nonce for a header: `<counter>-<32 hexadecimal digits>`.
    #[must_use]
    pub fn tag(&self) -> String {
        format!("{}-{}", self.counter, hex::encode(self.nonce))
    }

    /// Parses the output of [`Boot::incarnation_hex`] and [`Boot::tag`]; `None` unless both have exactly that form.
    #[must_use]
    pub fn parse(incarnation: &str, tag: &str) -> Option<Boot> {
        let (counter, nonce) = tag.split_once('-')?;
        let counter = counter.parse().ok().filter(|parsed: &u64| parsed.to_string() == counter)?;
        Some(Boot { incarnation: text::unhex(incarnation)?, counter, nonce: text::unhex(nonce)? })
    }
}

impl fmt::Debug for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Boot({} of {})", self.tag(), self.incarnation_hex())
    }
}

/// Why one of the three files cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootError {
    /// The file existed and is gone.
    #[error("it is missing")]
    Lost,
    /// The file is damaged.
    #[error("{0}")]
    Damaged(&'static str),
    /// Written by another version.
    #[error("it has format {0}, this program reads format {FORMAT}")]
    Format(u32),
    /// The file system failed.
    #[error("it cannot be read or written")]
    Io(#[from] io::Error),
}

/// An error together with the name of its file.
pub(crate) type Named<T> = Result<T, (&'static str, BootError)>;

/// Gives a directory an incarnation and a start counter of 0. The incarnation is written last, so it implies the other
/// two files.
pub(crate) fn initialize(disk: &dyn Disk, dir: &Path) -> Named<[u8; 16]> {
    peers::create(disk, dir).map_err(|error| (PEERS, error))?;
    write_boot(disk, dir, 0, [0; 16]).map_err(|error| (BOOT, error))?;
    let incarnation = random().map_err(|error| (INCARNATION, error))?;
    let body = format!("incarnation {}\n", hex::encode(incarnation));
    text::write(disk, &dir.join(INCARNATION), INCARNATION_MAGIC, &body).map_err(|error| (INCARNATION, error))?;
    Ok(incarnation)
}

/// The incarnation of an initialised directory. A directory from before incarnations existed gets one now.
pub(crate) fn incarnation(disk: &dyn Disk, dir: &Path) -> Named<[u8; 16]> {
    let named = |error: io::Error| (INCARNATION, BootError::from(error));
    if disk.exists(&dir.join(INCARNATION)).map_err(named)? {
        for file in [BOOT, PEERS] {
            if !disk.exists(&dir.join(file)).map_err(|error| (file, error.into()))? {
                return Err((file, BootError::Lost));
            }
        }
        return read_incarnation(disk, dir).map_err(|error| (INCARNATION, error));
    }
    if has_started(disk, dir).map_err(|error| (BOOT, error))? {
        return Err((INCARNATION, BootError::Lost));
    }
    initialize(disk, dir)
}

/// Whether a start of this directory was ever counted.
pub(crate) fn has_started(disk: &dyn Disk, dir: &Path) -> Result<bool, BootError> {
    Ok(disk.exists(&dir.join(BOOT))? && read_boot(disk, dir)?.0 > 0)
}

/// Counts one more start, durably.
pub(crate) fn next(disk: &dyn Disk, dir: &Path, incarnation: [u8; 16]) -> Named<Boot> {
    let next = || {
        let (counter, _) = read_boot(disk, dir)?;
        let counter = counter.checked_add(1).ok_or(BootError::Damaged("the counter is at its end"))?;
        let nonce = random()?;
        write_boot(disk, dir, counter, nonce)?;
        Ok(Boot { incarnation, counter, nonce })
    };
    next().map_err(|error| (BOOT, error))
}

fn read_incarnation(disk: &dyn Disk, dir: &Path) -> Result<[u8; 16], BootError> {
    let body = text::read(disk, &dir.join(INCARNATION), INCARNATION_MAGIC)?;
    let value = body.strip_prefix("incarnation ").and_then(|rest| rest.strip_suffix('\n'));
    value.and_then(text::unhex).ok_or(BootError::Damaged("it holds no incarnation"))
}

fn read_boot(disk: &dyn Disk, dir: &Path) -> Result<(u64, [u8; 16]), BootError> {
    let body = text::read(disk, &dir.join(BOOT), BOOT_MAGIC)?;
    let fields = || {
        let (counter, nonce) = body.strip_suffix('\n')?.split_once('\n')?;
        Some((counter.strip_prefix("counter ")?.parse().ok()?, text::unhex(nonce.strip_prefix("nonce ")?)?))
    };
    fields().ok_or(BootError::Damaged("it holds no counter and nonce"))
}

fn write_boot(disk: &dyn Disk, dir: &Path, counter: u64, nonce: [u8; 16]) -> Result<(), BootError> {
    let body = format!("counter {counter}\nnonce {}\n", hex::encode(nonce));
    text::write(disk, &dir.join(BOOT), BOOT_MAGIC, &body)
}

fn random() -> Result<[u8; 16], BootError> {
    let mut bytes = [0_u8; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| BootError::Io(io::Error::other("no randomness")))?;
    Ok(bytes)
}

/// Format version of the three files. Each is replaced atomically, so a crash leaves either the old or the new one.
pub(crate) const FORMAT: u32 = 1;
pub(crate) const INCARNATION: &str = "incarnation";
pub(crate) const BOOT: &str = "boot";
pub(crate) const PEERS: &str = "peers";
const INCARNATION_MAGIC: &str = "consigner-incarnation";
const BOOT_MAGIC: &str = "consigner-boot";
