//! Recomputes the chain from batches and rows in log order. A bad batch does not hide the next: each starts from the
//! chain that it was written with.

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Change, Root};

use super::ArchivedCluster;
use super::project::Table;
use super::read::Gap;
use super::rows::Stored;
use super::verify_report::{RowLocation, VerifyReport};
use crate::records::{ChainHead, Link};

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
        RowLocation { batch: Some((self.after, self.end.index)), ..RowLocation::default() }
    }
}

pub(super) struct Walk<'a> {
    pub(super) report: VerifyReport,
    lineage: &'a ArchivedCluster,
    /// The chain computed from this batch's rows so far.
    computed: ArchiveCursor,
    /// The end that the previous batch states.
    stated: ArchiveCursor,
    /// The cluster's replicated cursor, until the walk has passed it.
    expected: Option<ArchiveCursor>,
    /// Index, ordinal and time of the previous row.
    previous: Option<(i64, i32, i64)>,
    rows_in_batch: u64,
    gaps: Vec<(u64, u64)>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(lineage: &'a ArchivedCluster, expected: Option<ArchiveCursor>) -> Self {
        let begin = ArchiveCursor::begin(&lineage.cluster_id);
        let report = VerifyReport {
            lineage: lineage.cluster_id,
            head: None,
            batches: 0,
            rows: 0,
            tables: Table::ALL.map(|table| (table.name(), 0)).into(),
            gaps: Vec::new(),
            faults: Vec::new(),
            more_faults: 0,
        };
        let mut walk = Self {
            report,
            lineage,
            computed: begin,
            stated: begin,
            expected,
            previous: None,
            rows_in_batch: 0,
            gaps: Vec::new(),
        };
        walk.compare_expected(0);
        walk
    }

    pub(super) fn begin_batch(&mut self, batch: &Batch) {
        let at = batch.location();
        let after = batch.after;
        let ArchiveCursor { index: seq, rows, chain } = self.stated;
        match (ChainHead { seq, hash: chain }).link(after, &batch.chain_before) {
            Link::Follows => {}
            Link::Skips => {
                self.report.add(at, format!("no batch has the entries ({seq}, {after}]: a batch was deleted"))
            }
            Link::Overlaps => {
                self.report
                    .add(at, format!("it begins at log index {after}, before the end of the batch before it, {seq}"));
            }
            Link::Forks => self.report.add(at, "its chain does not begin where that of the batch before it ends"),
        }
        let found = rows.saturating_add(batch.rows);
        if after == seq && found != batch.end.rows {
            self.report.add(at, format!("its rows and those before it are {found}, the batch says {}", batch.end.rows));
        }
        self.report.batches += 1;
        self.rows_in_batch = 0;
        let rows = batch.end.rows.saturating_sub(batch.rows);
        self.computed = ArchiveCursor { index: after, rows, chain: batch.chain_before };
    }

    /// Checks a row that comes before the end of `batch`, or after the last batch.
    pub(super) fn add_row(&mut self, batch: Option<&Batch>, row: Stored) {
        self.report.rows += 1;
        if let Some((_, count)) = self.report.tables.iter_mut().find(|(name, _)| *name == row.table.name()) {
            *count += 1;
        }
        let batch = batch.filter(|batch| row.index > batch.after.cast_signed());
        let within = batch.map(Batch::location).unwrap_or_default();
        let at =
            RowLocation { table: Some(row.table.name()), index: Some(row.index), ordinal: Some(row.ordinal), ..within };
        match batch {
            None => return self.report.add(at, "it lies in no batch"),
            Some(batch) if batch.is_gap => return self.report.add(at, "it lies in a gap"),
            Some(_) => self.rows_in_batch += 1,
        }
        let previous = self.previous.replace((row.index, row.ordinal, row.proposed_at_ms));
        let of_same_entry = previous.filter(|(index, _, _)| *index == row.index);
        if of_same_entry.is_some_and(|(_, ordinal, _)| ordinal == row.ordinal) {
            return self.report.add(at, "there is another row in the same place");
        }
        let from = of_same_entry.map_or(0, |(_, ordinal, _)| i64::from(ordinal) + 1);
        if from != i64::from(row.ordinal) {
            self.report.add(at, format!("the rows of this entry from place {from} on, before this one, are missing"));
        }
        if of_same_entry.is_some_and(|(_, _, time)| time != row.proposed_at_ms) {
            self.report.add(at, "its time is another than that of the row before it, which is of the same entry");
        }
        let row = match row.archived() {
            Ok(row) => row,
            Err(fault) => return self.report.add(at, fault),
        };
        self.compare_expected(row.index.saturating_sub(1));
        self.computed.add(&row);
        if let Change::ClusterInitialised(identity) = &row.change {
            self.compare_identity(at, identity);
        }
    }

    pub(super) fn end_batch(&mut self, batch: &Batch) {
        let at = batch.location();
        if batch.is_gap {
            self.gaps.extend(at.batch);
            self.computed.skip(batch.end.index);
        }
        self.computed.pass(batch.end.index);
        if self.rows_in_batch != batch.rows {
            self.report.add(at, format!("it was written with {} rows and has {}", batch.rows, self.rows_in_batch));
        }
        let found = self.computed.chain;
        let written = batch.end.chain;
        if found != written {
            let what = format!("its rows give the chain {found}, it was written with {written}");
            self.report.add(at, format!("{what}: a row or the batch itself was altered"));
        }
        self.compare_expected(batch.end.index);
        self.stated = batch.end;
        self.report.head = Some(batch.end);
    }

    /// Compares the batches that are gaps with the table `gaps`.
    pub(super) fn finish(mut self, listed: Vec<Gap>) -> VerifyReport {
        if let Some(ArchiveCursor { index, .. }) = self.expected {
            let what =
                format!("the archive ends at log index {}, but it was confirmed up to {index}", self.stated.index);
            self.report.add(RowLocation::default(), format!("{what}: its end was lost"));
        }
        let ranges: Vec<(u64, u64)> = listed.iter().map(|gap| (gap.after, gap.upto)).collect();
        let at = |table, gap: &(u64, u64)| RowLocation { table, batch: Some(*gap), ..RowLocation::default() };
        for gap in self.gaps.iter().filter(|gap| !ranges.contains(gap)) {
            self.report.add(at(None, gap), "the batch is a gap, and the table gaps does not have it");
        }
        for gap in ranges.iter().filter(|gap| !self.gaps.contains(gap)) {
            self.report.add(at(Some("gaps"), gap), "the table gaps has it, and no batch is a gap there");
        }
        VerifyReport { gaps: listed, ..self.report }
    }

    /// Checks the table `clusters` against the cluster's first row. An adopted cluster inherits the network's name from
    /// the first one, so its name is not compared.
    fn compare_identity(&mut self, at: RowLocation, identity: &ClusterIdentity) {
        let describe = |cluster: &ClusterId, network: &str, genesis: &Root| {
            format!("cluster {cluster} on {network} with the genesis validators root {genesis}")
        };
        let ArchivedCluster { cluster_id, network, genesis_validators_root, adopted, .. } = self.lineage;
        let listed = describe(cluster_id, network, genesis_validators_root);
        let network = if *adopted { network } else { &identity.network };
        let began = describe(&identity.cluster_id, network, &identity.genesis_validators_root);
        if listed != began {
            self.report
                .add(at, format!("the table clusters says {listed}, the row by which the cluster began says {began}"));
        }
    }

    /// Compares with the cluster's cursor, once everything up to it has been `passed`.
    fn compare_expected(&mut self, passed: u64) {
        let Some(mark) = self.expected.take_if(|mark| mark.index <= passed) else { return };
        let ArchiveCursor { rows, chain, .. } = self.computed;
        if rows != mark.rows || chain != mark.chain {
            let known = format!(
                "at log index {} the cluster knows {} rows with the chain {}",
                mark.index, mark.rows, mark.chain
            );
            self.report.add(RowLocation::default(), format!("{known}, the archive has {rows} with {chain}"));
        }
    }
}
