//! `consigner keys take-over` and `hand-back`: validators move between Web3Signer and the cluster
//! in batches, and never sign in both places at once.
//!
//! ```text
//! take-over: decrypt the keys -> disable in Web3Signer's database, read the history -> import into the cluster
//! hand-back: delete in the cluster, get the history -> write it to Web3Signer's database, enable there
//! ```
//! Each step can be repeated, and the database records which validators are between two steps, so
//! an interrupted command continues when it is run again. A key that is at its destination already
//! still gets its history.

mod hand_back;
mod preflight;
mod report;
mod sides;
mod signers;
mod take_over;
mod transfer;

pub(super) use hand_back::{HandBackArgs, main as hand_back};
pub(super) use take_over::{TakeOverArgs, main as take_over};
