//! The key manager API (`/eth/v1/keystores`, `/eth/v1/remotekeys`) of the Ethereum keymanager-APIs
//! specification.
//!
//! An answer has one status per item, in the order asked. Any node takes a call, and an import or a
//! deletion holds on all nodes when it is answered. Fee recipients, gas limits, graffiti and exits
//! belong to the validator client.

pub(crate) mod auth;
pub(crate) mod keystores;
pub(crate) mod pubkeys;
pub(crate) mod remotekeys;
pub(crate) mod token;
