//! Streams an interchange file of any size. The file appears under its name only once it is
//! complete.

use serde::Serialize;
use serde_json::Value;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

/// The context for errors of a [`Sink`].
pub(super) const CANNOT_WRITE: &str = "the file cannot be written";

/// Writes an interchange file to a path or to stdout.
pub(super) struct Sink {
    out: Box<dyn Write>,
    file: Option<PartialFile>,
    validators: u64,
}

/// The temporary file being written; deleted on drop unless it was renamed into place.
struct PartialFile {
    path: PathBuf,
    temporary: PathBuf,
    handle: File,
    done: bool,
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.done {
            let _gone_or_never_there = std::fs::remove_file(&self.temporary);
        }
    }
}

impl Sink {
    /// Starts writing to `path`, or to stdout if it is `None`.
    pub(super) fn new(path: Option<&Path>, metadata: &Value) -> io::Result<Self> {
        let (mut out, file): (Box<dyn Write>, _) = match path {
            None => (Box::new(BufWriter::new(io::stdout())), None),
            Some(path) => {
                let mut name = path
                    .file_name()
                    .ok_or(io::ErrorKind::InvalidInput)?
                    .to_owned();
                name.push(format!(".{}.tmp", std::process::id()));
                let temporary = path.with_file_name(name);
                let handle = File::create(&temporary)?;
                let out = Box::new(BufWriter::new(handle.try_clone()?));
                (
                    out,
                    Some(PartialFile {
                        path: path.to_owned(),
                        temporary,
                        handle,
                        done: false,
                    }),
                )
            }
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

        let Some(partial) = &mut self.file else {
            return Ok(());
        };

        partial.handle.sync_all()?;
        std::fs::rename(&partial.temporary, &partial.path)?;
        partial.done = true;
        consigner_node::files::sync_directory(&partial.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_api::wire::{self, Validator};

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
            let file: wire::File = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            assert_eq!((file.metadata, file.data.len()), (metadata.clone(), count));
        }
    }
}
