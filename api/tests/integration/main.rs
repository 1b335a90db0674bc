//! The HTTP API over a real cluster. Tests that install a process-wide recorder or log are programs
//! of their own.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../support/mod.rs"]
mod support;

mod admin_api;
mod audit_trail;
mod batch;
mod clients;
mod commit_boost;
mod deletion;
mod floor;
mod followers;
mod history;
mod key_moves;
mod keymanager;
mod keymanager_auth;
mod limits;
mod listener;
mod members;
mod metrics;
mod page;
mod permission;
mod policy;
mod reload;
mod rewrap;
mod sign;
mod surface;
mod tag_routes;
mod tags;
mod two_clients;
