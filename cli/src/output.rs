//! What commands print: results on stdout, errors on stderr.

pub use consigner_base::output::{STDERR_PREFIX, shell_path, shell_word, table};

use crate::progress;

/// Prints one line of a command's result.
pub fn line(text: &str) {
    progress::interrupt(|| consigner_base::output::line(text));
}

/// Prints one line to stderr, prefixed with the program's name.
pub fn stderr_line(text: &str) {
    plain_stderr_line(&format!("{STDERR_PREFIX}{text}"));
}

pub fn plain_stderr_line(text: &str) {
    progress::interrupt(|| consigner_node::serve::logging::plain(text));
}

/// Prints a value as indented JSON.
pub fn json(value: &impl serde::Serialize) {
    match serde_json::to_string_pretty(value) {
        Ok(text) => line(&text),
        Err(error) => stderr_line(&error.to_string()),
    }
}

pub fn print_table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
    line(&escaped_table(head, rows));
}

/// A table whose cells may hold text from a node or a file.
pub fn escaped_table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows = rows
        .into_iter()
        .map(|row| row.iter().map(|text| escaped(text)).collect());
    table(head, &rows.collect::<Vec<_>>())
}

/// Escapes the characters that could control a terminal or mislead a reader.
pub fn escaped(text: &str) -> String {
    text.chars()
        .map(|c| {
            if is_invisible(c) {
                c.escape_unicode().to_string()
            } else {
                c.to_string()
            }
        })
        .collect()
}

/// Control characters, direction marks (UAX #9), line separators and zero-width characters. All are
/// below U+10000.
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{061c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// A table cell: the value, or a dash.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
