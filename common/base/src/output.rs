//! Lines and tables on stdout.
//!
//! A reader that closed its end (`consigner dev | head -1`) must not end the command, so write
//! errors are dropped.

use std::io::Write as _;
use std::path::Path;

/// What every line on stderr begins with.
pub const STDERR_PREFIX: &str = "consigner: ";

/// Prints one line of command output.
pub fn line(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let written = writeln!(stdout, "{text}");
    // Flush, because scripts that read `dev` wait for individual lines.
    let _closed_by_the_reader = written.and_then(|()| stdout.flush());
}

/// Formats a table, with each column as wide as its widest cell and two spaces between columns.
#[must_use]
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = head.iter().map(|cell| cell.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }

    let format_row = |cells: &mut dyn Iterator<Item = &str>| {
        let padded = cells
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };

    let mut lines = vec![format_row(&mut head.iter().copied())];
    lines.extend(
        rows.iter()
            .map(|row| format_row(&mut row.iter().map(String::as_str))),
    );
    lines.join("\n")
}

/// A path as a single word of a printed command.
#[must_use]
pub fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Quotes `text`, if necessary, as a single word for a shell or for HAProxy.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
