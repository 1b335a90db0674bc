//! Hints for error messages.

/// A hint for a YAML error: text copied from web pages may hold no-break spaces, which YAML does
/// not treat as spaces.
#[must_use]
pub fn no_break_space_hint(yaml: &str) -> String {
    for (index, line) in yaml.lines().enumerate() {
        let before_comment = line.split('#').next().unwrap_or_default();
        if before_comment.contains('\u{a0}') {
            return format!(
                "; line {} has a no-break space (U+00A0): replace it with a regular space",
                index + 1
            );
        }
    }
    String::new()
}
