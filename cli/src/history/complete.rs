//! `history export --complete`: all pages of one node's outbox, plus the minimal export, so that
//! the file covers everything ever signed even if the node has dropped records.
//!
//! The file is written as the pages arrive, so a validator may be listed more than once. Importers
//! merge such entries (EIP-3076 has tests for it).

use super::maxima::{Maxima, parse};
use super::sink::Sink;
use consigner_api::client::ClusterClient;
use consigner_api::client::records::{self, KeySelection};
use consigner_api::wire::{File, Validator};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use std::collections::BTreeMap;
use std::path::Path;

/// The context for errors of the output file.
pub(super) const CANNOT_WRITE: &str = "the file cannot be written";

/// Records buffered before they are written: about 60 MB in memory.
const BUFFERED_RECORDS_MAX: usize = 250_000;

/// What was exported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ExportSummary {
    /// Distinct validators.
    pub(super) validators: usize,
    /// The number of blocks and attestations.
    pub(super) records: u64,
    /// The log index (in decimal) from which no record is missing; `None` for a minimal export.
    pub(super) complete_from: Option<String>,
    /// The node that was asked.
    pub(super) node: u64,
}

impl ExportSummary {
    /// Describes the records that are missing, if any are.
    pub(super) fn gap(&self) -> Option<String> {
        let from = self.complete_from.as_deref().filter(|from| *from != "1")?;
        Some(format!(
            "node {} has every record from log index {from} on; for earlier signatures, the file \
             has only each validator's highest slot and epochs. Another node may have more: name \
             it with --endpoint",
            self.node
        ))
    }
}

/// Records buffered for the file.
#[derive(Default)]
struct RecordBuffer {
    waiting: BTreeMap<String, Validator>,
    count: usize,
    written: u64,
    maxima: Maxima,
}

/// Writes all records that one node has, and the maxima that cover the rest.
pub(super) async fn export(
    client: &ClusterClient,
    selection: &KeySelection,
    to: Option<&Path>,
) -> Result<ExportSummary> {
    // All pages must come from one node, because each node has its own outbox.
    let (client, first) = client
        .first_to_answer(async |node| records::recorded(node, "0", None, selection).await)
        .await?;

    let mut sink = Sink::new(to, &first.interchange.metadata).context(CANNOT_WRITE)?;
    let mut buffer = RecordBuffer::default();
    let node = first.node;
    let upto = first.upto.clone();
    let mut page = first;
    let mut complete_from = 0;

    loop {
        if page.node != node {
            bail!(
                "node {} answered after node {node}: name one node, not a load balancer",
                page.node
            );
        }

        // Use the highest index of all pages: if the node fills a gap between two requests, the
        // page fetched earlier still lacks those records.
        complete_from = parse::<u64>(&page.complete_from_log_index)?.max(complete_from);
        buffer.take(page.interchange)?;
        buffer.write(&mut sink, BUFFERED_RECORDS_MAX)?;
        let Some(next) = page.next else { break };
        page = records::recorded(&client, &next, Some(&upto), selection).await?;
    }

    // Fetch the minimal export last, so that it covers what was signed while the pages were read.
    let minimal = records::minimal(&client, selection).await?;
    buffer.cover(minimal)?;
    buffer.write(&mut sink, 0)?;
    sink.finish().context(CANNOT_WRITE)?;

    Ok(ExportSummary {
        validators: buffer.maxima.len(),
        records: buffer.written,
        complete_from: Some(complete_from.to_string()),
        node,
    })
}

impl RecordBuffer {
    fn take(&mut self, file: File) -> Result<()> {
        self.maxima.add_file(&file)?;
        for mut validator in file.data {
            self.count += validator.signed_blocks.len() + validator.signed_attestations.len();
            let entry = self
                .waiting
                .entry(validator.pubkey.clone())
                .or_insert_with(|| Validator {
                    pubkey: validator.pubkey.clone(),
                    ..Validator::default()
                });
            entry.signed_blocks.append(&mut validator.signed_blocks);
            entry
                .signed_attestations
                .append(&mut validator.signed_attestations);
        }
        Ok(())
    }

    /// Adds the records of the minimal export that are above everything exported so far. They
    /// either fell into a gap or were signed during the export.
    fn cover(&mut self, minimal: File) -> Result<()> {
        let mut missing = Vec::new();
        for mut validator in minimal.data {
            let [slot, source, target] = self.maxima.get(&parse(&validator.pubkey)?);
            // An unparsable number counts as above, so that it is kept and `take` reports the
            // error.
            let is_above = |text: &str, known| {
                text.parse::<u64>()
                    .ok()
                    .is_none_or(|number| Some(number) > known)
            };
            validator
                .signed_blocks
                .retain(|block| is_above(&block.slot, slot));
            validator.signed_attestations.retain(|attestation| {
                is_above(&attestation.source_epoch, source)
                    || is_above(&attestation.target_epoch, target)
            });
            if !(validator.signed_blocks.is_empty() && validator.signed_attestations.is_empty()) {
                missing.push(validator);
            }
        }

        self.take(File {
            metadata: minimal.metadata,
            data: missing,
        })
    }

    /// Writes the buffered records if there are more than `limit`.
    fn write(&mut self, sink: &mut Sink, limit: usize) -> Result<()> {
        if self.count <= limit {
            return Ok(());
        }

        self.written += self.count as u64;
        self.count = 0;
        std::mem::take(&mut self.waiting)
            .values()
            .try_for_each(|validator| sink.add(validator))
            .context(CANNOT_WRITE)
    }
}

#[cfg(test)]
mod tests;
