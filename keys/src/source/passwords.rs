//! Finds the password of a keystore. Passwords never come from the command line or the environment,
//! where other processes could see them.

use super::error::SourceError;
use super::files::{self, LoosePermissions, Warning};
use super::layout::KeystoreFile;
use crate::keystore::{Lines, Password};
use crate::secret_file::{SecretFile, first_line};
use consigner_rules::PublicKey;
use std::path::{Path, PathBuf};

/// The size limit of a password file. Clients generate 44 to 48 characters.
pub(super) const PASSWORD_BYTES_MAX: u64 = 4096;

/// Where the passwords of keystores are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Passwords {
    /// A directory with one file for each keystore: `<name>.txt` (Teku, Web3Signer) or named after
    /// the public key (Lighthouse, Nimbus, Lodestar).
    Directory(PathBuf),
    /// One password file for all keystores.
    File(PathBuf),
    /// Where the client's own layout has them: `<name>.txt` beside the keystore, or a folder
    /// `secrets` or `passwords` in or beside the directory of keystores.
    Beside,
}

/// [`Passwords`] resolved: the one password, or the directories to search.
pub(super) enum PasswordFinder {
    /// One password for all keystores.
    One(FoundPassword),
    /// One file for each keystore, in any of these directories.
    Each(Vec<PathBuf>, LoosePermissions),
}

/// A password and the warnings about its file.
#[derive(Clone)]
pub(super) struct FoundPassword {
    pub(super) password: Password,
    /// Problems that an operator should fix.
    pub(super) warnings: Vec<Warning>,
}

impl Passwords {
    /// Prepares the password search for keystores found in the directories `roots`, nearest first.
    pub(super) fn finder(
        &self,
        roots: &[&Path],
        loose_policy: LoosePermissions,
    ) -> Result<PasswordFinder, SourceError> {
        match self {
            Self::File(path) => read(path, loose_policy, Lines::All).map(PasswordFinder::One),
            Self::Directory(path) => {
                files::list(path)?;
                Ok(PasswordFinder::Each(vec![path.clone()], loose_policy))
            }
            Self::Beside => {
                let directories = roots
                    .iter()
                    .flat_map(|root| client_password_folders(root))
                    .filter(|path| path.is_dir());
                Ok(PasswordFinder::Each(distinct(directories), loose_policy))
            }
        }
    }
}

impl PasswordFinder {
    /// The password of a keystore, if one of its [`Self::paths`] exists.
    pub(super) fn find(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
    ) -> Result<Option<FoundPassword>, SourceError> {
        match self {
            Self::One(found) => Ok(Some(found.clone())),
            Self::Each(_, loose_policy) => {
                // Skip directories, because a key's own folder has the same name as its password
                // file. Accept a dangling symlink, so that reading it reports an error.
                let exists = |path: &PathBuf| path.symlink_metadata().is_ok() && !path.is_dir();
                self.paths(file, public_key)
                    .into_iter()
                    .find(exists)
                    .map(|path| read(&path, *loose_policy, Lines::All))
                    .transpose()
            }
        }
    }

    /// The error for a keystore without a password.
    pub(super) fn not_found_error(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
    ) -> SourceError {
        let paths: Vec<String> = self
            .paths(file, public_key)
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        SourceError::Invalid(format!(
            "no password; looked for {}; specify one password file for all keystores with \
             --password-file (keys.source.keystores-password-file)",
            paths.join(", ")
        ))
    }

    fn paths(&self, file: &KeystoreFile, public_key: Option<&PublicKey>) -> Vec<PathBuf> {
        let Self::Each(directories, _) = self else {
            return Vec::new();
        };

        let names = password_file_names(file, public_key);
        directories
            .iter()
            .flat_map(|directory| names.iter().map(|name| directory.join(name)))
            .collect()
    }
}

fn password_file_names(file: &KeystoreFile, public_key: Option<&PublicKey>) -> Vec<String> {
    let mut names = vec![
        format!("{}.txt", file.name),
        file.name.clone(),
        // As Web3Signer's key manager writes it.
        format!("{}.password", file.name),
    ];
    if let Some(public_key) = public_key
        .map(ToString::to_string)
        .filter(|public_key| *public_key != file.name)
    {
        names.extend([public_key.clone(), format!("{public_key}.txt")]);
    }
    names
}

/// Folders with passwords of a client whose keystores are in `root`, the nearest first.
fn client_password_folders(root: &Path) -> Vec<PathBuf> {
    let parent = match root.parent() {
        Some(parent) if root.file_name().is_some() => parent.to_path_buf(),
        Some(_) | None => root.join(".."),
    };
    let nested = [root, &parent]
        .into_iter()
        .flat_map(|base| FOLDERS.iter().map(move |folder| base.join(folder)));
    std::iter::once(root.to_path_buf()).chain(nested).collect()
}

pub(super) const FOLDERS: &[&str] = &["secrets", "passwords"];

/// Removes duplicates and keeps the order; for short lists.
pub(super) fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for item in items {
        if !distinct.contains(&item) {
            distinct.push(item);
        }
    }
    distinct
}

/// Reads a password file. `lines` selects whether the first line or all lines are tried first. A
/// final line break does no harm, because EIP-2335 strips control codes.
pub(super) fn read(
    path: &Path,
    loose_policy: LoosePermissions,
    lines: Lines,
) -> Result<FoundPassword, SourceError> {
    let content = files::read(path, PASSWORD_BYTES_MAX)?;
    let mut warnings: Vec<Warning> = loose_policy
        .check(path, content.loose_mode)?
        .into_iter()
        .collect();
    let file = SecretFile::new(content.bytes);
    let display_path = path.display();

    if lines == Lines::First
        && file
            .text()
            .is_ok_and(|text| first_line(text).trim().is_empty())
    {
        return Err(SourceError::Invalid(format!(
            "the first line of the password file {display_path} is blank"
        )));
    }

    let password =
        Password::of_file(&file, lines).map_err(|error| files::not_text_error(path, error))?;
    if password.is_empty() {
        warnings.push(Warning::Other(format!(
            "the password file {display_path} is blank"
        )));
    } else if file.text().is_err() && !file.bytes().contains(&0) {
        warnings.push(Warning::Other(format!(
            "the password file {display_path} is read as Windows-1252: save it as UTF-8"
        )));
    }

    Ok(FoundPassword { password, warnings })
}
