//! The client of a beacon node's API. Nodes watch held keys with it, and commands read the justified
//! epoch and publish exits.
//!
//! Every answer has a limit of size and time, and no message repeats a URL's path, which may hold a
//! token.

mod node;
mod url;

pub use node::{BeaconNode, Genesis, KEYS_PER_CALL, Syncing, decimal, oldest_current_slot};
pub use url::check_url;
