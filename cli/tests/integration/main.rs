//! The program as users run it.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[cfg(feature = "postgres")]
#[path = "../../../storage/postgres/tests/support/archive_db.rs"]
mod archive_db;
mod common;

mod archive;
mod archive_cli;
mod audit;
mod bench;
mod cluster;
mod connect;
mod dev;
mod doctor;
mod enclave_kms;
mod enclaves;
mod history;
mod init;
mod key_floor;
mod keyholder_image;
mod keyholder_import;
mod keys;
mod manual;
mod network_security;
mod page;
mod policy;
mod recorded;
mod released;
mod restore;
mod restore_archive;
mod run;
mod sealers;
mod tls_reload;
mod traces;
