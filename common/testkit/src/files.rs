//! Reads what a directory holds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Every file below `dir`, with its content. A file that a running node removes meanwhile is left
/// out.
pub fn read_tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_tree(&path));
            continue;
        }

        match std::fs::read(&path) {
            Ok(content) => drop(files.insert(path, content)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => panic!("{}: {error}", path.display()),
        }
    }
    files
}

/// The files below `dir` that contain these bytes.
pub fn files_containing(dir: &Path, bytes: &[u8]) -> Vec<PathBuf> {
    let files = read_tree(dir).into_iter();
    files
        .filter(|(_, content)| memchr::memmem::find(content, bytes).is_some())
        .map(|(path, _)| path)
        .collect()
}
