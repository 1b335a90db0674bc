//! The decisions that keep a validator from signing twice. docs/internals/safety.md gives the
//! argument and the reading order.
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
pub mod slashing;
pub mod succession;
pub mod threshold;
pub mod timeline;
pub mod witness;
