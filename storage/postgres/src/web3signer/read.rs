//! Reads validators, histories and metadata in one transaction.

use std::time::Duration;

use consigner_rules::command::{HighWatermark, ImportedAttestation, ImportedBlock};
use consigner_rules::{HistoryImport, PublicKey, Root};
use futures::TryStreamExt as _;
use tokio_postgres::types::FromSqlOwned;
use tokio_postgres::{Client, IsolationLevel, Row, Transaction};

use super::error::reading;
use super::{SCHEMA_VERSION, SignerRecords, SignerValidator, Web3SignerError};

/// One row per validator, for the given ids or for all. Numbers come as text, because NUMERIC(20)
/// fits no 64-bit type. Each join to the newest rows finds at most one: (validator, slot) and
/// (validator, target) are unique in this schema.
const VALIDATORS: &str = "
SELECT v.id, v.public_key, v.enabled,
       coalesce(b.records, 0), b.slot::text, newest_block.signing_root,
       coalesce(a.records, 0), a.source::text, a.target::text,
       newest_vote.source_epoch::text, newest_vote.signing_root,
       low.slot::text, low.source_epoch::text, low.target_epoch::text
FROM validators v
LEFT JOIN (SELECT validator_id, count(*) AS records, max(slot) AS slot
           FROM signed_blocks WHERE $1::int4[] IS NULL OR validator_id = ANY($1)
           GROUP BY validator_id) b ON b.validator_id = v.id
LEFT JOIN signed_blocks newest_block ON newest_block.validator_id = v.id AND newest_block.slot = b.slot
LEFT JOIN (SELECT validator_id, count(*) AS records, max(source_epoch) AS source, max(target_epoch) AS target
           FROM signed_attestations WHERE $1::int4[] IS NULL OR validator_id = ANY($1)
           GROUP BY validator_id) a ON a.validator_id = v.id
LEFT JOIN signed_attestations newest_vote ON newest_vote.validator_id = v.id AND newest_vote.target_epoch = a.target
LEFT JOIN low_watermarks low ON low.validator_id = v.id
WHERE $1::int4[] IS NULL OR v.id = ANY($1)
ORDER BY v.public_key";

const METADATA: &str = "SELECT genesis_validators_root, high_watermark_epoch::text, high_watermark_slot::text FROM metadata WHERE id = 1";

pub(super) const NO_ROOT: &str = "the database has records but no genesis validators root: the chain of these records is \
     unknown";

const NOT_WEB3SIGNER: &str = "this is not a Web3Signer slashing-protection database: its table \"database_version\" is \
     missing or empty";

pub(super) async fn all(
    client: &mut Client,
    deadline: Duration,
) -> Result<SignerRecords, Web3SignerError> {
    let builder = client
        .build_transaction()
        .isolation_level(IsolationLevel::RepeatableRead)
        .read_only(true);
    let transaction = builder.start().await.map_err(reading("a transaction"))?;

    // The server must not keep running a query that nobody waits for.
    let limit = format!("SET LOCAL statement_timeout = {}", deadline.as_millis());
    transaction
        .batch_execute(&limit)
        .await
        .map_err(reading("a time limit"))?;

    check_server(&transaction).await?;
    let (genesis_validators_root, high_watermark) = metadata(&transaction).await?;

    let unowned = "SELECT EXISTS (SELECT FROM signed_attestations WHERE validator_id IS NULL)";
    let unowned_attestations = value(&transaction, "attestations", unowned).await?;
    // Filter only on `datname` and `pid`, which remain visible to an unprivileged role.
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
    let other_sessions = value(&transaction, "the sessions", sessions).await?;

    let (validators, unreadable) = validators(&transaction, None).await?;
    let has_records = validators
        .iter()
        .any(|validator| validator.history.is_some())
        || !unreadable.is_empty();
    if genesis_validators_root.is_none() && has_records {
        return Err(Web3SignerError::permanent(NO_ROOT));
    }

    Ok(SignerRecords {
        genesis_validators_root,
        high_watermark,
        validators,
        unreadable,
        unowned_attestations,
        other_sessions,
    })
}

/// The validators with these ids, or all; and a description of each row that is not understood.
pub(super) async fn validators(
    transaction: &Transaction<'_>,
    ids: Option<&[i32]>,
) -> Result<(Vec<SignerValidator>, Vec<String>), Web3SignerError> {
    let mut validators = Vec::new();
    let mut unreadable = Vec::new();

    let rows = transaction
        .query_raw(VALIDATORS, [ids])
        .await
        .map_err(reading("the validators"))?;
    let mut rows = std::pin::pin!(rows);
    while let Some(row) = rows.try_next().await.map_err(reading("the validators"))? {
        match parse_validator(&row) {
            Ok(validator) => validators.push(validator),
            Err(reason) => unreadable.push(reason),
        }
    }

    Ok((validators, unreadable))
}

pub(super) async fn check_server(transaction: &Transaction<'_>) -> Result<(), Web3SignerError> {
    let is_standby: bool = value(
        transaction,
        "the server's role",
        "SELECT pg_is_in_recovery()",
    )
    .await?;
    if is_standby {
        let message = "this server is a standby: it may lack the most recent signatures; connect to the \
             primary instead";
        return Err(Web3SignerError::transient(message));
    }

    let lacks_version_table: bool = value(
        transaction,
        "the tables",
        "SELECT to_regclass('database_version') IS NULL",
    )
    .await?;
    if lacks_version_table {
        return Err(Web3SignerError::permanent(NOT_WEB3SIGNER));
    }

    let version = transaction
        .query_opt("SELECT version FROM database_version WHERE id = 1", &[])
        .await;
    let version = version
        .map_err(reading("the schema version"))?
        .ok_or_else(|| Web3SignerError::permanent(NOT_WEB3SIGNER))?;

    match version.try_get(0).map_err(reading("the schema version"))? {
        SCHEMA_VERSION => Ok(()),
        found => Err(Web3SignerError::permanent(format!(
            "the database has schema version {found}, but only version {SCHEMA_VERSION} is \
             supported. Run the migrations of a current release of Web3Signer first, or export an \
             interchange file from Web3Signer"
        ))),
    }
}

pub(super) async fn metadata(
    transaction: &Transaction<'_>,
) -> Result<(Option<Root>, Option<HighWatermark>), Web3SignerError> {
    let row = transaction
        .query_opt(METADATA, &[])
        .await
        .map_err(reading("the metadata"))?;
    let Some(row) = row else {
        return Ok((None, None));
    };

    let root: Vec<u8> = row.try_get(0).map_err(reading("the metadata"))?;
    let root = <[u8; 32]>::try_from(root).map_err(|root| {
        Web3SignerError::permanent(format!(
            "metadata.genesis_validators_root has {} bytes, not 32",
            root.len()
        ))
    })?;

    let unusable =
        |reason| Web3SignerError::permanent(format!("the high watermark is not usable: {reason}"));
    let epoch = number(&row, 1).map_err(unusable)?;
    let slot = number(&row, 2).map_err(unusable)?;
    let limit = (epoch.is_some() || slot.is_some()).then(|| HighWatermark {
        epoch: epoch.unwrap_or(u64::MAX),
        slot: slot.unwrap_or(u64::MAX),
    });
    Ok((Some(Root(root)), limit))
}

/// The single value that `sql` returns.
pub(super) async fn value<T: FromSqlOwned>(
    transaction: &Transaction<'_>,
    what: &'static str,
    sql: &str,
) -> Result<T, Web3SignerError> {
    transaction
        .query_one(sql, &[])
        .await
        .and_then(|row| row.try_get(0))
        .map_err(reading(what))
}

/// Parses one row of [`VALIDATORS`].
fn parse_validator(row: &Row) -> Result<SignerValidator, String> {
    let id: i32 = column(row, 0)?;
    let key: Vec<u8> = column(row, 1)?;
    let public_key = <[u8; 48]>::try_from(key).map(PublicKey).map_err(|key| {
        format!(
            "validator {id}: its public key has {} bytes, not 48",
            key.len()
        )
    })?;

    let with_key = |reason: String| format!("validator {public_key}: {reason}");
    let history = parse_history(public_key, row).map_err(with_key)?;
    let enabled = column(row, 2).map_err(with_key)?;
    let blocks = column(row, 3).map_err(with_key)?;
    let attestations = column(row, 6).map_err(with_key)?;
    Ok(SignerValidator {
        public_key,
        enabled,
        blocks,
        attestations,
        history,
    })
}

/// The maxima over both the signed rows and the low watermarks. The watermarks count because
/// Web3Signer prunes the rows below them and refuses to sign there.
fn parse_history(public_key: PublicKey, row: &Row) -> Result<Option<HistoryImport>, String> {
    let newest_slot = number(row, 4)?;
    let block = newest_slot.max(number(row, 11)?).map(|slot| {
        // The stored root belongs to the newest block, not to a low watermark above it.
        let signing_root = if newest_slot == Some(slot) {
            root(row, 5)
        } else {
            None
        };
        ImportedBlock { slot, signing_root }
    });

    let newest_target = number(row, 8)?;
    let newest_source = number(row, 9)?;
    let source = number(row, 7)?.max(number(row, 12)?);
    let target = newest_target.max(number(row, 13)?);
    let attestation = source
        .zip(target)
        .map(|(max_source_epoch, max_target_epoch)| {
            let at_max_target = if newest_target == Some(max_target_epoch) {
                newest_source.zip(root(row, 10))
            } else {
                None
            };
            ImportedAttestation {
                max_source_epoch,
                max_target_epoch,
                at_max_target,
            }
        });

    let has_history = block.is_some() || attestation.is_some();
    Ok(has_history.then_some(HistoryImport {
        public_key,
        block,
        attestation,
    }))
}

fn column<'a, T: tokio_postgres::types::FromSql<'a>>(
    row: &'a Row,
    index: usize,
) -> Result<T, String> {
    row.try_get(index).map_err(|error| error.to_string())
}

/// NUMERIC(20) goes up to twenty nines, more than 64 bits hold.
fn number(row: &Row, index: usize) -> Result<Option<u64>, String> {
    let text: Option<&str> = column(row, index)?;
    let name = row
        .columns()
        .get(index)
        .map_or("a number", |column| column.name());
    text.map(|text| {
        text.parse()
            .map_err(|_| format!("{name} is {text}, which is not a 64-bit number"))
    })
    .transpose()
}

/// A root that is not 32 bytes long is treated as unknown, which is the safest interpretation.
fn root(row: &Row, index: usize) -> Option<Root> {
    let bytes: Option<Vec<u8>> = column(row, index).ok()?;
    bytes.and_then(|bytes| bytes.try_into().ok()).map(Root)
}
