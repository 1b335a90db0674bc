//! The audit: changes, signatures that matter, and refused attempts. No field can hold a secret or
//! a body.
//!
//! | event | recorded by | waits for the disk |
//! |---|---|---|
//! | a change (keys, policy, history, members) | [`Auditor::record_intent`], then [`Auditor::record_outcome`] | yes |
//! | a decision or an observation | [`Auditor::record`] | no |
//! | what a caller can cause at will (a foreign host, a wrong token) | [`Auditor::record_rate_limited`] | no |
//!
//! No change goes unrecorded: its record `begun` is on disk before anything is proposed, or the
//! change is refused with
//! 503. If the outcome cannot be written, or the process dies first, `begun` stands alone and the
//!      outcome must be looked
//! up in the cluster. The answer is then 503 as well, and the call may be repeated.

mod auditor;
mod event;
pub(crate) mod line;
mod rate_limit;

pub use auditor::{Auditor, DurableWrite};
pub use event::{Actor, Event, Operation, Outcome, Proof};
pub use line::{AuditError, AuditSink, StoredLine, TARGET};
pub use rate_limit::AuditRateLimit;
