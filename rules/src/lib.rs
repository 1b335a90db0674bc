//! The rules of Consigner: what a request means, whether it may be signed, and how the replicated
//! state changes.
//!
//! The crate is deterministic: no I/O, clocks, randomness, logging, async or unordered maps. Two
//! nodes that apply the same commands in the same order hold the same bytes.

pub mod archive;
pub mod audit;
pub mod codec;
pub mod command;
pub mod interchange;
pub mod message;
pub mod nearest;
pub mod network;
pub mod policy;
pub mod state;
mod text;
pub mod yaml;

pub use archive::{ArchiveCursor, ArchiveRow, archive_rows};
pub use audit::AuditEntry;
pub use command::{
    Change, Command, CommandBatch, HistoryImport, Outcome, SealedKey, SignIntent, Verdict,
};
pub use consigner_safety::{clock, hold, key_sources, primitives, slashing, threshold, timeline};
pub use message::{
    Moment, ParseError, ParsedRequest, RequestDetails, SignBatch, SignRequest, Signable,
    SignedObject, SigningType,
};
pub use network::Network;
pub use policy::{Policy, TokenRecord};
pub use primitives::{Address, Epoch, PublicKey, Root, Signature, Slot};
pub use slashing::{AgreedDuty, Ruling, Violation};
pub use state::{Applied, RULES_VERSION, State, simulate_next_release, supported_rules};
