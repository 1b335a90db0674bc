//! Parses a request body into a [`SignRequest`] and computes its signing root; `types` has one file
//! per signing type.
//!
//! Follows the consensus specification 1.7.0b4, the builder specification (registrations and
//! request authentication), and the remote-signing API as clients actually use it.
//!
//! ```text
//! body -> json (a tree, read once) -> cursor (a value with its path) -> type: fields, schema, domain
//!                                          schema + merkle -> object root -\
//!                                          fork_info, network -> domain ----> signing root, compared with the claim
//! ```

mod batch;
mod containers;
mod cursor;
mod domain;
mod error;
mod exit_domain;
mod json;
mod merkle;
mod particulars;
mod reader;
mod request;
mod schema;
mod signable;
mod types;
mod versioned;

#[cfg(test)]
mod tests;

pub use batch::SignBatch;
pub use error::ParseError;
pub use particulars::{Moment, RequestDetails};
pub use request::{ParsedRequest, SignRequest};
pub use signable::{Signable, SignedObject};
pub use types::{Priority, SignPath, SigningType, UnslashableType};
