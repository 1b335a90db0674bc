//! The clusters whose records a database holds, one [`ArchivedCluster`] per cluster id.
//!
//! The first cluster registers itself. Any other cluster is refused until an operator adopts it,
//! which is needed after a restore because that gives the cluster a new id. A cluster of another
//! chain is always refused.

use std::time::Duration;

use consigner_rules::Root;
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::session::{Parameter, Transaction, column, fixed_bytes_column};
use super::{Archive, ArchiveError, ErrorKind};

/// A cluster that is registered in the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedCluster {
    /// Its number in this database (`consigner.clusters.id`).
    pub(super) id: i32,
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// The name of its network, for display.
    pub network: String,
    /// The chain's genesis validators root.
    pub genesis_validators_root: Root,
    /// Whether an operator adopted it beside earlier clusters.
    pub adopted: bool,
}

const ALL: &str = "SELECT id, cluster_id, network, genesis_validators_root, adopted FROM consigner.clusters ORDER BY id";

/// Serializes registrations.
pub(super) const LOCK: &str = "SELECT pg_advisory_xact_lock(1129206599, -1)";

const INSERT_CLUSTER: &str =
    "INSERT INTO consigner.clusters (cluster_id, network, genesis_validators_root, adopted)
    VALUES ($1, $2, $3, $4) RETURNING id";

/// Uses the database's clock. `adopt` gives a cluster a higher id than the one that it replaces.
const SUCCESSOR: &str = "SELECT c.cluster_id FROM consigner.clusters c CROSS JOIN LATERAL (
        SELECT written_at FROM consigner.batches WHERE cluster = c.id ORDER BY last_index DESC LIMIT 1) newest
    WHERE c.id > $1 AND newest.written_at > clock_timestamp() - make_interval(secs => $2)
    ORDER BY c.id DESC LIMIT 1";

impl Archive {
    /// Finds this cluster's registration, and creates it if the archive is empty.
    pub async fn register_cluster(
        &mut self,
        identity: &ClusterIdentity,
    ) -> Result<ArchivedCluster, ArchiveError> {
        let transaction = self.begin("register this cluster").await?;
        let registered = list_clusters(&transaction).await?;
        if let Some(cluster) = find_registration(&registered, identity)? {
            return Ok(cluster);
        }

        // Check again under the lock, because another node may be registering at the same time.
        transaction.query(LOCK, &[]).await?;
        let registered = list_clusters(&transaction).await?;
        if let Some(cluster) = find_registration(&registered, identity)? {
            return Ok(cluster);
        }

        insert(transaction, identity, false).await
    }

    /// All registered clusters, oldest first.
    pub async fn clusters(&mut self) -> Result<Vec<ArchivedCluster>, ArchiveError> {
        let transaction = self.begin("list its clusters").await?;
        list_clusters(&transaction).await
    }

    /// The newest cluster that was adopted after this one and has written within this time.
    pub async fn successor(
        &mut self,
        cluster: &ArchivedCluster,
        within: Duration,
    ) -> Result<Option<ClusterId>, ArchiveError> {
        let transaction = self.begin("list the clusters that write to it").await?;
        let values: [Parameter<'_>; 2] = [
            (&cluster.id, Type::INT4),
            (&within.as_secs_f64(), Type::FLOAT8),
        ];

        let rows = transaction.query(SUCCESSOR, &values).await?;
        rows.first()
            .map(|row| fixed_bytes_column(row, 0).map(ClusterId))
            .transpose()
    }
}

/// Fails unless all clusters belong to the chain with this genesis validators root.
pub fn check_network(clusters: &[ArchivedCluster], expected: Root) -> Result<(), ArchiveError> {
    let mut roots = clusters
        .iter()
        .map(|cluster| cluster.genesis_validators_root);
    match roots.find(|root| *root != expected) {
        None => Ok(()),
        Some(found) => Err(ErrorKind::OtherNetwork.error(format!(
            "the archive belongs to the chain with genesis validators root {found}, but this \
             cluster's root is {expected}"
        ))),
    }
}

/// Finds the cluster among the registered ones. Returns `None` if the archive is empty, and an
/// error if the cluster may not write to it.
fn find_registration(
    registered: &[ArchivedCluster],
    identity: &ClusterIdentity,
) -> Result<Option<ArchivedCluster>, ArchiveError> {
    check_network(registered, identity.genesis_validators_root)?;

    let registration = registered
        .iter()
        .find(|cluster| cluster.cluster_id == identity.cluster_id);
    if registration.is_none() && !registered.is_empty() {
        let others: Vec<String> = registered
            .iter()
            .map(|cluster| cluster.cluster_id.to_string())
            .collect();
        return Err(ErrorKind::Foreign.error(format!(
            "the archive holds the records of another cluster ({}); if this cluster replaces \
             that cluster, run `consigner archive migrate --adopt {}`",
            others.join(", "),
            identity.cluster_id
        )));
    }

    Ok(registration.cloned())
}

pub(super) async fn list_clusters(
    transaction: &Transaction<'_>,
) -> Result<Vec<ArchivedCluster>, ArchiveError> {
    let rows = transaction.query(ALL, &[]).await?;
    rows.iter().map(parse_cluster).collect()
}

fn parse_cluster(row: &Row) -> Result<ArchivedCluster, ArchiveError> {
    Ok(ArchivedCluster {
        id: column(row, 0)?,
        cluster_id: ClusterId(fixed_bytes_column(row, 1)?),
        network: column(row, 2)?,
        genesis_validators_root: Root(fixed_bytes_column(row, 3)?),
        adopted: column(row, 4)?,
    })
}

/// Registers a cluster, and commits.
pub(super) async fn insert(
    transaction: Transaction<'_>,
    identity: &ClusterIdentity,
    adopted: bool,
) -> Result<ArchivedCluster, ArchiveError> {
    let ClusterIdentity {
        cluster_id,
        network,
        genesis_validators_root,
    } = identity.clone();
    let values: [Parameter<'_>; 4] = [
        (&cluster_id.0.as_slice(), Type::BYTEA),
        (&network, Type::TEXT),
        (&genesis_validators_root.0.as_slice(), Type::BYTEA),
        (&adopted, Type::BOOL),
    ];

    let id = transaction.value(INSERT_CLUSTER, &values).await?;
    transaction.commit().await?;

    Ok(ArchivedCluster {
        id,
        cluster_id,
        network,
        genesis_validators_root,
        adopted,
    })
}
