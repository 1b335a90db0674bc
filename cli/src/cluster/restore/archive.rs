//! What the old cluster signed, from its archive in Postgres.
//!
//! In: a configuration file that says where the database is. Out: one history per validator, over all lineages of the
//! database (a cluster that was restored before knows what its predecessor signed). Rows raise watermarks and can never
//! lower one, so an altered archive cannot make anything be signed twice; what is missing in it, the floor stands for.
//! Deliberately absent: proof of the chain, which is `consigner archive verify`.

use super::super::super::run::load;
use super::error::RestoreError;
use consigner_raft::restore::Records;
use consigner_rules::command::ClusterIdentity;
use std::path::Path;

/// Reads the archive that the configuration names. `old` is the cluster of the other sources, whose records it must hold;
/// without any, it says itself which cluster came last.
pub(super) async fn read(
    file: &Path,
    old: Option<&ClusterIdentity>,
    new: &ClusterIdentity,
) -> Result<Records, RestoreError> {
    let shown = file.display().to_string();
    let Ok(loaded) = load(file, &[]) else { return Err(RestoreError::ArchiveConfig(shown)) };
    let Some(config) = loaded.config.archive.postgres else { return Err(RestoreError::NoArchive(shown)) };
    records(config, old, new).await
}

#[cfg(not(feature = "postgres"))]
async fn records(
    _: consigner_node::config::PostgresConfig,
    _: Option<&ClusterIdentity>,
    _: &ClusterIdentity,
) -> Result<Records, RestoreError> {
    Err(RestoreError::NoPostgres)
}

/// For each question: every signed row is read, which takes longer than what a node asks.
#[cfg(feature = "postgres")]
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(600);

#[cfg(feature = "postgres")]
async fn records(
    config: consigner_node::config::PostgresConfig,
    old: Option<&ClusterIdentity>,
    new: &ClusterIdentity,
) -> Result<Records, RestoreError> {
    use consigner_raft::restore::{RecordsKind, Removal};
    use consigner_storage::archive::{ArchiveError, Lineage};
    let name = config.place();
    let failed = |source: ArchiveError| RestoreError::Archive { name: name.clone(), source };
    let config = consigner_node::config::PostgresConfig { deadline: DEADLINE, ..config };
    let mut archive = config.database("consigner cluster restore").connect().await.map_err(failed)?;
    archive.check_schema().await.map_err(failed)?;
    let lineages = archive.lineages().await.map_err(failed)?;
    let own = new.genesis_validators_root;
    if let Some(other) = lineages.iter().find(|lineage| lineage.genesis_validators_root != own) {
        return Err(failed(ArchiveError::OtherNetwork { found: other.genesis_validators_root, own }));
    }
    // The new cluster may have been let in already, but has written nothing.
    if let Some(same) = lineages.iter().find(|lineage| lineage.cluster_id == new.cluster_id)
        && archive.head(same).await.map_err(failed)?.is_some()
    {
        return Err(RestoreError::SameCluster(new.cluster_id));
    }
    let is_old = |lineage: &&Lineage| match old {
        Some(old) => lineage.cluster_id == old.cluster_id,
        None => lineage.cluster_id != new.cluster_id,
    };
    let Some(lineage) = lineages.iter().rfind(is_old) else {
        return Err(match old {
            Some(old) => RestoreError::NotInArchive { name, cluster: old.cluster_id },
            None => RestoreError::EmptyArchive(name),
        });
    };
    let identity = Some(ClusterIdentity {
        cluster_id: lineage.cluster_id,
        network: lineage.network.clone(),
        genesis_validators_root: own,
    });
    let newest_ms = archive.newest_ms().await.map_err(failed)?;
    let histories = archive.maxima(None).await.map_err(failed)?;
    let removed = archive.removed_keys(lineage).await.map_err(failed)?;
    let held = archive.held_keys(lineage).await.map_err(failed)?;
    let removed = removed.into_iter().map(|(public_key, _, index)| Removal { public_key, index }).collect();
    Ok(Records { name, kind: RecordsKind::Archive, histories, identity, newest_ms, removed, held })
}
