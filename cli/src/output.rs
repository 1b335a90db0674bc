//! What commands print: results on stdout, errors on stderr.

pub use consigner_base::output::{line, table};

/// One line on stderr.
pub fn complain(text: &str) {
    consigner_node::serve::logging::plain(&format!("consigner: {text}"));
}
