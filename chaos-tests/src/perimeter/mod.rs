//! Tools for testing access control from outside: certificates of every kind and callers from any
//! address.
//!
//! Tests issue their own certificates, so that they can revoke, forge and rotate them. The expected
//! answers are in the tests' tables.

pub mod caller;
pub mod credentials;
pub mod jwt;
pub mod outside;
pub mod relay;

pub use caller::{Call, CallOutcome, Caller};
pub use consigner_testkit::pki::{Authority, Leaf, Subject};
pub use credentials::{Credentials, Identity};
pub use outside::{Tool, ToolOutput};
pub use relay::Relay;
