//! The ways to read a password or passphrase file. Editors and other tools add byte-order marks and
//! line ends or change the encoding, so the bytes may differ from what the user typed.

use consigner_base::text::{self, NotText, Text};
use std::fmt;
use zeroize::Zeroizing;

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The content of a file with one secret; wiped when dropped.
pub struct SecretFile {
    bytes: Zeroizing<Vec<u8>>,
    text: Result<Text, NotText>,
}

/// Why the secret that the user typed cannot be determined from the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AmbiguousSecret {
    /// The file's encoding is unknown.
    #[error(transparent)]
    NotText(NotText),
    /// This further line is not blank. Some programs read only the first line, others all of them.
    #[error(
        "line {0} is not empty, and may or may not belong to the secret: put the secret on the \
         first line and remove all other lines"
    )]
    SecondLine(usize),
}

impl SecretFile {
    #[must_use]
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self {
            text: text::decode(&bytes),
            bytes,
        }
    }

    /// Wraps text that another program read from a file. It may still start with the file's
    /// byte-order mark.
    pub(crate) fn of_text(text: &str) -> Self {
        let bytes = Zeroizing::new(text.as_bytes().to_vec());
        Self {
            bytes,
            text: Ok(Zeroizing::new(
                text.trim_start_matches(BYTE_ORDER_MARK).to_owned(),
            )),
        }
    }

    /// The bytes as they were saved.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The decoded text of the whole file.
    pub fn text(&self) -> Result<&str, NotText> {
        self.text
            .as_ref()
            .map(|text| text.as_str())
            .map_err(|error| *error)
    }

    /// The secret as the user typed it: the first line, provided that all other lines are blank.
    pub fn single_line(&self) -> Result<&str, AmbiguousSecret> {
        let text = self.text().map_err(AmbiguousSecret::NotText)?;
        let first = first_line(text);
        let rest = &text[first.len()..];

        match rest.lines().position(|line| !line.trim().is_empty()) {
            // `rest` starts with the line end of line 1, so index 0 is line 1. If that line end is
            // a bare `\r`, which `lines()` ignores, index 0 includes line 2.
            Some(index) => Err(AmbiguousSecret::SecondLine((index + 1).max(2))),
            None => Ok(first),
        }
    }

    /// The byte strings that may have been used as the passphrase, in the order in which to try
    /// them. Each costs a key derivation, so the likeliest come first.
    ///
    /// `preferred` is the one that the caller encrypts with, if that can differ from `raw_bytes`,
    /// which are the file's bytes without the final line end.
    pub(crate) fn passphrase_variants(
        &self,
        preferred: Option<&[u8]>,
        raw_bytes: &[u8],
    ) -> Variants {
        let mut variants = Variants::default();
        if let Some(preferred) = preferred {
            variants.add(SecretVariant::Plain, preferred);
        }
        variants.add(SecretVariant::Saved, raw_bytes);

        let Ok(text) = self.text() else {
            return variants;
        };
        let line = first_line(text);

        // With several lines, either the first or all of them may have been meant.
        if self.single_line().is_err() {
            variants.add(SecretVariant::FirstLine, line.as_bytes());
            let lines: Vec<&str> = text.trim_end_matches(['\r', '\n']).lines().collect();
            variants.add(
                SecretVariant::AllLines,
                Zeroizing::new(lines.join("\n")).as_bytes(),
            );
            return variants;
        }

        variants.add(SecretVariant::Typed, line.as_bytes());

        // The user may have retyped the passphrase after losing the original file, so also try the
        // encodings that the original might have had.
        variants.add(
            SecretVariant::Marked,
            Zeroizing::new([BYTE_ORDER_MARK, line].concat()).as_bytes(),
        );
        for line_end in ["\r\n", "", "\n"] {
            // Reserve enough for the line, the mark and the line end: growing would leave an
            // unwiped copy behind.
            let mut bytes = Zeroizing::new(Vec::with_capacity(2 * line.len() + 6));
            let units = [BYTE_ORDER_MARK, line, line_end]
                .into_iter()
                .flat_map(str::encode_utf16);
            bytes.extend(units.flat_map(u16::to_le_bytes));
            variants.add(SecretVariant::Utf16, &bytes);
        }

        variants
    }
}

/// The first line without its line end, in any system's convention.
pub(crate) fn first_line(text: &str) -> &str {
    text.split(['\r', '\n']).next().unwrap_or_default()
}

/// One way to read a secret. Its `Display` text completes the phrase "only by using" in messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretVariant {
    /// The expected reading, which is tried first. Any other one is reported to the user.
    Plain,
    /// The decoded text, without a byte-order mark or blank lines.
    Typed,
    /// The file's bytes, including any byte-order mark and further lines.
    Saved,
    /// The first of several lines.
    FirstLine,
    /// Several lines as one secret.
    AllLines,
    /// Without spaces at either end.
    Trimmed,
    /// With a UTF-8 byte-order mark in front, which an earlier copy of the file may have had.
    Marked,
    /// In UTF-16, which an earlier copy of the file may have used.
    Utf16,
    /// Without accents, as the Go keystore library of Prysm and ethdo had it before version 1.1.4.
    WithoutAccents,
    /// As used by tools that skip EIP-2335's normalisation.
    NotNormalised,
}

impl fmt::Display for SecretVariant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Plain => "the secret as given",
            Self::Typed => "the file's text without its byte-order mark or blank lines",
            Self::Saved => {
                "the file's raw bytes (with any byte-order mark and further lines, and in the \
                 file's own encoding)"
            }
            Self::FirstLine => "the first line of the secret alone",
            Self::AllLines => "all lines of the secret together",
            Self::Trimmed => "the secret without the spaces around it",
            Self::Marked => {
                "a byte-order mark before the secret, as in the file originally used for \
                 encryption"
            }
            Self::Utf16 => {
                "the secret in UTF-16 with a byte-order mark, as in the file originally used for \
                 encryption"
            }
            Self::WithoutAccents => {
                "the secret without its accents (u for ü), as old Prysm and ethdo encrypted it"
            }
            Self::NotNormalised => {
                "the secret without EIP-2335 normalisation, which the tool that created the \
                 keystore did not apply"
            }
        })
    }
}

/// The variants of one secret, in the order in which they are tried. Duplicates are left out,
/// because each attempt costs a key derivation.
#[derive(Default)]
pub(crate) struct Variants(Vec<(SecretVariant, Zeroizing<Vec<u8>>)>);

impl Variants {
    /// Adds a variant, unless an earlier one has the same bytes.
    pub(crate) fn add(&mut self, variant: SecretVariant, bytes: &[u8]) {
        if self.iter().all(|(_, known)| known != bytes) {
            self.0.push((variant, Zeroizing::new(bytes.to_vec())));
        }
    }

    pub(crate) fn first(&self) -> &[u8] {
        self.0.first().map_or(&[], |(_, bytes)| bytes)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SecretVariant, &[u8])> {
        self.0
            .iter()
            .map(|(variant, bytes)| (*variant, bytes.as_slice()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_typed_is_the_one_line_of_the_file() {
        let utf16: Vec<u8> = "\u{feff} a ü \r\n"
            .encode_utf16()
            .flat_map(u16::to_be_bytes)
            .collect();
        let plain = [
            " a ü ",
            " a ü \n",
            " a ü \r",
            "\u{feff} a ü \r\n",
            " a ü \n\n \t\n",
        ];

        for bytes in plain
            .map(str::as_bytes)
            .into_iter()
            .chain([utf16.as_slice()])
        {
            assert_eq!(
                SecretFile::new(bytes.to_vec().into()).single_line(),
                Ok(" a ü "),
                "{bytes:?}"
            );
        }

        for (text, line) in [
            ("a\nb", 2),
            ("a\rb", 2),
            ("\nb", 2),
            ("a\r\n\r\n# b\r\n", 3),
        ] {
            assert_eq!(
                SecretFile::of_text(text).single_line(),
                Err(AmbiguousSecret::SecondLine(line)),
                "{text:?}"
            );
        }
    }
}
