//! What commands print: results on stdout, errors on stderr.

pub use consigner_base::output::{line, shell_path, shell_word, table};

/// What every line on stderr begins with.
pub const STDERR_PREFIX: &str = "consigner: ";

/// Prints one line to stderr, prefixed with the program's name.
pub fn stderr_line(text: &str) {
    consigner_node::serve::logging::plain(&format!("{STDERR_PREFIX}{text}"));
}

/// Prints a value as indented JSON.
pub fn json(value: &impl serde::Serialize) {
    match serde_json::to_string_pretty(value) {
        Ok(text) => line(&text),
        Err(error) => stderr_line(&error.to_string()),
    }
}

/// Prints a table.
pub fn print_table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
    line(&table(head, &Vec::from_iter(rows)));
}

/// A table cell: the value, or a dash.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
