//! The local sealer: wraps data keys under a key file or passphrase that the operator puts on every
//! node.
//!
//! Previous files only unwrap.

use super::PlainDataKey;
use super::key_file::{self, KeyFileError};
use super::master_key::{self, Fingerprint, LOCAL_SEALER, MasterKey};
use super::passphrase::{self, PASSPHRASE_MEMORY_BYTES, Passphrase};
use super::record::UnwrapError;
use super::sealer::{Sealer, SealerError};
use crate::keystore::{MemoryLimit, SPARE_BYTES};
use crate::locked::{Arena, Slot};
use crate::memory::scrubbed;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Wraps and opens data keys under a key file or a passphrase.
pub struct LocalSealer {
    current: Arc<MasterFile>,
    previous: Vec<Arc<MasterFile>>,
}

struct MasterFile {
    path: PathBuf,
    /// The key that wraps.
    key: MasterKey,
    passphrase: Option<DerivedKeys>,
}

/// The state kept for a passphrase.
struct DerivedKeys {
    cluster_id: ClusterId,
    digest: Slot,
    is_plain: bool,
    /// The keys of its other variants, derived when no known key fits a data key.
    others: Vec<OnceLock<MasterKey>>,
}

impl LocalSealer {
    /// Creates a key file with 32 random bytes in hexadecimal, mode 600, durable before the call
    /// returns.
    pub fn create_key_file(path: &Path) -> Result<(), KeyFileError> {
        key_file::create(path)
    }

    /// Reads a key file: 32 raw bytes, or 64 hexadecimal digits with an optional `0x` and line end.
    pub fn from_key_file(path: &Path) -> Result<Self, KeyFileError> {
        Ok(Self::of(path, MasterKey::from_key_file(path)?, None))
    }

    /// Reads a passphrase of at least 16 bytes (a line end does not count) and stretches it with
    /// scrypt, N 2^17, r 8, p 1, salted with the cluster id: 128 MiB and about half a second on the
    /// calling thread.
    pub fn from_passphrase_file(path: &Path, cluster_id: &ClusterId) -> Result<Self, KeyFileError> {
        let passphrase = scrubbed(|| Passphrase::read(path))?;
        let key = stretched(passphrase.variants.first(), cluster_id);
        let derived = DerivedKeys {
            cluster_id: *cluster_id,
            digest: scrubbed(|| Arena::new().store(&passphrase.digest())),
            is_plain: passphrase.is_plain,
            others: passphrase
                .variants
                .iter()
                .skip(1)
                .map(|_| OnceLock::new())
                .collect(),
        };

        Ok(Self::of(path, key, Some(derived)))
    }

    fn of(path: &Path, key: MasterKey, passphrase: Option<DerivedKeys>) -> Self {
        let file = MasterFile {
            path: path.to_owned(),
            key,
            passphrase,
        };
        Self {
            current: Arc::new(file),
            previous: Vec::new(),
        }
    }

    /// A warning if the passphrase file holds more than the typed line.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        (!self.current.is_plain()).then(|| {
            format!(
                "{} has a byte-order mark, is UTF-16 or has a second line, and all its bytes are the passphrase: keep a \
                 copy of this very file. To change that, name a file with one line of plain UTF-8, put this one into \
                 previous-passphrase-files, and run `consigner keys rewrap`",
                self.current.path.display()
            )
        })
    }

    /// Also opens what `older` can open; new data keys are wrapped under this sealer's own key
    /// only.
    #[must_use]
    pub fn with_previous(mut self, older: Self) -> Self {
        self.previous.push(older.current);
        self.previous.extend(older.previous);
        self
    }

    /// Names the key file without revealing it, for `doctor` and for comparing nodes.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex::encode(self.current.key.fingerprint())
    }

    /// Makes a random data key for a cluster: wrapped for the replicated state, and open for use.
    pub fn new_data_key(&self, cluster_id: &ClusterId) -> Result<(DataKey, PlainDataKey), Error> {
        self.current.key.new_data_key(cluster_id)
    }

    /// Opens a wrapped data key of a cluster.
    pub fn unwrap_data_key(
        &self,
        data_key: &DataKey,
        cluster_id: &ClusterId,
    ) -> Result<PlainDataKey, UnwrapError> {
        let fingerprint = MasterKey::fingerprint_in(data_key)?;
        let (_, master) =
            self.master_key(&fingerprint)
                .ok_or_else(|| UnwrapError::OtherKeyFile {
                    data_key: data_key.id,
                    wrapped: hex::encode(fingerprint),
                    own: self.fingerprint(),
                })?;

        master.unwrap(data_key, cluster_id)
    }

    /// The master key that opens a data key, or the current one. Blocks while it tries variants of
    /// a passphrase.
    pub(super) fn key_for(&self, wanted: Option<&Fingerprint>) -> Option<&MasterKey> {
        let Some(wanted) = wanted else {
            return Some(&self.current.key);
        };

        self.files()
            .take_while(|_| self.master_key(wanted).is_none())
            .for_each(|file| file.search(wanted));
        Some(self.master_key(wanted)?.1)
    }

    /// Whether the current file has this master key, in any variant that is known.
    pub(super) fn is_current_key(&self, fingerprint: &Fingerprint) -> bool {
        self.master_key(fingerprint)
            .is_some_and(|(file, _)| Arc::ptr_eq(file, &self.current))
    }

    /// Each file, and the fingerprint of its key; the current one first.
    pub(super) fn fingerprints(&self) -> Vec<(PathBuf, Fingerprint)> {
        self.files()
            .map(|file| (file.path.clone(), file.key.fingerprint()))
            .collect()
    }

    fn files(&self) -> impl Iterator<Item = &Arc<MasterFile>> {
        std::iter::once(&self.current).chain(&self.previous)
    }

    /// Every file's own key comes before any variant, so that `rewrap` moves from a file with a
    /// byte-order mark to a plain one.
    fn master_key(&self, fingerprint: &Fingerprint) -> Option<(&Arc<MasterFile>, &MasterKey)> {
        let own = self.files().map(|file| (file, &file.key));
        let others = self
            .files()
            .flat_map(|file| file.other_keys().map(move |key| (file, key)));
        own.chain(others)
            .find(|(_, key)| key.fingerprint() == *fingerprint)
    }

    /// Tries the other variants of the passphrases for a data key that no known master key fits.
    async fn search(&self, data_key: &DataKey) {
        let Ok(fingerprint) = MasterKey::fingerprint_in(data_key) else {
            return;
        };

        for file in self.files().filter(|file| file.passphrase.is_some()) {
            if self.master_key(&fingerprint).is_none() {
                let file = Arc::clone(file);
                let _ignored = tokio::task::spawn_blocking(move || file.search(&fingerprint)).await;
            }
        }
    }
}

fn stretched(passphrase: &[u8], cluster_id: &ClusterId) -> MasterKey {
    scrubbed(|| MasterKey::new(&passphrase::key_of(passphrase, cluster_id)))
}

impl MasterFile {
    fn is_plain(&self) -> bool {
        self.passphrase
            .as_ref()
            .is_none_or(|derived| derived.is_plain)
    }

    fn other_keys(&self) -> impl Iterator<Item = &MasterKey> {
        self.passphrase
            .iter()
            .flat_map(|derived| &derived.others)
            .filter_map(OnceLock::get)
    }

    /// Stretches one variant after the other until one fits, each at most once in the life of the
    /// process.
    fn search(&self, fingerprint: &Fingerprint) {
        let Some(DerivedKeys {
            cluster_id,
            digest,
            others,
            ..
        }) = &self.passphrase
        else {
            return;
        };

        // A file that is gone or changed is reported by `check`.
        let Some(passphrase) = Passphrase::read(&self.path)
            .ok()
            .filter(|current| current.digest() == digest.read())
        else {
            return;
        };

        let file = self.path.display();
        if let Some(error) = MemoryLimit::now().and_then(|memory_limit| {
            memory_limit
                .admits(PASSPHRASE_MEMORY_BYTES, SPARE_BYTES)
                .err()
        }) {
            tracing::warn!(%file, why = %error, "not enough memory to try other variants of the passphrase");
            return;
        }

        for ((variant, bytes), other) in passphrase.variants.iter().skip(1).zip(others) {
            if other
                .get_or_init(|| stretched(bytes, cluster_id))
                .fingerprint()
                == *fingerprint
            {
                tracing::warn!(%file, "a data key opens with {variant}");
                return;
            }
        }
    }

    fn check(&self) -> Result<(), KeyFileError> {
        let is_same = match &self.passphrase {
            Some(derived) => Passphrase::read(&self.path)?.digest() == derived.digest.read(),
            None => {
                master_key::fingerprint(&*key_file::read(&self.path)?) == self.key.fingerprint()
            }
        };

        if is_same {
            Ok(())
        } else {
            Err(KeyFileError::changed(&self.path))
        }
    }
}

impl Sealer for LocalSealer {
    fn kind(&self) -> &'static str {
        LOCAL_SEALER
    }

    fn master(&self) -> String {
        self.fingerprint()
    }

    /// Another node may have saved the same passphrase as different bytes, so members are compared
    /// by what they can open.
    fn master_id(&self) -> Option<String> {
        self.current.is_plain().then(|| self.fingerprint())
    }

    fn check_files(&self, only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        match only_for.and_then(|data_key| MasterKey::fingerprint_in(data_key).ok()) {
            Some(fingerprint) => self
                .master_key(&fingerprint)
                .map_or(Ok(()), |(file, _)| file.check()),
            None => self.files().try_for_each(|file| file.check()),
        }
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        MasterKey::fingerprint_in(data_key)
            .is_ok_and(|fingerprint| self.is_current_key(&fingerprint))
    }

    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(async move {
            self.new_data_key(cluster_id)
                .map_err(SealerError::NewDataKey)
        })
    }

    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(async move {
            self.search(data_key).await;
            Ok(self.unwrap_data_key(data_key, cluster_id)?)
        })
    }
}

impl fmt::Debug for LocalSealer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LocalSealer(fingerprint {})", self.fingerprint())
    }
}
