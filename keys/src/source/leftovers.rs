//! Finds what looks like a key or a history in the directories of the sources, but was not read.
//!
//! Such files are reported but never imported, because their keys may be retired or in use by
//! another signer.

use super::definitions::{self, Definitions};
use super::layout::{
    KEYSTORES_MAX, OTHER_FILES, key_folder_name, looks_like_history, looks_like_keystore,
};
use super::web3signer::{KeyConfigSource, is_configuration};
use super::{Candidate, files};
use crate::keystore::Keystore;
use consigner_base::format::BinaryFormat;
use consigner_base::{file, text};
use consigner_rules::PublicKey;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};

/// Limits the search when a source directory contains many unrelated files. Each key may have four
/// entries: a folder, a keystore, a password and a lock.
const ENTRIES_MAX: usize = 4 * KEYSTORES_MAX;

/// Smaller files cannot hold a key configuration. Skipping them also avoids opening most password
/// files.
const FILE_BYTES_MIN: u64 = 70;

/// Every type of key configuration contains one of these fields.
const CONFIGURATION_FIELDS: &[&str] = &["privateKey", "keystoreFile", "keyPath", "secretName"];

/// What a file that was not read appears to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftoverKind {
    /// A keystore.
    Keystore,
    /// A keystore listed in Lighthouse's `validator_definitions.yml`, wherever it is stored.
    Defined,
    /// A key configuration of Web3Signer.
    Configuration,
    /// An interchange file.
    History,
    /// An archive.
    Archive,
    /// A file or directory that could not be searched.
    Unsearched,
}

/// The files of one kind in one folder that were not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leftover {
    /// What they appear to be.
    pub kind: LeftoverKind,
    pub paths: Vec<PathBuf>,
}

impl fmt::Display for Leftover {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.kind {
            LeftoverKind::Keystore => {
                "looks like a keystore; to import it, pass the file or its folder to --from"
            }
            LeftoverKind::Defined => {
                "is enabled in validator_definitions.yml; to import it, pass the keystore to \
                 --from"
            }
            LeftoverKind::Configuration => {
                "looks like a key configuration; to import it, pass its folder to \
                 --web3signer-config. That flag reads *.yaml and *.yml"
            }
            LeftoverKind::History => {
                "looks like a signing history; merge it with `consigner history import --from`"
            }
            LeftoverKind::Archive => {
                "is an archive; unpack it if it holds keys that you want to import"
            }
            LeftoverKind::Unsearched => {
                "could not be searched; if it holds keys, make it readable and pass it to --from"
            }
        };

        let Some((first, others)) = self.paths.split_first() else {
            return Ok(());
        };

        write!(formatter, "left out: {}", first.display())?;
        if !others.is_empty() {
            write!(formatter, " (and {} more beside it)", others.len())?;
        }
        write!(formatter, " {advice}")
    }
}

/// A search for [`Leftover`]s.
#[derive(Debug)]
pub struct LeftoverSearch {
    /// Files that a source has read or reported.
    known_files: HashSet<PathBuf>,
    /// Copies of these keys are not reported as leftovers.
    known_keys: HashSet<PublicKey>,
    found: BTreeMap<(LeftoverKind, PathBuf), Vec<PathBuf>>,
}

impl LeftoverSearch {
    /// Prepares to search for everything but these candidates.
    #[must_use]
    pub fn new(candidates: &[Candidate]) -> Self {
        Self {
            known_files: candidates
                .iter()
                .map(|candidate| PathBuf::from(&candidate.origin))
                .collect(),
            known_keys: candidates
                .iter()
                .filter_map(|candidate| candidate.public_key)
                .collect(),
            found: BTreeMap::new(),
        }
    }

    /// Searches the directories of keystores and of key configurations, at any depth. Blocks on the
    /// file system.
    #[must_use]
    pub fn run(mut self, keystores: Option<PathBuf>, key_config: Option<PathBuf>) -> Vec<Leftover> {
        if let Some(directory) = key_config.clone() {
            let entries = files::list(&directory).unwrap_or_default();
            self.known_files
                .extend(entries.into_iter().filter(|path| is_configuration(path)));
            self.known_files
                .extend(KeyConfigSource { directory }.named_files());
        }

        // Compare canonical paths: symlinks and nested sources can lead to one file by several
        // paths.
        let mut seen: HashSet<PathBuf> = self
            .known_files
            .iter()
            .map(|path| real_path(path))
            .collect();

        let mut pending: VecDeque<PathBuf> = keystores
            .into_iter()
            .chain(key_config)
            .filter(|path| path.is_dir())
            .collect();
        while let Some(path) = pending.pop_front() {
            if path.ends_with("lost+found") || !seen.insert(real_path(&path)) {
                continue;
            }
            if !path.is_dir() {
                self.inspect(path);
            } else if seen.len() + pending.len() < ENTRIES_MAX
                && let Ok(entries) = files::list(&path)
            {
                pending.extend(entries);
            } else {
                self.add(LeftoverKind::Unsearched, path);
            }
        }

        self.found
            .into_iter()
            .map(|((kind, _), paths)| Leftover { kind, paths })
            .collect()
    }

    fn inspect(&mut self, path: PathBuf) {
        if path.ends_with(definitions::FILE) {
            for (key, keystore) in Definitions::read_file(&path)
                .unwrap_or_default()
                .enabled_keystores()
            {
                if self.known_keys.insert(key) && !self.known_files.contains(&keystore) {
                    self.add(LeftoverKind::Defined, keystore);
                }
            }
        } else if let Some(kind) = self.kind_of(&path) {
            self.add(kind, path);
        }
    }

    fn kind_of(&self, path: &Path) -> Option<LeftoverKind> {
        let name = path.file_name()?.to_string_lossy().to_lowercase();
        // Clients compress their old logs.
        if OTHER_FILES.contains(&name.as_str()) || name.contains(".log") {
            return None;
        }

        let Ok(metadata) = path.metadata() else {
            return Some(LeftoverKind::Unsearched);
        };
        if !metadata.is_file() || metadata.len() < FILE_BYTES_MIN {
            return (name.contains("keystore") && name.ends_with(".json"))
                .then_some(LeftoverKind::Keystore);
        }

        let Ok(head) = file::head(path) else {
            return Some(LeftoverKind::Unsearched);
        };
        match BinaryFormat::detect(&head) {
            Some(BinaryFormat::Archive(_)) => return Some(LeftoverKind::Archive),
            Some(BinaryFormat::Database(_)) => return None,
            None => {}
        }

        let text = text::ascii_of(&head);
        if looks_like_keystore(&text) {
            let is_copy = Keystore::declared_public_key(&head)
                .is_some_and(|key| self.known_keys.contains(&key));
            (!is_copy).then_some(LeftoverKind::Keystore)
        } else if looks_like_history(&text) {
            Some(LeftoverKind::History)
        } else {
            let has_field = CONFIGURATION_FIELDS
                .iter()
                .any(|field| text.contains(field));
            (has_field && text.contains("type")).then_some(LeftoverKind::Configuration)
        }
    }

    fn add(&mut self, kind: LeftoverKind, path: PathBuf) {
        let folder = path
            .ancestors()
            .skip(1)
            .find(|folder| key_folder_name(folder).is_none())
            .unwrap_or(&path)
            .to_owned();
        self.found.entry((kind, folder)).or_default().push(path);
    }
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
