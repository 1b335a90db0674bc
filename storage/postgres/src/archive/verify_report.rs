//! The result of verifying a database.

use std::fmt;

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;
use serde::{Serialize, Serializer};

use super::read::Gap;
use consigner_storage::records::Finding;

/// The result; serialized as the `details` of `archive verify --json`.
#[derive(Debug, Clone, Serialize)]
pub struct VerifyReport {
    /// The cluster whose rows were verified.
    pub lineage: ClusterId,
    /// Where the archive ended when the verification began; `None` if it is empty.
    pub head: Option<ArchiveCursor>,
    /// Batches and gaps that were read.
    pub batches: u64,
    /// Rows that were read.
    pub rows: u64,
    /// Rows by table.
    pub tables: Vec<(&'static str, u64)>,
    /// Losses that the archive itself records; they are not faults.
    pub gaps: Vec<Gap>,
    /// The first [`consigner_storage::records::FINDINGS_MAX`] faults, in log order.
    #[serde(serialize_with = "with_kind")]
    pub faults: Vec<Finding<RowLocation>>,
    /// How many more there are.
    pub more_faults: u64,
}

fn with_kind<S: Serializer>(faults: &[Finding<RowLocation>], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(faults.iter().map(|fault| fault.to_json("kind")))
}

impl VerifyReport {
    /// Whether nothing is missing, altered or doubled, apart from recorded gaps.
    pub fn is_complete(&self) -> bool {
        self.faults.is_empty()
    }
}

/// Where a fault is, as far as that is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RowLocation {
    /// The table.
    pub table: Option<&'static str>,
    /// The log index.
    pub index: Option<i64>,
    /// The position within the entry.
    pub ordinal: Option<i32>,
    /// The batch `(after, upto]`.
    pub batch: Option<(u64, u64)>,
}

impl fmt::Display for RowLocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        parts.extend(self.table.map(ToOwned::to_owned));
        parts.extend(self.index.map(|index| format!("log index {index}")));
        parts.extend(self.ordinal.map(|ordinal| format!("ordinal {ordinal}")));
        parts.extend(
            self.batch
                .map(|(after, upto)| format!("batch ({after}, {upto}]")),
        );

        if parts.is_empty() {
            out.write_str("archive")
        } else {
            out.write_str(&parts.join(", "))
        }
    }
}
