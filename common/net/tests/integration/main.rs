//! Listeners, TLS and clients over real sockets. Tests that change the whole process are programs
//! of their own.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../support/mod.rs"]
mod support;

mod addresses;
mod admin_ca;
mod channel;
mod client;
mod flood;
mod listener;
mod oauth;
mod oauth_url;
mod peer;
mod reload;
mod revocation;
mod revocation_lists;
mod tls;
mod trust;
