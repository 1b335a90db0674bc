//! Listeners, TLS and clients over real sockets. Tests that change the whole process are programs of their own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

#[path = "../support/mod.rs"]
mod support;

mod channel;
mod client;
mod hostile_http2;
mod oauth;
mod oauth_url;
mod peer;
mod revocation_lists;
mod trust;
