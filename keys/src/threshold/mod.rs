//! Threshold keys: shares in a keyholder's memory, and the tally that turns their partial signatures
//! into signatures.

mod shares;
mod tally;
#[cfg(test)]
mod tests;

pub use crate::bls::threshold::{Combined, PartialSignature, join, split};
pub use shares::Share;
// Not in a list, where clippy would miss the ban of its `sign` within this crate.
pub use shares::ShareSigner;
pub use tally::{Tally, combine_all};
