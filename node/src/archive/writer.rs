//! The exporter's connection: writes batches and gaps to the database, and moves the cluster's
//! cursor after them.

use super::batch::{Batch, BatchSize};
use super::other_cluster::{SUCCESSOR_SILENT, describe_other_writer, superseded_error};
use super::status::SharedStatus;
use consigner_base::error::one_line;
use consigner_postgres::archive::{Archive, ArchiveDb, ArchiveError, ArchivedCluster, ErrorKind};
use consigner_raft::{AdvanceError, Cluster, Maintenance, ProposeError};
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::ClusterIdentity;
use consigner_rules::{Command, PublicKey};
use std::time::{Duration, Instant};

/// How long to wait until this node has applied everything that was committed.
const BARRIER_DEADLINE: Duration = Duration::from_secs(5);

/// A connection to the archive. It is dropped after any error, so that the next attempt reads the
/// certificates and the password again.
pub(super) struct Writer<'a> {
    pub(super) cluster: &'a Maintenance,
    pub(super) status: &'a SharedStatus,
    pub(super) batch_size: &'a mut BatchSize,
    pub(super) archive: Archive,
    pub(super) archived: ArchivedCluster,
    deadline: Duration,
}

impl<'a> Writer<'a> {
    /// Waits until this node is up to date, connects to the primary, and checks that this cluster
    /// may write there.
    pub(super) async fn connect(
        database: &ArchiveDb,
        cluster: &'a Maintenance,
        status: &'a SharedStatus,
        batch_size: &'a mut BatchSize,
    ) -> Result<Self, ArchiveError> {
        let identity = cluster.read(|state| state.identity().cloned());
        let identity = identity
            .ok_or_else(|| ErrorKind::NotReady.error("the cluster is not initialised yet"))?;

        cluster
            .barrier(BARRIER_DEADLINE)
            .await
            .map_err(|error| ErrorKind::Cluster.error(error.to_string()))?;
        check_rules_version(cluster).await?;

        let mut archive = database.connect_to_primary().await?;
        archive.ensure_schema().await?;
        let archived = enter_archive(&mut archive, cluster, &identity).await?;

        Ok(Self {
            cluster,
            status,
            batch_size,
            archive,
            archived,
            deadline: database.deadline,
        })
    }

    /// Fails if a newer cluster writes to this archive. Such a cluster can start at any time, so
    /// this runs before every batch.
    pub(super) async fn check_successor(&mut self) -> Result<(), ArchiveError> {
        let successor = self
            .archive
            .successor(&self.archived, SUCCESSOR_SILENT)
            .await?;
        match successor {
            Some(successor) => Err(superseded_error(&successor)),
            None => Ok(()),
        }
    }

    /// The next batch out of this node's outbox.
    pub(super) async fn read(&self, from: ArchiveCursor, upto: u64) -> Result<Batch, ArchiveError> {
        Batch::read(self.cluster, from, upto, self.batch_size.rows()).await
    }

    pub(super) async fn write(&mut self, batch: &Batch) -> Result<(), ArchiveError> {
        let started = Instant::now();
        let Batch {
            before,
            rows,
            after,
            ..
        } = batch;

        let written = self
            .archive
            .write(&self.archived, before, rows, after, self.cluster.node_id())
            .await;
        written.inspect_err(|error| self.shrink_batches_on_timeout(error, batch))?;

        self.batch_size
            .grow_if_fast(rows.len(), started.elapsed(), self.deadline);
        self.status
            .record_write(rows.len(), started.elapsed(), after);
        Ok(())
    }

    /// Inserts the rows of a batch that the database has lost from the middle of the chain that
    /// ends at `head`.
    pub(super) async fn refill(
        &mut self,
        head: &ArchiveCursor,
        batch: &Batch,
    ) -> Result<(), ArchiveError> {
        let range = (batch.before.index, batch.after.index);
        let refilled = self
            .archive
            .refill(&self.archived, head, range, &batch.rows)
            .await;
        let rows = refilled.inspect_err(|error| self.shrink_batches_on_timeout(error, batch))?;

        if rows > 0 {
            self.status.record_refill(range, rows);
        }
        Ok(())
    }

    fn shrink_batches_on_timeout(&mut self, error: &ArchiveError, batch: &Batch) {
        if error.kind == ErrorKind::Deadline {
            self.batch_size.shrink_after_timeout(batch.rows.len());
        }
    }

    /// Records that the rows between the two cursors are lost, and stores every validator's current
    /// watermarks in their place. Returns the number of those validators.
    pub(super) async fn write_gap(
        &mut self,
        before: &ArchiveCursor,
        after: &ArchiveCursor,
        reason: &str,
    ) -> Result<u64, ArchiveError> {
        let baseline: Vec<_> = self.cluster.read(|state| state.histories().collect());
        self.archive
            .write_gap(
                &self.archived,
                before,
                after,
                &baseline,
                reason,
                self.cluster.node_id(),
            )
            .await?;

        self.status.record_gap(before.index, after);
        Ok(baseline.len() as u64)
    }

    /// Moves the cluster's cursor. Call this only after the database has confirmed the rows up to
    /// `to`, because nodes may then delete them.
    pub(super) async fn advance(
        &self,
        from: &ArchiveCursor,
        to: ArchiveCursor,
    ) -> Result<(), ArchiveError> {
        self.cluster
            .advance_archive(from.index, to)
            .await
            .map_err(|error| {
                let needs_rules = matches!(
                    error,
                    AdvanceError::Propose(ProposeError::NeedsRules { .. })
                );
                let kind = if needs_rules {
                    ErrorKind::NotReady
                } else {
                    ErrorKind::Cluster
                };
                kind.error(one_line(&error))
            })
    }
}

/// Finds this cluster in the archive. If the archive is another cluster's, the error names the keys
/// that both hold.
async fn enter_archive(
    archive: &mut Archive,
    cluster: &Cluster,
    identity: &ClusterIdentity,
) -> Result<ArchivedCluster, ArchiveError> {
    let mut error = match archive.register_cluster(identity).await {
        Err(error) if error.kind == ErrorKind::Foreign => error,
        entered => return entered,
    };

    let keys: Vec<PublicKey> =
        cluster.read(|state| state.keys().map(|sealed| sealed.public_key).collect());
    if let Ok(Some(other)) = archive
        .other_writer(&identity.cluster_id, Some(&keys))
        .await
    {
        error.message += &format!("; {}", describe_other_writer(&other));
    }

    Err(error)
}

/// Checks that the cluster's rules version allows `AdvanceArchive`, which needs a newer version
/// than a cluster starts with.
async fn check_rules_version(cluster: &Cluster) -> Result<(), ArchiveError> {
    let cursor = ArchiveCursor::begin(&cluster.cluster_id());
    let required_version = Command::AdvanceArchive {
        after: 0,
        mark: cursor,
    }
    .rules_needed();

    let current_version = cluster.read(|state| state.rules_version());
    if current_version >= required_version {
        return Ok(());
    }

    let lagging_nodes = cluster.members_lacking_rules(required_version).await;
    let lagging_nodes: Vec<String> = lagging_nodes.iter().map(ToString::to_string).collect();
    let reason = format!(
        "the cluster uses rules version {current_version}, but the archive needs \
         {required_version}. Nodes that do not support that version or do not answer: {}",
        if lagging_nodes.is_empty() {
            "none, so the version will be raised shortly".to_owned()
        } else {
            lagging_nodes.join(", ")
        }
    );
    Err(ErrorKind::NotReady.error(reason))
}
