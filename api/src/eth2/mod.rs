//! The endpoints of validator clients, compatible with Web3Signer.

mod attempt;
pub(crate) mod batch;
pub(crate) mod commit_boost;
mod duty_progress;
mod identifier;
pub(crate) mod list;
pub(crate) mod preference;
pub(crate) mod sign;
mod steps;
pub(crate) mod trace;
mod turn;
pub(crate) mod unsigned;
