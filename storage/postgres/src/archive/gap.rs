//! Records that rows are lost, in the chain itself, so that an archive with a gap can never pass as
//! complete.

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::{HistoryImport, codec};
use tokio_postgres::types::Type;

use super::chain::Append;
use super::numeric::Uint;
use super::project::{Marks, escape};
use super::session::Parameter;
use super::validators::validator_ids;
use super::write::check_no_other_rows;
use super::{Archive, ArchiveError, ArchivedCluster};

const GAP: &str =
    "INSERT INTO consigner.gaps (cluster, after_index, last_index, reason, written_by)
    VALUES ($1, $2, $3, $4, $5)";

const BASELINE: &str = "INSERT INTO consigner.baselines
    (cluster, last_index, validator, slot, source_epoch, target_epoch, content)
    SELECT $1, $2, * FROM unnest($3::integer[], $4::numeric[], $5::numeric[], $6::numeric[], $7::bytea[])";

impl Archive {
    /// Records that the rows of `(before, after]` are lost, with the reason and each validator's
    /// signed maxima.
    pub async fn write_gap(
        &mut self,
        cluster: &ArchivedCluster,
        before: &ArchiveCursor,
        after: &ArchiveCursor,
        baseline: &[HistoryImport],
        reason: &str,
        node: u64,
    ) -> Result<(), ArchiveError> {
        let mut expected_after = *before;
        expected_after.skip(after.index);
        if expected_after != *after || before.index >= after.index {
            return Err(ArchiveError::bad_batch(
                "the cursor after the gap does not follow from the cursor before it",
            ));
        }

        let transaction = self.begin("write a gap").await?;
        let append = Append::begin(transaction, cluster, *before, *after).await?;
        // Stored rows are not lost, and a gap over them could never be verified.
        check_no_other_rows(
            &append.transaction,
            (cluster.id, append.after_index, append.last_index),
            &[],
        )
        .await?;

        let values: [Parameter<'_>; 5] = [
            (&cluster.id, Type::INT4),
            (&append.after_index, Type::INT8),
            (&append.last_index, Type::INT8),
            (&escape(reason), Type::TEXT),
            (&node.cast_signed(), Type::INT8),
        ];
        append.transaction.query(GAP, &values).await?;

        write_baseline(&append, baseline).await?;
        append.commit(true, node).await
    }
}

async fn write_baseline(
    append: &Append<'_>,
    baseline: &[HistoryImport],
) -> Result<(), ArchiveError> {
    let ids = validator_ids(
        &append.transaction,
        baseline.iter().map(|history| &history.public_key).collect(),
    )
    .await?;

    let validators: Vec<Option<&i32>> = baseline
        .iter()
        .map(|history| ids.get(&history.public_key))
        .collect();
    let mark_column = |field: fn(Marks) -> Option<u64>| -> Vec<Option<Uint>> {
        baseline
            .iter()
            .map(|history| field(Marks::of_history(history)).map(Uint))
            .collect()
    };
    let content: Vec<Vec<u8>> = baseline.iter().map(codec::encode).collect();

    let values: [Parameter<'_>; 7] = [
        (&append.cluster, Type::INT4),
        (&append.last_index, Type::INT8),
        (&validators, Type::INT4_ARRAY),
        (&mark_column(|marks| marks.slot), Type::NUMERIC_ARRAY),
        (
            &mark_column(|marks| marks.source_epoch),
            Type::NUMERIC_ARRAY,
        ),
        (
            &mark_column(|marks| marks.target_epoch),
            Type::NUMERIC_ARRAY,
        ),
        (&content, Type::BYTEA_ARRAY),
    ];
    append.transaction.query(BASELINE, &values).await.map(drop)
}
