//! Parses a request body into a [`SignRequest`] and computes its signing root; one file per message kind.
//!
//! Follows the consensus specification 1.7.0b4, the builder specification (registrations and request authentication),
//! and the remote-signing API as clients actually use it.
//!
//! ```text
//! body -> json (a tree, read once) -> cursor (a value with its path) -> kind: fields, schema, domain
//!                                          schema + merkle -> object root -\
//!                                          fork_info, network -> domain ----> signing root, compared with the claim
//! ```

mod containers;
mod cursor;
mod domain;
mod error;
mod json;
mod merkle;
mod particulars;
mod reader;
mod request;
mod schema;
mod signing_type;
mod versioned;

mod aggregate;
mod aggregation_slot;
mod attestation;
mod block;
mod builder_request_auth;
mod deposit;
mod execution_payload_bid;
mod execution_payload_envelope;
mod inclusion_list;
mod payload_attestation;
mod proposer_preferences;
mod randao_reveal;
mod sync_committee;
mod validator_registration;
mod voluntary_exit;

#[cfg(test)]
mod tests;

pub use error::{Fault, ParseError};
pub use particulars::{Moment, Particulars};
pub use reader::SignPath;
pub use request::{SignRequest, Unslashable};
pub use signing_type::{SigningType, UnslashableType};
