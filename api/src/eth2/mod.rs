//! The endpoints of validator clients, compatible with Web3Signer.

mod attempt;
pub(crate) mod batch;
pub(crate) mod commit_boost;
mod identifier;
pub(crate) mod list;
pub(crate) mod preference;
pub(crate) mod sign;
mod standing;
mod steps;
pub(crate) mod trace;
mod turn;
pub(crate) mod unsigned;
