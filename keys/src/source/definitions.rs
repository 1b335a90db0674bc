//! Lighthouse's `validator_definitions.yml`: which validators are disabled there, and the passwords
//! that it holds.

use super::error::SourceError;
use super::files::{self, LoosePermissions};
use super::key_document::{self, KeyDocument};
use super::layout::KeystoreFile;
use super::passwords::{self, FoundPassword};
use crate::keystore::{Lines, Password};
use consigner_base::error::one_line;
use consigner_rules::PublicKey;
use std::cell::Cell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "validator_definitions.yml";

/// The size limit: tens of thousands of validators at about 500 bytes per definition.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Lighthouse's definitions of its keystores; empty if there is no such file.
#[derive(Default)]
pub(super) struct Definitions {
    path: PathBuf,
    definitions: Vec<Definition>,
    /// Indices into `definitions`, by public key and by [`short_path`] of the keystore, because a
    /// definition may lack either.
    by_name: HashMap<PathBuf, usize>,
    /// Permission bits, if they let others read the passwords.
    loose_mode: Option<u32>,
    has_warned: Cell<bool>,
}

struct Definition {
    is_enabled: bool,
    fields: KeyDocument,
}

impl Definitions {
    /// Reads the file in the first of these directories that has one.
    pub(super) fn read(directories: &[&Path]) -> Result<Self, SourceError> {
        let mut paths = directories.iter().map(|directory| directory.join(FILE));
        let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) else {
            return Ok(Self::default());
        };

        Self::read_file(&path).map_err(|error| {
            let error = one_line(&error);
            SourceError::Invalid(format!(
                "cannot use {}, which lists the disabled validators: {error}",
                path.display()
            ))
        })
    }

    pub(super) fn read_file(path: &Path) -> Result<Self, SourceError> {
        let content = files::read(path, FILE_BYTES_MAX)?;
        let documents: Vec<Vec<KeyDocument>> = key_document::read(&content.text(path)?)?;
        let mut definitions = Self {
            path: path.to_path_buf(),
            loose_mode: content.loose_mode,
            ..Self::default()
        };

        for fields in documents.into_iter().flatten() {
            definitions.add(fields)?;
        }
        Ok(definitions)
    }

    fn add(&mut self, fields: KeyDocument) -> Result<(), SourceError> {
        let is_enabled = fields.flag("enabled")?.unwrap_or(true);
        let public_key = fields
            .optional("voting_public_key")
            .map(str::parse::<PublicKey>)
            .transpose();
        let public_key =
            public_key.map_err(|_| fields.field_error("voting_public_key", "not a public key"))?;
        let keystore = fields
            .optional("voting_keystore_path")
            .map(|path| short_path(&self.resolve_path(path)));

        for name in public_key
            .as_ref()
            .map(public_key_name)
            .into_iter()
            .chain(keystore)
        {
            let index = self.by_name.entry(name).or_insert(self.definitions.len());
            // If a validator has several definitions, one that disables it wins.
            if !is_enabled {
                *index = self.definitions.len();
            }
        }

        self.definitions.push(Definition { is_enabled, fields });
        Ok(())
    }

    /// The enabled validators that have a keystore, each with its path.
    pub(super) fn enabled_keystores(&self) -> impl Iterator<Item = (PublicKey, PathBuf)> {
        self.definitions
            .iter()
            .filter(|definition| definition.is_enabled)
            .filter_map(|Definition { fields, .. }| {
                let public_key = fields.optional("voting_public_key")?.parse().ok()?;
                Some((
                    public_key,
                    self.resolve_path(fields.optional("voting_keystore_path")?),
                ))
            })
    }

    /// Refuses the keystore of a disabled validator.
    pub(super) fn check_enabled(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
    ) -> Result<(), SourceError> {
        match self.find_definition(file, public_key) {
            Some(Definition {
                is_enabled: false, ..
            }) => Err(SourceError::Disabled(self.path.clone())),
            Some(_) | None => Ok(()),
        }
    }

    /// The password from this keystore's definition, given either inline or as the path of a file.
    pub(super) fn password(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
        loose_policy: LoosePermissions,
    ) -> Result<Option<FoundPassword>, SourceError> {
        let Some(Definition { fields, .. }) = self.find_definition(file, public_key) else {
            return Ok(None);
        };

        if let Some(password) = fields.verbatim("voting_keystore_password") {
            let warning = loose_policy.check(&self.path, self.loose_mode)?;
            let warnings = warning
                .filter(|_| !self.has_warned.replace(true))
                .into_iter()
                .collect();
            return Ok(Some(FoundPassword {
                password: Password::new(password),
                warnings,
            }));
        }

        let path = fields
            .optional("voting_keystore_password_path")
            .map(|path| self.resolve_path(path));
        // The password file may have been left on another machine.
        path.filter(|path| path.is_file())
            .map(|path| passwords::read(&path, loose_policy, Lines::All))
            .transpose()
    }

    fn find_definition(
        &self,
        file: &KeystoreFile,
        public_key: Option<&PublicKey>,
    ) -> Option<&Definition> {
        let names = public_key
            .map(public_key_name)
            .into_iter()
            .chain([short_path(&file.path)]);
        let found = names.filter_map(|name| self.definitions.get(*self.by_name.get(&name)?));
        // `false` sorts first, so a definition that disables the validator wins.
        found.min_by_key(|definition| definition.is_enabled)
    }

    /// Resolves a path from the definitions file relative to that file. Lighthouse itself writes
    /// absolute paths.
    fn resolve_path(&self, path: &str) -> PathBuf {
        self.path.parent().unwrap_or(&self.path).join(path)
    }
}

fn public_key_name(public_key: &PublicKey) -> PathBuf {
    public_key.to_string().into()
}

/// The last folder and the file name only, because the directory may have been copied from another
/// machine, where its absolute path differed.
fn short_path(keystore: &Path) -> PathBuf {
    let keystore = std::path::absolute(keystore).unwrap_or_default();
    let folder = keystore
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default();
    Path::new(folder).join(keystore.file_name().unwrap_or_default())
}
