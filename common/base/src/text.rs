//! Text as editors save it: UTF-8 with or without a byte-order mark, or UTF-16 as Notepad and
//! PowerShell write it.

use crate::format::BinaryFormat;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, Cursor, Read};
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
    let (mut text, result) = decode_valid_prefix(encoding_of(bytes), bytes);

    // UTF-32 and binary files may decode without an error, but then the text contains NUL.
    let nul = text.find('\0');
    if nul.is_some() || result != DecoderResult::InputEmpty {
        return Err(NotText {
            line: text[..nul.unwrap_or(text.len())].split('\n').count(),
            format: BinaryFormat::detect(bytes),
        });
    }

    // Strip every leading byte-order mark: a tool that does not recognize one keeps it as text and
    // adds another.
    let bom_bytes = text.len() - text.trim_start_matches(BYTE_ORDER_MARK).len();
    text.drain(..bom_bytes);
    Ok(text)
}

fn encoding_of(start: &[u8]) -> &'static Encoding {
    // UTF-16 without a byte-order mark shows by the zero bytes in its first characters. A backup
    // whose passphrase was saved that way opens only if the file is decoded.
    match start {
        [0xff, 0xfe, ..] | [1..=0xff, 0, _, 0, ..] => UTF_16LE,
        [0xfe, 0xff, ..] | [0, 1..=0xff, 0, _, ..] => UTF_16BE,
        _ => UTF_8,
    }
}

/// Like [`decode`], for text of any length that holds no secret. It yields UTF-8.
pub struct Stream<R> {
    input: R,
    /// The decoder and the input's format, once its start has been read.
    start: Option<(Decoder, Option<BinaryFormat>)>,
    has_ended: bool,
    line: usize,
    decoded: Cursor<String>,
}

impl<R: Read> Stream<R> {
    const CHUNK_BYTES: u64 = 64 << 10;

    pub fn new(input: R) -> Self {
        Self {
            input,
            start: None,
            has_ended: false,
            line: 1,
            decoded: Cursor::default(),
        }
    }

    fn decode_chunk(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        self.input
            .by_ref()
            .take(Self::CHUNK_BYTES)
            .read_to_end(&mut bytes)?;
        self.has_ended = (bytes.len() as u64) < Self::CHUNK_BYTES;
        let is_first = self.start.is_none();
        let (decoder, format) = self.start.get_or_insert_with(|| {
            (
                encoding_of(&bytes).new_decoder_without_bom_handling(),
                BinaryFormat::detect(&bytes),
            )
        });

        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.unwrap_or_default());
        let (result, _) =
            decoder.decode_to_string_without_replacement(&bytes, &mut text, self.has_ended);
        let nul = text.find('\0');
        self.line += text[..nul.unwrap_or(text.len())].matches('\n').count();
        if nul.is_some() || result != DecoderResult::InputEmpty {
            return Err(NotText {
                line: self.line,
                format: *format,
            }
            .into());
        }

        if is_first {
            text = text.trim_start_matches(BYTE_ORDER_MARK).to_owned();
        }
        Ok(text)
    }
}

impl<R: Read> Read for Stream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() && !self.has_ended {
            self.decoded = Cursor::new(self.decode_chunk()?);
        }
        self.decoded.read(buffer)
    }
}

/// Decodes Windows-1252, in which every byte is a character.
#[must_use]
pub fn decode_windows_1252(bytes: &[u8]) -> Text {
    decode_valid_prefix(WINDOWS_1252, bytes).0
}

fn decode_valid_prefix(encoding: &'static Encoding, bytes: &[u8]) -> (Text, DecoderResult) {
    // `Encoding::decode` grows its string, which leaves unwiped copies behind. A decoder only fills
    // the capacity that it is given.
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = Zeroizing::new(String::with_capacity(capacity.unwrap_or_default()));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    (text, result)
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

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "name: Zoë 🔑\r\nport: 9000\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_stream_gives_what_the_whole_gives() {
        // The chunks end within characters.
        let long = format!("\u{feff}{}", "ë🔑\n".repeat(30_001));
        let cut = &long.as_bytes()[..long.len() - 2];
        for bytes in [
            long.clone().into_bytes(),
            utf16(&long, u16::to_le_bytes),
            utf16(&long, u16::to_be_bytes),
            [long.as_bytes(), b"\0"].concat(),
            cut.to_vec(),
            b"\x1f\x8b\x08\0".to_vec(),
            Vec::new(),
        ] {
            let streamed =
                io::read_to_string(Stream::new(&bytes[..])).map_err(|error| error.to_string());
            let whole = decode(&bytes)
                .map(|text| text.to_string())
                .map_err(|error| error.to_string());
            assert!(streamed == whole, "{:?}", streamed.err());
        }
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
    fn every_byte_is_a_character_of_windows_1252() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode_windows_1252(&all).chars().count(), 256);
        assert_eq!(*decode_windows_1252(b"\x80\x81\x9f\xfc"), "€\u{81}Ÿü");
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
