//! The admin API's paths, requests and responses, shared by the handlers and the client.
//!
//! Requests refuse unknown fields, so a field that an older node does not know is left out unless
//! it is set. Responses ignore unknown fields, have a default for each field that an older node
//! does not send, and keep statuses as text, so that a new status does not break an older client.

mod archive;
mod cluster;
mod duty;
mod history;
mod holders;
mod keyholder;
mod keys;
mod overview;
pub mod path;
mod policy;

pub use archive::*;
pub use cluster::*;
pub use duty::*;
pub use history::*;
pub use holders::*;
pub use keyholder::*;
pub use keys::*;
pub use overview::*;
pub use policy::*;

use serde::{Deserialize, Serialize};

/// Begins the message of a 400 for a body that has the wrong shape.
pub const WRONG_BODY: &str = "the body is not";

/// A response that is a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data<T> {
    pub data: Vec<T>,
}
