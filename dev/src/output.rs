//! Progress output of `consigner dev`.

pub use consigner_base::output::{line, table};

/// Prints a progress line. It never starts with `ready`, which scripts wait for.
pub fn say(text: &str) {
    line(&format!("dev: {text}"));
}
