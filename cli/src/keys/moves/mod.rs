//! `consigner keys take-over` and `hand-back`: validators move between Web3Signer and the cluster, a few at a time, and
//! sign in one place at every moment.
//!
//! ```text
//! take-over: open the keys -> switch off in Web3Signer's database, read what was signed -> import into the cluster
//! hand-back: delete in the cluster, get what was signed -> write it to Web3Signer's database, switch on there
//! ```
//! Each step can be repeated, and the database notes which validators are between two steps: a command that was broken
//! off goes on when it is given again.

mod hand_back;
mod report;
mod sides;
mod signers;
mod take_over;
mod transfer;

pub(super) use hand_back::{HandBackArgs, main as hand_back};
pub(super) use take_over::{TakeOverArgs, main as take_over};
