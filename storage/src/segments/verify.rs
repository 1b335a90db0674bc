//! Verifies every byte and row of a directory of segments, in bounded memory and beside a running
//! node.

use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use consigner_rules::Root;
use consigner_rules::archive::{ArchiveCursor, archive_rows};
use consigner_rules::primitives::ClusterId;
use serde::Serialize;

use super::catalog::Catalog;
use super::error::{SegmentError, SegmentFault};
use super::format::FOOTER;
use super::info::decode_row;
use super::page::Page;
use super::ranges::Ranges;
use super::segment::{Segment, read};
use crate::disk::{Disk, DiskFile, RealDisk};
use crate::records::{Break, Link, Progress, Verifier};

const HASHED_BYTES: usize = 1024 * 1024;
const COMPARED_ROWS: usize = 4096;

/// One bad file must not fill the report.
const FAULTS_PER_FILE: usize = 8;

/// The result of verifying segments; serialized as the `details` of `archive verify --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SegmentsReport {
    /// Usable segments.
    pub segments: u64,
    /// Their size.
    pub bytes: u64,
    /// The size of their rows before compression.
    pub plain_bytes: u64,
    /// Entries with a row.
    #[serde(skip)]
    pub entries: u64,
    /// Changes in those entries: the rows of an archive.
    #[serde(rename = "rows_in_segments")]
    pub rows: u64,
    /// Log index of the first entry.
    pub first: Option<u64>,
    /// Log index of the last.
    pub last: Option<u64>,
    /// Everything up to this log index was removed on purpose.
    #[serde(rename = "floor")]
    pub removed_upto: u64,
    /// The chain there, if anything was removed.
    #[serde(skip)]
    pub base: Option<ArchiveCursor>,
    /// Entries whose rows are missing.
    pub holes: Ranges,
    /// The chain over all rows and holes.
    #[serde(skip)]
    pub mark: ArchiveCursor,
    /// Damaged files and blocks.
    #[serde(skip)]
    pub damaged: Vec<SegmentFault>,
    /// Faults beyond those that are listed.
    #[serde(skip)]
    pub more_faults: u64,
}

impl SegmentsReport {
    /// Whether nothing is missing, altered or doubled.
    pub fn is_complete(&self) -> bool {
        self.holes.is_empty() && self.damaged.is_empty()
    }
}

/// Verifies `dir`; progress is in bytes. Damage is in the report, and only a failing file system is
/// an error.
pub fn verify_segments(
    dir: &Path,
    cluster_id: &ClusterId,
    progress: Progress<'_>,
) -> Result<SegmentsReport, SegmentError> {
    verify_on(&RealDisk, dir, cluster_id, progress)
}

pub(crate) fn verify_on(
    disk: &dyn Disk,
    dir: &Path,
    cluster_id: &ClusterId,
    progress: Progress<'_>,
) -> Result<SegmentsReport, SegmentError> {
    let catalog = Catalog::read(disk, dir, cluster_id)?;
    let infos = || catalog.segments.iter().map(|segment| &segment.info);

    // If the base lies inside the first segment, the chain starts with that segment.
    let first = infos().next().map(|info| info.before);
    let base = catalog
        .base
        .filter(|base| first.is_none_or(|first| base.index <= first.index));

    let report = SegmentsReport {
        segments: catalog.segments.len() as u64,
        bytes: infos().map(|info| info.bytes).sum(),
        plain_bytes: infos().map(|info| info.plain_bytes).sum(),
        entries: 0,
        rows: 0,
        first: None,
        last: None,
        removed_upto: catalog.removed_upto(),
        base: catalog.base,
        holes: Ranges::default(),
        mark: base
            .or(first)
            .unwrap_or_else(|| ArchiveCursor::begin(cluster_id)),
        damaged: Vec::new(),
        more_faults: 0,
    };

    let mut walk = Walk {
        disk,
        progress,
        hashed: 0,
        verifier: Verifier::new(None, []),
        report,
    };

    let mut previous = None;
    for segment in &catalog.segments {
        match walk.check_segment(segment, previous.replace(segment)) {
            Err(error) if error.is_not_found() => walk.report.mark = segment.info.end,
            result => result?,
        }
    }

    let mut report = walk.report;
    report.damaged = [catalog.all_faults(), walk.verifier.findings].concat();
    report.more_faults = walk.verifier.more_findings;
    let end = infos()
        .map(|info| info.upto)
        .chain(report.damaged.iter().map(|fault| fault.upto))
        .max();
    report.holes = catalog
        .coverage()
        .gaps(report.removed_upto, end.unwrap_or(0));

    Ok(report)
}

struct Walk<'a> {
    disk: &'a dyn Disk,
    progress: Progress<'a>,
    hashed: u64,
    verifier: Verifier<SegmentFault, (u64, Root)>,
    report: SegmentsReport,
}

impl Walk<'_> {
    fn check_segment(
        &mut self,
        segment: &Arc<Segment>,
        previous: Option<&Arc<Segment>>,
    ) -> Result<(), SegmentError> {
        let info = &segment.info;
        let chain_break = self.verifier.follow(&Link::between(info.before, info.end));

        let file = segment.file(self.disk)?;
        let actual_hash = self.hash_file(&*file, segment)?;
        if segment.sha256.is_some_and(|sha256| sha256 != actual_hash) {
            self.report_fault(segment, "its SHA-256 does not match its footer");
        }

        // Only forks are reported here; holes and overlaps are found through the coverage. A
        // segment written after a gap is exempt, because the gap may since have been filled by a
        // file that ends with a different chain.
        if chain_break == Some(Break::Forks) && segment.header.gap_from == info.after {
            self.report_fault(
                segment,
                "it does not continue the chain of the previous segment",
            );
        }
        if let Some(previous) = previous {
            self.compare_overlap(previous, segment)?;
        }

        self.report.mark.skip(info.after);
        let mut segment_chain = info.before;
        for block in segment.blocks_after(0) {
            for (index, row) in segment.read_block(&*file, block)?.unwrap_or_default() {
                self.add_row(segment, index, &row, &mut segment_chain);
            }
        }

        segment_chain.pass(info.upto);
        if segment_chain != info.end && segment.faults().is_empty() {
            self.report_fault(segment, "its rows do not match the chain in its footer");
        }

        self.skip_damaged(segment, info.upto);
        self.report.mark.pass(info.upto);
        Ok(())
    }

    fn add_row(
        &mut self,
        segment: &Segment,
        index: u64,
        row: &[u8],
        segment_chain: &mut ArchiveCursor,
    ) {
        let rows: Vec<_> = match decode_row(index, row) {
            Ok((proposed_at_ms, changes)) => archive_rows(index, proposed_at_ms, changes).collect(),
            Err(error) => return self.report_fault(segment, &error.to_string()),
        };

        rows.iter().for_each(|row| segment_chain.add(row));
        if index <= self.report.mark.index {
            return;
        }

        // If the base lies before this row, continue the chain from the base: its hash also covers
        // any gaps that were filled before it.
        if let Some(base) = self.report.base
            && (self.report.mark.index..index).contains(&base.index)
        {
            self.report.mark = base;
        }

        self.skip_damaged(segment, index - 1);
        let report = &mut self.report;
        rows.iter().for_each(|row| report.mark.add(row));
        report.mark.pass(index);
        report.rows += rows.len() as u64;
        report.entries += 1;
        report.first.get_or_insert(index);
        report.last = Some(index);
    }

    /// Unreadable blocks up to `upto` enter the chain as a gap.
    fn skip_damaged(&mut self, segment: &Segment, upto: u64) {
        let unreadable = segment.coverage().gaps(self.report.mark.index, upto);
        if let Some(&(_, end)) = unreadable.as_slice().last() {
            self.report.mark.skip(end);
        }
    }

    /// Where two segments hold the same entries, they must hold the same rows.
    fn compare_overlap(
        &mut self,
        previous: &Arc<Segment>,
        segment: &Arc<Segment>,
    ) -> Result<(), SegmentError> {
        let mut after = segment.info.after;
        let upto = previous.info.upto.min(segment.info.upto);
        while after < upto {
            let mut page = Page::new(after, upto, COMPARED_ROWS);
            page.read(self.disk, &[previous.clone(), segment.clone()])?;
            after = page.bound();
            if let Err(SegmentError::Conflict(index)) = page.finish() {
                self.report_fault(
                    segment,
                    &format!(
                        "its row of log index {index} differs from that in {}",
                        previous.info.name
                    ),
                );
                break;
            }
        }

        Ok(())
    }

    fn hash_file(
        &mut self,
        file: &dyn DiskFile,
        segment: &Segment,
    ) -> Result<[u8; 32], SegmentError> {
        let mut hash = Context::new(&SHA256);
        let end = segment.info.bytes.saturating_sub(FOOTER as u64);
        for offset in (0..end).step_by(HASHED_BYTES) {
            let len = usize::try_from(end - offset)
                .unwrap_or(usize::MAX)
                .min(HASHED_BYTES);
            match read(file, offset, len) {
                Ok(bytes) => hash.update(&bytes),
                Err(error) => {
                    // The block with the unreadable sector will report it.
                    error.into_damage(segment.path())?;
                    break;
                }
            }

            self.hashed += len as u64;
            (self.progress)(self.hashed, self.report.bytes);
        }

        Ok(hash.finish().as_ref().try_into().unwrap_or_default())
    }

    fn report_fault(&mut self, segment: &Segment, reason: &str) {
        let info = &segment.info;
        let faults_of_file = self
            .verifier
            .findings
            .iter()
            .filter(|known| known.name == info.name)
            .count();
        if faults_of_file < FAULTS_PER_FILE {
            let fault = SegmentFault {
                name: info.name.clone(),
                after: info.after,
                upto: info.upto,
                why: reason.into(),
            };
            self.verifier.report(fault);
        }
    }
}
