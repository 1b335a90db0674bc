//! The small text files of a data directory: readable with `cat`, checksummed, and replaced
//! atomically.
//!
//! ```text
//! consigner-KIND
//! format 1
//! the body, in whole lines
//! crc CRC32 of everything before
//! ```

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consigner_base::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{self, Disk};

/// Version of the data directory's layout; the only one that is read or written.
const FORMAT: u32 = 1;

/// A handle to one such file.
#[derive(Clone)]
pub struct Note {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    kind: String,
}

impl Note {
    /// A file whose kind is its name.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, name: &str) -> Self {
        Self {
            disk,
            path: dir.join(name),
            kind: name.to_owned(),
        }
    }

    pub(crate) fn of_kind(self, kind: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            ..self
        }
    }

    /// The body, if the file exists. A damaged or unreadable file is an error and must not be
    /// treated as absent.
    pub fn read(&self) -> io::Result<Option<String>> {
        if !self.disk.exists(&self.path)? {
            return Ok(None);
        }

        let bytes = disk::read_file(&*self.disk, &self.path)?;
        let text = String::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        let rest = text.strip_prefix(&format!("consigner-{}\nformat ", self.kind));
        let (format, rest) = rest
            .and_then(|rest| rest.split_once('\n'))
            .ok_or(damaged("its header is damaged"))?;

        // The version is read before the checksum: another version may have another layout.
        let format: u32 = format.parse().map_err(|_| damaged("it names no format"))?;
        if format != FORMAT {
            let reason = format!(
                "it has format {format}; this program reads format {FORMAT}: use the version that wrote it"
            );
            return Err(io::Error::new(ErrorKind::Unsupported, reason));
        }

        let body = rest
            .rfind("crc ")
            .and_then(|end| rest.get(..end))
            .ok_or(damaged("it is cut short"))?;
        if text == self.render(body) {
            Ok(Some(body.to_owned()))
        } else {
            Err(damaged("its checksum is wrong"))
        }
    }

    /// Replaces the body with whole lines; durable on return.
    pub fn write(&self, body: &str) -> io::Result<()> {
        disk::write_file_durably(&*self.disk, &self.path, self.render(body).as_bytes())
    }

    /// Removes the file, durably.
    pub fn remove(&self) -> io::Result<()> {
        if self.disk.exists(&self.path)? {
            self.disk.remove(&self.path)?;
            self.disk.sync_dir(disk::parent(&self.path)?)?;
        }
        Ok(())
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        match self.read()? {
            Some(body) => Ok(Some(serde_json::from_str(&body)?)),
            None => Ok(None),
        }
    }

    pub(crate) fn write_json(&self, value: &impl Serialize) -> io::Result<()> {
        self.write(&format!("{}\n", serde_json::to_string(value)?))
    }

    pub(crate) fn exists(&self) -> Result<bool, Error> {
        self.disk
            .exists(&self.path)
            .map_err(|error| self.unusable(&error))
    }

    /// Reads a file that a node cannot do without.
    pub(crate) fn require<T>(&self, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, Error> {
        let body = self.read().map_err(|error| self.unusable(&error))?;
        let body = body.ok_or_else(|| self.missing())?;
        parse(&body).ok_or_else(|| self.unusable(&damaged("its content is malformed")))
    }

    pub(crate) fn missing(&self) -> Error {
        self.unusable(&damaged("it is missing"))
    }

    /// Builds the error for a file that cannot be used. The message advises replacing the node only
    /// if data was lost, not after a failed system call or for an unsupported format version.
    pub(crate) fn unusable(&self, error: &io::Error) -> Error {
        let is_lost = error.kind() == ErrorKind::InvalidData;
        let remedy = if is_lost {
            "; replace this node (`consigner cluster replace`)"
        } else {
            ""
        };

        Error::new(format!(
            "`{}` cannot be used: {error}{remedy}",
            self.path.display()
        ))
    }

    fn render(&self, body: &str) -> String {
        let text = format!("consigner-{}\nformat {FORMAT}\n{body}", self.kind);
        format!("{text}crc {:08x}\n", crc32fast::hash(text.as_bytes()))
    }
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

/// Parses exactly 32 lower-case hexadecimal digits.
pub(crate) fn unhex(text: &str) -> Option<[u8; 16]> {
    let mut bytes = [0; 16];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    (hex::encode(bytes) == text).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    #[test]
    fn the_text_is_that_of_earlier_releases() {
        let note =
            Note::new(Arc::new(SimDisk::new(1)), Path::new("/"), "initialized").of_kind("data");
        assert_eq!(
            note.render("node 2\n"),
            "consigner-data\nformat 1\nnode 2\ncrc d4f3af52\n"
        );
    }
}
