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
        let mut updated = self.boots.clone();
        updated.extend(boots);
        if updated == self.boots {
            return Ok(());
        }

        let format_line = |(node, boot): (&u64, &Boot)| {
            format!("node {node} {} {}\n", boot.incarnation_hex(), boot.tag())
        };
        self.note
            .write(&updated.iter().map(format_line).collect::<String>())?;
        self.boots = updated;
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
    if words.next().is_some() {
        return None;
    }

    Some((node, Boot::parse(incarnation, tag)?))
}
