//! A directory of keystores, of whichever client.
//!
//! In: a directory and the place of its passwords. Out: one candidate for each keystore, readable or not. Deliberately
//! absent: decryption (see `loading`), and the layouts themselves (see `layout`).

use super::definitions::Definitions;
use super::error::SourceError;
use super::files::{self, LooseFiles, Warning};
use super::layout::{self, Found, KeystoreFile, LOOKED_FOR};
use super::passwords::{self, Finder, Passwords, distinct};
use super::{Candidate, Material, lock};
use crate::keystore::{KEYSTORE_BYTES_MAX, Keystore, KeystoreError, Password, WALLET_BYTES_MAX};
use consigner_rules::PublicKey;
use serde_json::Value;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// Keystores in a directory (or one keystore file), with the place of their passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectorySource {
    /// The directory; the client's layout is recognised.
    pub keystores: PathBuf,
    /// Where their passwords are.
    pub passwords: Passwords,
}

impl DirectorySource {
    /// As [`Self::read_with`], with a warning for files that other users can read: for an operator's own machine.
    ///
    /// # Errors
    /// As [`Self::read_with`].
    pub fn read(&self) -> Result<Vec<Candidate>, SourceError> {
        self.read_with(LooseFiles::Warn)
    }

    /// Reads all keystores and passwords; decrypts nothing. Blocks on files: not for a thread of the runtime.
    ///
    /// A keystore or password that cannot be used becomes a failed candidate; so does one that other users can read,
    /// unless `loose` lets it pass, one with which another signer runs, and one that Lighthouse has disabled, unless it
    /// is named itself. Documents that are evidently something else (a JSON list, an EIP-3076 interchange) are passed
    /// over.
    ///
    /// # Errors
    /// [`SourceError`] when the directory, the one password file, the directory of passwords or the definitions of
    /// Lighthouse cannot be read, and [`SourceError::NoKeystores`] when there is nothing to read.
    pub fn read_with(&self, loose: LooseFiles) -> Result<Vec<Candidate>, SourceError> {
        let (files, bytes_max, pack): (_, _, Pack) = match layout::find(&self.keystores)? {
            Found::Keystores(files) => (files, KEYSTORE_BYTES_MAX, keystore_material),
            Found::Wallets(files) => (files, WALLET_BYTES_MAX, wallet_material),
        };
        let roots = distinct(files.iter().flat_map(roots));
        let mut reading = Reading {
            finder: self.passwords.finder(&roots, loose)?,
            definitions: Definitions::read(&roots)?,
            is_named: self.keystores.is_file(),
            open: OpenKeystores { loose, first: None, count: 0 },
        };
        let mut candidates = Vec::with_capacity(files.len());
        for file in &files {
            candidates.extend(reading.read_one(file, bytes_max, pack));
        }
        if candidates.is_empty() {
            return Err(SourceError::NoKeystores { path: self.keystores.clone(), looked_for: LOOKED_FOR });
        }
        refuse_copies_in_use(&mut candidates);
        if matches!(reading.finder, Finder::One(_)) {
            // One file serves all: what is to be said about it is said once.
            let warned = candidates.iter_mut().filter(|candidate| !candidate.warnings.is_empty());
            warned.skip(1).for_each(|candidate| candidate.warnings.clear());
        }
        if let Some(first) = candidates.first_mut() {
            first.warnings.extend(reading.open.warning());
        }
        Ok(candidates)
    }
}

/// The directories beside which a client has its passwords and definitions. A keystore that is named itself may lie in
/// the folder of its key, one level deeper.
fn roots(file: &KeystoreFile) -> impl Iterator<Item = &Path> {
    let above = layout::key_folder(&file.root).and_then(|_| file.root.parent());
    std::iter::once(file.root.as_path()).chain(above)
}

/// A key that another signer has locked is not read from a copy of its keystore either.
fn refuse_copies_in_use(candidates: &mut [Candidate]) {
    let mut in_use = HashMap::new();
    for candidate in candidates.iter() {
        if let (Material::Failed(SourceError::InUse { lock, hint }), Some(key)) =
            (&candidate.material, candidate.public_key)
        {
            in_use.insert(key, (lock.clone(), *hint));
        }
    }
    for candidate in candidates {
        if let Some((lock, hint)) = candidate.public_key.and_then(|key| in_use.get(&key)) {
            candidate.material = Material::Failed(SourceError::InUse { lock: lock.clone(), hint });
        }
    }
}

/// Keystores that others can read: what is to be said of them is said once.
struct OpenKeystores {
    loose: LooseFiles,
    first: Option<(PathBuf, u32)>,
    count: usize,
}

impl OpenKeystores {
    fn note(&mut self, path: &Path, mode: Option<u32>) -> Result<(), SourceError> {
        let Some(mode) = mode else { return Ok(()) };
        if self.loose == LooseFiles::Refuse {
            return Err(SourceError::OpenToOthers { path: path.to_path_buf(), mode });
        }
        self.first.get_or_insert_with(|| (path.to_path_buf(), mode));
        self.count += 1;
        Ok(())
    }

    fn warning(self) -> Option<Warning> {
        let Self { first, count, .. } = self;
        first.map(|(path, mode)| Warning::KeystoresOpenToOthers { path, mode, count })
    }
}

type Pack = fn(Box<Keystore>, Password) -> Material;

fn keystore_material(keystore: Box<Keystore>, password: Password) -> Material {
    Material::Keystore { keystore, password }
}

fn wallet_material(keystore: Box<Keystore>, password: Password) -> Material {
    Material::Wallet { keystore, password }
}

/// What all keystores of one reading share.
struct Reading {
    finder: Finder,
    definitions: Definitions,
    /// Whether the source is one keystore, not a directory where it was found: then it is meant, disabled or not.
    is_named: bool,
    open: OpenKeystores,
}

impl Reading {
    /// A candidate, or nothing if the file is evidently no keystore.
    fn read_one(&mut self, file: &KeystoreFile, bytes_max: usize, pack: Pack) -> Option<Candidate> {
        let origin = file.path.display().to_string();
        let named = file.name.parse::<PublicKey>().ok();
        let read = read_keystore(&file.path, bytes_max).and_then(|read| match read {
            Some((keystore, mode)) => self.open.note(&file.path, mode).map(|()| Some(keystore)),
            None => Ok(None),
        });
        let keystore = match read {
            Ok(Some(keystore)) => keystore,
            Ok(None) => {
                tracing::debug!(file = origin, "passed over: JSON, but no keystore");
                return None;
            }
            Err(error) => {
                let content = files::read(&file.path, bytes_max as u64).ok();
                let named = named.or_else(|| Keystore::named_in(&content?.bytes));
                return Some(Candidate::failed(origin, named, error));
            }
        };
        let public_key = keystore.public_key().or(named);
        let found = match self.password(file, public_key.as_ref()) {
            Ok(found) => found,
            Err(error) => return Some(Candidate::failed(origin, public_key, error)),
        };
        let material = pack(Box::new(keystore), found.password);
        Some(Candidate { warnings: found.warnings, ..Candidate::new(origin, public_key, material) })
    }

    /// The password of a keystore that may be used.
    fn password(&self, file: &KeystoreFile, public_key: Option<&PublicKey>) -> Result<passwords::Found, SourceError> {
        if !self.is_named {
            self.definitions.check(file, public_key)?;
        }
        lock::check(&file.path)?;
        match self.finder.find(file, public_key) {
            Err(missing @ SourceError::NoPassword { .. }) => {
                self.definitions.password(file, public_key, self.open.loose)?.ok_or(missing)
            }
            found => found,
        }
    }
}

/// The keystore, and its permission bits if they are loose.
fn read_keystore(path: &Path, bytes_max: usize) -> Result<Option<(Keystore, Option<u32>)>, SourceError> {
    let content = match files::read(path, bytes_max as u64) {
        Err(SourceError::TooLarge { .. }) if files::head(path).is_some_and(|head| begins_something_else(&head)) => {
            return Ok(None);
        }
        content => content?,
    };
    match Keystore::parse_up_to(&content.bytes, bytes_max) {
        Ok(keystore) => Ok(Some((keystore, content.loose_mode()))),
        Err(KeystoreError::Missing { .. } | KeystoreError::Field { .. })
            if content.text(path).is_ok_and(is_something_else) =>
        {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// A JSON list (public keys, deposit data), an interchange, or an answer of a key manager: operators keep them beside
/// their keystores.
fn is_something_else(json: &str) -> bool {
    serde_json::from_str::<Value>(json).is_ok_and(|document| {
        let interchange = document.pointer("/metadata/interchange_format_version").is_some();
        let has_list = document.get("data").is_some_and(Value::is_array);
        document.is_array() || (interchange || has_list) && document.get("crypto").is_none()
    })
}

/// The same for a file that is larger than any keystore, as histories are.
fn begins_something_else(head: &str) -> bool {
    let fields = ["\"interchange_format_version\"", "\"data\""];
    head.trim_start().starts_with('[')
        || fields.iter().any(|field| head.contains(field)) && !head.contains("\"crypto\"")
}

/// Reads one keystore and its password, for sources that name both.
pub(super) fn read_named(
    path: &Path,
    password: &Path,
    loose: LooseFiles,
) -> Result<(Keystore, Password, Vec<Warning>), SourceError> {
    let content = files::read(path, KEYSTORE_BYTES_MAX as u64)?;
    if loose == LooseFiles::Refuse {
        content.open_to_others(path, loose)?;
    }
    lock::check(path)?;
    let keystore = Keystore::parse(&content.bytes)?;
    let found = super::passwords::read_first_line(password, loose)?;
    Ok((keystore, found.password, found.warnings))
}
