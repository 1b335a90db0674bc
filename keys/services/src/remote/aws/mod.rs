//! Sets up the clients of the AWS SDK, and classifies their errors.

mod connection;
mod errors;
pub(crate) mod http_client;
pub(crate) mod relay;

pub(crate) use connection::{Connection, find_region};
pub(crate) use errors::{classify_code, error_code, error_with_hint};
