//! The checks, by topic.

pub mod access;
pub mod archive;
pub mod certificates;
pub mod cluster;
#[cfg(test)]
mod config_tests;
pub mod credentials;
pub mod files;
pub mod keyholder;
pub mod keys;
pub mod listeners;
pub mod machine;
pub mod process;
