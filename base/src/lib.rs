//! Utilities shared by all crates: reading user-supplied files, time, retries, errors and output.

pub mod backoff;
pub mod error;
pub mod file;
pub mod output;
pub mod pem;
pub mod text;
pub mod time;
