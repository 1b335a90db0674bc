//! The checks that a request passes before an endpoint sees it.
//!
//! [`middleware`] checks host and path. Handlers then demand proof of authorization as an
//! extractor: [`Client`] or [`Admin`]. [`body`] reads bodies within their limits, and [`drain`]
//! discards bodies that no handler read.

mod admin;
pub(crate) mod authenticate;
pub(crate) mod authorize;
pub(crate) mod body;
pub(crate) mod caller;
mod client;
pub(crate) mod credentials;
mod cross_site;
mod drain;
pub(crate) mod instance;
pub(crate) mod key_access;
mod manager;
pub(crate) mod memory;
pub(crate) mod middleware;
pub(crate) mod order;
pub(crate) mod own_refusal;
pub(crate) mod path;
pub(crate) mod permission;
pub(crate) mod recent;
pub(crate) mod source_rules;

pub(crate) use admin::{Admin, Audited};
pub(crate) use body::{BodyLimits, read as read_body};
pub(crate) use client::Client;
pub(crate) use manager::Manager;
pub(crate) use memory::List;
