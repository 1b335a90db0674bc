//! How much of a node one caller, one listener and all of them together may use.
//!
//! | limit | beyond it | off by default |
//! |---|---|---|
//! | [`concurrency`]: sign requests served at one time, by priority | 503 at once | no |
//! | [`bucket`]: calls of one identity, and through one listener | 429, `Retry-After` | yes |
//! | [`back_off`]: failed credentials from one address without a certificate | 429, `Retry-After` | yes |
//!
//! The limits apply separately to each listener of each node. Health endpoints are never limited,
//! because a load balancer that gets a 429 takes the node out of service.

mod back_off;
pub(crate) mod bucket;
pub(crate) mod concurrency;
mod limiter;

pub use back_off::CredentialBackoff;
pub use bucket::RateLimit;
pub(crate) use limiter::{Limiter, too_many_requests};
pub use limiter::{Limits, ListenerRates};
