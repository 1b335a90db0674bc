//! Hints for error messages.

/// A hint for a YAML error: text copied from web pages may hold no-break spaces, which YAML does
/// not treat as spaces.
#[must_use]
pub fn no_break_space_hint(yaml: &str) -> String {
    let has_one = |line: &str| {
        line.split('#')
            .next()
            .unwrap_or_default()
            .contains('\u{a0}')
    };
    let hint = |index| {
        format!(
            "; line {} has a no-break space (U+00A0): type a plain one",
            index + 1
        )
    };
    yaml.lines().position(has_one).map(hint).unwrap_or_default()
}
