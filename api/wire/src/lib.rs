//! The admin API's paths, requests and responses, shared by the handlers and the client.
//!
//! Requests refuse unknown fields, so a field that an older node does not know is left out unless
//! it is set. Responses ignore unknown fields, have a default for each field that an older node
//! does not send, and keep statuses as text, so that a new status does not break an older client.

mod archive;
pub mod client_paths;
mod cluster;
pub mod cluster_health;
mod duty;
mod history;
pub mod hold_health;
pub mod holder_health;
mod holders;
mod keyholder;
mod keys;
mod overview;
pub mod path;
mod policy;
pub mod words;

pub use archive::*;
pub use cluster::*;
pub use duty::*;
pub use history::*;
pub use holders::*;
pub use keyholder::*;
pub use keys::*;
pub use overview::*;
pub use policy::*;

use http::HeaderName;
use serde::{Deserialize, Serialize};

/// A response that is a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data<T> {
    pub data: Vec<T>,
}

/// Sent with every answer: `cluster.id`.
pub const CLUSTER_HEADER: HeaderName = HeaderName::from_static("x-consigner-cluster");

/// Sent with answers below `/admin/` by a node that is out of contact with a quorum: its applied
/// log index, or 0 if it holds no cluster. A client with several endpoints then asks the next one.
pub const STALE_HEADER: HeaderName = HeaderName::from_static("x-consigner-stale");
