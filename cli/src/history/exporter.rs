//! Streams a complete interchange file in bounded memory, for `history export --complete` and
//! `archive export`.
//!
//! A caller first adds the records that it has. It then *covers* those that may be missing: each
//! validator's highest slot and epochs are appended, unless the file already reaches them.
//!
//! Records are written whenever the buffer is full, so a validator may be listed more than once.
//! Importers merge such entries (EIP-3076 has tests for it).

use super::sink::{CANNOT_WRITE, Sink};
use consigner_base::error::{Context as _, Result};
use consigner_client::cross_check::history::KeySelection;
use consigner_operator_keys::history::maxima::{Marks, Maxima};
use consigner_rules::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use consigner_rules::interchange::{
    self, FORMAT_VERSION, Floors, Interchange, adjust_for_other_signers,
};
use consigner_rules::{Change, PublicKey, Root, State};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

/// The buffer is written once it holds more records than this.
const BUFFERED_RECORDS_MAX: usize = 250_000;

/// Web3Signer refuses what conflicts with a record, but nothing between two records, where an
/// import or a floor stands for messages that the file does not list.
pub(crate) const WEB3SIGNER_NOTE: &str = "note: Web3Signer raises its watermarks only to the \
    oldest record of a file. After importing this one there, run its `watermark-repair` with the \
    current epoch plus 2";

/// An export in progress. Dropping it before [`Self::finish`] leaves no file behind.
pub(crate) struct Exporter {
    sink: Sink,
    /// The validators to export; `None` for all.
    only: Option<BTreeSet<PublicKey>>,
    /// Records not yet written, and their number.
    buffer: Interchange,
    buffered: usize,
    buffered_max: usize,
    written: u64,
    /// The maxima of everything added so far.
    maxima: Maxima,
    floors: Floors,
}

/// What a finished export holds.
pub(crate) struct Totals {
    /// Distinct validators, including those that are known to have signed nothing.
    pub(crate) validators: usize,
    /// Blocks and attestations.
    pub(crate) records: u64,
}

impl Exporter {
    /// Starts a file for the chain with this genesis validators root, at `to` or on stdout.
    pub(crate) fn new(to: Option<&Path>, root: Root, selection: &KeySelection) -> Result<Self> {
        let metadata =
            json!({"interchange_format_version": FORMAT_VERSION, "genesis_validators_root": root});
        let only = match selection {
            KeySelection::All => None,
            KeySelection::These(keys) => Some(keys.iter().copied().collect()),
        };

        Ok(Self {
            sink: Sink::new(to, &metadata).context(CANNOT_WRITE)?,
            only,
            buffer: Interchange::new(root),
            buffered: 0,
            buffered_max: BUFFERED_RECORDS_MAX,
            written: 0,
            maxima: Maxima::default(),
            floors: Floors::default(),
        })
    }

    /// Whether this validator is selected.
    pub(crate) fn is_selected(&self, key: &PublicKey) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(key))
    }

    /// Adds the change of one row. Rows must come in log order, followed by [`Self::end_rows`].
    pub(crate) fn add_change(&mut self, change: &Change) -> Result<()> {
        let mut validator = change.signed().map(|signed| signed.public_key);
        if let Change::HistoryMerged(HistoryImport { public_key, .. })
        | Change::KeyAdded(public_key) = change
        {
            validator = Some(*public_key);
        }

        if validator.is_some_and(|key| !self.is_selected(&key)) {
            return Ok(());
        }

        self.maxima.add_change(change);
        self.floors.add(change);
        self.buffered += interchange::add_change(&mut self.buffer, change);
        self.flush_if_full()
    }

    /// Adds the floor that rules versions 2 to 4 merged into every history. It has one row for the
    /// whole cluster, so its records can be written only once all validators are known.
    ///
    /// Call this before [`Self::cover`]. Otherwise `cover` would treat the unwritten floor as
    /// already exported and skip the records below it.
    pub(crate) fn end_rows(&mut self) -> Result<()> {
        let histories: Vec<HistoryImport> = self
            .maxima
            .iter()
            .map(|(key, marks)| history_from_marks(key, marks))
            .collect();

        self.maxima = std::mem::take(&mut self.maxima).without_floor();
        histories.iter().try_for_each(|history| self.cover(history))
    }

    /// Adds all records of a file from a node, which the client has already limited to the
    /// selected validators.
    pub(super) fn add_file(&mut self, file: Interchange) -> Result<()> {
        self.maxima.add_file(&file);
        for records in file.validators().values() {
            self.buffered += records.blocks.len() + records.attestations.len();
        }

        self.buffer.merge(file)?;
        self.flush_if_full()
    }

    /// Adds the highest slot and epochs of `history`, unless the file already reaches them.
    pub(crate) fn cover(&mut self, history: &HistoryImport) -> Result<()> {
        if !self.is_selected(&history.public_key) {
            return Ok(());
        }

        let uncovered = self.uncovered(history);
        self.maxima.add_history(&uncovered);
        self.buffered +=
            interchange::add_history(&mut self.buffer, &adjust_for_other_signers(uncovered));
        self.flush_if_full()
    }

    /// Like [`Self::cover`], for a node's minimal export.
    pub(super) fn cover_with_minimal(&mut self, minimal: &Interchange) -> Result<()> {
        let histories = minimal.reduce();
        histories.iter().try_for_each(|history| self.cover(history))
    }

    /// Covers the floors in force, and returns the number of validators that this raised. Call it
    /// last. A node's `state` is preferred, because its floors are newer than those in the rows.
    pub(crate) fn cover_floors(&mut self, state: Option<&State>) -> Result<usize> {
        let floors: Vec<HistoryImport> = match state {
            Some(state) => state.covered_histories().collect(),
            None => self
                .maxima
                .iter()
                .filter_map(|(key, _)| self.floors.of(key))
                .collect(),
        };

        let mut raised = 0;
        for floor in floors {
            let before = self.maxima.get(&floor.public_key);
            self.cover(&floor)?;
            raised += usize::from(self.maxima.get(&floor.public_key) != before);
        }

        Ok(raised)
    }

    /// Writes the remaining records and completes the file.
    pub(crate) fn finish(mut self) -> Result<Totals> {
        self.flush()?;
        self.sink.finish().context(CANNOT_WRITE)?;

        Ok(Totals {
            validators: self.maxima.validator_count(),
            records: self.written,
        })
    }

    /// The part of `history` that is above everything added so far. The rest is left out, because
    /// some signers reject a second record for a slot or target.
    fn uncovered(&self, history: &HistoryImport) -> HistoryImport {
        let [slot, source, target] = self.maxima.get(&history.public_key);

        HistoryImport {
            public_key: history.public_key,
            block: history.block.filter(|block| Some(block.slot) > slot),
            attestation: history.attestation.filter(|attestation| {
                Some(attestation.max_source_epoch) > source
                    || Some(attestation.max_target_epoch) > target
            }),
        }
    }

    fn flush_if_full(&mut self) -> Result<()> {
        if self.buffered > self.buffered_max {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.buffer.fill_unknown_roots();
        for entry in self.buffer.entries() {
            self.sink.add(&entry).context(CANNOT_WRITE)?;
        }

        self.written += self.buffered as u64;
        self.buffered = 0;
        self.buffer = Interchange::new(*self.buffer.genesis_validators_root());
        Ok(())
    }
}

fn history_from_marks(public_key: PublicKey, [slot, source, target]: Marks) -> HistoryImport {
    HistoryImport {
        public_key,
        block: slot.map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        }),
        attestation: source
            .zip(target)
            .map(|(max_source_epoch, max_target_epoch)| ImportedAttestation {
                max_source_epoch,
                max_target_epoch,
                at_max_target: None,
            }),
    }
}

#[cfg(test)]
mod tests;
