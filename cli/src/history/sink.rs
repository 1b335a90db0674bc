//! Streams an interchange file of any size. The file appears under its name only once it is
//! complete.

use consigner_base::durable::{Mode, Replacement};
use serde::Serialize;
use serde_json::Value;
use std::io::{self, BufWriter, Write};
use std::path::Path;

/// The context for errors of a [`Sink`].
pub(super) const CANNOT_WRITE: &str = "the file cannot be written";

/// Writes an interchange file to a path or to stdout.
pub(super) struct Sink {
    out: Box<dyn Write>,
    file: Option<Replacement>,
    validators: u64,
}

impl Sink {
    /// Starts writing to `path`, or to stdout if it is `None`.
    pub(super) fn new(path: Option<&Path>, metadata: &Value) -> io::Result<Self> {
        let file = path
            .map(|path| Replacement::begin(path, Mode::Masked(0o666)))
            .transpose()?;
        let mut out: Box<dyn Write> = match &file {
            Some(replacement) => Box::new(BufWriter::new(replacement.file().try_clone()?)),
            None => Box::new(BufWriter::new(io::stdout())),
        };

        write!(out, "{{\n  \"metadata\": {metadata},\n  \"data\": [")?;
        Ok(Self {
            out,
            file,
            validators: 0,
        })
    }

    /// Appends one element to the file's `data` array.
    pub(super) fn add(&mut self, validator: &impl Serialize) -> io::Result<()> {
        self.out.write_all(if self.validators == 0 {
            b"\n    "
        } else {
            b",\n    "
        })?;
        self.validators += 1;
        serde_json::to_writer(&mut self.out, validator).map_err(io::Error::other)
    }

    /// Completes the file, syncs it and renames it into place. An error never leaves a partial file
    /// under that name.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.write_all(b"\n  ]\n}\n")?;
        self.out.flush()?;
        self.file.map_or(Ok(()), Replacement::commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_wire::Validator;

    #[test]
    fn a_file_is_whole_or_not_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.json");
        let metadata = serde_json::json!({"interchange_format_version": "5"});
        let mut sink = Sink::new(Some(&path), &metadata).unwrap();
        let one = |key: &str| Validator {
            pubkey: key.into(),
            ..Validator::default()
        };

        sink.add(&one("0x01")).unwrap();
        drop(sink);
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            0,
            "an export that broke off leaves nothing"
        );

        for count in 0..3 {
            let mut sink = Sink::new(Some(&path), &metadata).unwrap();
            (0..count).for_each(|_| sink.add(&one("0x01")).unwrap());
            sink.finish().unwrap();
            let file: consigner_wire::File =
                serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            assert_eq!((file.metadata, file.data.len()), (metadata.clone(), count));
        }
    }
}
