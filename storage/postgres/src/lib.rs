//! Talks to Postgres: the archive's database, and Web3Signer's.
//!
//! Without the feature `driver`, only the options for a connection and the projection and filter of
//! rows are built. The settings and the reading of segments need those in every build.

#[cfg(feature = "driver")]
pub mod archive;
/// Without `driver`: only the row projection and filter.
#[cfg(not(feature = "driver"))]
pub mod archive {
    pub mod filter;
    pub mod project;
    mod text;
}
#[cfg(feature = "driver")]
mod connection;
pub mod database;
#[cfg(feature = "driver")]
pub mod web3signer;
