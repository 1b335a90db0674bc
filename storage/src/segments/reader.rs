//! Reads the rows of a directory of segments in log order, each once. Writes nothing, so it works
//! beside a running node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consigner_rules::primitives::ClusterId;

use super::catalog::Catalog;
use super::error::{SegmentError, SegmentFault};
use super::format::Row;
use super::page::Page;
use super::ranges::Ranges;
use crate::disk::{Disk, RealDisk};

const PAGE_ROWS: usize = 4096;

/// How often to retry a page when a running node removes a segment during the read. A node removes
/// only a few per day.
const ATTEMPTS: usize = 100;

/// The rows of the segments in a directory. Damaged parts are skipped: check [`Self::faults`] at
/// the end.
pub struct SegmentReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    cluster_id: ClusterId,
    catalog: Catalog,
    /// The last index that was read; `None` after an error.
    after: Option<u64>,
    page: std::vec::IntoIter<Row>,
    /// Faults found before the directory was last listed.
    earlier_faults: Vec<SegmentFault>,
}

impl SegmentReader {
    /// Lists `dir`. Files of other clusters are faults.
    pub fn open(dir: &Path, cluster_id: &ClusterId) -> Result<Self, SegmentError> {
        Self::open_on(Arc::new(RealDisk), dir, cluster_id)
    }

    pub(super) fn open_on(
        disk: Arc<dyn Disk>,
        dir: &Path,
        cluster_id: &ClusterId,
    ) -> Result<Self, SegmentError> {
        let catalog = Catalog::read(&*disk, dir, cluster_id)?;
        let page = Vec::new().into_iter();
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            cluster_id: *cluster_id,
            catalog,
            after: Some(0),
            page,
            earlier_faults: vec![],
        })
    }

    /// Goes on with the rows after this log index.
    pub fn skip_to(&mut self, after: u64) {
        self.after = Some(after);
        self.page = Vec::new().into_iter();
    }

    /// How many entries with a row the segments hold.
    pub fn entries(&self) -> u64 {
        self.catalog
            .segments
            .iter()
            .map(|segment| segment.info.entries)
            .sum()
    }

    /// The damage found so far.
    pub fn faults(&self) -> Vec<SegmentFault> {
        let newer = self
            .catalog
            .all_faults()
            .into_iter()
            .filter(|fault| !self.earlier_faults.contains(fault));
        self.earlier_faults.iter().cloned().chain(newer).collect()
    }

    /// The log index at which the last segment ends; 0 without any.
    pub fn end(&self) -> u64 {
        self.catalog
            .segments
            .iter()
            .map(|segment| segment.info.upto)
            .max()
            .unwrap_or(0)
    }

    /// The entries that are missing between the base and the end of the last segment.
    pub fn holes(&self) -> Ranges {
        self.catalog
            .coverage()
            .gaps(self.catalog.removed_upto(), self.end())
    }

    fn read_page(&mut self, after: u64) -> Result<Vec<Row>, SegmentError> {
        for _ in 0..ATTEMPTS {
            let mut page = Page::new(after, u64::MAX, PAGE_ROWS);
            match page.read(&*self.disk, &self.catalog.segments) {
                Err(error) if error.is_not_found() => {
                    self.earlier_faults = self.faults();
                    self.catalog = Catalog::read(&*self.disk, &self.dir, &self.cluster_id)?;
                }
                result => return result.and_then(|()| page.finish()),
            }
        }

        Ok(Vec::new())
    }
}

impl Iterator for SegmentReader {
    type Item = Result<Row, SegmentError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.len() == 0 {
            let after = self.after.take()?;
            match self.read_page(after) {
                Ok(rows) => self.page = rows.into_iter(),
                Err(error) => return Some(Err(error)),
            }
            self.after = self.page.as_slice().last().map(|(index, _)| *index);
        }

        self.page.next().map(Ok)
    }
}
