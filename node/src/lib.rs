//! One signer node as a library: its configuration, its key sources, the archive exporter, and the
//! wiring that starts and stops them.

#[cfg(feature = "postgres")]
pub mod archive;
pub mod config;
pub mod files;
pub mod report;
pub mod serve;
pub mod source;
pub mod user;
