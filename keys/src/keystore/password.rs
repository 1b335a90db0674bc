//! Passwords normalised as in EIP-2335, with the variants that editors and older tools produce.

use crate::secret_file::{SecretFile, SecretVariant, Variants, first_line};
use consigner_base::text::{NotText, decode_windows_1252};
use std::fmt;
use std::sync::Arc;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::canonical_combining_class;
use zeroize::Zeroizing;

/// The largest factor by which NFKD expands UTF-8, from Unicode Technical Report 36.
const NFKD_GROWTH_MAX: usize = 11;

/// A password with its variants: one for plain ASCII, and never more than seven. Encryption uses
/// the first variant. Clones share the same memory, which is erased when the last clone is dropped.
#[derive(Clone)]
pub struct Password(Arc<Variants>);

/// Which lines of a multi-line file are tried first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lines {
    All,
    First,
}

impl Password {
    /// Normalises a text. The caller erases its own copy.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let file = SecretFile::of_text(text);
        Self::with_variants(file.text().unwrap_or_default(), file.bytes(), Lines::All)
    }

    /// Reads the password of a file. Bytes that are neither UTF-8 nor UTF-16 are tried as
    /// Windows-1252.
    pub(crate) fn of_file(file: &SecretFile, lines: Lines) -> Result<Self, NotText> {
        let file_bytes = file.bytes();
        match (file.text(), std::str::from_utf8(file_bytes)) {
            // Accept valid UTF-8 even if its zero bytes made the file look binary: EIP-2335 strips
            // them from a password.
            (Ok(text), _) | (Err(_), Ok(text)) => Ok(Self::with_variants(text, file_bytes, lines)),
            (Err(reason), Err(_)) if file_bytes.contains(&0) => Err(reason),
            (Err(_), Err(_)) => Ok(Self::with_variants(
                &decode_windows_1252(file_bytes),
                file_bytes,
                lines,
            )),
        }
    }

    fn with_variants(text: &str, file_bytes: &[u8], lines: Lines) -> Self {
        let line = first_line(text);
        let mut variants = Variants::default();
        let mut add = |variant, text: &str| variants.add(variant, normalised(text).as_bytes());

        add(
            SecretVariant::Plain,
            if lines == Lines::All { text } else { line },
        );
        add(SecretVariant::FirstLine, line);
        add(SecretVariant::AllLines, text);
        add(SecretVariant::Trimmed, line.trim());

        if let Ok(raw_text) = std::str::from_utf8(file_bytes) {
            add(SecretVariant::Saved, raw_text);
            add(SecretVariant::Saved, first_line(raw_text));
        }

        if !line.is_ascii() {
            let unaccented = line
                .nfkd()
                .filter(|character| canonical_combining_class(*character) == 0);
            variants.add(
                SecretVariant::WithoutAccents,
                without_control_codes(unaccented, line).as_bytes(),
            );
            variants.add(
                SecretVariant::NotNormalised,
                without_control_codes(line.nfc(), line).as_bytes(),
            );
        }

        Self(Arc::new(variants))
    }

    /// Whether nothing is left after normalisation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.first().is_empty()
    }

    /// The bytes for the key derivation.
    pub(super) fn variants(&self) -> &Variants {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password(hidden)")
    }
}

//= EIP-2335: "The password is a string of arbitrary unicode characters. The password is first converted to its
//= NFKD representation, then the control codes (specified below) are stripped from the password and finally it is
//= UTF-8 encoded." "The control codes that should be stripped from the password are the C0, C1, and Delete control
//= codes."
fn normalised(text: &str) -> Zeroizing<String> {
    without_control_codes(text.nfkd(), text)
}

/// Collects the characters derived from `source`, without control codes.
fn without_control_codes(
    characters: impl Iterator<Item = char>,
    source: &str,
) -> Zeroizing<String> {
    // Allocated up front: growing the string would leave copies behind.
    let mut text = Zeroizing::new(String::with_capacity(source.len() * NFKD_GROWTH_MAX));
    text.extend(characters.filter(|character| !character.is_control()));
    text
}

#[cfg(test)]
impl Password {
    /// Exactly these bytes, as another tool may have put them into the key derivation.
    pub(super) fn verbatim(bytes: &[u8]) -> Self {
        let mut variants = Variants::default();
        variants.add(SecretVariant::Plain, bytes);
        Self(Arc::new(variants))
    }
}
