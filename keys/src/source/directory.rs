//! Reads a directory of keystores, in the layout of any client.

use super::definitions::Definitions;
use super::error::SourceError;
use super::files::{self, LoosePermissions, Warning};
use super::layout::{self, KeystoreFile, LOOKED_FOR};
use super::passwords::{self, PasswordFinder, Passwords, distinct};
use super::{Candidate, Material, lock};
use crate::keystore::{KEYSTORE_BYTES_MAX, Keystore, KeystoreError, WALLET_BYTES_MAX};
use consigner_rules::PublicKey;
use serde_json::Value;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// A directory of keystores (or one keystore file), and where to find their passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectorySource {
    /// The directory; the client's layout is recognised.
    pub keystores: PathBuf,
    /// Where their passwords are.
    pub passwords: Passwords,
}

impl DirectorySource {
    /// Files and directories of passwords outside of the directory of keystores, whether they exist
    /// or not.
    #[must_use]
    pub fn password_paths(&self) -> Vec<PathBuf> {
        match &self.passwords {
            // Clients keep password folders next to the keystore directory. Folders inside that
            // directory need not be listed, because they are scanned with it.
            Passwords::Beside => {
                let parent_directory = match self.keystores.parent() {
                    Some(parent) if self.keystores.file_name().is_some() => parent.to_owned(),
                    Some(_) | None => self.keystores.join(".."),
                };
                passwords::FOLDERS
                    .iter()
                    .map(|folder| parent_directory.join(folder))
                    .collect()
            }
            Passwords::Directory(path) | Passwords::File(path) => vec![path.clone()],
        }
    }

    /// Like [`Self::read_with`], but only warns about files that other users can read. Meant for an
    /// operator's own machine.
    pub fn read(&self) -> Result<Vec<Candidate>, SourceError> {
        self.read_with(LoosePermissions::Warn)
    }

    /// Reads all keystores and passwords; decrypts nothing. Blocks on the file system.
    ///
    /// These become failed candidates: an unusable keystore or password; one that other users can
    /// read, unless `loose_policy` allows it; one that another signer has locked; and one that
    /// Lighthouse has disabled, unless the source is that very file. Documents that are clearly
    /// something else (a JSON list, an EIP-3076 interchange) are skipped.
    pub fn read_with(&self, loose_policy: LoosePermissions) -> Result<Vec<Candidate>, SourceError> {
        let files = layout::find(&self.keystores)?;
        let roots = distinct(files.iter().flat_map(search_roots));
        let mut scan = Scan {
            finder: self.passwords.finder(&roots, loose_policy)?,
            definitions: Definitions::read(&roots)?,
            is_single_file: self.keystores.is_file(),
            loose_policy,
            loose_keystores: Vec::new(),
        };

        let mut candidates: Vec<Candidate> = files
            .iter()
            .filter_map(|file| scan.read_one(file))
            .collect();
        if candidates.is_empty() {
            return Err(SourceError::NoKeystores {
                path: self.keystores.clone(),
                looked_for: LOOKED_FOR,
            });
        }

        refuse_copies_in_use(&mut candidates);
        if matches!(scan.finder, PasswordFinder::One(_)) {
            // All keystores share one password file, so warn about it only once.
            let warned = candidates
                .iter_mut()
                .filter(|candidate| !candidate.warnings.is_empty());
            warned
                .skip(1)
                .for_each(|candidate| candidate.warnings.clear());
        }

        if let (Some(first), Some((path, mode))) =
            (candidates.first_mut(), scan.loose_keystores.first())
        {
            first.warnings.push(Warning::Other(format!(
                "{} keystore(s) can be read by others, starting with {} (mode {mode:03o}): chmod \
                 600 them",
                scan.loose_keystores.len(),
                path.display()
            )));
        }

        Ok(candidates)
    }
}

/// The directories next to which a client keeps its passwords and definitions. A keystore that is
/// named directly may be one level deeper, in the folder of its key.
fn search_roots(file: &KeystoreFile) -> impl Iterator<Item = &Path> {
    let parent_of_key_folder = layout::key_folder_name(&file.root).and_then(|_| file.root.parent());
    std::iter::once(file.root.as_path()).chain(parent_of_key_folder)
}

/// If another signer has locked a key's keystore, also refuses all other copies of that key.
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
            candidate.material = Material::Failed(SourceError::InUse {
                lock: lock.clone(),
                hint,
            });
        }
    }
}

/// One pass over a directory.
struct Scan {
    finder: PasswordFinder,
    definitions: Definitions,
    /// Whether the source is a single keystore file rather than a directory. Such a keystore is
    /// imported even if it is disabled.
    is_single_file: bool,
    loose_policy: LoosePermissions,
    /// Keystores that others can read, with their modes; they get one warning together.
    loose_keystores: Vec<(PathBuf, u32)>,
}

impl Scan {
    /// Reads one candidate; `None` if the file is clearly not a keystore.
    fn read_one(&mut self, file: &KeystoreFile) -> Option<Candidate> {
        let origin = file.path.display().to_string();
        let key_from_name = file.name.parse::<PublicKey>().ok();
        let bytes_max = if file.is_wallet {
            WALLET_BYTES_MAX
        } else {
            KEYSTORE_BYTES_MAX
        };

        let keystore = match self.read_keystore(&file.path, bytes_max) {
            Ok(Some(keystore)) => Box::new(keystore),
            Ok(None) => {
                tracing::debug!(file = origin, "skipping a JSON file that is not a keystore");
                return None;
            }
            Err(error) => {
                let content = files::read(&file.path, bytes_max as u64).ok();
                let key_from_name =
                    key_from_name.or_else(|| Keystore::declared_public_key(&content?.bytes));
                return Some(Candidate::failed(origin, key_from_name, error));
            }
        };

        let public_key = keystore.public_key().or(key_from_name);
        let passwords::FoundPassword { password, warnings } =
            match self.check_and_find_password(file, public_key.as_ref()) {
                Ok(found) => found,
                Err(error) => return Some(Candidate::failed(origin, public_key, error)),
            };

        let material = if file.is_wallet {
            Material::Wallet { keystore, password }
        } else {
            Material::Keystore { keystore, password }
        };
        Some(Candidate {
            origin,
            public_key,
            material,
            warnings,
        })
    }

    fn read_keystore(
        &mut self,
        path: &Path,
        bytes_max: usize,
    ) -> Result<Option<Keystore>, SourceError> {
        let content = match files::read(path, bytes_max as u64) {
            Err(SourceError::TooLarge(..))
                if files::head(path).is_some_and(|head| starts_like_other_document(&head)) =>
            {
                return Ok(None);
            }
            content => content?,
        };

        let keystore = match Keystore::parse_up_to(&content.bytes, bytes_max) {
            Err(KeystoreError::Structure(_))
                if content
                    .text(path)
                    .is_ok_and(|json| is_other_document(&json)) =>
            {
                return Ok(None);
            }
            keystore => keystore?,
        };

        self.loose_policy.check(path, content.loose_mode)?;
        self.loose_keystores
            .extend(content.loose_mode.map(|mode| (path.to_owned(), mode)));
        Ok(Some(keystore))
    }

    /// Checks that the keystore is neither disabled nor locked, and finds its password.
    fn check_and_find_password(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
    ) -> Result<passwords::FoundPassword, SourceError> {
        if !self.is_single_file {
            self.definitions.check_enabled(file, public_key)?;
        }
        lock::check_not_in_use(&file.path)?;

        if let Some(found) = self.finder.find(file, public_key)? {
            return Ok(found);
        }
        self.definitions
            .password(file, public_key, self.loose_policy)?
            .ok_or_else(|| self.finder.not_found_error(file, public_key))
    }
}

/// Whether the JSON is a document that operators often keep next to their keystores: a list (public
/// keys, deposit data), an interchange file, or a key manager API response.
fn is_other_document(json: &str) -> bool {
    serde_json::from_str::<Value>(json).is_ok_and(|document| {
        let is_interchange = document
            .pointer("/metadata/interchange_format_version")
            .is_some();
        let has_list = document.get("data").is_some_and(Value::is_array);
        let has_crypto = document.get("crypto").is_some();
        document.is_array() || ((is_interchange || has_list) && !has_crypto)
    })
}

/// Like [`is_other_document`], for the start of a file too large to be a keystore, such as a
/// history.
fn starts_like_other_document(head: &str) -> bool {
    let fields = ["\"interchange_format_version\"", "\"data\""];
    let is_list = head.trim_start().starts_with('[');
    let has_other_field = fields.iter().any(|field| head.contains(field));
    is_list || (has_other_field && !head.contains("\"crypto\""))
}
