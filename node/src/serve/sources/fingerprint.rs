//! Detects changes below a directory by hashing names, sizes, times, owners and permissions.
//!
//! It polls because network file systems and mounted volumes send no notifications.

use sha2::{Digest as _, Sha256};
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Maximum directory depth. No supported keystore layout is deeper.
const DEPTH_MAX: usize = 6;

/// More entries than the largest source has files; a directory such as `/` must not keep a thread
/// busy for ever.
const ENTRIES_MAX: usize = 400_000;

/// A hash over everything below the paths. Blocks on the file system.
#[must_use]
pub fn of(paths: &[PathBuf]) -> [u8; 32] {
    let mut hash = Sha256::new();
    let mut remaining = ENTRIES_MAX;
    for path in paths {
        hash_path(path, 0, &mut remaining, &mut hash);
    }
    hash.finalize().into()
}

/// Hashes a path and everything below it. An unreadable path contributes only its name, so the hash
/// changes when it becomes readable.
fn hash_path(path: &Path, depth: usize, remaining: &mut usize, hash: &mut Sha256) {
    if *remaining == 0 {
        return;
    }
    *remaining -= 1;

    hash.update(path.as_os_str().as_bytes());
    hash.update([0]);

    // Follows links: Kubernetes swaps a link when it changes a mounted volume.
    let Ok(metadata) = std::fs::metadata(path) else {
        return;
    };
    for number in [metadata.mode(), metadata.uid(), metadata.gid()] {
        hash.update(number.to_le_bytes());
    }

    if metadata.is_dir() {
        let mut entries: Vec<PathBuf> = std::fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect();
        entries.sort_unstable();
        if depth < DEPTH_MAX {
            entries
                .iter()
                .for_each(|entry| hash_path(entry, depth + 1, remaining, hash));
        }
    } else {
        hash_file_metadata(&metadata, hash);
    }
}

fn hash_file_metadata(metadata: &Metadata, hash: &mut Sha256) {
    for number in [metadata.mtime(), metadata.mtime_nsec()] {
        hash.update(number.to_le_bytes());
    }
    for number in [metadata.len(), metadata.ino()] {
        hash.update(number.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::source::{DirectorySource, Passwords};

    #[test]
    fn files_that_come_change_or_go_are_seen_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().to_owned(), dir.path().join("gone")];
        let empty = of(&paths);

        std::fs::create_dir(dir.path().join("below")).unwrap();
        let file = dir.path().join("below/keystore.json");
        std::fs::write(&file, "1").unwrap();
        let added = of(&paths);
        assert_ne!(added, empty);
        assert_eq!(of(&paths), added);

        std::fs::write(&file, "12").unwrap();
        let changed = of(&paths);
        assert_ne!(changed, added);

        std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o400))
            .unwrap();
        assert_ne!(of(&paths), changed);

        std::fs::remove_file(&file).unwrap();
        assert_ne!(of(&paths), changed);
    }

    #[test]
    fn a_password_that_arrives_beside_its_keystore_is_seen() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("validators");
        std::fs::create_dir(&path).unwrap();
        let config = DirectorySource {
            keystores: path.clone(),
            passwords: Passwords::Beside,
        };
        let fingerprint = || of(&[vec![path.clone()], config.password_paths()].concat());

        for folder in ["secrets", "passwords"] {
            let before = fingerprint();
            std::fs::create_dir(dir.path().join(folder)).unwrap();
            std::fs::write(dir.path().join(folder).join("0x93"), "password").unwrap();
            assert_ne!(fingerprint(), before, "{folder}");
        }

        let before = fingerprint();
        std::fs::write(dir.path().join("other"), "").unwrap();
        assert_eq!(fingerprint(), before);
    }
}
