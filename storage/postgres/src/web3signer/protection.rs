//! A copy of Web3Signer's slashing check for attestations, used by `consigner bench` as a baseline.
//! It does not protect any real signature.
//!
//! Columns, indexes and the order of statements are those of schema version 12: a lock, seven
//! reads, an insert and the commit, each a round trip.

use std::ops::Range;

use futures::future::try_join;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Statement};

use super::error::{failed, reading};
use super::{Web3SignerDb, Web3SignerError, connect};
use crate::connection::Session;

/// Keys and indexes come after the rows, which is faster. Web3Signer has two indexes on the same
/// columns too.
const INDEXES: &str = "
    ALTER TABLE validators ADD PRIMARY KEY (id);
    ALTER TABLE low_watermarks ADD UNIQUE (validator_id), ADD FOREIGN KEY (validator_id) REFERENCES validators;
    ALTER TABLE signed_attestations
        ADD PRIMARY KEY (id), ADD UNIQUE (validator_id, target_epoch),
        ADD FOREIGN KEY (validator_id) REFERENCES validators;
    CREATE INDEX ON signed_attestations (validator_id, target_epoch)";

/// The columns that every search of the history returns.
const HISTORY: &str = "SELECT validator_id, source_epoch, target_epoch, signing_root FROM signed_attestations WHERE validator_id = $1";

/// An attestation to be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attestation {
    /// The validator's row, from 0.
    pub validator: i32,
    /// Source epoch.
    pub source: i64,
    /// Target epoch.
    pub target: i64,
    /// Signing root.
    pub root: [u8; 32],
}

/// The result of the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckOutcome {
    /// It is committed, and may be signed.
    Allowed,
    /// The validator is unknown or disabled.
    Disabled,
    /// The epochs are out of order, or outside of the watermarks.
    OutOfRange,
    /// Another root has this target.
    DoubleVote,
    /// An earlier vote surrounds it.
    Surrounded,
    /// It surrounds an earlier vote.
    Surrounds,
}

/// Creates the tables in an empty database, with a vote of each validator for each of the target
/// epochs.
pub async fn create(
    db: &Web3SignerDb,
    validators: i32,
    targets: &Range<i64>,
) -> Result<(), Web3SignerError> {
    let Range { start, end } = targets;
    // Epoch by epoch, as a signer writes them: the votes of one validator lie on different pages.
    let rows = format!(
        "CREATE TABLE metadata (id integer PRIMARY KEY, high_watermark_epoch numeric(20));
         CREATE TABLE validators (id integer, public_key bytea NOT NULL, enabled boolean NOT NULL);
         CREATE TABLE low_watermarks (validator_id integer NOT NULL,
             source_epoch numeric(20), target_epoch numeric(20));
         CREATE TABLE signed_attestations (id bigserial, validator_id integer,
             source_epoch numeric(20) NOT NULL, target_epoch numeric(20) NOT NULL, signing_root bytea);
         INSERT INTO metadata VALUES (1, NULL);
         INSERT INTO validators SELECT id, sha384(int4send(id)), true FROM generate_series(0, {validators} - 1) id;
         INSERT INTO low_watermarks SELECT id, {start} - 1, {start} FROM validators;
         INSERT INTO signed_attestations (validator_id, source_epoch, target_epoch, signing_root)
             SELECT id, epoch - 1, epoch, sha256(int8send(epoch))
             FROM generate_series({start}::bigint, {end} - 1) epoch, validators ORDER BY epoch, id"
    );

    let session = connect(db).await?;
    // Commit locally, because a synchronous standby is only created later, as a copy of these rows.
    // Vacuum and checkpoint now, so that neither runs during the measurement.
    for step in [
        "SET synchronous_commit = local",
        &rows,
        INDEXES,
        "VACUUM ANALYZE",
        "CHECKPOINT",
    ] {
        session
            .client
            .batch_execute(step)
            .await
            .map_err(failed("creating the history"))?;
    }

    Ok(())
}

/// Whether commits wait for a standby.
pub async fn has_synchronous_standby(db: &Web3SignerDb) -> Result<bool, Web3SignerError> {
    let session = connect(db).await?;
    let standbys = session
        .client
        .query(
            "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'",
            &[],
        )
        .await;
    Ok(!standbys.map_err(reading("the standbys"))?.is_empty())
}

/// A connection with its prepared statements.
pub struct Protection {
    session: Session,
    statements: Statements,
}

impl Protection {
    /// Connects to a database that [`create`] has filled.
    pub async fn connect(db: &Web3SignerDb) -> Result<Self, Web3SignerError> {
        let session = connect(db).await?;
        let statements = Statements::prepare(&session.client)
            .await
            .map_err(failed("preparing the statements"))?;
        Ok(Self {
            session,
            statements,
        })
    }

    /// Checks and records an attestation in one transaction. After an error the connection is of no
    /// more use.
    pub async fn attest(&mut self, vote: &Attestation) -> Result<CheckOutcome, Web3SignerError> {
        let client = &self.session.client;
        let transaction = async {
            // JDBC sends BEGIN along with the first statement.
            try_join(
                client.batch_execute("BEGIN"),
                client.execute(&self.statements.lock, &[&vote.validator]),
            )
            .await?;
            let verdict = self.judge(vote).await?;
            client.batch_execute("COMMIT").await.map(|()| verdict)
        };
        transaction.await.map_err(failed("the slashing check"))
    }

    async fn judge(&self, vote: &Attestation) -> Result<CheckOutcome, Error> {
        let Attestation {
            validator,
            source,
            target,
            root,
        } = vote;
        let root = &root.as_slice();
        let client = &self.session.client;
        let statements = &self.statements;

        let Some(row) = client.query_opt(&statements.enabled, &[validator]).await? else {
            return Ok(CheckOutcome::Disabled);
        };
        if !row.try_get::<_, bool>(0)? {
            return Ok(CheckOutcome::Disabled);
        }

        let high: Option<i64> = client
            .query_one(&statements.high_watermark, &[])
            .await?
            .try_get(0)?;
        let low = client
            .query_one(&statements.low_watermark, &[validator])
            .await?;
        let is_low = *source < low.try_get(0)? || *target < low.try_get(1)?;
        if source > target || is_low || high.is_some_and(|high| *target >= high) {
            return Ok(CheckOutcome::OutOfRange);
        }

        let by_root: [&(dyn ToSql + Sync); 3] = [validator, target, root];
        let by_epochs: [&(dyn ToSql + Sync); 3] = [validator, source, target];
        for (search, parameters, verdict) in [
            (&statements.other_root, by_root, CheckOutcome::DoubleVote),
            (&statements.wider, by_epochs, CheckOutcome::Surrounded),
            (&statements.narrower, by_epochs, CheckOutcome::Surrounds),
            (&statements.same_root, by_root, CheckOutcome::Allowed),
        ] {
            if !client.query(search, &parameters).await?.is_empty() {
                return Ok(verdict);
            }
        }

        client
            .execute(&statements.insert, &[validator, source, target, root])
            .await?;
        Ok(CheckOutcome::Allowed)
    }
}

struct Statements {
    lock: Statement,
    enabled: Statement,
    high_watermark: Statement,
    low_watermark: Statement,
    other_root: Statement,
    wider: Statement,
    narrower: Statement,
    same_root: Statement,
    insert: Statement,
}

impl Statements {
    async fn prepare(client: &Client) -> Result<Self, Error> {
        let search =
            async |condition: &str| client.prepare(&format!("{HISTORY} AND {condition}")).await;
        let newest = "ORDER BY target_epoch DESC LIMIT 1";
        let low = "SELECT source_epoch::bigint, target_epoch::bigint FROM low_watermarks WHERE validator_id = $1";
        let insert = "INSERT INTO signed_attestations (validator_id, source_epoch, target_epoch, signing_root)
                      VALUES ($1, $2::bigint, $3::bigint, $4)";

        Ok(Self {
            lock: client
                .prepare("SELECT pg_advisory_xact_lock(1, $1)")
                .await?,
            enabled: client
                .prepare("SELECT enabled FROM validators WHERE id = $1")
                .await?,
            high_watermark: client
                .prepare("SELECT high_watermark_epoch::bigint FROM metadata WHERE id = 1")
                .await?,
            low_watermark: client.prepare(low).await?,
            other_root: search("target_epoch = $2::bigint AND signing_root IS DISTINCT FROM $3")
                .await?,
            wider: search(&format!(
                "source_epoch < $2::bigint AND target_epoch > $3::bigint {newest}"
            ))
            .await?,
            narrower: search(&format!(
                "source_epoch > $2::bigint AND target_epoch < $3::bigint {newest}"
            ))
            .await?,
            same_root: search("target_epoch = $2::bigint AND signing_root = $3").await?,
            insert: client.prepare(insert).await?,
        })
    }
}
