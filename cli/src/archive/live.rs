//! Compares an archive with the watermarks of the live cluster, which keeps signing meanwhile:
//!
//! ```text
//! watermarks before  <=  maxima of the archive and of the rows after it  <=  watermarks after
//! ```

use consigner_base::error::{Context as _, Result};
use consigner_client::records::{self, KeySelection};
use consigner_client::{CallError, ClusterClient, archive};
use consigner_operator_keys::history::maxima::{Maxima, parse_field, parse_file};
use consigner_rules::archive::ArchiveCursor;
use consigner_wire::File;
use serde::Serialize;

/// At most this many differences are listed.
const LISTED_MAX: usize = 100;

const UNREACHABLE: &str = "cannot query the live cluster";

/// The cluster's state before the archive was read.
#[derive(Debug)]
pub(super) struct LiveCluster {
    client: ClusterClient,
    watermarks_before: Maxima,
    /// The committed archive cursor: the position up to which the archive must be complete.
    pub(super) mark: Option<ArchiveCursor>,
    /// The cluster id; older nodes do not report it.
    #[cfg(feature = "postgres")]
    pub(super) cluster_id: Option<String>,
}

/// The result of the comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Comparison {
    /// Validators that were compared.
    pub(super) validators: usize,
    /// Log index of the replicated archive cursor.
    pub(super) mark: Option<u64>,
    /// Watermarks that are higher in the cluster than in the archive and the rows after it.
    pub(super) missing: Vec<String>,
    /// Maxima that are higher in the archive than in the cluster.
    pub(super) invented: Vec<String>,
    /// Parts that could not be compared.
    pub(super) notes: Vec<String>,
}

impl Comparison {
    /// Whether archive and cluster agree.
    pub(super) fn agrees(&self) -> bool {
        self.missing.is_empty() && self.invented.is_empty()
    }
}

impl LiveCluster {
    /// Captures the cluster's cursor and watermarks. Call this before reading the archive.
    pub(super) async fn capture(client: ClusterClient) -> Result<Self> {
        let mark = match archive::furthest_cursor(&client)
            .await
            .context(UNREACHABLE)?
        {
            Some(mark) => Some(ArchiveCursor {
                index: mark.index,
                rows: mark.rows,
                chain: parse_field(&mark.chain)?,
            }),
            None => None,
        };

        let watermarks_before = fetch_watermarks(&client).await?;
        Ok(Self {
            #[cfg(feature = "postgres")]
            cluster_id: archive::view_of_node(&client)
                .await
                .context(UNREACHABLE)?
                .cluster_id,
            client,
            watermarks_before,
            mark,
        })
    }

    /// Compares the cluster's watermarks with `archived`, the maxima of the rows up to log index
    /// `after`. `starts_at_first_row` says whether those rows start with the cluster's first row.
    pub(super) async fn compare(
        &self,
        mut archived: Maxima,
        after: u64,
        starts_at_first_row: bool,
    ) -> Result<Comparison> {
        let mut comparison = Comparison {
            mark: self.mark.map(|mark| mark.index),
            ..Comparison::default()
        };

        let complete_from = self.add_newer_rows(after, &mut archived).await?;
        let current_watermarks = fetch_watermarks(&self.client).await?;
        comparison.validators = current_watermarks.validator_count();
        comparison.invented = archived
            .describe_higher_than(&current_watermarks, "in the archive, in the cluster")
            .take(LISTED_MAX)
            .collect();

        if !starts_at_first_row {
            comparison.notes.push(
                "the archive lacks the cluster's earliest rows, so the check for missing \
                 signatures was skipped"
                    .to_owned(),
            );
        } else if complete_from > after.saturating_add(1) {
            comparison.notes.push(format!(
                "no node has the rows for log indexes {} to {}, so the check for missing \
                 signatures was skipped",
                after.saturating_add(1),
                complete_from.saturating_sub(1)
            ));
        } else {
            comparison.missing = self
                .watermarks_before
                .describe_higher_than(&archived, "in the cluster, in the archive")
                .take(LISTED_MAX)
                .collect();
        }

        Ok(comparison)
    }

    /// Adds the rows after `after` from the most complete node. Returns the log index from which
    /// that node has all rows.
    async fn add_newer_rows(&self, after: u64, archived: &mut Maxima) -> Result<u64> {
        let mut most_complete = None;
        let mut failure = CallError::NoEndpoint;

        for endpoint in self.client.endpoints() {
            match fetch_records_after(&self.client.only(endpoint), after).await {
                Ok((page_starts, files)) => {
                    // Use the highest start index of all pages: if the node fills a hole between
                    // two requests, the page fetched earlier still lacks those rows.
                    let complete_from =
                        page_starts
                            .iter()
                            .try_fold(0, |complete_from: u64, start| {
                                parse_field(start).map(|start| complete_from.max(start))
                            })?;
                    if most_complete
                        .as_ref()
                        .is_none_or(|(best_complete_from, _)| complete_from < *best_complete_from)
                    {
                        most_complete = Some((complete_from, files));
                    }
                    if complete_from <= after.saturating_add(1) {
                        break;
                    }
                }
                Err(error) => failure = failure.or(error),
            }
        }

        let (complete_from, files) = most_complete.ok_or(failure).context(UNREACHABLE)?;
        for file in &files {
            archived.add_file(&parse_file(file)?);
        }
        Ok(complete_from)
    }
}

/// Fetches a node's records after log index `after`, page by page. Also returns, for each page, the
/// log index from which the node's records were complete.
async fn fetch_records_after(
    client: &ClusterClient,
    after: u64,
) -> std::result::Result<(Vec<String>, Vec<File>), CallError> {
    let mut starts = Vec::new();
    let mut files = Vec::new();
    let mut next = Some(after.to_string());
    let mut upto = None;

    while let Some(after) = next {
        let page = records::recorded(client, &after, upto.as_deref(), &KeySelection::All).await?;
        starts.push(page.complete_from_log_index);
        files.push(page.interchange);
        upto = Some(page.upto);
        next = page.next;
    }

    Ok((starts, files))
}

async fn fetch_watermarks(client: &ClusterClient) -> Result<Maxima> {
    let watermarks = records::watermarks(client, &KeySelection::All)
        .await
        .context(UNREACHABLE)?;
    Maxima::from_watermarks(&watermarks.data)
}
