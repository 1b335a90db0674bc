//! Reads the files that people bring, the same way for every crate.

pub mod file;
pub mod text;
