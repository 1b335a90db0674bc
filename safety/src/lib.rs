//! The decisions that keep a validator from signing twice. docs/internals/safety.md gives the
//! argument and the reading order.
//!
//! Consigner is a cluster of nodes that share a Raft log. A block or an attestation (a *vote*) is
//! signed only after it was committed to that log and judged against the validator's history
//! ([`slashing`]). Most other modules cover what Raft assumes away: disks that are rolled back,
//! clocks that are wrong, and a second signer with the same keys. docs/reference/glossary.md
//! explains the terms.
//!
//! The crate has no I/O, clocks, locks or async code: times and messages are arguments.

pub mod admission;
pub mod append;
pub mod clock;
pub mod drift;
pub mod hold;
pub mod hosts;
pub mod key_sources;
pub mod lineage;
pub mod primitives;
pub mod proposal;
pub mod quorum;
pub mod restore;
pub mod resume;
pub mod slashing;
pub mod succession;
pub mod threshold;
pub mod timeline;
pub mod witness;
