//! Test doubles of AWS: the Nitro Secure Module and KMS.
//!
//! The tests of this crate and of `cli` share them, and they are built from this crate's private
//! encoders. A crate of their own would be a dev-dependency cycle, and a feature would build this
//! crate and all above it twice. `cli/tests/layers/structure.rs` checks that only tests name this
//! module, so the linker leaves it out of the programs.

pub mod kms;
pub mod nsm;
