//! Moves validators between Web3Signer and a cluster, one database transaction per step.
//!
//! Web3Signer signs in a transaction that takes the validator's advisory locks and then reads
//! `enabled`. While we hold the same locks, we therefore see everything signed so far, and a change
//! to `enabled` applies to every later signature. An unfinished move has a row in
//! `consigner_moves`.

use std::collections::BTreeMap;
use std::time::Duration;

use consigner_rules::interchange::Interchange;
use consigner_rules::{HistoryImport, PublicKey, Root};
use tokio_postgres::{IsolationLevel, Row, Transaction};

use super::error::{failed, reading};
use super::read;
use super::{Web3SignerDb, Web3SignerError, connect};

/// The time limit for one step, including connecting. Kept short because validators may have no
/// signer during a step.
const STEP_MAX: Duration = Duration::from_secs(60);

/// Sets short timeouts, because Web3Signer waits for our locks, and makes commits synchronous, so
/// that they survive a crash.
const LIMITS: &str = "
SET LOCAL lock_timeout = '5s';
SET LOCAL statement_timeout = '20s';
SET LOCAL idle_in_transaction_session_timeout = '20s';
SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// `cluster`: the cluster that the validator moves to or from. `off_since`: since when it may be
/// without a signer; null once the cluster has it. `asked_at`: when the cluster was last asked to
/// import it.
const CREATE: &str = "CREATE TABLE consigner_moves (validator_id integer PRIMARY KEY, cluster text NOT NULL, \
                      off_since timestamptz, asked_at timestamptz)";

/// The statements that would give the role the rights it lacks. A move must not fail halfway for
/// lack of a right.
const MISSING_GRANTS: &str = "
SELECT quote_ident(current_user), string_agg(statement, '; ' ORDER BY position) FROM (
    SELECT 1 AS position, $2::text AS statement
    WHERE to_regclass('consigner_moves') IS NULL AND NOT has_schema_privilege(current_schema(), 'CREATE')
    UNION ALL
    SELECT 2, format('GRANT SELECT, INSERT, UPDATE, DELETE ON consigner_moves TO %I', current_user)
    WHERE CASE WHEN to_regclass('consigner_moves') IS NULL THEN NOT has_schema_privilege(current_schema(), 'CREATE')
        ELSE (SELECT NOT bool_and(has_table_privilege(to_regclass('consigner_moves'), needed))
            FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS needed) END
    UNION ALL
    SELECT 3, format('GRANT %s ON %I TO %I', needed, name, current_user)
    FROM (VALUES ('UPDATE', 'validators', false), ('INSERT', 'validators', true), ('INSERT', 'metadata', true),
        ('INSERT', 'signed_blocks', true), ('INSERT', 'signed_attestations', true),
        ('INSERT', 'low_watermarks', true), ('UPDATE', 'low_watermarks', true)) AS rights (needed, name, is_for_back)
    WHERE ($1 OR NOT is_for_back) AND NOT has_any_column_privilege(name, needed)
    UNION ALL
    SELECT 4, format('GRANT USAGE ON SEQUENCE %s TO %I', sequence, current_user)
    FROM pg_get_serial_sequence('validators', 'id') AS sequence
    WHERE $1 AND NOT has_sequence_privilege(sequence, 'USAGE')
) AS lacking HAVING count(*) > 0";

/// Seconds for which a request to import the validator may still reach the cluster. A node works on
/// such a request for at most ten minutes.
const IMPORT_PENDING_SECONDS: &str = "greatest(0, coalesce(extract(epoch FROM asked_at + interval '10 minutes' - clock_timestamp()), 0))::float8";

/// Seconds since the validator was taken from its signer; null once the cluster has it.
const WITHOUT_SIGNER_SECONDS: &str = "extract(epoch FROM clock_timestamp() - off_since)::float8";

const SWITCH_OFF: &str = "
WITH off AS (UPDATE validators SET enabled = false WHERE id = ANY($1) AND enabled RETURNING id)
INSERT INTO consigner_moves (validator_id, cluster, off_since) SELECT id, $2, clock_timestamp() FROM off
ON CONFLICT (validator_id) DO UPDATE SET cluster = excluded.cluster, off_since = excluded.off_since
RETURNING (SELECT public_key FROM validators WHERE id = validator_id)";

const RECORD_IMPORT_REQUEST: &str = "
UPDATE consigner_moves m SET asked_at = clock_timestamp() FROM validators v
WHERE v.id = m.validator_id AND NOT v.enabled AND m.off_since IS NOT NULL AND v.public_key = ANY($1)
    AND m.cluster = $2
RETURNING v.public_key";

const RECORD_MOVE_BACK: &str = "
INSERT INTO consigner_moves (validator_id, cluster, off_since)
SELECT id, $2, clock_timestamp() FROM validators WHERE id = ANY($1)
ON CONFLICT (validator_id) DO UPDATE SET cluster = excluded.cluster, off_since = excluded.off_since";

/// Web3Signer refuses anything below a low watermark, but at the watermark only if a signed row
/// exists there.
const RAISE_WATERMARKS: &str = "
WITH signed AS (
    SELECT v.id, given.slot::numeric AS slot, given.block, given.source::numeric AS source,
        given.target::numeric AS target, given.vote
    FROM unnest($1::bytea[], $2::text[], $3::bytea[], $4::text[], $5::text[], $6::bytea[])
        AS given (public_key, slot, block, source, target, vote)
    JOIN validators v ON v.public_key = given.public_key
), blocks AS (
    INSERT INTO signed_blocks (validator_id, slot, signing_root)
    SELECT id, slot, block FROM signed WHERE slot IS NOT NULL ON CONFLICT DO NOTHING
), votes AS (
    INSERT INTO signed_attestations (validator_id, source_epoch, target_epoch, signing_root)
    SELECT id, source, target, vote FROM signed WHERE target IS NOT NULL ON CONFLICT DO NOTHING
)
INSERT INTO low_watermarks AS low (validator_id, slot, source_epoch, target_epoch)
SELECT id, slot, source, target FROM signed
ON CONFLICT (validator_id) DO UPDATE SET slot = greatest(low.slot, excluded.slot),
    source_epoch = greatest(low.source_epoch, excluded.source_epoch),
    target_epoch = greatest(low.target_epoch, excluded.target_epoch)";

/// The database's record of a validator's move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The instance of the cluster that it moves from or to.
    pub cluster: String,
    /// For how long the validator has been without a signer, if it may be.
    pub off_for: Option<Duration>,
    /// For how long a call to import it may still arrive at the cluster; zero: none can.
    pub import_arrives_for: Duration,
}

/// The outcome for validators that the cluster has imported.
#[derive(Debug)]
pub struct Finished {
    /// For how long each was without a signer.
    pub without_signer: BTreeMap<PublicKey, Duration>,
    /// Validators that Web3Signer signs for again: somebody enabled them meanwhile, or the database
    /// lost the change.
    pub doubled: Vec<PublicKey>,
}

/// Validators that Web3Signer no longer signs for, and nobody else does yet.
#[derive(Debug)]
pub struct SwitchedOff {
    /// The validators, without those that somebody else had switched off.
    pub validators: Vec<PublicKey>,
    /// Those of them that were enabled until this call.
    pub stopped_now: Vec<PublicKey>,
    /// Everything that they have signed.
    pub histories: Vec<HistoryImport>,
    /// Whether an earlier call to import one of them may still arrive at the cluster.
    pub import_arrives: bool,
}

/// The direction of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Into the cluster.
    Over,
    /// Back to Web3Signer.
    Back,
}

/// The recorded moves. Fails if the role lacks a right that moving this way needs.
pub async fn recorded_moves(
    db: &Web3SignerDb,
    way: Way,
) -> Result<BTreeMap<PublicKey, Move>, Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        let read_only_sql = "SELECT current_setting('transaction_read_only')::bool";
        let is_read_only: bool =
            read::value(transaction, "the session's mode", read_only_sql).await?;
        if is_read_only {
            return Err(Web3SignerError::permanent(
                "moving validators writes to the database, but this session is read-only: use \
                 another role, or set default_transaction_read_only to off",
            ));
        }

        let missing_grants = transaction
            .query_opt(MISSING_GRANTS, &[&(way == Way::Back), &CREATE])
            .await;
        if let Some(row) = missing_grants.map_err(reading("the role's privileges"))? {
            let text = |index| {
                row.try_get::<_, &str>(index)
                    .map_err(reading("the role's privileges"))
            };
            return Err(Web3SignerError::permanent(format!(
                "the role {} lacks privileges that a move needs; have the owner of the database \
                 run this once: {}",
                text(0)?,
                text(1)?
            )));
        }

        if !has_table(transaction).await? {
            return Ok(BTreeMap::new());
        }

        let sql = format!(
            "SELECT public_key, {WITHOUT_SIGNER_SECONDS}, {IMPORT_PENDING_SECONDS}, cluster
             FROM consigner_moves JOIN validators ON id = validator_id"
        );
        let rows = transaction
            .query(sql.as_str(), &[])
            .await
            .map_err(reading("the moves"))?;
        rows.iter()
            .map(|row| Ok((public_key(row)?, read_move(row)?)))
            .collect()
    })
    .await
}

/// Switches validators off, and reads what they have signed until then.
///
/// Validators with an unfinished earlier move are returned again, so the call can be repeated.
pub async fn switch_off(
    db: &Web3SignerDb,
    cluster: &str,
    keys: &[PublicKey],
) -> Result<SwitchedOff, Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        ensure_table(transaction).await?;
        let ids = lock_validators(transaction, keys).await?;
        let disabled = transaction
            .query(SWITCH_OFF, &[&ids, &cluster])
            .await
            .map_err(failed("disabling validators"))?;
        let stopped_now = disabled.iter().map(public_key).collect::<Result<_, _>>()?;

        let sql = format!(
            "SELECT validator_id, {IMPORT_PENDING_SECONDS} > 0 FROM consigner_moves
             WHERE validator_id = ANY($1) AND cluster = $2 AND off_since IS NOT NULL"
        );
        let rows = transaction
            .query(sql.as_str(), &[&ids, &cluster])
            .await
            .map_err(reading("the moves"))?;
        let moving = column::<i32>(&rows, 0)?;
        let import_arrives = column::<bool>(&rows, 1)?.contains(&true);

        // The locks are held: every signature is committed, and no new one is made.
        let (root, _) = read::metadata(transaction).await?;
        let (found, unreadable) = read::validators(transaction, Some(&moving)).await?;
        if let Some(reason) = unreadable.into_iter().next() {
            return Err(Web3SignerError::permanent(format!(
                "{reason}: nothing was changed"
            )));
        }

        let validators = found.iter().map(|validator| validator.public_key).collect();
        let histories: Vec<HistoryImport> = found
            .into_iter()
            .filter_map(|validator| validator.history)
            .collect();
        if root.is_none() && !histories.is_empty() {
            return Err(Web3SignerError::permanent(read::NO_ROOT));
        }

        Ok(SwitchedOff {
            validators,
            stopped_now,
            histories,
            import_arrives,
        })
    })
    .await
}

/// Records that the cluster is about to be asked to import these validators. Only the returned
/// validators may be sent to the cluster; the others have been switched on again in the meantime.
pub async fn record_import_request(
    db: &Web3SignerDb,
    cluster: &str,
    keys: &[PublicKey],
) -> Result<Vec<PublicKey>, Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        let rows = transaction
            .query(RECORD_IMPORT_REQUEST, &[&key_bytes(keys), &cluster])
            .await
            .map_err(failed("recording the import request"))?;
        rows.iter().map(public_key).collect()
    })
    .await
}

/// Ends the moves of validators that the cluster has imported.
///
/// `import_arrives`: an unanswered request may still import them, and a move back must wait for it.
pub async fn finish(
    db: &Web3SignerDb,
    keys: &[PublicKey],
    import_arrives: bool,
) -> Result<Finished, Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        let ids = validator_ids(transaction, keys).await?;
        let sql = format!(
            "SELECT public_key, {WITHOUT_SIGNER_SECONDS} FROM consigner_moves JOIN validators ON id = validator_id
             WHERE id = ANY($1) AND off_since IS NOT NULL"
        );
        let rows = transaction
            .query(sql.as_str(), &[&ids])
            .await
            .map_err(reading("the moves"))?;

        let end_moves_sql = if import_arrives {
            "UPDATE consigner_moves SET off_since = NULL WHERE validator_id = ANY($1)"
        } else {
            "DELETE FROM consigner_moves WHERE validator_id = ANY($1)"
        };
        transaction
            .execute(end_moves_sql, &[&ids])
            .await
            .map_err(failed("ending the moves"))?;

        let enabled = "SELECT public_key FROM validators WHERE id = ANY($1) AND enabled";
        let enabled = transaction
            .query(enabled, &[&ids])
            .await
            .map_err(reading("the validators"))?;
        let doubled = enabled.iter().map(public_key).collect::<Result<_, _>>()?;

        Ok(Finished {
            without_signer: downtimes(&rows)?,
            doubled,
        })
    })
    .await
}

/// Records that validators are about to leave the cluster, and restricts Web3Signer to signing
/// above their history so far. Doing this first proves that the database accepts them before they
/// leave the cluster.
pub async fn prepare_move_back(
    db: &Web3SignerDb,
    cluster: &str,
    keys: &[PublicKey],
    signed: &Interchange,
) -> Result<(), Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        ensure_table(transaction).await?;
        let register =
            "INSERT INTO validators (public_key, enabled) SELECT given, false FROM unnest($1::bytea[]) AS given
             ON CONFLICT DO NOTHING";
        transaction.execute(register, &[&key_bytes(keys)]).await.map_err(failed("registering validators"))?;

        let ids = validator_ids(transaction, keys).await?;
        transaction.execute(RECORD_MOVE_BACK, &[&ids, &cluster]).await.map_err(failed("recording the moves"))?;

        check_or_record_chain(transaction, signed.genesis_validators_root()).await?;
        raise_watermarks(transaction, &signed.reduce()).await
    })
    .await
}

/// Lets Web3Signer sign, above `signed`, for validators that have left the cluster. Returns how
/// long each was without a signer, where known.
pub async fn switch_on(
    db: &Web3SignerDb,
    keys: &[PublicKey],
    signed: &Interchange,
) -> Result<BTreeMap<PublicKey, Duration>, Web3SignerError> {
    in_transaction(db, async |transaction: &Transaction<'_>| {
        let ids = lock_validators(transaction, keys).await?;
        check_or_record_chain(transaction, signed.genesis_validators_root()).await?;
        raise_watermarks(transaction, &signed.reduce()).await?;

        let end_moves_sql = format!(
            "DELETE FROM consigner_moves USING validators WHERE id = validator_id AND id = ANY($1)
             RETURNING public_key, {WITHOUT_SIGNER_SECONDS}, {IMPORT_PENDING_SECONDS} > 0"
        );
        let rows = transaction
            .query(end_moves_sql.as_str(), &[&ids])
            .await
            .map_err(failed("ending the moves"))?;
        if column::<bool>(&rows, 2)?.contains(&true) {
            let message = "a take-over of these validators is under way: retry after it has ended";
            return Err(Web3SignerError::permanent(message));
        }

        let switch_on = "UPDATE validators SET enabled = true WHERE id = ANY($1)";
        transaction
            .execute(switch_on, &[&ids])
            .await
            .map_err(failed("enabling validators"))?;
        downtimes(&rows)
    })
    .await
}

/// Lets Web3Signer sign only above `signed`, without switching any validator on or off.
pub async fn merge(db: &Web3SignerDb, signed: &Interchange) -> Result<(), Web3SignerError> {
    let keys: Vec<PublicKey> = signed.validators().keys().copied().collect();
    in_transaction(db, async |transaction: &Transaction<'_>| {
        lock_validators(transaction, &keys).await?;
        check_or_record_chain(transaction, signed.genesis_validators_root()).await?;
        raise_watermarks(transaction, &signed.reduce()).await
    })
    .await
}

/// Does everything in one transaction, on a connection of its own.
async fn in_transaction<T>(
    db: &Web3SignerDb,
    work: impl AsyncFnOnce(&Transaction<'_>) -> Result<T, Web3SignerError>,
) -> Result<T, Web3SignerError> {
    let limit = db.deadline.min(STEP_MAX);
    let step = async {
        let mut session = connect(db).await?;
        // Each statement sees what was committed before it, also after waiting for a lock.
        let started = session
            .client
            .build_transaction()
            .isolation_level(IsolationLevel::ReadCommitted)
            .start()
            .await;
        let transaction = started.map_err(reading("a transaction"))?;

        transaction
            .batch_execute(LIMITS)
            .await
            .map_err(reading("the limits of a transaction"))?;
        read::check_server(&transaction).await?;

        let output = work(&transaction).await?;
        transaction
            .commit()
            .await
            .map_err(failed("the commit"))
            .map(|()| output)
    };
    tokio::time::timeout(limit, step)
        .await
        .map_err(|_| Web3SignerError::deadline(limit))?
}

async fn has_table(transaction: &Transaction<'_>) -> Result<bool, Web3SignerError> {
    read::value(
        transaction,
        "the table of moves",
        "SELECT to_regclass('consigner_moves') IS NOT NULL",
    )
    .await
}

async fn ensure_table(transaction: &Transaction<'_>) -> Result<(), Web3SignerError> {
    if has_table(transaction).await? {
        return Ok(());
    }

    transaction
        .batch_execute(CREATE)
        .await
        .map_err(failed("creating the table of moves"))
}

async fn validator_ids(
    transaction: &Transaction<'_>,
    keys: &[PublicKey],
) -> Result<Vec<i32>, Web3SignerError> {
    let sql = "SELECT id FROM validators WHERE public_key = ANY($1) ORDER BY id";
    let rows = transaction
        .query(sql, &[&key_bytes(keys)])
        .await
        .map_err(reading("the validators"))?;
    column(&rows, 0)
}

/// Locks validators as Web3Signer does: in the order of their ids, blocks before attestations.
async fn lock_validators(
    transaction: &Transaction<'_>,
    keys: &[PublicKey],
) -> Result<Vec<i32>, Web3SignerError> {
    let ids = validator_ids(transaction, keys).await?;

    let locks = "SELECT pg_advisory_xact_lock(0, id), pg_advisory_xact_lock(1, id) FROM unnest($1::int4[]) AS id";
    transaction
        .execute(locks, &[&ids])
        .await
        .map_err(failed("waiting for Web3Signer's locks"))?;
    Ok(ids)
}

/// Fails if the database belongs to another chain. If the database has no chain recorded yet,
/// records this one.
async fn check_or_record_chain(
    transaction: &Transaction<'_>,
    root: &Root,
) -> Result<(), Web3SignerError> {
    let insert =
        "INSERT INTO metadata (id, genesis_validators_root) VALUES (1, $1) ON CONFLICT DO NOTHING";
    transaction
        .execute(insert, &[&root.0.as_slice()])
        .await
        .map_err(failed("recording the chain"))?;

    match read::metadata(transaction).await? {
        (Some(found), _) if found == *root => Ok(()),
        _ => Err(Web3SignerError::permanent(
            "the database belongs to another chain than the cluster: nothing was changed",
        )),
    }
}

/// Lets Web3Signer sign only above these histories.
async fn raise_watermarks(
    transaction: &Transaction<'_>,
    histories: &[HistoryImport],
) -> Result<(), Web3SignerError> {
    let keys: Vec<PublicKey> = histories.iter().map(|history| history.public_key).collect();

    // The statement takes one array per column.
    let mut slots: Vec<Option<String>> = Vec::new();
    let mut block_roots: Vec<Option<Vec<u8>>> = Vec::new();
    let mut sources: Vec<Option<String>> = Vec::new();
    let mut targets: Vec<Option<String>> = Vec::new();
    let mut vote_roots: Vec<Option<Vec<u8>>> = Vec::new();
    for history in histories {
        let block = history.block;
        let block_root = block.and_then(|block| block.signing_root);
        slots.push(block.map(|block| block.slot.to_string()));
        block_roots.push(block_root.map(|root| root.0.to_vec()));

        let vote = history.attestation;
        let at_max_target = vote.and_then(|vote| vote.at_max_target);
        sources.push(vote.map(|vote| vote.max_source_epoch.to_string()));
        targets.push(vote.map(|vote| vote.max_target_epoch.to_string()));
        vote_roots.push(at_max_target.map(|(_, root)| root.0.to_vec()));
    }

    let result = transaction
        .execute(
            RAISE_WATERMARKS,
            &[
                &key_bytes(&keys),
                &slots,
                &block_roots,
                &sources,
                &targets,
                &vote_roots,
            ],
        )
        .await;
    result
        .map_err(failed("raising the low watermarks"))
        .map(drop)
}

fn key_bytes(keys: &[PublicKey]) -> Vec<&[u8]> {
    keys.iter().map(|key| key.0.as_slice()).collect()
}

fn column<T: tokio_postgres::types::FromSqlOwned>(
    rows: &[Row],
    index: usize,
) -> Result<Vec<T>, Web3SignerError> {
    rows.iter()
        .map(|row| row.try_get(index))
        .collect::<Result<_, _>>()
        .map_err(reading("the moves"))
}

/// Reads the first column.
fn public_key(row: &Row) -> Result<PublicKey, Web3SignerError> {
    let key: &[u8] = row.try_get(0).map_err(reading("a public key"))?;
    let bytes = <[u8; 48]>::try_from(key);
    bytes.map(PublicKey).map_err(|_| {
        Web3SignerError::permanent(format!(
            "a public key has {} bytes, not 48: nothing was changed",
            key.len()
        ))
    })
}

/// Reads rows of a public key and [`WITHOUT_SIGNER_SECONDS`].
fn downtimes(rows: &[Row]) -> Result<BTreeMap<PublicKey, Duration>, Web3SignerError> {
    rows.iter()
        .map(|row| Ok((public_key(row)?, seconds(row, 1)?)))
        .collect()
}

fn read_move(row: &Row) -> Result<Move, Web3SignerError> {
    let off_for: Option<f64> = row.try_get(1).map_err(reading("the moves"))?;
    let off_for = off_for.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
    let cluster = row.try_get(3).map_err(reading("the moves"))?;
    Ok(Move {
        cluster,
        off_for,
        import_arrives_for: seconds(row, 2)?,
    })
}

fn seconds(row: &Row, index: usize) -> Result<Duration, Web3SignerError> {
    let seconds: f64 = row.try_get(index).map_err(reading("the moves"))?;
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}
