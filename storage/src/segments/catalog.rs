//! Lists the segments of a directory. Changes nothing, so it is safe beside a running node.

use std::path::Path;
use std::sync::Arc;

use consigner_base::error::one_line;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;

use super::base::read_base;
use super::error::{SegmentError, SegmentFault};
use super::info::SUFFIX;
use super::ranges::Ranges;
use super::segment::{Segment, whole_file_fault};
use crate::disk::Disk;
use crate::progress::Phase;
use crate::records::Directory;

#[derive(Default, Debug)]
pub(crate) struct Catalog {
    /// The usable segments, in log order.
    pub(crate) segments: Vec<Arc<Segment>>,
    /// The unusable files.
    pub(crate) faults: Vec<SegmentFault>,
    /// The end of the rows that were removed on purpose.
    pub(crate) base: Option<ArchiveCursor>,
    /// Whether the file `base` is up to date.
    pub(crate) is_base_durable: bool,
}

impl Catalog {
    pub(crate) fn read(
        disk: &dyn Disk,
        dir: &Path,
        cluster_id: &ClusterId,
    ) -> Result<Self, SegmentError> {
        let mut catalog = Self::default();
        let names =
            Directory::new(disk, dir).list(|name| name.ends_with(SUFFIX).then_some(name))?;
        for name in &names {
            Phase::Outbox.step();
            match Segment::open(disk, dir, name, cluster_id) {
                Ok(segment) => catalog.segments.push(Arc::new(segment)),
                Err(SegmentError::Fault(fault)) => catalog.faults.push(fault),
                Err(error) if error.is_not_found() => {}
                Err(error) => catalog
                    .faults
                    .push(whole_file_fault(name, one_line(&error))),
            }
        }

        match read_base(Directory::new(disk, dir), cluster_id) {
            Ok(base) => catalog.base = base,
            Err(fault) => catalog.faults.push(fault),
        }
        catalog.is_base_durable = catalog.base.is_some();
        catalog.sort();

        for fault in &catalog.all_faults() {
            tracing::error!(%fault, dir = %dir.display(), "a file of the archive is unusable; it is kept");
        }

        Ok(catalog)
    }

    pub(crate) fn sort(&mut self) {
        self.segments
            .sort_by_key(|segment| (segment.info.after, segment.info.upto));
    }

    /// The entries that can be read.
    pub(crate) fn coverage(&self) -> Ranges {
        let mut ranges = Ranges::default();
        for segment in &self.segments {
            ranges.add_all(&segment.coverage());
        }
        ranges
    }

    /// Everything up to and including this log index was removed on purpose.
    pub(crate) fn removed_upto(&self) -> u64 {
        self.base.map_or(0, |base| base.index)
    }

    /// The chain state that a segment starting after `after` continues. It ends at `after`, or
    /// earlier if a gap comes in between.
    pub(crate) fn cursor_before(&self, after: u64, cluster_id: &ClusterId) -> ArchiveCursor {
        let ends = self
            .segments
            .iter()
            .map(|segment| segment.info.end)
            .chain(self.base);
        let newest = ends
            .filter(|mark| mark.index <= after)
            .max_by_key(|mark| mark.index);
        newest.unwrap_or_else(|| ArchiveCursor::begin(cluster_id))
    }

    /// All faults, those found while reading included.
    pub(crate) fn all_faults(&self) -> Vec<SegmentFault> {
        let found_while_reading = self
            .segments
            .iter()
            .flat_map(|segment| segment.faults().clone());
        self.faults
            .iter()
            .cloned()
            .chain(found_while_reading)
            .collect()
    }
}
