//! Escapes texts that Postgres cannot store as they are.

use std::borrow::Cow;

/// Escapes zero bytes, which a name in a certificate may contain but Postgres's `text` may not.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    if text.contains(['\0', '\\']) {
        Cow::Owned(text.replace('\\', "\\\\").replace('\0', "\\0"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Reverses [`escape`]; `None` for a text that it never produces.
#[must_use]
pub fn unescape(text: &str) -> Option<String> {
    let mut unescaped = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        unescaped.push(match c {
            '\0' => return None,
            '\\' => match chars.next()? {
                '0' => '\0',
                '\\' => '\\',
                _ => return None,
            },
            other => other,
        });
    }

    Some(unescaped)
}
