//! The connection to the archive: opened with what certificates and password are now, checked, entered.

use super::trouble::Trouble;
use consigner_base::time;
use consigner_raft::Cluster;
use consigner_rules::PublicKey;
use consigner_rules::command::ClusterIdentity;
use consigner_storage::archive::{Archive, ArchiveDb, ArchiveError, Lineage, OtherWriter};
use std::time::{Duration, UNIX_EPOCH};

/// A connection to an archive of this cluster, whose tables are known.
pub(super) struct Link {
    pub(super) archive: Archive,
    pub(super) lineage: Lineage,
}

impl Link {
    pub(super) async fn open(
        database: &ArchiveDb,
        cluster: &Cluster,
        identity: &ClusterIdentity,
    ) -> Result<Self, Trouble> {
        let mut archive = database.connect_to_primary().await?;
        archive.check_schema().await?;
        let error = match archive.enter(identity).await {
            Ok(lineage) => return Ok(Self { archive, lineage }),
            Err(error) => error,
        };
        let is_foreign = matches!(error, ArchiveError::Foreign { .. });
        let mut trouble = Trouble::from(error);
        if is_foreign {
            let keys: Vec<PublicKey> = cluster.read(|state| state.keys().map(|sealed| sealed.public_key).collect());
            // Without an answer the refusal still stands.
            if let Ok(Some(other)) = archive.other_writer(&identity.cluster_id, Some(&keys)).await {
                trouble.reason += &format!("; {}", one_must_stop(&other));
            }
        }
        Err(trouble)
    }

    /// For reading: nothing is written, also where this cluster never was.
    pub(super) async fn find(database: &ArchiveDb, identity: &ClusterIdentity) -> Result<Option<Self>, ArchiveError> {
        let mut archive = database.connect().await?;
        archive.check_schema().await?;
        let lineages = archive.lineages().await?;
        let own = lineages.into_iter().find(|lineage| lineage.cluster_id == identity.cluster_id);
        Ok(own.map(|lineage| Self { archive, lineage }))
    }
}

/// What it means for a cluster to write where another one did, for people.
pub fn one_must_stop(other: &OtherWriter) -> String {
    let OtherWriter { cluster_id, written_ms, keys, .. } = other;
    let written = time::format(UNIX_EPOCH + Duration::from_millis(*written_ms));
    let wrote = format!("cluster {cluster_id} wrote to this archive last, at {written}");
    if keys.is_empty() {
        return format!("{wrote}; keys that both may sign with: none");
    }
    format!(
        "{wrote}; keys that both may sign with: {} ({}). One of the two clusters must be stopped for good first, or \
         these keys get slashed",
        keys.len(),
        first_few(keys)
    )
}

/// The first of many keys, for people.
pub fn first_few<'k>(keys: impl IntoIterator<Item = &'k PublicKey>) -> String {
    const NAMED_MAX: usize = 3;
    let mut named: Vec<String> = keys.into_iter().take(NAMED_MAX + 1).map(ToString::to_string).collect();
    if named.len() > NAMED_MAX {
        named.truncate(NAMED_MAX);
        named.push("..".to_owned());
    }
    named.join(", ")
}
