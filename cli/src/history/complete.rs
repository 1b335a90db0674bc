//! `history export --complete`: all pages of one node's outbox, plus the minimal export, so that
//! the file covers everything ever signed even if the node has dropped records.

use super::exporter::Exporter;
use crate::progress::Progress;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_client::CheckedClient;
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_operator_keys::history::maxima::{parse_field, parse_file, parse_root};
use std::path::Path;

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
    pub(super) doubts: Vec<String>,
}

impl ExportSummary {
    /// Describes the records that are missing, if any are.
    pub(super) fn describe_gap(&self) -> Option<String> {
        let from = self.complete_from.as_deref().filter(|from| *from != "1")?;
        Some(format!(
            "node {} has every record from log index {from} on; for earlier signatures, the file \
             has only each validator's highest slot and epochs. Another node may have more: \
             select it with --endpoint",
            self.node
        ))
    }
}

/// Writes all records that one node has, and the maxima that cover the rest.
pub(super) async fn export(
    client: &CheckedClient,
    selection: &KeySelection,
    to: Option<&Path>,
) -> Result<ExportSummary> {
    // All pages must come from one node, because each node has its own outbox.
    let (client, first_page) = client
        .first_to_answer(async |node| history::page(node, "0", None, selection).await)
        .await?;

    let mut doubts = Vec::new();
    let first_page = first_page.take(&mut doubts);
    let root = parse_root(&first_page.interchange)?;
    let mut exporter = Exporter::new(to, root, selection)?;
    let node = first_page.node;
    let upto = first_page.upto.clone();
    let mut page = first_page;
    let mut complete_from = 0;
    let mut progress = Progress::new("read", "log entries", parse_field(&upto)?);

    loop {
        if page.node != node {
            bail!(
                "the export started on node {node}, but node {} answered a later request: point \
                 --endpoint at a single node, not a load balancer",
                page.node
            );
        }

        // Use the highest index of all pages: if the node fills a gap between two requests, the
        // page fetched earlier still lacks those records.
        complete_from = parse_field::<u64>(&page.complete_from_log_index)?.max(complete_from);
        exporter.add_file(parse_file(&page.interchange)?)?;
        let Some(next) = page.next else { break };
        progress.update(next.parse().unwrap_or_default());
        let next = history::page(&client, &next, Some(&upto), selection).await?;
        page = next.take(&mut doubts);
    }

    // Fetch the minimal export last, so that it covers what was signed while the pages were read.
    let minimal = history::export(&client, selection).await?;
    exporter.cover_with_minimal(&parse_file(&minimal.take(&mut doubts))?)?;
    doubts.dedup();
    let totals = exporter.finish()?;

    Ok(ExportSummary {
        validators: totals.validators,
        records: totals.records,
        complete_from: Some(complete_from.to_string()),
        node,
        doubts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_told_and_a_full_log_is_not() {
        let exported = |from: Option<&str>| ExportSummary {
            complete_from: from.map(str::to_owned),
            node: 2,
            ..ExportSummary::default()
        };

        assert_eq!(exported(Some("1")).describe_gap(), None);
        assert_eq!(exported(None).describe_gap(), None);

        let gap = exported(Some("4711")).describe_gap().unwrap();
        assert!(gap.contains("node 2") && gap.contains("4711"), "{gap}");
    }
}
