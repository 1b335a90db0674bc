//! Derives from the archived rows which keys a cluster holds, and which it deleted.

use consigner_rules::PublicKey;
use consigner_rules::primitives::ClusterId;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::maxima::public_key_of;
use super::read::unsigned;
use super::session::{Parameter, Transaction, column, fixed_bytes_column};
use super::{Archive, ArchiveError, ArchivedCluster};

/// Keys whose newest row, in this cluster or a later one, is a deletion.
const REMOVED: &str = "SELECT public_key, proposed_at_ms, log_index FROM (
        SELECT DISTINCT ON (e.validator) v.public_key, e.kind, e.proposed_at_ms,
            CASE WHEN e.cluster = $1 THEN e.log_index END AS log_index
        FROM consigner.key_events e LEFT JOIN consigner.validators v ON v.id = e.validator
        WHERE e.cluster >= $1 AND e.kind IN ('key_added', 'key_removed')
        ORDER BY e.validator, e.cluster DESC, e.log_index DESC, e.ordinal DESC) newest
    WHERE kind = 'key_removed' ORDER BY public_key";

/// The cluster that wrote last, unless this one is registered. Times are the database's.
const LAST_WRITER: &str = "SELECT c.id, c.cluster_id, (extract(epoch FROM newest.written_at) * 1000)::bigint
    FROM consigner.clusters c CROSS JOIN LATERAL (
        SELECT written_at FROM consigner.batches WHERE cluster = c.id ORDER BY last_index DESC LIMIT 1) newest
    WHERE NOT EXISTS (SELECT FROM consigner.clusters WHERE cluster_id = $1)
    ORDER BY newest.written_at DESC LIMIT 1";

/// A cluster's keys, limited to `$2` if given. A restored cluster has keys that were added without
/// a row: those of the earlier clusters, and those that it signs with.
const HELD: &str = "SELECT v.public_key FROM consigner.validators v
    LEFT JOIN LATERAL (SELECT cluster, kind FROM consigner.key_events
        WHERE validator = v.id AND cluster <= $1 AND kind IN ('key_added', 'key_removed')
        ORDER BY cluster DESC, log_index DESC, ordinal DESC LIMIT 1) event ON true
    LEFT JOIN LATERAL (SELECT cluster FROM consigner.signed_attestations
        WHERE validator = v.id ORDER BY target_epoch DESC LIMIT 1) vote ON true
    WHERE ($2 IS NULL OR v.public_key = ANY ($2))
        AND (event.kind = 'key_added' OR vote.cluster = $1 AND event.cluster IS DISTINCT FROM $1)
    ORDER BY v.public_key";

/// The cluster that last wrote to an archive, as reported to a cluster that may not write there
/// yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherWriter {
    /// Its id.
    pub cluster_id: ClusterId,
    /// When it wrote last, in milliseconds since the Unix epoch.
    pub written_ms: u64,
    /// The keys that it holds, among those asked for.
    pub keys: Vec<PublicKey>,
}

impl Archive {
    /// The keys that this cluster or a later one deleted, and that were not added again.
    ///
    /// Each key comes with the time of its deletion (Unix milliseconds; `None` if the proposer had
    /// no clock) and the log index of the deletion (`None` if a later cluster deleted the key,
    /// because that cluster has a different log).
    pub async fn removed_keys(
        &mut self,
        cluster: &ArchivedCluster,
    ) -> Result<Vec<(PublicKey, Option<u64>, Option<u64>)>, ArchiveError> {
        let transaction = self.begin_read("list the deleted keys").await?;
        let rows = transaction
            .query(REMOVED, &[(&cluster.id, Type::INT4)])
            .await?;
        rows.iter().map(parse_removed_key).collect()
    }

    /// The keys that a cluster held when it last wrote.
    pub async fn held_keys(
        &mut self,
        cluster: &ArchivedCluster,
    ) -> Result<Vec<PublicKey>, ArchiveError> {
        let transaction = self.begin_read("list the cluster's keys").await?;
        query_held_keys(&transaction, cluster.id, None).await
    }

    /// The cluster that wrote last, and its keys (limited to `among` if given). `None` if no
    /// cluster ever wrote, or if `own_cluster_id` is registered.
    pub async fn other_writer(
        &mut self,
        own_cluster_id: &ClusterId,
        among: Option<&[PublicKey]>,
    ) -> Result<Option<OtherWriter>, ArchiveError> {
        let transaction = self
            .begin_read("report which cluster wrote to it last")
            .await?;
        let writers = transaction
            .query(LAST_WRITER, &[(&own_cluster_id.0.as_slice(), Type::BYTEA)])
            .await?;
        let Some(writer) = writers.first() else {
            return Ok(None);
        };

        Ok(Some(OtherWriter {
            cluster_id: ClusterId(fixed_bytes_column(writer, 1)?),
            written_ms: unsigned(column(writer, 2)?)?,
            keys: query_held_keys(&transaction, column(writer, 0)?, among).await?,
        }))
    }
}

async fn query_held_keys(
    transaction: &Transaction<'_>,
    cluster: i32,
    among: Option<&[PublicKey]>,
) -> Result<Vec<PublicKey>, ArchiveError> {
    let among: Option<Vec<&[u8]>> =
        among.map(|keys| keys.iter().map(|key| key.0.as_slice()).collect());
    let values: [Parameter<'_>; 2] = [(&cluster, Type::INT4), (&among, Type::BYTEA_ARRAY)];

    let rows = transaction.query(HELD, &values).await?;
    rows.iter().map(public_key_of).collect()
}

fn parse_removed_key(row: &Row) -> Result<(PublicKey, Option<u64>, Option<u64>), ArchiveError> {
    let proposed_at_ms = column::<i64>(row, 1)?.cast_unsigned();
    let removed_at_ms = (proposed_at_ms > 0).then_some(proposed_at_ms);
    let index = column::<Option<i64>>(row, 2)?.map(unsigned).transpose()?;
    Ok((public_key_of(row)?, removed_at_ms, index))
}
