//! Opens the files of `consigner cluster backup`.

use crate::problem::{Notice, Notify};
use consigner_base::error::{Context as _, Result};
use consigner_keys::backup::{BackupPassphrase, decrypt};
use consigner_keys::secret_file::{SecretFile, SecretVariant};
use consigner_node::files;
use consigner_raft::restore::Source;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The size limit of a passphrase file. It fits the longest passphrase, even in UTF-16.
const PASSPHRASE_FILE_BYTES_MAX: u64 = 4096;

/// Reads and decrypts a backup file.
pub fn read_and_decrypt(
    file: &Path,
    passphrase: &BackupPassphrase,
    notify: Notify<'_>,
) -> Result<Zeroizing<Vec<u8>>> {
    let encrypted =
        std::fs::read(file).with_context(|| format!("{} cannot be read", file.display()))?;
    let (content, variant) =
        decrypt(passphrase, &encrypted).with_context(|| file.display().to_string())?;
    if variant != SecretVariant::Plain {
        notify(Notice::PassphraseVariant {
            file: file.to_owned(),
            variant,
        });
    }
    Ok(content)
}

/// Reads a passphrase file that no other user can access.
pub fn read_passphrase(path: &Path) -> Result<BackupPassphrase> {
    let file = files::open_private(path)?;
    let content = consigner_base::file::read_open(&file, PASSPHRASE_FILE_BYTES_MAX);
    let content = content.with_context(|| format!("{} cannot be read", path.display()))?;
    BackupPassphrase::new(&SecretFile::new(content)).with_context(|| path.display().to_string())
}

/// A backup as a source of a restore.
pub struct Backup {
    pub file: PathBuf,
    pub passphrase_file: PathBuf,
    /// The checksum of the backup's decrypted content.
    pub checksum: String,
    pub source: Source,
}

impl Backup {
    pub fn read(file: &Path, passphrase_file: &Path, notify: Notify<'_>) -> Result<Self> {
        let content = read_and_decrypt(file, &read_passphrase(passphrase_file)?, notify)?;
        let name = file.display().to_string();
        let (source, _summary) = Source::from_backup(&name, &content).context(&name)?;
        Ok(Self {
            file: file.to_owned(),
            passphrase_file: passphrase_file.to_owned(),
            checksum: consigner_directory::checksum(&content),
            source,
        })
    }
}
