//! Identifies each boot of a node, so that peers can detect a wiped, copied or rolled-back data
//! directory (S5).
//!
//! ```text
//! DIR/incarnation   random, written when the directory is initialised; a different one means that the disk was wiped
//! DIR/boot          counter and nonce of the latest boot, durable before a socket opens: a copy or an older image of a
//!                   directory shows a lower counter, or a second nonce for the same counter
//! DIR/peers         the latest admitted boot of each other node ([`PeerBook`])
//! DIR/floor-due     this disk may lack records, so somebody must vouch for it ([`crate::Note`])
//! ```
//! The `raft` crate compares the boots. These files are never repaired: a directory that is missing
//! one of them has lost data, and must not continue as the same node.

mod peers;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use consigner_base::error::{Context as _, Error};

use crate::disk::Disk;
use crate::note::{Note, unhex};

pub use peers::PeerBook;

/// Identifies one boot of a node; unique across all boots of all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Boot {
    /// Random; fixed for the lifetime of the directory.
    pub incarnation: [u8; 16],
    /// How often a node has booted from this directory, including this boot; starts at 1.
    pub counter: u64,
    /// Random; unique to this boot.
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

    /// Parses the output of [`Boot::incarnation_hex`] and [`Boot::tag`]; `None` unless both have
    /// exactly that form.
    #[must_use]
    pub fn parse(incarnation: &str, tag: &str) -> Option<Boot> {
        let (digits, nonce) = tag.split_once('-')?;
        let counter: u64 = digits.parse().ok()?;
        if counter.to_string() != digits {
            return None;
        }

        Some(Boot {
            incarnation: unhex(incarnation)?,
            counter,
            nonce: unhex(nonce)?,
        })
    }
}

impl fmt::Debug for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Boot({} of {})", self.tag(), self.incarnation_hex())
    }
}

/// The three files by which peers recognise a data directory.
pub(crate) struct BootFiles {
    incarnation: Note,
    boot: Note,
    peers: Note,
}

impl BootFiles {
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        let note = |name| Note::new(Arc::clone(disk), dir, name);
        Self {
            incarnation: note(INCARNATION),
            boot: note(BOOT),
            peers: note(PEERS),
        }
    }

    /// Gives a directory an incarnation and a boot counter of 0. The incarnation file is written
    /// last, so if it exists, the other two files must exist too.
    pub(crate) fn initialize(&self) -> Result<[u8; 16], Error> {
        write(&self.peers, "")?;
        self.write_boot(0, [0; 16])?;

        let incarnation = random()?;
        write(
            &self.incarnation,
            &format!("incarnation {}\n", hex::encode(incarnation)),
        )?;
        Ok(incarnation)
    }

    /// The incarnation of an initialised directory. A directory created by a release without
    /// incarnations gets one now.
    pub(crate) fn incarnation(&self) -> Result<[u8; 16], Error> {
        if !self.incarnation.exists()? {
            return if self.has_started()? {
                Err(self.incarnation.missing())
            } else {
                self.initialize()
            };
        }

        for note in [&self.boot, &self.peers] {
            if !note.exists()? {
                return Err(note.missing());
            }
        }

        self.incarnation
            .require(|body| unhex(body.strip_prefix("incarnation ")?.strip_suffix('\n')?))
    }

    /// Whether a node has ever booted from this directory.
    pub(crate) fn has_started(&self) -> Result<bool, Error> {
        Ok(self.boot.exists()? && self.counter()? > 0)
    }

    /// Increments the boot counter durably, and returns the new boot.
    pub(crate) fn record_next_boot(&self, incarnation: [u8; 16]) -> Result<Boot, Error> {
        let counter = self
            .counter()?
            .checked_add(1)
            .context("the boot counter is exhausted: replace this node")?;
        let nonce = random()?;
        self.write_boot(counter, nonce)?;

        Ok(Boot {
            incarnation,
            counter,
            nonce,
        })
    }

    pub(crate) fn peers(&self) -> Result<PeerBook, Error> {
        PeerBook::open(self.peers.clone())
    }

    fn counter(&self) -> Result<u64, Error> {
        self.boot.require(|body| {
            let (counter, nonce) = body.strip_suffix('\n')?.split_once('\n')?;
            unhex(nonce.strip_prefix("nonce ")?)?;
            counter.strip_prefix("counter ")?.parse().ok()
        })
    }

    fn write_boot(&self, counter: u64, nonce: [u8; 16]) -> Result<(), Error> {
        write(
            &self.boot,
            &format!("counter {counter}\nnonce {}\n", hex::encode(nonce)),
        )
    }
}

fn write(note: &Note, body: &str) -> Result<(), Error> {
    note.write(body).map_err(|error| note.unusable(&error))
}

fn random() -> Result<[u8; 16], Error> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Error::new("cannot get random bytes from the operating system"))?;
    Ok(bytes)
}

const INCARNATION: &str = "incarnation";
const BOOT: &str = "boot";
const PEERS: &str = "peers";
