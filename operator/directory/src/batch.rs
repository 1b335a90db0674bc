//! Writes the directories that nodes run from, for `consigner init`, `consigner dev` and
//! `consigner config from-web3signer`. A command's files are collected in memory first, so that
//! invalid input leaves no partial output on disk.

use consigner_base::durable::{self, Mode, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_keys::LocalSealer;
use consigner_node::config::FILE_BYTES_MAX;
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The mode of the folders that a batch creates. Owner-only, because they hold keys.
const FOLDER_MODE: u32 = 0o700;

struct Entry {
    path: PathBuf,
    content: Zeroizing<Vec<u8>>,
    mode: Mode,
}

/// Files to write, named by their paths within one directory.
pub struct Batch {
    dir: PathBuf,
    ensured: Vec<Entry>,
    created: Vec<Entry>,
    replaced: Vec<Entry>,
}

impl Batch {
    pub fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            ensured: Vec::new(),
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
        if let Some(entry) = self.pending_entries().rfind(|entry| entry.path == path) {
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
            .pending_entries()
            .filter(|entry| entry.path.parent() == Some(&folder))
        {
            files.insert(entry.path.clone(), entry.content.clone());
        }

        Ok(files)
    }

    /// The files in the order in which they are written.
    fn pending_entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.ensured
            .iter()
            .chain(&self.created)
            .chain(&self.replaced)
    }

    /// Adds a file to an existing folder, unless the file exists. This is for commands that can be
    /// run again. The file is created atomically, because the next run would keep a partial one.
    pub fn ensure(&mut self, file: &str, content: impl AsRef<[u8]>, mode: Mode) {
        let entry = self.new_entry(file, content.as_ref(), mode);
        if !entry.path.exists() {
            self.ensured.push(entry);
        }
    }

    /// Adds a key file for the local sealer, unless it exists.
    pub fn ensure_master_key(&mut self, file: &str) -> Result<()> {
        self.ensure(file, LocalSealer::generate_key_text()?, SECRET);
        Ok(())
    }

    /// Adds a file that must not exist yet.
    pub fn create(&mut self, file: &str, content: impl AsRef<[u8]>, mode: Mode) {
        self.created
            .push(self.new_entry(file, content.as_ref(), mode));
    }

    /// Adds a file that may exist already. Callers must use this for a key only if the operator
    /// asked to replace that key.
    pub fn replace(&mut self, file: &str, content: impl AsRef<[u8]>, mode: Mode) {
        let entry = self.new_entry(file, content.as_ref(), mode);
        for earlier in [&mut self.created, &mut self.replaced] {
            earlier.retain(|earlier| earlier.path != entry.path);
        }

        if entry.path.exists() {
            self.replaced.push(entry)
        } else {
            self.created.push(entry)
        }
    }

    fn new_entry(&self, file: &str, content: &[u8], mode: Mode) -> Entry {
        Entry {
            path: self.path(file),
            content: Zeroizing::new(content.to_vec()),
            mode,
        }
    }

    /// Writes the new files, then replaces the existing ones one by one. On failure, the new files
    /// are removed again, except those of [`Self::ensure`].
    pub fn write(self) -> Result<()> {
        let mut created_paths = Vec::new();
        let result = self.write_and_track_created(&mut created_paths);
        if result.is_err() {
            for path in created_paths.iter().rev() {
                let _gone_or_not_empty =
                    std::fs::remove_file(path).or_else(|_| std::fs::remove_dir(path));
            }
        }
        result
    }

    fn write_and_track_created(&self, created_paths: &mut Vec<PathBuf>) -> Result<()> {
        for entry in &self.ensured {
            durable::create_atomically(&entry.path, &entry.content, entry.mode)
                .with_context(|| write_error_context(&entry.path))?;
        }

        for entry in &self.created {
            create_with_folders(entry, created_paths)
                .with_context(|| write_error_context(&entry.path))?;
        }

        for entry in &self.replaced {
            durable::replace(&entry.path, &entry.content, entry.mode)
                .with_context(|| write_error_context(&entry.path))?;
        }

        Ok(())
    }
}

/// Reads a small text file.
pub fn read(path: &Path) -> Result<Zeroizing<String>> {
    let text = consigner_base::text::read(path, FILE_BYTES_MAX);
    let text = text.with_context(|| format!("{} cannot be read", path.display()))?;
    Ok(Zeroizing::new(text.to_string()))
}

/// Reads a small file of any kind.
pub fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    consigner_base::file::read(path, FILE_BYTES_MAX)
        .with_context(|| format!("{} cannot be read", path.display()))
}

/// The entry names in a folder, sorted.
pub fn list(folder: &Path) -> Result<Vec<String>> {
    let read_failed = || format!("{} cannot be read", folder.display());

    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(read_failed)? {
        let name = entry.with_context(read_failed)?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// The context for an error in writing `path`.
pub fn write_error_context(path: &Path) -> String {
    format!("{} cannot be written", path.display())
}

/// Creates a file and its missing folders, and records each in `created_paths`.
fn create_with_folders(entry: &Entry, created_paths: &mut Vec<PathBuf>) -> io::Result<()> {
    let folders: Vec<&Path> = entry
        .path
        .ancestors()
        .skip(1)
        .filter(|folder| *folder != Path::new(""))
        .collect();

    for folder in folders.into_iter().rev().filter(|folder| !folder.exists()) {
        DirBuilder::new().mode(FOLDER_MODE).create(folder)?;
        created_paths.push(folder.to_owned());
        durable::sync_parent(folder)?;
    }

    durable::create(&entry.path, &entry.content, entry.mode)?;
    created_paths.push(entry.path.clone());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_base::durable::PUBLIC;

    #[test]
    fn a_second_run_keeps_the_master_key() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("master.key");

        let mut contents = Vec::new();
        for _ in 0..2 {
            let mut batch = Batch::new(dir.path());
            batch.ensure_master_key("master.key").unwrap();
            batch.write().unwrap();
            contents.push(std::fs::read(&key_file).unwrap());
        }

        assert_eq!(contents[0].len(), 65);
        assert_eq!(contents[0], contents[1]);
        LocalSealer::from_key_file(&key_file).unwrap();
        assert_eq!(list(dir.path()).unwrap(), ["master.key"]);
    }

    #[test]
    fn a_master_key_that_appears_meanwhile_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("master.key");
        let mut batch = Batch::new(dir.path());
        batch.ensure_master_key("master.key").unwrap();
        batch.ensure("consigner.yaml", "", PUBLIC);
        std::fs::write(&key_file, "theirs").unwrap();

        let error = batch.write().unwrap_err().to_string();

        assert!(error.contains("master.key cannot be written"), "{error}");
        assert_eq!(std::fs::read(&key_file).unwrap(), b"theirs");
        assert_eq!(list(dir.path()).unwrap(), ["master.key"]);
    }
}
