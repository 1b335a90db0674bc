//! Keystores, and the files that keys are loaded from.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests"
)]

mod support;

mod generate;
mod key_config;
mod keystores;
mod keystores_refused;
mod layouts;
mod loading;
mod no_secret_is_shown;
