//! Untrusted text in messages.

/// Quotes untrusted text, cut to a length that keeps a message short, and escaped for terminals and
/// logs.
pub(crate) fn quoted(text: &str) -> String {
    const CHARS_MAX: usize = 96;
    let short: String = text.chars().take(CHARS_MAX).collect();
    if short.len() < text.len() {
        format!("{short:?}..")
    } else {
        format!("{short:?}")
    }
}
