//! Finds the sections of a PEM file, however it was joined, indented, pasted or saved.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

pub(super) const TRUSTED: &str = "TRUSTED CERTIFICATE";
pub(super) const CERTIFICATES: &[&str] = &[
    "CERTIFICATE",
    "X509 CERTIFICATE",
    "X.509 CERTIFICATE",
    TRUSTED,
];
pub(super) const LISTS: &[&str] = &["X509 CRL", "CRL"];
pub(super) const KEYS: &[&str] = &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
pub(super) const PKCS7: &[&str] = &["PKCS7", "PKCS #7 SIGNED DATA", "CMS", "CERTIFICATE CHAIN"];

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

const LABEL_BYTES_MAX: usize = 40;

/// A run of base64 this long cannot be a word in a comment.
const STRAY_BYTES_MIN: usize = 60;

/// An error and its line.
pub(super) struct ScanError {
    pub(super) line: usize,
    pub(super) reason: String,
}

impl ScanError {
    pub(super) fn new(line: usize, reason: impl Into<String>) -> Self {
        Self {
            line,
            reason: reason.into(),
        }
    }
}

/// The text between BEGIN and END.
pub(super) struct Section {
    pub(super) label: String,
    /// Line of the BEGIN marker.
    pub(super) line: usize,
    /// Without whitespace; empty unless the label is wanted.
    pub(super) body: Zeroizing<Vec<u8>>,
}

impl Section {
    pub(super) fn decode(&self) -> Option<Zeroizing<Vec<u8>>> {
        let mut bytes = Zeroizing::new(vec![0; base64::decoded_len_estimate(self.body.len())]);
        let length = BASE64.decode_slice(&*self.body, &mut bytes).ok()?;
        bytes.truncate(length);
        Some(bytes)
    }
}

/// The sections of a file, up to its first fault.
#[derive(Default)]
pub(super) struct Sections {
    pub(super) found: Vec<Section>,
    /// The error that ended the scan, such as an incomplete section of a wanted kind.
    pub(super) fault: Option<ScanError>,
    /// The first base64 data found outside any section.
    pub(super) stray: Option<ScanError>,
}

impl Sections {
    /// Only sections with a `wanted` label must be complete.
    pub(super) fn scan(bytes: &[u8], wanted: &[&str]) -> Self {
        // PEM is ASCII, so dropping zero bytes handles UTF-8, UTF-16 and any mixture of them.
        // Buffers are allocated at full size, because reallocation leaves unwiped copies behind.
        let mut text = Zeroizing::new(Vec::with_capacity(bytes.len()));
        text.extend(bytes.iter().filter(|byte| **byte != 0));

        let body = Zeroizing::new(Vec::with_capacity(text.len()));
        let mut scanner = Scanner {
            wanted,
            sections: Self::default(),
            state: State::Outside,
            body,
            line: 0,
        };

        scanner.sections.fault = scanner.run(&text).err();
        scanner.sections
    }
}

enum State {
    Outside,
    /// In a section of another kind, or one that is commented out.
    Skipping,
    Reading {
        label: String,
        line: usize,
    },
}

struct Scanner<'w> {
    wanted: &'w [&'w str],
    sections: Sections,
    state: State,
    body: Zeroizing<Vec<u8>>,
    line: usize,
}

impl Scanner<'_> {
    fn run(&mut self, text: &[u8]) -> Result<(), ScanError> {
        let lines = text
            .split(|byte| *byte == b'\n')
            .map(<[u8]>::trim_ascii_end);
        for line in lines.flat_map(|line| line.split(|byte| *byte == b'\r')) {
            self.line += 1;
            self.read_line(line)?;
        }

        self.require_closed()
    }

    fn read_line(&mut self, mut rest: &[u8]) -> Result<(), ScanError> {
        loop {
            if is_comment(rest) && !matches!(self.state, State::Reading { .. }) {
                self.read_comment(rest);
                return Ok(());
            }
            let Some(marker) = Marker::find(rest) else {
                return self.read_text(rest);
            };

            self.read_text(marker.before)?;
            if marker.is_begin {
                self.begin_section(&marker)?;
            } else {
                self.end_section(&marker)?;
            }
            rest = marker.after;
        }
    }

    /// Skips a commented-out section, even if only its BEGIN line is commented.
    fn read_comment(&mut self, comment: &[u8]) {
        let Some(marker) = Marker::find(comment) else {
            return;
        };

        let is_bare = !marker.before.iter().any(u8::is_ascii_alphanumeric)
            && trim_filler(marker.after).is_empty();
        self.state = if marker.is_begin && is_bare && is_known_label(marker.label) {
            State::Skipping
        } else {
            State::Outside
        };
    }

    fn read_text(&mut self, text: &[u8]) -> Result<(), ScanError> {
        match self.state {
            State::Skipping => {}
            State::Reading { .. } => {
                let mut rest = trim_filler(text);
                while let Some((byte, after)) = rest.split_first() {
                    if byte.is_ascii_graphic() {
                        self.body.push(*byte);
                    }
                    rest = without_escapes(after);
                }
            }
            State::Outside => {
                let text = text.trim_ascii();
                if text.starts_with(b"-----B")
                    && (b"-----BEGIN".starts_with(text) || text.starts_with(b"-----BEGIN "))
                {
                    return Err(ScanError::new(
                        self.line,
                        "the BEGIN line is cut off or damaged: copy the file again",
                    ));
                }

                if self.sections.stray.is_none() && is_encoded_item(trim_filler(text)) {
                    let reason = "base64 outside of a section: its BEGIN line, such as -----BEGIN \
                         CERTIFICATE-----, is missing or misspelled";
                    self.sections.stray = Some(ScanError::new(self.line, reason));
                }
            }
        }

        Ok(())
    }

    fn begin_section(&mut self, marker: &Marker<'_>) -> Result<(), ScanError> {
        self.require_closed()?;

        let label = marker.label.to_owned();
        let is_wanted = self.wanted.contains(&marker.label);
        if !trim_filler(marker.before).is_empty() {
            // Text before BEGIN may mean that the section is quoted from an email or was
            // deliberately disabled. Fail rather than guess whether to trust the section.
            let after = trim_filler(marker.after);
            if is_wanted && (after.is_empty() || after.starts_with(b"MI")) {
                let reason = format!(
                    "unexpected text before BEGIN {label}: remove it, or comment the section out \
                     with #"
                );
                return Err(ScanError::new(self.line, reason));
            }
        } else if is_wanted {
            self.state = State::Reading {
                label,
                line: self.line,
            };
        } else if is_known_label(marker.label) {
            self.sections.found.push(Section {
                label,
                line: self.line,
                body: Zeroizing::default(),
            });
            self.state = State::Skipping;
        }

        Ok(())
    }

    fn end_section(&mut self, marker: &Marker<'_>) -> Result<(), ScanError> {
        let is_wanted = self.wanted.contains(&marker.label);
        if !is_wanted {
            self.require_closed()?;
        }

        match std::mem::replace(&mut self.state, State::Outside) {
            State::Reading { label, line } => {
                self.sections.found.push(Section {
                    label,
                    line,
                    body: Zeroizing::new(self.body.to_vec()),
                });
                self.body.clear();
            }
            State::Outside if is_wanted && trim_filler(marker.before).is_empty() => {
                let reason = format!(
                    "END {0} has no -----BEGIN {0}----- before it: copy the section again",
                    marker.label
                );
                return Err(ScanError::new(self.line, reason));
            }
            State::Outside | State::Skipping => {}
        }

        Ok(())
    }

    fn require_closed(&self) -> Result<(), ScanError> {
        let State::Reading { label, line } = &self.state else {
            return Ok(());
        };
        Err(ScanError::new(
            *line,
            format!(
                "the section of {label} does not end: it is cut off before its END line; copy it \
                 again"
            ),
        ))
    }
}

/// `BEGIN LABEL` or `END LABEL` between dashes, and the rest of its line.
struct Marker<'t> {
    before: &'t [u8],
    is_begin: bool,
    label: &'t str,
    after: &'t [u8],
}

impl<'t> Marker<'t> {
    fn find(line: &'t [u8]) -> Option<Self> {
        (0..line.len())
            .filter(|offset| matches!(line[*offset], b'B' | b'E'))
            .find_map(|offset| Self::parse_at(line, offset))
    }

    fn parse_at(line: &'t [u8], offset: usize) -> Option<Self> {
        let (before, word) = line.split_at(offset);
        let rest = word
            .strip_prefix(b"BEGIN ")
            .or_else(|| word.strip_prefix(b"END "))?;

        let is_label_byte =
            |byte: &&u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' ' | b'#' | b'.');
        let label_length = rest
            .iter()
            .take(LABEL_BYTES_MAX)
            .take_while(is_label_byte)
            .count();
        let (label, after) = rest.split_at(label_length);
        let label = std::str::from_utf8(label).ok()?.trim();

        let is_framed = is_dash(*before.trim_ascii_end().last()?) && is_dash(*after.first()?);
        // Leave the dashes on both sides, because the next marker may share them.
        let text_end = before
            .iter()
            .rposition(|byte| !is_filler(*byte))
            .map_or(0, |last| last + 1);
        let before = &before[..text_end];
        (is_framed && !label.is_empty()).then_some(Self {
            before,
            is_begin: word[0] == b'B',
            label,
            after,
        })
    }
}

/// A hyphen, or a byte of the dashes that word processors substitute (U+2010 to U+2015 in any
/// encoding).
const fn is_dash(byte: u8) -> bool {
    matches!(byte, b'-' | 0x10..=0x15 | 0x80..)
}

/// Dashes, blanks, quotes and byte-order marks.
const fn is_filler(byte: u8) -> bool {
    !byte.is_ascii_graphic() || matches!(byte, b'-' | b'"' | b'\'')
}

/// Strips escaped line endings, as found in JSON and environment files.
fn without_escapes(mut text: &[u8]) -> &[u8] {
    while let [b'\\', b'n' | b'r', rest @ ..] = text {
        text = rest;
    }
    text
}

fn trim_filler(mut text: &[u8]) -> &[u8] {
    loop {
        text = match without_escapes(text) {
            [first, rest @ ..] if is_filler(*first) => rest,
            [rest @ .., last] if is_filler(*last) => rest,
            trimmed => return trimmed,
        };
    }
}

/// Whether this is the label of a real PEM section. Any other label is either a heading, or hides
/// an item that must not be silently skipped.
fn is_known_label(label: &str) -> bool {
    [CERTIFICATES, LISTS, PKCS7]
        .iter()
        .any(|labels| labels.contains(&label))
        || ["KEY", "KEY BLOCK", "REQUEST", "PARAMETERS"]
            .iter()
            .any(|end| label.ends_with(end))
}

fn is_comment(line: &[u8]) -> bool {
    matches!(trim_filler(line), [b'#' | b';', ..] | [b'/', b'/', ..])
}

/// In base64, every SEQUENCE of more than 127 bytes begins with `MI`.
fn is_encoded_item(text: &[u8]) -> bool {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    text.starts_with(b"MI")
        && text
            .get(..STRAY_BYTES_MIN)
            .is_some_and(|start| start.iter().all(is_base64))
}
