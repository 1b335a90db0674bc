//! A cluster in this process, its exporters, their database.

use crate::archive_db::archive_db;
use crate::support::{DEADLINE, Lab, attestation, sign, steady};
use consigner_api::{ArchiveAccess, ArchiveAccessError};
use consigner_node::archive::{DatabaseArchive, start};
use consigner_node::config::archive::PostgresConfig;
use consigner_postgres::archive::{Archive, ArchiveDb, Roles, VerifyReport, migrate, verify};
use consigner_raft::{Committer, DiskOptions, Leadership, Maintenance, OutboxOptions};
use consigner_testkit::postgres::{OWNER, Postgres, READER, WRITER};
use consigner_testkit::wait::{Deadline, until};
use consigner_wire::{BackfillReport, ExportFailure, ExporterState, ExporterStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::task::AbortOnDropHandle;

/// Empties the archive.
pub const LOST: &str =
    "TRUNCATE consigner.batches, consigner.gaps, consigner.baselines, consigner.signed_blocks,
    consigner.signed_attestations, consigner.signed_exits, consigner.refusals, consigner.key_events,
    consigner.policy_events, consigner.cluster_events";

/// An exporter, until it is dropped.
pub struct Running {
    pub archive: Arc<DatabaseArchive>,
    _task: AbortOnDropHandle<()>,
}

pub struct Site<'p> {
    pub postgres: &'p Postgres,
    pub lab: Lab,
    pub exporters: BTreeMap<u64, Running>,
    database: &'static str,
    config: PostgresConfig,
    /// The greatest target that was signed.
    target: u64,
}

impl<'p> Site<'p> {
    /// A cluster of nodes with these outboxes, whose first node leads; those in `exporting` export.
    pub async fn start(
        postgres: &'p Postgres,
        database: &'static str,
        outboxes: BTreeMap<u64, OutboxOptions>,
        exporting: &[u64],
        disk: Option<DiskOptions>,
    ) -> Self {
        let mut lab = Lab::new(outboxes.len() as u64, 10);
        lab.timing = steady();
        lab.disks = disk
            .into_iter()
            .flat_map(|disk| outboxes.keys().map(move |id| (*id, disk.clone())))
            .collect();
        lab.outboxes = outboxes;
        lab.found().await;

        // Moving the cursor needs newer rules than a cluster starts with.
        until("the rules", async || {
            lab.nodes
                .values()
                .all(|node| node.cluster.read(|state| state.rules_version()) >= 3)
        })
        .await;

        postgres.archive(database);
        let config = config(postgres, database);
        let mut site = Self {
            postgres,
            lab,
            exporters: BTreeMap::new(),
            database,
            config,
            target: 0,
        };

        let roles = Roles {
            writer: Some(WRITER.to_owned()),
            reader: Some(READER.to_owned()),
        };
        migrate::apply(&mut site.connect(OWNER).await, &roles)
            .await
            .unwrap();

        site.lead(1).await;
        for id in exporting {
            site.export(*id);
        }

        site
    }

    pub fn cluster(&self, id: u64) -> &Committer {
        self.lab.cluster(id)
    }

    /// Starts the exporter of a node.
    pub fn export(&mut self, id: u64) {
        let (archive, run) = start(&self.config, Maintenance::clone(self.cluster(id)));
        let task = AbortOnDropHandle::new(tokio::spawn(run));
        self.exporters.insert(
            id,
            Running {
                archive,
                _task: task,
            },
        );
    }

    /// Makes a node the leader.
    pub async fn lead(&self, id: u64) {
        let began = Instant::now();
        while self.cluster(id).leadership() != Leadership::This {
            assert!(began.elapsed() < DEADLINE, "node {id} does not lead");

            let leader = self.lab.leader().await;
            let _moved_or_again = self
                .cluster(leader)
                .hand_over(Some(id), Duration::from_secs(5))
                .await;
            self.cluster(id).barrier(DEADLINE).await.unwrap();
        }
    }

    /// Signs `count` more attestations through this node.
    pub async fn attest(&mut self, id: u64, count: u64) {
        for _ in 0..count {
            self.target += 1;
            sign(
                self.cluster(id),
                &attestation(self.target - 1, self.target, 1),
            )
            .await
            .unwrap();
        }
    }

    /// The target of the newest attestation.
    pub const fn newest(&self) -> u64 {
        self.target
    }

    pub fn sql(&self, text: &str) -> String {
        self.postgres.sql(self.database, text).trim().to_owned()
    }

    /// The number of distinct attestations; one whose answer was lost may be stored twice, as a
    /// repeat.
    pub fn targets(&self) -> u64 {
        self.sql("SELECT count(DISTINCT target_epoch) FROM consigner.signed_attestations")
            .parse()
            .unwrap()
    }

    /// Waits long enough for the exporter's next try, whose pauses grow while a failure lasts.
    pub async fn later(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let deadline = Deadline::default();
        while !holds() {
            deadline
                .pause(format!("waited too long for {what}: {:?}", self.statuses()))
                .await;
        }
    }

    fn statuses(&self) -> Vec<ExporterStatus> {
        self.exporters
            .values()
            .map(|running| running.archive.status())
            .collect()
    }

    /// The database loses everything.
    pub fn lose(&self) {
        self.sql(LOST);
        self.postgres.end_sessions();
    }

    /// Waits until everything is archived, these nodes know it, and those that keep nothing have
    /// purged it.
    pub async fn archived(&self, leader: u64, nodes: &[u64]) {
        let newest = format!(
            "SELECT max(log_index) FROM consigner.signed_attestations WHERE target_epoch = {}",
            self.target
        );
        self.later("the newest row", || !self.sql(&newest).is_empty())
            .await;
        let index = self.sql(&newest).parse().unwrap();

        let exports = || self.exporters[&leader].archive.status().state == ExporterState::Exporting;
        self.later("the cursor", || {
            exports() && nodes.iter().all(|id| self.has_settled_up_to(*id, index))
        })
        .await;
    }

    /// Whether the node's cursor has reached `index`, no row waits behind it, and a node that keeps
    /// nothing has purged the rest. Asks the outbox itself, because its status is up to a second
    /// old.
    fn has_settled_up_to(&self, id: u64, index: u64) -> bool {
        let cluster = self.cluster(id);
        let Some(cursor) = cluster
            .archive_cursor()
            .filter(|cursor| cursor.index >= index)
        else {
            return false;
        };

        let keeps = !self.lab.outboxes[&id].keep_confirmed.is_zero();
        let is_purged = cluster.recorded_since().unwrap() >= cursor.index;
        // A segment can be removed while it is read.
        let nothing_waits = cluster
            .recorded_after(cursor.index, 1)
            .is_ok_and(|rows| rows.is_empty());
        nothing_waits && (keeps || is_purged)
    }

    /// Waits until this node's current or last failure has this class.
    pub async fn troubled(&self, id: u64, class: &str) -> ExportFailure {
        let mut found = None;
        self.later(class, || {
            let status = self.exporters[&id].archive.status();
            found = status
                .trouble
                .into_iter()
                .chain(status.last_trouble)
                .find(|trouble| trouble.class == class);
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Waits until this node's current failure has this class, and this text in its reason.
    pub async fn failing(&self, id: u64, class: &str, text: &str) {
        let trouble = || self.exporters[&id].archive.status().trouble;
        self.later(text, || {
            trouble().is_some_and(|failure| failure.class == class && failure.reason.contains(text))
        })
        .await;
    }

    /// Retries during an election or while the database does not answer, but fails if that lasts.
    pub async fn backfill(&self, id: u64, accept_gap: bool) -> Result<BackfillReport, String> {
        let began = Instant::now();
        loop {
            match self.exporters[&id].archive.backfill(accept_gap).await {
                Ok(report) => return Ok(report),
                Err(ArchiveAccessError::Refused(reason)) => return Err(reason),
                Err(error) => assert!(began.elapsed() < DEADLINE, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Asserts that the chain is intact and ends at the cluster's cursor.
    pub async fn verified(&self, id: u64) -> VerifyReport {
        let mut archive = self.connect(WRITER).await;
        let clusters = archive.clusters().await.unwrap();
        let report = verify(&mut archive, &clusters[0], None, |_, _| ())
            .await
            .unwrap();

        assert!(report.is_complete(), "{report:#?}");
        assert_eq!(report.head, self.cluster(id).archive_cursor());
        report
    }

    pub async fn connect(&self, role: &str) -> Archive {
        archive_db(self.postgres, role, self.database, DEADLINE)
            .connect()
            .await
            .unwrap()
    }
}

fn config(postgres: &Postgres, database: &str) -> PostgresConfig {
    // Long enough for a loaded machine to connect; a hanging database delays the test by as much.
    let deadline = Duration::from_secs(3);
    PostgresConfig {
        database: ArchiveDb {
            application: ArchiveDb::APPLICATION,
            ..archive_db(postgres, WRITER, database, deadline)
        },
        // Few, so that there is more than one batch of everything.
        batch_rows: 5,
        flush_interval: Duration::from_millis(50),
    }
}
