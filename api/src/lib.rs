//! Translates HTTP to the calls of the signer, and back.
//!
//! A request passes `admission` (host, path, credentials, permission, rate) and reaches the handler
//! that `endpoints` names, in `eth2`, `health`, `keymanager` or `admin`; `page` shows the
//! `overview`. Changes are recorded in the `audit`; `error` has every status code but 200. `wire`
//! holds the admin API's messages, which `consigner_client` sends. `cluster_health` judges the
//! members' reports, for the overview and for the commands.
//!
//! Requests must carry the [`consigner_net::Peer`] in their extensions. No error text holds a
//! secret.

mod admin;
mod admission;
mod app;
mod archive;
pub mod audit;
mod cached;
#[cfg(doctest)]
mod compile_fail;
mod duty;
mod endpoints;
mod error;
mod eth2;
mod follow;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod graceful_close;
mod health;
mod history;
mod idle;
mod import_admission;
mod import_request;
mod json;
mod key_delete;
mod keymanager;
mod limits;
mod listener;
mod metrics;
mod observed;
mod offload;
mod original_target;
mod overview;
mod page;
mod placement;
mod pubkeys;
mod query;
mod reload;
mod router;
mod secrets;
mod tag_counts;

pub use admin::policy::tokens::TOKEN_LIFE_MAX;
pub use admission::recent::RecentCallers;
pub use admission::source_rules::{AddressGroup, policy_addresses};
pub use app::{App, ClientPolicy, FollowerRequests, NodeReadiness};
pub use archive::{ArchiveAccess, ArchiveAccessError, ArchiveCall, archive_reader};
pub use duty::{answer_audit_searches, record_availability};
pub use endpoints::endpoint_paths;
pub use eth2::preference::PreferredClient;
pub use eth2::unsigned::UnsignedDuties;
pub use graceful_close::GracefulClose;
pub use health::{check_ready, record_gauges, record_ready};
pub use idle::IdleGauges;
pub use keymanager::auth::{KeyManagerListener, KeyManagerPolicy, KeyManagerProof};
pub use keymanager::token::{TOKEN_BYTES_MAX, TOKEN_CHARS_MIN, TokenError, TokenHash};
pub use limits::{CredentialBackoff, Limits, ListenerRates, RateLimit};
pub use metrics::describe as describe_metrics;
pub use observed::Observed;
pub use reload::{AlreadyRunning, BulkLoad, ReloadState, ReloadStatus, Reloader};
pub use router::{admin_router, keymanager_router, router, router_with_readiness, token_router};
