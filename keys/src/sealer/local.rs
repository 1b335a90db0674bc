//! The local sealer: wraps data keys under a key file or passphrase that the operator puts on every
//! node.
//!
//! Files configured as previous are used only to unwrap existing data keys.

use super::passphrase::{self, PASSPHRASE_MEMORY_BYTES, Passphrase};
use super::{Sealer, SealerError};
use crate::keystore::{MemoryLimit, SPARE_BYTES};
use crate::locked::{Arena, Slot};
use crate::memory::scrubbed;
use crate::sealing::PlainDataKey;
use crate::sealing::key_file::{self, KeyFileError};
use crate::sealing::master_key::{self, Fingerprint, LOCAL_SEALER, MasterKey};
use crate::sealing::record::UnwrapError;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use zeroize::Zeroizing;

/// Wraps and unwraps data keys under a key file or a passphrase.
pub struct LocalSealer {
    current: Arc<MasterFile>,
    previous: Vec<Arc<MasterFile>>,
}

struct MasterFile {
    path: PathBuf,
    /// The master key derived from the file as saved. Only this key wraps new data keys.
    key: MasterKey,
    passphrase: Option<DerivedKeys>,
}

/// The state kept for a passphrase.
struct DerivedKeys {
    cluster_id: ClusterId,
    digest: Slot,
    is_plain: bool,
    /// The master keys of the passphrase's other variants. They are derived lazily, when no known
    /// key matches a data key.
    lazy_variant_keys: Vec<OnceLock<MasterKey>>,
}

impl LocalSealer {
    /// Creates a key file with 32 random bytes in hexadecimal, mode 600, durable before the call
    /// returns.
    pub fn create_key_file(path: &Path) -> Result<(), KeyFileError> {
        key_file::create(path)
    }

    /// The content of a new key file, for a caller that writes the file itself.
    pub fn generate_key_text() -> Result<Zeroizing<String>, KeyFileError> {
        key_file::generate()
    }

    /// Reads a key file: 32 raw bytes, or 64 hexadecimal digits with an optional `0x` and line end.
    pub fn from_key_file(path: &Path) -> Result<Self, KeyFileError> {
        Ok(Self::new(path, MasterKey::from_key_file(path)?, None))
    }

    /// Reads a passphrase of at least 16 bytes (a line end does not count) and stretches it with
    /// scrypt, N 2^17, r 8, p 1, salted with the cluster id: 128 MiB and about half a second on the
    /// calling thread.
    pub fn from_passphrase_file(path: &Path, cluster_id: &ClusterId) -> Result<Self, KeyFileError> {
        let passphrase = scrubbed(|| Passphrase::read(path))?;
        let key = derive_master_key(passphrase.variants.first(), cluster_id);
        let derived = DerivedKeys {
            cluster_id: *cluster_id,
            digest: scrubbed(|| Arena::new().store(&passphrase.digest())),
            is_plain: passphrase.is_plain,
            lazy_variant_keys: passphrase
                .variants
                .iter()
                .skip(1)
                .map(|_| OnceLock::new())
                .collect(),
        };

        Ok(Self::new(path, key, Some(derived)))
    }

    fn new(path: &Path, key: MasterKey, passphrase: Option<DerivedKeys>) -> Self {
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
                "{} has a byte-order mark, is UTF-16 or has a second line. All its bytes are \
                 used as the passphrase, so keep an exact copy of this file. To switch to a plain \
                 passphrase, configure a new file with one line of plain UTF-8, list the old file \
                 in previous-passphrase-files, and run `consigner keys rewrap`",
                self.current.path.display()
            )
        })
    }

    /// Adds the keys of `older` as previous keys, which only unwrap. New data keys are still
    /// wrapped under this sealer's own key.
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

    /// Generates a random data key for a cluster. Returns its wrapped record for the replicated
    /// state, and its plaintext.
    pub fn new_data_key(&self, cluster_id: &ClusterId) -> Result<(DataKey, PlainDataKey), Error> {
        self.current.key.new_data_key(cluster_id)
    }

    /// Decrypts a wrapped data key of a cluster.
    pub fn unwrap_data_key(
        &self,
        data_key: &DataKey,
        cluster_id: &ClusterId,
    ) -> Result<PlainDataKey, UnwrapError> {
        let fingerprint = MasterKey::fingerprint_in(data_key)?;
        let (_, master) =
            self.find_master_key(&fingerprint)
                .ok_or_else(|| UnwrapError::OtherKeyFile {
                    data_key: data_key.id,
                    wrapped: hex::encode(fingerprint),
                    own: self.fingerprint(),
                })?;

        master.unwrap(data_key, cluster_id)
    }

    /// The master key with the `wanted` fingerprint, or the current key if none is given. May block
    /// while deriving keys from other variants of a passphrase.
    pub(super) fn find_or_derive_key(&self, wanted: Option<&Fingerprint>) -> Option<&MasterKey> {
        let Some(wanted) = wanted else {
            return Some(&self.current.key);
        };

        for file in self.files() {
            if self.find_master_key(wanted).is_some() {
                break;
            }
            file.derive_variants_to_match(wanted);
        }

        self.find_master_key(wanted).map(|(_, key)| key)
    }

    /// Whether this master key comes from the current file, in any variant derived so far.
    pub(super) fn is_current_key(&self, fingerprint: &Fingerprint) -> bool {
        self.find_master_key(fingerprint)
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

    /// Finds a master key and its file by fingerprint. The primary keys of all files are searched
    /// before any variant. If a passphrase moves from a file with a byte-order mark to a plain one,
    /// the old key is thus attributed to the previous file, and `rewrap` replaces it.
    fn find_master_key(&self, fingerprint: &Fingerprint) -> Option<(&Arc<MasterFile>, &MasterKey)> {
        let primary_keys = self.files().map(|file| (file, &file.key));
        let variant_keys = self
            .files()
            .flat_map(|file| file.variant_keys().map(move |key| (file, key)));
        primary_keys
            .chain(variant_keys)
            .find(|(_, key)| key.fingerprint() == *fingerprint)
    }

    /// If no known master key matches the data key, derives keys from the other variants of the
    /// passphrases.
    async fn derive_variants_to_match(&self, data_key: &DataKey) {
        let Ok(fingerprint) = MasterKey::fingerprint_in(data_key) else {
            return;
        };

        for file in self.files().filter(|file| file.passphrase.is_some()) {
            if self.find_master_key(&fingerprint).is_none() {
                let file = Arc::clone(file);
                let _ignored = tokio::task::spawn_blocking(move || {
                    file.derive_variants_to_match(&fingerprint)
                })
                .await;
            }
        }
    }
}

fn derive_master_key(passphrase: &[u8], cluster_id: &ClusterId) -> MasterKey {
    scrubbed(|| MasterKey::new(&passphrase::derive_key(passphrase, cluster_id)))
}

impl MasterFile {
    fn is_plain(&self) -> bool {
        self.passphrase
            .as_ref()
            .is_none_or(|derived| derived.is_plain)
    }

    fn variant_keys(&self) -> impl Iterator<Item = &MasterKey> {
        self.passphrase
            .iter()
            .flat_map(|derived| &derived.lazy_variant_keys)
            .filter_map(OnceLock::get)
    }

    /// Derives keys from the passphrase's other variants until one has this fingerprint. Each
    /// variant is derived at most once per process.
    fn derive_variants_to_match(&self, fingerprint: &Fingerprint) {
        let Some(DerivedKeys {
            cluster_id,
            digest,
            lazy_variant_keys,
            ..
        }) = &self.passphrase
        else {
            return;
        };

        // A file that is gone or changed is reported by `check_unchanged`.
        let Some(passphrase) = Passphrase::read(&self.path)
            .ok()
            .filter(|current| current.digest() == digest.read())
        else {
            return;
        };

        let file = self.path.display();
        if let Some(memory_limit) = MemoryLimit::now()
            && let Err(error) = memory_limit.check_fits(PASSPHRASE_MEMORY_BYTES, SPARE_BYTES)
        {
            tracing::warn!(%file, why = %error, "not enough memory to try other variants of the passphrase");
            return;
        }

        for ((variant, bytes), lazy_key) in
            passphrase.variants.iter().skip(1).zip(lazy_variant_keys)
        {
            let key = lazy_key.get_or_init(|| derive_master_key(bytes, cluster_id));
            if key.fingerprint() == *fingerprint {
                tracing::warn!(%file, "a data key could be unwrapped only by using {variant}");
                return;
            }
        }
    }

    fn check_unchanged(&self) -> Result<(), KeyFileError> {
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

    /// `None` for a passphrase file that is not plain: another node may have saved the same
    /// passphrase as different bytes. Such members are compared by the data keys that they can
    /// unwrap instead.
    fn master_id(&self) -> Option<String> {
        self.current.is_plain().then(|| self.fingerprint())
    }

    fn check_files(&self, only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        match only_for.and_then(|data_key| MasterKey::fingerprint_in(data_key).ok()) {
            Some(fingerprint) => self
                .find_master_key(&fingerprint)
                .map_or(Ok(()), |(file, _)| file.check_unchanged()),
            None => self.files().try_for_each(|file| file.check_unchanged()),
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
            self.derive_variants_to_match(data_key).await;
            Ok(self.unwrap_data_key(data_key, cluster_id)?)
        })
    }
}

impl fmt::Debug for LocalSealer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LocalSealer(fingerprint {})", self.fingerprint())
    }
}
