//! The checks, by topic.

pub mod access;
pub mod archive;
pub mod beacon;
pub mod certificates;
pub mod cluster;
pub mod credentials;
pub mod files;
pub mod keyholder;
pub mod keys;
pub mod listeners;
pub mod machine;
pub mod process;
#[cfg(test)]
mod tests;
pub mod tools;
