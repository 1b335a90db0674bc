//! Stores the latest admitted boot of every other node. The `raft` crate compares the boots.
//!
//! The file grows by one line per node that was ever a member, since ids are never reused.

use std::collections::BTreeMap;

use consigner_base::error::Error;

use super::Boot;
use crate::note::Note;

/// `DIR/peers`.
pub struct PeerBook {
    note: Note,
    boots: BTreeMap<u64, Boot>,
}

impl PeerBook {
    pub(super) fn open(note: Note) -> Result<Self, Error> {
        let boots = note.require(|body| body.lines().map(parse).collect())?;
        Ok(Self { note, boots })
    }

    /// Every node with its newest boot.
    #[must_use]
    pub fn boots(&self) -> &BTreeMap<u64, Boot> {
        &self.boots
    }

    /// Atomically replaces the stored boot of each given node; durable on return. After an error,
    /// none of the given boots counts as recorded.
    pub fn record(&mut self, boots: impl IntoIterator<Item = (u64, Boot)>) -> std::io::Result<()> {
        let mut next = self.boots.clone();
        next.extend(boots);
        if next == self.boots {
            return Ok(());
        }

        let line = |(node, boot): (&u64, &Boot)| {
            format!("node {node} {} {}\n", boot.incarnation_hex(), boot.tag())
        };
        self.note
            .write(&next.iter().map(line).collect::<String>())?;
        self.boots = next;
        Ok(())
    }
}

fn parse(line: &str) -> Option<(u64, Boot)> {
    let mut words = line.split(' ');
    if words.next() != Some("node") {
        return None;
    }

    let node = words.next()?.parse().ok()?;
    let incarnation = words.next()?;
    let tag = words.next()?;
    words
        .next()
        .is_none()
        .then_some((node, Boot::parse(incarnation, tag)?))
}
