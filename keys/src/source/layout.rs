//! Finds the keystores in a directory of any client.
//!
//! | client | keystores | passwords |
//! |---|---|---|
//! | Lighthouse, Lodestar | `<public key>/voting-keystore.json` or an imported file's name | `secrets/<public key>` |
//! | Nimbus | `<public key>/keystore.json` | `secrets/<public key>` |
//! | Teku, Web3Signer | `<name>.json` | `<name>.txt` in a directory of passwords |
//! | Web3Signer's key manager | `<name>.json` | `<name>.password` beside it |
//! | deposit CLI | `keystore-m_....json` beside `deposit_data-....json` | none |
//! | Prysm | `direct/accounts/all-accounts.keystore.json`, all keys in one file | one file |

use super::error::SourceError;
use super::files::{self, list};
use crate::keystore::KEYSTORE_BYTES_MAX;
use consigner_rules::PublicKey;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The most keystores accepted in one directory: twice what the largest operators are known to run
/// in one place.
pub const KEYSTORES_MAX: usize = 200_000;

/// The patterns that [`find`] accepts, for the error about an empty directory.
pub(super) const LOOKED_FOR: &str = "*.json and <public key>/*.json (also in the subfolders validators, keystores, keys and \
     validator_keys), and Prysm's all-accounts.keystore.json";

/// Folders of a client's data directory that hold its keystores.
const FOLDERS: &[&str] = &["validators", "keystores", "keys", "validator_keys"];
/// Where Prysm's wallet file may be, relative to the wallet, its `direct` folder, or its `accounts`
/// folder.
const WALLET_PLACES: &[&str] = &["", "accounts", "direct/accounts", "imported/accounts"];
const WALLET_FILE: &str = "all-accounts.keystore.json";
/// Files that only look like keystores: Nimbus's reference to a remote key, and Lighthouse's cache.
pub(super) const OTHER_FILES: &[&str] = &["remote_keystore.json", "validator_key_cache.json"];
/// The name prefix of the file that the deposit CLI writes beside its keystores.
const DEPOSIT_DATA_PREFIX: &str = "deposit_data";

/// A file that should be a keystore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeystoreFile {
    pub(super) path: PathBuf,
    /// The base name of its password file: the folder of the key, or the file name without `.json`.
    pub(super) name: String,
    /// The keystore directory. Clients keep their password folder in or next to it.
    pub(super) root: PathBuf,
    /// Whether it is Prysm's wallet, which holds many keys.
    pub(super) is_wallet: bool,
}

/// Looks for keystores in a directory, or takes a single file.
pub(super) fn find(path: &Path) -> Result<Vec<KeystoreFile>, SourceError> {
    if path.is_file() {
        return Ok(vec![KeystoreFile {
            is_wallet: is_named(path, WALLET_FILE),
            ..keystore_file(path.to_path_buf(), None)
        }]);
    }

    let wallets = find_wallets(path);
    if !wallets.is_empty() {
        return Ok(wallets);
    }

    let mut keystores = list_keystores(path)?;
    for folder in FOLDERS {
        let folder = path.join(folder);
        if folder.is_dir() && !keystores.iter().any(may_be_keystore) {
            // The other JSON files stay in the list: one may be a damaged keystore, which is
            // reported.
            keystores.splice(..0, list_keystores(&folder)?);
        }
    }

    if keystores.is_empty() {
        return Err(SourceError::NoKeystores {
            path: path.to_path_buf(),
            looked_for: LOOKED_FOR,
        });
    }

    Ok(keystores)
}

/// False only for a file that is clearly some other JSON document. A damaged or half-written
/// keystore counts as a keystore. Otherwise [`find`] would fall back to the subfolders, whose keys
/// may be retired.
fn may_be_keystore(file: &KeystoreFile) -> bool {
    if file.path.parent() != Some(&file.root) {
        return true;
    }

    match files::read(&file.path, KEYSTORE_BYTES_MAX as u64) {
        Ok(content) => content
            .text(&file.path)
            .ok()
            .is_none_or(|text| looks_like_keystore(&text)),
        Err(error) => !matches!(error, SourceError::TooLarge(..)),
    }
}

/// Whether a JSON file is a keystore, possibly a damaged one.
pub fn looks_like_keystore(text: &str) -> bool {
    text.contains("\"crypto\"")
}

/// Whether a text is an interchange file (EIP-3076), or a part of one.
pub fn looks_like_history(text: &str) -> bool {
    [
        "interchange_format",
        "\"signed_blocks\"",
        "\"signed_attestations\"",
    ]
    .iter()
    .any(|field| text.contains(field))
}

fn find_wallets(path: &Path) -> Vec<KeystoreFile> {
    let files = WALLET_PLACES
        .iter()
        .map(|place| path.join(place).join(WALLET_FILE));
    files
        .filter(|file| file.is_file())
        .map(|file| KeystoreFile {
            is_wallet: true,
            ..keystore_file(file, None)
        })
        .collect()
}

fn list_keystores(directory: &Path) -> Result<Vec<KeystoreFile>, SourceError> {
    let mut files = Vec::new();
    for entry in list(directory)? {
        if is_keystore_candidate(&entry) {
            files.push(keystore_file(entry, None));
        } else if let Some(name) = key_folder_name(&entry) {
            let inner = list(&entry)?
                .into_iter()
                .filter(|file| is_keystore_candidate(file));
            files.extend(inner.map(|file| keystore_file(file, Some(&name))));
        }
        if files.len() > KEYSTORES_MAX {
            return Err(SourceError::too_many(directory, KEYSTORES_MAX));
        }
    }

    Ok(files)
}

/// Anything that ends in `.json` and is not a directory: a broken link must become an error, not be
/// skipped.
fn is_keystore_candidate(path: &Path) -> bool {
    let is_other_file = OTHER_FILES
        .iter()
        .any(|file_name| is_named(path, file_name))
        || file_name_of(path).starts_with(DEPOSIT_DATA_PREFIX);
    path.extension() == Some(OsStr::new("json")) && !is_other_file && !path.is_dir()
}

/// The name of a folder that is named after a validator.
pub(super) fn key_folder_name(path: &Path) -> Option<String> {
    let name = file_name_of(path);
    (name.parse::<PublicKey>().is_ok() && path.is_dir()).then_some(name)
}

fn keystore_file(path: PathBuf, folder: Option<&str>) -> KeystoreFile {
    let stem = || {
        path.file_stem()
            .map(|stem| stem.to_string_lossy().into_owned())
            .unwrap_or_default()
    };
    let name = folder.map_or_else(stem, str::to_owned);
    let parent = path.parent().unwrap_or(Path::new(""));
    let root = if folder.is_some() {
        parent.parent().unwrap_or(Path::new(""))
    } else {
        parent
    };

    KeystoreFile {
        root: root.to_path_buf(),
        name,
        path,
        is_wallet: false,
    }
}

fn file_name_of(path: &Path) -> String {
    path.file_name()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_default()
}

fn is_named(path: &Path, expected: &str) -> bool {
    path.file_name() == Some(OsStr::new(expected))
}
