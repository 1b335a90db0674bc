//! The key manager API (`/eth/v1/keystores`, `/eth/v1/remotekeys`) of the Ethereum keymanager-APIs
//! specification.
//!
//! A response has one status per item, in request order. Any node accepts a call, and responds to
//! an import or a deletion only once it is in effect on all nodes. Fee recipients, gas limits,
//! graffiti and exits are left to the validator client.

pub(crate) mod auth;
pub(crate) mod keystores;
pub(crate) mod remotekeys;
pub(crate) mod token;
