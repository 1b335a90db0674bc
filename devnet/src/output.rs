//! What `consigner dev` prints.

pub use consigner_base::output::{line, table};

/// One line of progress of `consigner dev`; never begins with `ready`, which scripts wait for.
pub fn say(text: &str) {
    line(&format!("dev: {text}"));
}
