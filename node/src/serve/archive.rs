//! Starts the exporter if the node archives to a database. Signing does not depend on the exporter,
//! so the node keeps running if that task ends.

use crate::config::Config;
use consigner_api::ArchiveAccess;
use consigner_raft::Maintenance;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Returns the API's handle to the archive; the task ends with `background`.
#[cfg(feature = "postgres")]
pub(super) fn start(
    config: &Config,
    cluster: &Maintenance,
    background: &CancellationToken,
) -> Option<Arc<dyn ArchiveAccess>> {
    let postgres = config.archive.postgres.as_ref()?;
    let (archive, run) = crate::archive::start(postgres, cluster.clone());
    tokio::spawn(background.clone().run_until_cancelled_owned(run));

    // A weak reference avoids a cycle, because the archive holds the cluster.
    let exporter = Arc::downgrade(&archive);
    cluster
        .activity()
        .watch_export(move || Some(exporter.upgrade()?.status().trouble?.reason));

    Some(archive)
}

/// Without this feature, loading the configuration has already refused an `archive.postgres`
/// section.
#[cfg(not(feature = "postgres"))]
pub(super) fn start(
    _: &Config,
    _: &Maintenance,
    _: &CancellationToken,
) -> Option<Arc<dyn ArchiveAccess>> {
    None
}
