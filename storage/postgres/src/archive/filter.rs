//! Selects rows for `archive show`, from a database or from segments.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use consigner_rules::archive::ArchiveRow;
use consigner_rules::{AgreedDuty, PublicKey};

use super::project::{Marks, Projection, SignedColumns, Table, escape};

/// The most rows of one answer.
pub const SHOWN_MAX: usize = 10_000;

/// Selects rows. A field that is `None` matches every row.
#[derive(Debug, Clone, Default)]
pub struct RowFilter {
    /// Rows of this validator.
    pub public_key: Option<PublicKey>,
    /// Attestations whose target, and exits whose epoch, is in this range; in addition to what
    /// `slots` selects.
    pub epochs: Option<RangeInclusive<u64>>,
    /// Blocks whose slot is in this range; in addition to what `epochs` selects.
    pub slots: Option<RangeInclusive<u64>>,
    /// Proposed since then, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// From these tables.
    pub tables: Option<BTreeSet<Table>>,
    /// Requested by this client.
    pub client: Option<String>,
    /// Requested from this node, or about it.
    pub node: Option<u64>,
    /// Only this many of the newest, and never more than [`SHOWN_MAX`].
    pub max: usize,
}

impl RowFilter {
    /// Whether the filter selects a row with these columns.
    pub fn selects(&self, row: &ArchiveRow, columns: &Projection) -> bool {
        let request = columns.request();
        let is_duty_in_range = |number: Option<u64>, range: &Option<RangeInclusive<u64>>| {
            request.is_some()
                && number
                    .zip(range.as_ref())
                    .is_some_and(|(number, range)| range.contains(&number))
        };
        let Marks {
            slot, target_epoch, ..
        } = columns.shown_marks();
        let has_no_duty_filter = self.epochs.is_none() && self.slots.is_none();

        let matches_key = || {
            self.public_key
                .is_none_or(|key| columns.public_key() == Some(&key))
        };
        let matches_time = || {
            self.since_ms
                .is_none_or(|since| row.proposed_at_ms >= since)
        };
        let matches_table = || {
            self.tables
                .as_ref()
                .is_none_or(|tables| tables.contains(&columns.table()))
        };
        let matches_client = || {
            self.client
                .as_ref()
                .is_none_or(|name| request.is_some_and(|request| request.peer == escape(name)))
        };
        let matches_node = || self.node.is_none() || self.node == columns.node();
        let matches_duty = || {
            has_no_duty_filter
                || is_duty_in_range(slot, &self.slots)
                || is_duty_in_range(target_epoch, &self.epochs)
        };

        matches_key()
            && matches_time()
            && matches_table()
            && matches_client()
            && matches_node()
            && matches_duty()
    }
}

impl Projection {
    /// The signing request; `None` for an event.
    pub fn request(&self) -> Option<&SignedColumns> {
        match self {
            Self::Signed(signed) => Some(signed),
            Self::Refused(refused) => Some(&refused.asked),
            Self::Event(..) => None,
        }
    }

    /// The node that received the request, or that an event is about.
    pub fn node(&self) -> Option<u64> {
        if let Self::Event(_, event) = self {
            event.node
        } else {
            self.request()?.node
        }
    }

    /// Slot and epochs; the epoch of an exit counts as a target.
    pub fn shown_marks(&self) -> Marks {
        let duty = match self {
            Self::Signed(signed) => signed.duty,
            Self::Refused(refused) => refused.asked.duty,
            Self::Event(_, event) => return event.marks,
        };

        match duty {
            AgreedDuty::Block { slot } => Marks {
                slot: Some(slot),
                ..Marks::default()
            },
            AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            } => Marks {
                slot: None,
                source_epoch: Some(source_epoch),
                target_epoch: Some(target_epoch),
            },
            AgreedDuty::VoluntaryExit { epoch, .. } => Marks {
                target_epoch: Some(epoch),
                ..Marks::default()
            },
        }
    }
}
