//! Computes each validator's highest signed slot and epochs from signed rows, imported history, the
//! baselines of gaps, and the floors that rules versions 2 to 4 merged into histories. Floors of
//! later versions are left out, because a caller would make them permanent.
//!
//! The result is one [`HistoryImport`] per validator, with no watermark below anything that the
//! archive holds.

use std::collections::BTreeSet;

use consigner_rules::command::{Floor, HistoryImport};
use consigner_rules::interchange::{Interchange, SignedAttestation, SignedBlock, add_history};
use consigner_rules::{Change, PublicKey, Root, codec};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::numeric::Uint;
use super::session::{Parameter, column, fixed_bytes_column};
use super::{Archive, ArchiveError, ArchivedCluster};

/// `$1`: a cluster's number, or NULL for all. Two blocks at one slot are two rows.
const BLOCKS: &str = "SELECT v.public_key, m.slot, b.signing_root
    FROM (SELECT validator, max(slot) AS slot FROM consigner.signed_blocks
          WHERE cluster = coalesce($1, cluster) GROUP BY validator) m
    JOIN consigner.signed_blocks b
        ON b.validator = m.validator AND b.slot = m.slot AND b.cluster = coalesce($1, b.cluster)
    LEFT JOIN consigner.validators v ON v.id = m.validator";

const ATTESTATIONS: &str = "SELECT v.public_key, m.source, m.target, a.source_epoch, a.signing_root
    FROM (SELECT validator, max(source_epoch) AS source, max(target_epoch) AS target
          FROM consigner.signed_attestations WHERE cluster = coalesce($1, cluster) GROUP BY validator) m
    JOIN consigner.signed_attestations a
        ON a.validator = m.validator AND a.target_epoch = m.target AND a.cluster = coalesce($1, a.cluster)
    LEFT JOIN consigner.validators v ON v.id = m.validator";

/// Imports, floors, and added keys, because a floor applies to those too.
const EVENTS: &str = "SELECT content FROM consigner.key_events
        WHERE cluster = coalesce($1, cluster) AND kind IN ('history_merged', 'key_added')
    UNION ALL SELECT content FROM consigner.cluster_events
        WHERE cluster = coalesce($1, cluster) AND kind = 'resumed'";

const BASELINES: &str =
    "SELECT content FROM consigner.baselines WHERE cluster = coalesce($1, cluster)";

/// The queries for one cluster or all; `$1` as above.
const OF_CLUSTER: Queries = Queries {
    blocks: BLOCKS,
    attestations: ATTESTATIONS,
    events: EVENTS,
    baselines: BASELINES,
};

/// `$1` as above, and `$2`: public keys. Reads only the newest rows, through the indexes: a cluster never
/// signs below what it has signed, so a few rows hold the maxima, even of several clusters and years of
/// history.
const OF_KEYS: Queries = Queries {
    blocks: "SELECT v.public_key, b.slot, b.signing_root FROM consigner.validators v CROSS JOIN LATERAL (
            SELECT slot, signing_root FROM consigner.signed_blocks
            WHERE validator = v.id AND cluster = coalesce($1, cluster) ORDER BY slot DESC LIMIT 16) b
        WHERE v.public_key = ANY ($2)",
    attestations: "SELECT v.public_key, a.source_epoch, a.target_epoch, a.source_epoch, a.signing_root
        FROM consigner.validators v CROSS JOIN LATERAL (
            SELECT source_epoch, target_epoch, signing_root FROM consigner.signed_attestations
            WHERE validator = v.id AND cluster = coalesce($1, cluster) ORDER BY target_epoch DESC LIMIT 16) a
        WHERE v.public_key = ANY ($2)",
    events: "SELECT e.content FROM consigner.key_events e JOIN consigner.validators v ON v.id = e.validator
            WHERE v.public_key = ANY ($2) AND e.cluster = coalesce($1, e.cluster)
                AND e.kind IN ('history_merged', 'key_added')
        UNION ALL SELECT content FROM consigner.cluster_events
            WHERE cluster = coalesce($1, cluster) AND kind = 'resumed'",
    baselines: "SELECT b.content FROM consigner.baselines b JOIN consigner.validators v ON v.id = b.validator
        WHERE v.public_key = ANY ($2) AND b.cluster = coalesce($1, b.cluster)",
};

/// Four queries with the same parameters. Every set of them returns the same columns.
struct Queries {
    blocks: &'static str,
    attestations: &'static str,
    events: &'static str,
    baselines: &'static str,
}

impl Archive {
    /// Each validator's signed maxima in one cluster or in all, ordered by public key. The floor of
    /// a restore applies to every validator that the selected clusters name.
    ///
    /// Reads every signed row, so the connection needs a long enough deadline.
    pub async fn maxima(
        &mut self,
        cluster: Option<&ArchivedCluster>,
    ) -> Result<Vec<HistoryImport>, ArchiveError> {
        let cluster = cluster.map(|cluster| cluster.id);
        self.query_maxima(&OF_CLUSTER, &[(&cluster, Type::INT4)])
            .await
    }

    /// Like [`Self::maxima`], but only for these validators. Reads only a few rows of each, so it is fast.
    pub async fn maxima_of(
        &mut self,
        cluster: Option<&ArchivedCluster>,
        keys: &[PublicKey],
    ) -> Result<Vec<HistoryImport>, ArchiveError> {
        let cluster = cluster.map(|cluster| cluster.id);
        let keys: Vec<&[u8]> = keys.iter().map(|key| key.0.as_slice()).collect();
        self.query_maxima(
            &OF_KEYS,
            &[(&cluster, Type::INT4), (&keys, Type::BYTEA_ARRAY)],
        )
        .await
    }

    async fn query_maxima(
        &mut self,
        queries: &Queries,
        values: &[Parameter<'_>],
    ) -> Result<Vec<HistoryImport>, ArchiveError> {
        let transaction = self
            .begin_read("report each validator's highest signed slot and epochs")
            .await?;

        // A placeholder genesis validators root: only the reduced histories are returned.
        let mut interchange = Interchange::new(Root([0; 32]));
        for row in transaction.query(queries.blocks, values).await? {
            let block = SignedBlock {
                slot: u64_column(&row, 1)?,
                signing_root: Some(Root(fixed_bytes_column(&row, 2)?)),
            };
            interchange
                .records_mut(public_key_of(&row)?)
                .blocks
                .push(block);
        }

        for row in transaction.query(queries.attestations, values).await? {
            add_attestation(&mut interchange, &row)?;
        }

        let mut keys = BTreeSet::new();
        let mut floors: Vec<Floor> = Vec::new();
        for row in transaction.query(queries.events, values).await? {
            let change: Change = decode_content(&row)?;
            if let Change::HistoryMerged(history) = &change {
                add_history(&mut interchange, history);
            } else if let Change::KeyAdded(key) = change {
                keys.insert(key);
            } else if let Change::Resumed(floor) = change {
                floors.push(floor);
            }
        }

        for row in transaction.query(queries.baselines, values).await? {
            add_history(&mut interchange, &decode_content(&row)?);
        }

        keys.extend(interchange.validators().keys());
        for floor in &floors {
            for key in &keys {
                add_history(&mut interchange, &floor.as_import(*key));
            }
        }

        Ok(interchange.reduce())
    }
}

fn add_attestation(interchange: &mut Interchange, row: &Row) -> Result<(), ArchiveError> {
    let greatest_source = u64_column(row, 1)?;
    let target_epoch = u64_column(row, 2)?;
    let source_epoch = u64_column(row, 3)?;

    let attestations = &mut interchange.records_mut(public_key_of(row)?).attestations;
    attestations.push(SignedAttestation {
        source_epoch,
        target_epoch,
        signing_root: Some(Root(fixed_bytes_column(row, 4)?)),
    });

    if greatest_source > source_epoch {
        // The greatest source belongs to another attestation, whose target does not matter.
        attestations.push(SignedAttestation {
            source_epoch: greatest_source,
            target_epoch: 0,
            signing_root: None,
        });
    }
    Ok(())
}

/// The validator whose public key is the first column.
pub(super) fn public_key_of(row: &Row) -> Result<PublicKey, ArchiveError> {
    let public_key: Option<&[u8]> = column(row, 0)?;
    if public_key.is_none() {
        return Err(ArchiveError::content(
            "a row refers to a validator that is not in the table validators",
        ));
    }

    Ok(PublicKey(fixed_bytes_column(row, 0)?))
}

fn u64_column(row: &Row, index: usize) -> Result<u64, ArchiveError> {
    column::<Uint>(row, index).map(|number| number.0)
}

fn decode_content<T: serde::de::DeserializeOwned>(row: &Row) -> Result<T, ArchiveError> {
    let content: &[u8] = column(row, 0)?;
    codec::decode(content).map_err(|error| ArchiveError::content(format!("content: {error}")))
}
