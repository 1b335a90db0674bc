//! The audit: changes, signatures that matter, and refused attempts. No field can hold a secret or
//! a body.
//!
//! | event | recorded by | waits for the disk |
//! |---|---|---|
//! | a change (keys, policy, history, members) | [`Auditor::record_begun`], then [`Auditor::record_outcome`] | yes |
//! | a decision or an observation | [`Auditor::record`] | no |
//! | what a caller can cause at will (a foreign host, a wrong token) | [`Auditor::record_rate_limited`] | no |
//!
//! No change goes unrecorded: its `begun` record is on disk before anything is proposed, or else
//! the change is refused with status 503. If the outcome cannot be written, or the process dies
//! first, the log has only the `begun` record, and the outcome must be looked up in the cluster. If
//! the write failed, the caller also gets a 503 and may repeat the call.

mod auditor;
mod event;
pub(crate) mod line;
mod rate_limit;

pub use auditor::{Auditor, DurableWrite};
pub use event::{Actor, Event, Operation, Outcome, Proof};
pub use line::{AuditError, AuditSink, StoredLine, TARGET};
pub use rate_limit::AuditRateLimit;
