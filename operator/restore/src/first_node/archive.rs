//! Reads the old cluster's signing records from its archive in Postgres.
//!
//! Archive rows can only raise watermarks, so a tampered archive cannot cause double signing. Any
//! signatures missing from the archive are covered by the floor.

use consigner_base::bail;
use consigner_base::error::Result;
use consigner_node::config::load_and_check;
use consigner_postgres::database::ArchiveDb;
use consigner_raft::restore::Records;
use consigner_rules::command::ClusterIdentity;
use std::path::Path;

/// Reads the archive named in the configuration `file`. The archive must hold records of `old`, the
/// cluster that the other sources came from. If `old` is `None`, the archive's latest cluster is
/// used.
pub(super) async fn read(
    file: &Path,
    old: Option<&ClusterIdentity>,
    new: &ClusterIdentity,
) -> Result<Records> {
    let path = file.display();
    let loaded = match load_and_check(file) {
        Ok(loaded) => loaded,
        Err(error) => bail!("{path} cannot be used to find the archive: {error}"),
    };

    let Some(config) = loaded.config.archive.postgres else {
        bail!(
            "{path} configures no database (archive.postgres.url); use --survivor to read the \
             segments of old nodes"
        )
    };
    read_records(config.database, old, new).await
}

#[cfg(not(feature = "postgres"))]
async fn read_records(
    _: ArchiveDb,
    _: Option<&ClusterIdentity>,
    _: &ClusterIdentity,
) -> Result<Records> {
    bail!("this program was built without Postgres (feature `postgres`)")
}

/// The deadline of each query. A restore reads every signed row, which takes longer than a node's
/// queries.
#[cfg(feature = "postgres")]
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(600);

#[cfg(feature = "postgres")]
async fn read_records(
    database: ArchiveDb,
    old: Option<&ClusterIdentity>,
    new: &ClusterIdentity,
) -> Result<Records> {
    use consigner_base::error::Error;
    use consigner_postgres::archive::{ArchiveError, check_network};
    use consigner_raft::restore::{RecordsKind, Removal};
    let name = database.address();
    let with_hint = |source: ArchiveError| {
        let hint = "if you have another source, you can restore without --archive; the restored \
             cluster's floor then protects the signatures that only the archive records";
        Error::new(format!("{name}: {hint}: {}", Error::from(source)))
    };

    let database = ArchiveDb {
        deadline: DEADLINE,
        application: "consigner cluster restore",
        ..database
    };
    let mut archive = database.connect().await.map_err(with_hint)?;
    archive.check_schema().await.map_err(with_hint)?;
    let clusters = archive.clusters().await.map_err(with_hint)?;

    let genesis_root = new.genesis_validators_root;
    check_network(&clusters, genesis_root).map_err(with_hint)?;

    // The new cluster may already be registered, but must not have written anything.
    if let Some(own_entry) = clusters
        .iter()
        .find(|archived| archived.cluster_id == new.cluster_id)
        && archive.head(own_entry).await.map_err(with_hint)?.is_some()
    {
        bail!("{}", reused_id_message(new));
    }

    let old_cluster = clusters.iter().rfind(|archived| match old {
        Some(old) => archived.cluster_id == old.cluster_id,
        None => archived.cluster_id != new.cluster_id,
    });
    let Some(archived) = old_cluster else {
        let wanted = old.map_or_else(
            || "any cluster".to_owned(),
            |old| format!("cluster {}", old.cluster_id),
        );
        bail!("the archive {name} has no rows for {wanted}");
    };

    let identity = Some(ClusterIdentity {
        cluster_id: archived.cluster_id,
        network: archived.network.clone(),
        genesis_validators_root: genesis_root,
    });

    let newest_ms = archive.newest_ms().await.map_err(with_hint)?;
    let histories = archive.maxima(None).await.map_err(with_hint)?;
    let removed = archive.removed_keys(archived).await.map_err(with_hint)?;
    let held = archive.held_keys(archived).await.map_err(with_hint)?;
    let removed = removed
        .into_iter()
        .map(|(public_key, _, index)| Removal { public_key, index })
        .collect();

    Ok(Records {
        name,
        kind: RecordsKind::Archive,
        histories,
        identity,
        newest_ms,
        removed,
        held,
    })
}

/// The error message for a restore that reuses the lost cluster's ID.
pub(super) fn reused_id_message(new: &ClusterIdentity) -> String {
    format!(
        "cluster.id in the configuration is {}, the same as the lost cluster's. A restored \
         cluster needs a new id, so that no old node can ever talk to it. Generate one with \
         `openssl rand -hex 16`",
        new.cluster_id
    )
}
