//! The exporter: on the leader, copies what the cluster recorded into Postgres, exactly once and in
//! log order.
//!
//! ```text
//! outbox -> batch -> one transaction (rows and chain) -> AdvanceArchive moves the cluster's cursor
//! ```
//! Start reading at `exporter`. No signature ever waits for it: it has its own task and connection,
//! holds one batch at a time, and reads the disk off the async threads.

mod access;
mod backfill;
mod batch;
mod compare;
mod exporter;
mod other_cluster;
mod recovery_plan;
mod status;
mod writer;

pub use access::{DatabaseArchive, start};
pub use other_cluster::{SUCCESSOR_SILENT, describe_other_writer, list_first_keys};
