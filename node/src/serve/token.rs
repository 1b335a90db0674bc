//! Reads the key manager API's bearer token from its file and hashes it.

use crate::files::{PrivateFileError, open_secret_for};
use consigner_api::{TOKEN_BYTES_MAX, TokenError, TokenHash};
use consigner_base::error::{Context as _, Error};
use consigner_base::text::{self, Text};
use consigner_keys::FileUser;
use consigner_keys::source::LoosePermissions;
use std::path::{Path, PathBuf};

/// Room for the longest token in UTF-16, with white space around it.
const FILE_BYTES_MAX: u64 = 4 * TOKEN_BYTES_MAX as u64;

/// Why a token file cannot be used. Never holds the token.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenFileError {
    #[error("{} cannot be read", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    #[error(transparent)]
    Private(#[from] PrivateFileError),
    #[error("{}", .0.display())]
    Token(PathBuf, #[source] TokenError),
}

/// A token and its file. Clones share the token.
#[derive(Debug, Clone)]
pub(super) struct TokenFile {
    path: PathBuf,
    hash: TokenHash,
}

impl TokenFile {
    pub(super) fn open(path: &Path, reader: &FileUser) -> Result<Self, TokenFileError> {
        let (_token, hash) = read_and_hash(path, reader)?;
        Ok(Self {
            path: path.to_owned(),
            hash,
        })
    }

    /// The hash that callers' tokens are compared with; it follows reloads.
    pub(super) fn hash(&self) -> TokenHash {
        self.hash.clone()
    }

    /// Reloads the token; after an error the old one stays.
    pub(super) fn read_again(&self) -> Result<(), Error> {
        let (_token, new_hash) = read_and_hash(&self.path, &FileUser::this_process())
            .context("keymanager.token-file")?;
        self.hash.replace(&new_hash);
        Ok(())
    }
}

/// Reads a token from a private file, with the same checks as a node.
pub fn read_token(path: &Path) -> Result<Text, Error> {
    let (token, _hash) = read_and_hash(path, &FileUser::this_process())?;
    Ok(token)
}

fn read_and_hash(path: &Path, reader: &FileUser) -> Result<(Text, TokenHash), TokenFileError> {
    let (file, _) = open_secret_for(reader, path, LoosePermissions::Refuse)?;
    let token = text::read_open(&file, FILE_BYTES_MAX)
        .map_err(|error| TokenFileError::Read(path.to_owned(), error))?;
    let hash =
        TokenHash::of(&token).map_err(|error| TokenFileError::Token(path.to_owned(), error))?;
    Ok((token, hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_token_that_others_may_read_is_refused_with_the_cure() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        std::fs::write(&file, "\u{feff}0123456789abcdef0123456789abcdef\n").unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        let token = TokenFile::open(&file, &FileUser::this_process()).unwrap();

        for mode in [0o640, 0o604, 0o620] {
            std::fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            let error = token.read_again().unwrap_err().to_string();
            let name = file.display();
            let mode = format!("{mode:o}");
            assert!(
                error.contains("keymanager.token-file") && error.contains(&mode),
                "{error}"
            );
            assert!(error.contains(&format!("chmod 600 {name}")), "{error}");
        }

        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        assert!(token.read_again().is_ok());
    }

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn token_in(content: &[u8]) -> Result<Text, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        read_token(file.path())
    }

    #[test]
    fn a_token_is_read_as_editors_save_it() {
        let marked = format!("\u{feff}{TOKEN}\r\n");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [TOKEN.as_bytes(), marked.as_bytes(), &utf16] {
            assert_eq!(token_in(content).unwrap().trim(), TOKEN);
        }
    }

    #[test]
    fn what_is_no_token_is_refused_without_being_shown() {
        for (content, expected) in [
            ("NIL", "3 characters"),
            (&format!("{TOKEN}\n{TOKEN}"), "ASCII"),
        ] {
            let error = token_in(content.as_bytes()).err().unwrap().to_string();
            assert!(
                error.contains(expected) && !error.contains(TOKEN),
                "{error}"
            );
        }
    }

    #[test]
    fn what_is_no_file_is_said_and_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();

        for path in [&pipe, dir.path()] as [&Path; 2] {
            let error = read_and_hash(path, &FileUser::this_process())
                .err()
                .unwrap()
                .to_string();
            assert!(error.contains("is not a regular file"), "{error}");
        }
    }
}
