//! The files that one command writes. They are collected in memory first, so that invalid input
//! leaves no partial output on disk.

use consigner_base::durable::{self, Mode};
use consigner_base::error::{Context as _, Result};
use consigner_node::config::FILE_BYTES_MAX;
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Owner-only, because every folder holds a key.
const FOLDER_MODE: u32 = 0o700;

struct Entry {
    path: PathBuf,
    content: Zeroizing<Vec<u8>>,
    mode: Mode,
}

pub(super) struct Batch {
    dir: PathBuf,
    created: Vec<Entry>,
    replaced: Vec<Entry>,
}

impl Batch {
    pub fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            created: Vec::new(),
            replaced: Vec::new(),
        }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    /// The content that `file` will have after the batch is written: the pending content if there
    /// is any, or else what is on disk.
    pub fn read(&self, file: &str) -> Result<Zeroizing<String>> {
        let path = self.path(file);
        if let Some(entry) = self
            .replaced
            .iter()
            .chain(&self.created)
            .find(|entry| entry.path == path)
        {
            return Ok(Zeroizing::new(
                std::str::from_utf8(&entry.content)?.to_owned(),
            ));
        }
        read(&path)
    }

    /// The paths and contents of the files in `folder` as they will be after the batch is written.
    /// Hidden files belong to other programs and are skipped.
    pub fn files_in(&self, folder: &str) -> Result<BTreeMap<PathBuf, Zeroizing<Vec<u8>>>> {
        let folder = self.path(folder);
        let names = if folder.exists() {
            list(&folder)?
        } else {
            Vec::new()
        };

        let mut files = BTreeMap::new();
        for path in names
            .iter()
            .filter(|name| !name.starts_with('.'))
            .map(|name| folder.join(name))
        {
            files.insert(path.clone(), read_bytes(&path)?);
        }

        for entry in self
            .created
            .iter()
            .chain(&self.replaced)
            .filter(|entry| entry.path.parent() == Some(&folder))
        {
            files.insert(entry.path.clone(), entry.content.clone());
        }

        Ok(files)
    }

    /// Adds a file that must not exist yet.
    pub fn create(&mut self, file: &str, content: impl AsRef<[u8]>, mode: Mode) {
        self.created.push(self.entry(file, content.as_ref(), mode));
    }

    /// Adds a file that may exist already. Callers must use this for a key only if the operator
    /// asked to replace that key.
    pub fn replace(&mut self, file: &str, content: impl AsRef<[u8]>, mode: Mode) {
        let entry = self.entry(file, content.as_ref(), mode);
        for earlier in [&mut self.created, &mut self.replaced] {
            earlier.retain(|earlier| earlier.path != entry.path);
        }

        if entry.path.exists() {
            self.replaced.push(entry)
        } else {
            self.created.push(entry)
        }
    }

    fn entry(&self, file: &str, content: &[u8], mode: Mode) -> Entry {
        Entry {
            path: self.path(file),
            content: Zeroizing::new(content.to_vec()),
            mode,
        }
    }

    /// Writes the new files, then replaces the existing ones one by one. On failure, the newly
    /// created files are removed again.
    pub fn write(self) -> Result<()> {
        let mut created_paths = Vec::new();
        let result = self.write_tracking(&mut created_paths);
        if result.is_err() {
            for path in created_paths.iter().rev() {
                let _gone_or_not_empty =
                    std::fs::remove_file(path).or_else(|_| std::fs::remove_dir(path));
            }
        }
        result
    }

    fn write_tracking(&self, created_paths: &mut Vec<PathBuf>) -> Result<()> {
        let write_failed = |path: &Path| format!("{} cannot be written", path.display());
        for entry in &self.created {
            create(entry, created_paths).with_context(|| write_failed(&entry.path))?;
        }

        for Entry {
            path,
            content,
            mode,
        } in &self.replaced
        {
            durable::replace(path, content, *mode).with_context(|| write_failed(path))?;
        }

        Ok(())
    }
}

/// Reads a small text file.
pub(super) fn read(path: &Path) -> Result<Zeroizing<String>> {
    let text = consigner_base::text::read(path, FILE_BYTES_MAX);
    Ok(Zeroizing::new(
        text.with_context(|| format!("{} cannot be read", path.display()))?
            .to_string(),
    ))
}

/// Reads a small file of any kind.
pub(super) fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    consigner_base::file::read(path, FILE_BYTES_MAX)
        .with_context(|| format!("{} cannot be read", path.display()))
}

/// The entry names in a folder, sorted.
pub(super) fn list(folder: &Path) -> Result<Vec<String>> {
    let unreadable = || format!("{} cannot be read", folder.display());

    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(unreadable)? {
        names.push(
            entry
                .with_context(unreadable)?
                .file_name()
                .to_string_lossy()
                .into_owned(),
        );
    }
    names.sort();
    Ok(names)
}

fn create(
    Entry {
        path,
        content,
        mode,
    }: &Entry,
    created_paths: &mut Vec<PathBuf>,
) -> io::Result<()> {
    let folders: Vec<&Path> = path
        .ancestors()
        .skip(1)
        .filter(|folder| *folder != Path::new(""))
        .collect();

    for folder in folders.into_iter().rev().filter(|folder| !folder.exists()) {
        DirBuilder::new().mode(FOLDER_MODE).create(folder)?;
        created_paths.push(folder.to_owned());
    }

    durable::create(path, content, *mode)?;
    created_paths.push(path.clone());
    Ok(())
}
