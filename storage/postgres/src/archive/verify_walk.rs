//! Recomputes the hash chain from batches and rows in log order. A bad batch does not hide faults
//! in the next, because each batch is checked from its own stored starting hash.

use std::fmt;

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Change, Root};

use super::ArchivedCluster;
use super::project::Table;
use super::read::Gap;
use super::rows::Stored;
use super::verify_report::{RowLocation, VerifyReport};
use consigner_storage::records::{Break, ChainHead, Finding, Link, Verifier, Witness};

/// A row of the table `batches`.
pub(super) struct Batch {
    /// The log index before the batch's first entry.
    pub(super) after: u64,
    pub(super) rows: u64,
    /// The hash that the batch continues.
    pub(super) chain_before: Root,
    /// The last log index, the running total of rows, and the hash after the batch.
    pub(super) end: ArchiveCursor,
    pub(super) is_gap: bool,
}

impl Batch {
    fn location(&self) -> RowLocation {
        RowLocation {
            batch: Some((self.after, self.end.index)),
            ..RowLocation::default()
        }
    }
}

/// A verification in progress. For each batch, call `begin_batch`, `add_row` for its rows, and
/// `end_batch`; then call `end_chain`.
pub(super) struct Walk<'a> {
    pub(super) report: VerifyReport,
    cluster: &'a ArchivedCluster,
    /// The chain computed from this batch's rows so far.
    computed: ArchiveCursor,
    /// Follows the hashes stored in the batches, and compares them with the cluster's cursor.
    pub(super) verifier: Verifier<Finding<RowLocation>, (u64, Root)>,
    /// Index, ordinal and time of the previous row.
    previous: Option<(i64, i32, i64)>,
    rows_in_batch: u64,
    /// The ranges of the batches that are marked as gaps.
    gaps: Vec<(u64, u64)>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(cluster: &'a ArchivedCluster, confirmed: Option<ArchiveCursor>) -> Self {
        let begin = ArchiveCursor::begin(&cluster.cluster_id);
        let report = VerifyReport {
            lineage: cluster.cluster_id,
            head: None,
            batches: 0,
            rows: 0,
            tables: Table::ALL.map(|table| (table.name(), 0)).into(),
            gaps: Vec::new(),
            faults: Vec::new(),
            more_faults: 0,
        };
        let witness = confirmed.map(|cursor| Witness {
            name: "the cluster",
            head: cursor.into(),
        });

        let mut walk = Self {
            report,
            cluster,
            computed: begin,
            verifier: Verifier::new(Some(begin.into()), witness),
            previous: None,
            rows_in_batch: 0,
            gaps: Vec::new(),
        };
        walk.compare_cluster_cursor(0);
        walk
    }

    pub(super) fn begin_batch(&mut self, batch: &Batch) {
        let location = batch.location();
        let after = batch.after;
        let ChainHead {
            seq: previous_end,
            hash: (previous_total, _),
        } = self.verifier.head.unwrap_or(self.computed.into());
        // The row count is checked separately, so that the fault can name the expected value.
        let before = ArchiveCursor {
            index: after,
            rows: previous_total,
            chain: batch.chain_before,
        };

        match self.verifier.follow(&Link::between(before, batch.end)) {
            None => {}
            Some(Break::Skips) => {
                self.report_fault(
                    location,
                    format!("no batch covers the log indexes ({previous_end}, {after}]: a batch was deleted"),
                );
            }
            Some(Break::Overlaps) => {
                self.report_fault(location, format!("this batch begins after log index {after}, but the previous batch ends at {previous_end}"));
            }
            Some(Break::Forks) => self.report_fault(
                location,
                "this batch does not begin with the hash that the previous batch ends with",
            ),
        }

        let total = previous_total.saturating_add(batch.rows);
        if after == previous_end && total != batch.end.rows {
            self.report_fault(
                location,
                format!(
                    "this batch records a running total of {} rows, but the batches add up to {total}",
                    batch.end.rows
                ),
            );
        }

        self.report.batches += 1;
        self.rows_in_batch = 0;
        self.computed = ArchiveCursor {
            rows: batch.end.rows.saturating_sub(batch.rows),
            ..before
        };
    }

    /// Checks a row that comes before the end of `batch`, or after the last batch.
    pub(super) fn add_row(&mut self, batch: Option<&Batch>, row: Stored) {
        self.report.rows += 1;
        let mut table_counts = self.report.tables.iter_mut();
        if let Some((_, count)) = table_counts.find(|(name, _)| *name == row.table.name()) {
            *count += 1;
        }

        let batch = batch.filter(|batch| row.index > batch.after.cast_signed());
        let batch_location = batch.map(Batch::location).unwrap_or_default();
        let location = RowLocation {
            table: Some(row.table.name()),
            index: Some(row.index),
            ordinal: Some(row.ordinal),
            ..batch_location
        };

        match batch {
            None => return self.report_fault(location, "this row belongs to no batch"),
            Some(batch) if batch.is_gap => {
                return self.report_fault(
                    location,
                    "this row is in a range that is recorded as lost (a gap)",
                );
            }
            Some(_) => self.rows_in_batch += 1,
        }

        let previous = self
            .previous
            .replace((row.index, row.ordinal, row.proposed_at_ms));
        let previous_in_entry = previous.filter(|(index, _, _)| *index == row.index);
        if previous_in_entry.is_some_and(|(_, ordinal, _)| ordinal == row.ordinal) {
            return self.report_fault(location, "another row has the same log index and ordinal");
        }

        let expected_ordinal =
            previous_in_entry.map_or(0, |(_, ordinal, _)| i64::from(ordinal) + 1);
        if expected_ordinal != i64::from(row.ordinal) {
            self.report_fault(
                location,
                format!(
                    "rows are missing before this one: expected ordinal {expected_ordinal} of \
                     this log entry"
                ),
            );
        }

        if previous_in_entry.is_some_and(|(_, _, time)| time != row.proposed_at_ms) {
            self.report_fault(
                location,
                "this row has a different time than the previous row of the same log entry",
            );
        }

        let row = match row.into_archive_row() {
            Ok(row) => row,
            Err(fault) => return self.report_fault(location, fault),
        };

        self.compare_cluster_cursor(row.index.saturating_sub(1));
        self.computed.add(&row);
        if let Change::ClusterInitialised(identity) = &row.change {
            self.compare_identity(location, identity);
        }
    }

    pub(super) fn end_batch(&mut self, batch: &Batch) {
        let location = batch.location();
        if batch.is_gap {
            self.gaps.extend(location.batch);
            self.computed.skip(batch.end.index);
        }
        self.computed.pass(batch.end.index);

        if self.rows_in_batch != batch.rows {
            self.report_fault(
                location,
                format!(
                    "this batch was written with {} rows, but now has {}",
                    batch.rows, self.rows_in_batch
                ),
            );
        }

        let computed = self.computed.chain;
        let stored = batch.end.chain;
        if computed != stored {
            let message = format!(
                "the rows of this batch hash to {computed}, but the stored hash is {stored}"
            );
            self.report_fault(
                location,
                format!("{message}: a row or the batch itself was altered"),
            );
        }

        self.compare_cluster_cursor(batch.end.index);
        self.report.head = Some(batch.end);
    }

    /// After the last row: checks that the archive reaches the confirmed cursor, and compares the
    /// gap batches with the table `gaps`.
    pub(super) fn end_chain(&mut self, listed: Vec<Gap>) {
        if let Some(Witness { head, .. }) = self.verifier.witnesses.pop() {
            let end = self.report.head.map_or(0, |end| end.index);
            let message = format!(
                "the archive ends at log index {end}, but the cluster's cursor is at {}",
                head.seq
            );
            self.report_fault(
                RowLocation::default(),
                format!("{message}: the newest batches were lost"),
            );
        }

        let marked_ranges = std::mem::take(&mut self.gaps);
        let listed_ranges: Vec<(u64, u64)> =
            listed.iter().map(|gap| (gap.after, gap.upto)).collect();
        let location = |table, gap: &(u64, u64)| RowLocation {
            table,
            batch: Some(*gap),
            ..RowLocation::default()
        };

        for gap in marked_ranges
            .iter()
            .filter(|gap| !listed_ranges.contains(gap))
        {
            self.report_fault(
                location(None, gap),
                "this batch is marked as a gap, but the table `gaps` does not list it",
            );
        }
        for gap in listed_ranges
            .iter()
            .filter(|gap| !marked_ranges.contains(gap))
        {
            self.report_fault(
                location(Some("gaps"), gap),
                "this gap is listed in the table `gaps`, but no batch marks it as a gap",
            );
        }

        self.report.gaps = listed;
    }

    pub(super) fn report_fault(&mut self, location: RowLocation, what: impl fmt::Display) {
        self.verifier.report(Finding {
            location,
            what: what.to_string(),
        });
    }

    pub(super) fn into_report(self) -> VerifyReport {
        VerifyReport {
            faults: self.verifier.findings,
            more_faults: self.verifier.more_findings,
            ..self.report
        }
    }

    /// Checks the table `clusters` against the cluster's first row. The network name of an
    /// adopted cluster is not compared, because the table copies it from the first cluster.
    fn compare_identity(&mut self, location: RowLocation, identity: &ClusterIdentity) {
        let describe = |cluster: &ClusterId, network: &str, genesis: &Root| {
            format!("cluster {cluster} on {network} with the genesis validators root {genesis}")
        };

        let ArchivedCluster {
            cluster_id,
            network,
            genesis_validators_root,
            adopted,
            ..
        } = self.cluster;
        let listed = describe(cluster_id, network, genesis_validators_root);
        let network = if *adopted { network } else { &identity.network };
        let recorded = describe(
            &identity.cluster_id,
            network,
            &identity.genesis_validators_root,
        );

        if listed != recorded {
            self.report_fault(
                location,
                format!(
                    "the table `clusters` says {listed}, but the cluster's initialisation row says \
                     {recorded}"
                ),
            );
        }
    }

    /// Compares the computed chain with the cluster's cursor, if the walk has reached that cursor.
    /// `verified_upto` is the last log index that has been fully processed.
    fn compare_cluster_cursor(&mut self, verified_upto: u64) {
        let ArchiveCursor { rows, chain, .. } = self.computed;
        let mismatch = self.verifier.compare(..=verified_upto, (rows, chain));
        let Some(Witness { name, head }) = mismatch else {
            return;
        };

        let ChainHead {
            seq,
            hash: (expected_rows, expected_hash),
        } = head;
        let expected = format!(
            "at log index {seq} {name} records {expected_rows} rows with the hash {expected_hash}"
        );
        self.report_fault(
            RowLocation::default(),
            format!("{expected}, but the archive has {rows} rows with the hash {chain}"),
        );
    }
}
