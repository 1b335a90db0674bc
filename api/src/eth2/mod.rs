//! The endpoints of validator clients, compatible with Web3Signer.

mod attempt;
mod identifier;
pub(crate) mod list;
pub(crate) mod sign;
pub(crate) mod trace;
