//! Moves validators between Web3Signer and the cluster. They move in batches, and never sign in both places
//! at once.
//!
//! ```text
//! take-over: decrypt the keys -> disable in Web3Signer's database, read the history -> import into the cluster
//! hand-back: delete in the cluster, get the history -> write it to Web3Signer's database, enable there
//! ```
//! Each step can be repeated, and the database records which validators are between two steps, so
//! an interrupted command continues when it is run again. A key that is at its destination already
//! still gets its history.

mod database;
mod hand_back;
mod preflight;
mod report;
mod sides;
mod signers;
mod take_over;
mod transfer;

pub use database::{database_warnings, describe_validators};
pub use hand_back::hand_back;
pub use report::{ERROR, LEFT, MOVED, MOVES, MoveReport, UNCHANGED};
pub use take_over::take_over;

use consigner_client::CheckedClient;
use consigner_postgres::web3signer::Web3SignerDb;

/// The two sides of a move.
pub struct MoveRequest {
    pub database: Web3SignerDb,
    pub client: CheckedClient,
    /// Whether to only report what would move, and change nothing.
    pub dry_run: bool,
}
