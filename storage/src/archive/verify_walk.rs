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
use crate::records::{Break, ChainHead, Finding, Link, Verifier, Witness};

/// A row of the table `batches`.
pub(super) struct Batch {
    pub(super) after: u64,
    pub(super) rows: u64,
    pub(super) chain_before: Root,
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

pub(super) struct Walk<'a> {
    pub(super) report: VerifyReport,
    cluster: &'a ArchivedCluster,
    /// The chain computed from this batch's rows so far.
    computed: ArchiveCursor,
    /// Follows the chain that the batches state; its witness is the cluster's replicated cursor.
    pub(super) verifier: Verifier<Finding<RowLocation>, (u64, Root)>,
    /// Index, ordinal and time of the previous row.
    previous: Option<(i64, i32, i64)>,
    rows_in_batch: u64,
    gaps: Vec<(u64, u64)>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(cluster: &'a ArchivedCluster, expected: Option<ArchiveCursor>) -> Self {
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
        let witness = expected.map(|cursor| Witness {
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
        walk.compare_expected(0);
        walk
    }

    pub(super) fn begin_batch(&mut self, batch: &Batch) {
        let location = batch.location();
        let after = batch.after;
        let ChainHead {
            seq,
            hash: (rows, _),
        } = self.verifier.head.unwrap_or(self.computed.into());
        // The row count is checked separately, so that the fault can name the expected value.
        let before = ArchiveCursor {
            index: after,
            rows,
            chain: batch.chain_before,
        };

        match self.verifier.follow(&Link::between(before, batch.end)) {
            None => {}
            Some(Break::Skips) => {
                self.fault(
                    location,
                    format!("no batch has the entries ({seq}, {after}]: a batch was deleted"),
                );
            }
            Some(Break::Overlaps) => {
                self.fault(location, format!("it begins at log index {after}, before the end of the batch before it, {seq}"));
            }
            Some(Break::Forks) => self.fault(
                location,
                "its chain does not begin where the previous batch's chain ends",
            ),
        }

        let found = rows.saturating_add(batch.rows);
        if after == seq && found != batch.end.rows {
            self.fault(
                location,
                format!(
                    "its rows and those before it are {found}, the batch says {}",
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
        if let Some((_, count)) = self
            .report
            .tables
            .iter_mut()
            .find(|(name, _)| *name == row.table.name())
        {
            *count += 1;
        }

        let batch = batch.filter(|batch| row.index > batch.after.cast_signed());
        let within = batch.map(Batch::location).unwrap_or_default();
        let location = RowLocation {
            table: Some(row.table.name()),
            index: Some(row.index),
            ordinal: Some(row.ordinal),
            ..within
        };

        match batch {
            None => return self.fault(location, "it lies in no batch"),
            Some(batch) if batch.is_gap => return self.fault(location, "it lies in a gap"),
            Some(_) => self.rows_in_batch += 1,
        }

        let previous = self
            .previous
            .replace((row.index, row.ordinal, row.proposed_at_ms));
        let of_same_entry = previous.filter(|(index, _, _)| *index == row.index);
        if of_same_entry.is_some_and(|(_, ordinal, _)| ordinal == row.ordinal) {
            return self.fault(location, "there is another row in the same place");
        }

        let from = of_same_entry.map_or(0, |(_, ordinal, _)| i64::from(ordinal) + 1);
        if from != i64::from(row.ordinal) {
            self.fault(
                location,
                format!(
                    "the rows of this entry from place {from} on, before this one, are missing"
                ),
            );
        }

        if of_same_entry.is_some_and(|(_, _, time)| time != row.proposed_at_ms) {
            self.fault(
                location,
                "its time differs from that of the previous row of the same entry",
            );
        }

        let row = match row.archived() {
            Ok(row) => row,
            Err(fault) => return self.fault(location, fault),
        };

        self.compare_expected(row.index.saturating_sub(1));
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
            self.fault(
                location,
                format!(
                    "it was written with {} rows and has {}",
                    batch.rows, self.rows_in_batch
                ),
            );
        }

        let found = self.computed.chain;
        let written = batch.end.chain;
        if found != written {
            let message = format!("its rows give the chain {found}, it was written with {written}");
            self.fault(
                location,
                format!("{message}: a row or the batch itself was altered"),
            );
        }

        self.compare_expected(batch.end.index);
        self.report.head = Some(batch.end);
    }

    /// After the last row: checks that the archive reaches the confirmed cursor, and compares the
    /// gap batches with the table `gaps`.
    pub(super) fn end_chain(&mut self, listed: Vec<Gap>) {
        if let Some(Witness { head, .. }) = self.verifier.witnesses.pop() {
            let end = self.report.head.map_or(0, |end| end.index);
            let message = format!(
                "the archive ends at log index {end}, but it was confirmed up to {}",
                head.seq
            );
            self.fault(
                RowLocation::default(),
                format!("{message}: its end was lost"),
            );
        }

        let batches = std::mem::take(&mut self.gaps);
        let ranges: Vec<(u64, u64)> = listed.iter().map(|gap| (gap.after, gap.upto)).collect();
        let location = |table, gap: &(u64, u64)| RowLocation {
            table,
            batch: Some(*gap),
            ..RowLocation::default()
        };

        for gap in batches.iter().filter(|gap| !ranges.contains(gap)) {
            self.fault(
                location(None, gap),
                "the batch is a gap, and the table gaps does not have it",
            );
        }
        for gap in ranges.iter().filter(|gap| !batches.contains(gap)) {
            self.fault(
                location(Some("gaps"), gap),
                "this gap is listed in the table `gaps`, but no batch marks it as a gap",
            );
        }

        self.report.gaps = listed;
    }

    pub(super) fn fault(&mut self, location: RowLocation, what: impl fmt::Display) {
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

    /// Checks the table `clusters` against the cluster's first row. An adopted cluster inherits the
    /// network's name from the first one, so its name is not compared.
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
            self.fault(
                location,
                format!(
                    "the table clusters says {listed}, but the cluster's initialisation row says \
                     {recorded}"
                ),
            );
        }
    }

    /// Compares the computed chain with the cluster's cursor, if the walk has reached that cursor.
    /// `verified_upto` is the last log index that has been fully processed.
    fn compare_expected(&mut self, verified_upto: u64) {
        let ArchiveCursor { rows, chain, .. } = self.computed;
        if let Some(Witness {
            name,
            head: ChainHead { seq, hash },
        }) = self.verifier.compare(..=verified_upto, (rows, chain))
        {
            let expected = format!(
                "at log index {seq} {name} knows {} rows with the chain {}",
                hash.0, hash.1
            );
            self.fault(
                RowLocation::default(),
                format!("{expected}, the archive has {rows} with {chain}"),
            );
        }
    }
}
