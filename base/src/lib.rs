//! Reads the files that people bring, the same way for every crate.

pub mod file;
pub mod output;
pub mod pem;
pub mod text;
