//! Utilities shared by all crates: reading user-supplied files, writing files durably, connecting
//! by name, time, retries, tasks, errors, output and spans.

pub mod backoff;
pub mod dial;
pub mod durable;
pub mod error;
pub mod file;
pub mod format;
pub mod host;
pub mod output;
pub mod pem;
pub mod task;
pub mod text;
pub mod time;
pub mod tpm;
pub mod trace;
