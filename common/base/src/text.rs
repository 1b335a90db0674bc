//! Text as editors save it: UTF-8 with or without a byte-order mark, or UTF-16 as Notepad and
//! PowerShell write it.

use crate::format::BinaryFormat;
use std::fmt;
use std::fs::File;
use std::io;
use std::path::Path;
use zeroize::Zeroizing;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The content of a text file, without its byte-order mark. It is wiped when dropped.
pub type Text = Zeroizing<String>;

/// Invalid text. The bytes are not quoted, since they may be part of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub struct NotText {
    /// Line number, from 1.
    pub line: usize,
    /// What the file is instead, if that is known.
    pub format: Option<BinaryFormat>,
}

impl fmt::Display for NotText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.format {
            Some(format) => format.fmt(formatter),
            None => write!(
                formatter,
                "line {} is not UTF-8 or UTF-16 text: save the file as UTF-8",
                self.line
            ),
        }
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a text file of at most `bytes_max` bytes.
///
/// # Errors
/// Those of [`crate::file::read`], or [`NotText`] as [`io::ErrorKind::InvalidData`].
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Text> {
    read_open(&File::open(path)?, bytes_max)
}

/// Like [`read`], for an open file.
pub fn read_open(file: &File, bytes_max: u64) -> io::Result<Text> {
    Ok(decode(&crate::file::read_open(file, bytes_max)?)?)
}

/// Decodes UTF-8 or UTF-16, keeping line endings. Other encodings fail, since the code page cannot
/// be detected.
pub fn decode(bytes: &[u8]) -> Result<Text, NotText> {
    decode_unicode(bytes).map_err(|error| NotText {
        format: BinaryFormat::detect(bytes),
        ..error
    })
}

/// The ASCII characters of UTF-8 or UTF-16 text that may be damaged or cut off: enough to search it
/// for field names.
#[must_use]
pub fn ascii_of(bytes: &[u8]) -> Text {
    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    text.extend(
        bytes
            .iter()
            .filter(|byte| matches!(byte, 1..=0x7f))
            .map(|byte| char::from(*byte)),
    );
    text
}

fn decode_unicode(bytes: &[u8]) -> Result<Text, NotText> {
    let mut text = match bytes {
        // Without a byte-order mark, detect UTF-16 by the zero bytes in its first characters.
        [0xff, 0xfe, ..] | [1..=0xff, 0, _, 0, ..] => from_utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, 0, _, ..] => from_utf16(bytes, u16::from_be_bytes)?,
        _ => from_utf8(bytes)?,
    };

    // Zero bytes indicate UTF-32 or a binary file.
    if let Some(zero) = text.find('\0') {
        return Err(not_text(&text.as_bytes()[..zero]));
    }

    // Strip every leading byte-order mark: a tool that does not recognize one keeps it as text and
    // adds another.
    let bom_bytes = text.len() - text.trim_start_matches(BYTE_ORDER_MARK).len();
    text.drain(..bom_bytes);
    Ok(text)
}

fn from_utf8(bytes: &[u8]) -> Result<Text, NotText> {
    let text =
        std::str::from_utf8(bytes).map_err(|error| not_text(&bytes[..error.valid_up_to()]))?;
    Ok(Zeroizing::new(text.to_owned()))
}

fn from_utf16(bytes: &[u8], to_code_unit: fn([u8; 2]) -> u16) -> Result<Text, NotText> {
    let (pairs, trailing_byte) = bytes.as_chunks::<2>();
    // Allocate the maximum size, because reallocation leaves unwiped copies behind.
    let mut text = Zeroizing::new(String::with_capacity(pairs.len() * 3));
    for character in char::decode_utf16(pairs.iter().copied().map(to_code_unit)) {
        let character = character.map_err(|_| not_text(text.as_bytes()))?;
        text.push(character);
    }

    if trailing_byte.is_empty() {
        Ok(text)
    } else {
        Err(not_text(text.as_bytes()))
    }
}

fn not_text(valid_prefix: &[u8]) -> NotText {
    NotText {
        line: valid_prefix.split(|byte| *byte == b'\n').count(),
        format: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "name: Zoë 🔑\r\nport: 9000\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        for marks in ["", "\u{feff}", "\u{feff}\u{feff}"] {
            let saved = format!("{marks}{SAMPLE}");
            for bytes in [
                saved.clone().into_bytes(),
                utf16(&saved, u16::to_le_bytes),
                utf16(&saved, u16::to_be_bytes),
            ] {
                assert_eq!(*decode(&bytes).unwrap(), SAMPLE, "{bytes:?}");
            }
        }

        assert_eq!(*decode(b"").unwrap(), "");
    }

    #[test]
    fn archives_and_databases_are_named() {
        let tar = [&[0; 257][..], b"ustar\0"].concat();
        for (bytes, start) in [
            (&b"PK\x03\x04\x14\0"[..], "it is a zip archive: unpack"),
            (b"\x1f\x8b\x08\0", "it is a gzip archive: unpack"),
            (&tar, "it is a tar archive: unpack"),
            (b"SQLite format 3\0", "it is a database (SQLite): export"),
        ] {
            assert!(
                decode(bytes).unwrap_err().to_string().starts_with(start),
                "{start}"
            );
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        let mut cut = utf16("\u{feff}one\ntwo\nthree", u16::to_le_bytes);
        cut.pop();
        let utf32: Vec<u8> = "\u{feff}one"
            .chars()
            .flat_map(|character| u32::from(character).to_le_bytes())
            .collect();
        let half_a_pair = [0xff, 0xfe, b'\n', 0, 0x3d, 0xd8];

        for (bytes, line) in [
            (&b"one\nZo\xeb\n"[..], 2),
            (&cut, 3),
            (&utf32, 1),
            (&half_a_pair, 2),
        ] {
            assert_eq!(
                decode(bytes),
                Err(NotText { line, format: None }),
                "{bytes:?}"
            );
        }
    }
}
