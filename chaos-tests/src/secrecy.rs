//! Searches files and texts for leaked secrets (S7). A finding names the secret and never shows it.
//!
//! The forms searched: raw bytes in either order; hexadecimal in either case; base64 at every
//! alignment, in either alphabet; the decimal lists of Rust's `Debug`; `MessagePack` arrays.
//! Compressed or encrypted data is not inspected.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Shorter secrets would be found by accident.
const BYTES_MIN: usize = 8;

/// No secret starts in a run of this many zeros, except in its last few bytes.
const NOTHING: [u8; 256] = [0; 256];

/// The largest file that is searched; a cluster of tests has some of 16 MiB.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// All secrets of a run.
#[derive(Default)]
pub struct Needles {
    needles: Vec<Needle>,
    /// Candidates, indexed by their first two bytes.
    beginnings: Vec<Vec<usize>>,
}

struct Needle {
    /// The secret's name and form, for reports.
    name: String,
    bytes: Vec<u8>,
}

/// A leaked secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Which secret, in which form.
    pub what: String,
    /// A file, or what kind of text.
    pub place: String,
}

impl Needles {
    /// Adds a binary secret, such as a key. Panics if it is short enough to match by accident.
    pub fn add_bytes(&mut self, name: &str, secret: &[u8]) {
        let reversed: Vec<u8> = secret.iter().rev().copied().collect();
        for (order, bytes) in [("", secret), (" reversed", &reversed)] {
            self.add(format!("{name}{order}, raw"), bytes);
            self.add(
                format!("{name}{order}, hexadecimal"),
                hex::encode(bytes).as_bytes(),
            );
            self.add(
                format!("{name}{order}, HEXADECIMAL"),
                hex::encode_upper(bytes).as_bytes(),
            );
            self.add_base64(&format!("{name}{order}"), bytes);
            for separator in [", ", ","] {
                let list: Vec<String> = bytes.iter().map(u8::to_string).collect();
                self.add(
                    format!("{name}{order}, decimal list"),
                    list.join(separator).as_bytes(),
                );
            }
            self.add(format!("{name}{order}, MessagePack"), &message_pack(bytes));
        }
    }

    /// Adds a key that is searched for in memory, by halves: an allocator overwrites the start of a
    /// freed block.
    pub fn add_halves(&mut self, name: &str, secret: &[u8; 32]) {
        secret
            .chunks(16)
            .for_each(|half| self.add_bytes(name, half));
    }

    /// Adds a text secret: a password, a token, a mnemonic. Panics if it is short enough to match
    /// by accident.
    pub fn add_text(&mut self, name: &str, secret: &str) {
        self.add(format!("{name}, text"), secret.as_bytes());
        self.add(
            format!("{name}, hexadecimal"),
            hex::encode(secret).as_bytes(),
        );
        self.add_base64(name, secret.as_bytes());
        self.add(
            format!("{name}, MessagePack"),
            &message_pack(secret.as_bytes()),
        );
    }

    /// Within longer data a secret may start at any of three offsets of a group. Characters that
    /// depend on neighbouring bytes are cut.
    fn add_base64(&mut self, name: &str, bytes: &[u8]) {
        for engine in [&STANDARD_NO_PAD, &URL_SAFE_NO_PAD] {
            for offset in 0..3_usize {
                let mut shifted = vec![0; offset];
                shifted.extend_from_slice(bytes);
                let text = engine.encode(&shifted);
                let whole = shifted.len() / 3 * 4;
                let begin = if offset == 0 { 0 } else { 4 };
                self.add(
                    format!("{name}, base64"),
                    text.as_bytes().get(begin..whole).unwrap_or_default(),
                );
            }
        }
    }

    fn add(&mut self, name: String, bytes: &[u8]) {
        assert!(
            bytes.len() >= BYTES_MIN,
            "{name} is too short to be searched for"
        );

        if self.needles.iter().any(|needle| needle.bytes == bytes) {
            return;
        }

        if self.beginnings.is_empty() {
            self.beginnings = vec![Vec::new(); 1 << 16];
        }
        if let Some(beginning) =
            beginning(bytes).and_then(|beginning| self.beginnings.get_mut(beginning))
        {
            beginning.push(self.needles.len());
        }

        self.needles.push(Needle {
            name,
            bytes: bytes.to_vec(),
        });
    }

    /// How many forms are searched for.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.needles.len()
    }

    /// Whether nothing is searched for.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.needles.is_empty()
    }

    /// Finds the secrets in these bytes, each once.
    #[must_use]
    pub fn find(&self, place: &str, haystack: &[u8]) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        let mut position = 0;
        while let Some(rest) = haystack
            .get(position..)
            .filter(|rest| rest.len() >= BYTES_MIN)
        {
            // Log segments are preallocated with zeros, and mostly stay so.
            if rest.starts_with(&NOTHING) {
                position += NOTHING.len() - BYTES_MIN;
                continue;
            }

            let candidates = beginning(rest).and_then(|beginning| self.beginnings.get(beginning));
            for needle in candidates
                .into_iter()
                .flatten()
                .filter_map(|index| self.needles.get(*index))
            {
                if rest.starts_with(&needle.bytes) {
                    findings.insert(Finding {
                        what: needle.name.clone(),
                        place: place.to_owned(),
                    });
                }
            }
            position += 1;
        }

        findings
    }

    /// Finds the secrets in the files below a directory, except those that `may_hold` exempts.
    /// Links are not followed, and files that vanish are skipped.
    pub fn find_below(&self, dir: &Path, may_hold: &dyn Fn(&Path) -> bool) -> io::Result<Searched> {
        let mut searched = Searched::default();
        let mut dirs = vec![dir.to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(&dir)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                if kind.is_dir() {
                    dirs.push(entry.path());
                } else if kind.is_file() && !may_hold(&entry.path()) {
                    searched.add(self, &entry.path())?;
                }
            }
        }

        Ok(searched)
    }
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct Searched {
    /// The files.
    pub files: Vec<PathBuf>,
    /// Their total size.
    pub bytes: u64,
    /// The secrets that were found.
    pub found: BTreeSet<Finding>,
}

impl Searched {
    fn add(&mut self, needles: &Needles, file: &Path) -> io::Result<()> {
        let content = match std::fs::metadata(file) {
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            Ok(_) => std::fs::read(file),
            Err(error) => Err(error),
        };

        match content {
            Ok(content) => {
                self.found
                    .extend(needles.find(&file.display().to_string(), &content));
                self.bytes += content.len() as u64;
                self.files.push(file.to_owned());
                Ok(())
            }
            // A running node may delete files during the search.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn beginning(bytes: &[u8]) -> Option<usize> {
    Some(usize::from(*bytes.first()?) << 8 | usize::from(*bytes.get(1)?))
}

/// The items of an array of numbers: small ones as they are, others after a marker.
fn message_pack(bytes: &[u8]) -> Vec<u8> {
    const U8: u8 = 0xcc;
    bytes
        .iter()
        .flat_map(|byte| {
            if *byte < 0x80 {
                vec![*byte]
            } else {
                vec![U8, *byte]
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: [u8; 32] = [
        7, 0xfe, 130, 4, 91, 200, 0, 33, 0x7f, 0x80, 5, 6, 250, 77, 1, 9, 17, 0xfe, 130, 4, 91,
        201, 0, 33, 0x7f, 0x81, 5, 6, 250, 77, 1, 10,
    ];

    fn needles() -> Needles {
        let mut needles = Needles::default();
        needles.add_bytes("key", &SECRET);
        needles.add_text("password", "correct horse battery");
        needles
    }

    #[test]
    fn every_form_is_found_wherever_it_stands() {
        let forms: Vec<Vec<u8>> = vec![
            SECRET.to_vec(),
            SECRET.iter().rev().copied().collect(),
            hex::encode(SECRET).into(),
            hex::encode_upper(SECRET).into(),
            STANDARD_NO_PAD.encode(SECRET).into(),
            STANDARD_NO_PAD
                .encode([&[1_u8][..], &SECRET, &[2]].concat())
                .into(),
            URL_SAFE_NO_PAD
                .encode([&[1_u8, 2][..], &SECRET].concat())
                .into(),
            format!("{SECRET:?}").into(),
            message_pack(&SECRET),
            b"correct horse battery".to_vec(),
            STANDARD_NO_PAD.encode("user:correct horse battery").into(),
            hex::encode("correct horse battery").into(),
        ];

        for form in forms {
            let haystack = [b"level=info message=\"", form.as_slice(), b"\" more"].concat();
            assert!(
                !needles().find("a line", &haystack).is_empty(),
                "{:?}",
                String::from_utf8_lossy(&form)
            );
            assert!(
                needles().find("a line", &form[..form.len() / 2]).is_empty(),
                "half of it is not it"
            );
        }
    }

    #[test]
    fn a_finding_names_the_secret_and_does_not_show_it() {
        let found = needles().find("the log", b"password=correct horse battery");
        let expected = Finding {
            what: "password, text".to_owned(),
            place: "the log".to_owned(),
        };
        assert_eq!(found, BTreeSet::from([expected]));
    }

    #[test]
    fn files_below_a_directory_are_searched_but_for_those_that_may_hold_secrets() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::fs::write(dir.path().join("a/b/planted"), SECRET).unwrap();
        std::fs::write(dir.path().join("a/the.key"), SECRET).unwrap();
        std::fs::write(dir.path().join("clean"), "nothing").unwrap();

        let searched = needles()
            .find_below(dir.path(), &|path| path.ends_with("the.key"))
            .unwrap();

        assert_eq!((searched.files.len(), searched.found.len()), (2, 1));
        assert!(
            searched
                .found
                .first()
                .unwrap()
                .place
                .ends_with("a/b/planted")
        );
    }
}
