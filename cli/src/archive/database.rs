//! Read access to an archive in a database, shared by the `archive` commands.

use crate::progress::Progress;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_client::records::KeySelection;
use consigner_postgres::archive::{Archive, ArchiveDb, ArchivedCluster, Gap};
use consigner_rules::archive::ArchiveRow;
use consigner_rules::primitives::ClusterId;

/// Rows per query: a few megabytes.
const PAGE_ROWS: usize = 5_000;

pub(super) struct Database {
    pub(super) archive: Archive,
    /// The clusters to read, oldest first; never empty.
    pub(super) clusters: Vec<ArchivedCluster>,
}

impl Database {
    /// Connects to the database and selects the cluster `only`, or all clusters if it is `None`.
    pub(super) async fn open(options: &ArchiveDb, only: Option<ClusterId>) -> Result<Self> {
        let mut archive = options.connect().await?;
        archive.check_schema().await?;

        let mut clusters = archive.clusters().await?;
        clusters.retain(|cluster| only.is_none_or(|only| cluster.cluster_id == only));

        match only {
            _ if !clusters.is_empty() => Ok(Self { archive, clusters }),
            Some(cluster) => bail!("the archive has no rows for cluster {cluster}"),
            None => bail!("the archive is empty: no cluster has written to it"),
        }
    }
}

/// Passes the rows that concern the selected validators to `visit`, in log order, and returns the cluster's gaps.
pub(super) async fn read_rows(
    archive: &mut Archive,
    cluster: &ArchivedCluster,
    selection: &KeySelection,
    mut visit: impl FnMut(ArchiveRow) -> Result<()>,
) -> Result<Vec<Gap>> {
    let Some(head) = archive.head(cluster).await? else {
        return Ok(Vec::new());
    };

    let validators = match selection {
        KeySelection::All => None,
        KeySelection::These(keys) => Some(&keys[..]),
    };
    let mut progress = Progress::new("read", "log entries", head.index);
    let mut last_index = 0;

    loop {
        let rows = archive
            .rows_for(cluster, validators, last_index, head.index, PAGE_ROWS)
            .await?;
        let Some(last) = rows.last() else {
            return Ok(archive.gaps(cluster).await?);
        };

        last_index = last.index;
        rows.into_iter().try_for_each(&mut visit)?;
        progress.update(last_index);
    }
}
