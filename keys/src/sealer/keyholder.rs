//! The local sealer of a node that has a keyholder. The keyholder holds the master keys, and wraps
//! and unwraps the data keys.
//!
//! The node keeps only the fingerprints of the master keys. If the node is configured with the key
//! files, it reads them whenever the keyholder lacks a master key, forwards that key, and erases
//! its own copy.

use super::{LocalSealer, Sealer, SealerError};
use crate::keyholder::{
    Answer, DataKeySecret, Keyholder, KeyholderError, Parcel, Refusal, Request,
};
use crate::memory::scrubbed;
use crate::sealing::master_key::{Fingerprint, LOCAL_SEALER, MasterKey};
use crate::sealing::record::UnwrapError;
use crate::sealing::{KeyFileError, PlainDataKey};
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Reads the files of the local sealer. The call blocks the thread.
pub type ReadLocalSealer = Box<dyn Fn() -> Result<LocalSealer, Error> + Send + Sync>;

/// Takes the place of the local sealer on a node with a keyholder.
pub struct KeyholderSealer {
    keyholder: Arc<Keyholder>,
    /// `None` if the keyholder gets its master key in another way.
    files: Option<Arc<Files>>,
}

struct Files {
    read: ReadLocalSealer,
    /// The path and fingerprint of each master key as read at startup, the current key first.
    keys: Vec<(PathBuf, Fingerprint)>,
    master_id: Option<String>,
    /// The fingerprint of each master key derived from the files, and whether it came from the
    /// current file. One passphrase file can yield several keys, one per variant.
    derived_fingerprints: Mutex<BTreeMap<Fingerprint, bool>>,
    /// Serializes reading the files for the keyholder, because deriving a key from a passphrase
    /// takes a lot of memory.
    reading: tokio::sync::Mutex<()>,
    /// The files' stamps from the last time they were confirmed to contain `keys`.
    stamps: Mutex<Vec<Option<Stamp>>>,
}

/// Detects changes to a file: its inode and its ctime.
type Stamp = (u64, i64, i64);

impl KeyholderSealer {
    /// For a keyholder that has its own key file, or is unlocked by an operator or another enclave.
    #[must_use]
    pub const fn without_files(keyholder: Arc<Keyholder>) -> Self {
        Self {
            keyholder,
            files: None,
        }
    }

    /// For a node that is configured with the key files. `local` is the current result of calling
    /// `read`.
    #[must_use]
    pub fn with_files(
        keyholder: Arc<Keyholder>,
        local: &LocalSealer,
        read: ReadLocalSealer,
    ) -> Self {
        let keys = local.fingerprints();
        let derived_fingerprints = Mutex::new(
            keys.iter()
                .map(|(_, key)| (*key, local.is_current_key(key)))
                .collect(),
        );
        let reading = tokio::sync::Mutex::default();
        let stamps = Mutex::new(read_stamps(&keys));

        Self {
            keyholder,
            files: Some(Arc::new(Files {
                read,
                master_id: local.master_id(),
                keys,
                derived_fingerprints,
                reading,
                stamps,
            })),
        }
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        match &self.files {
            Some(files) => Some(files.keys.first()?.1),
            None => self.keyholder.status()?.own_master_key,
        }
    }

    /// Sends a request. If the keyholder lacks the master key, sends it the key that wraps
    /// `data_key` (by default, the current key) and retries.
    async fn ask_and_unlock_if_needed(
        &self,
        request: Request,
        data_key: Option<&DataKey>,
    ) -> Result<Answer, SealerError> {
        let Some(configured_files) = &self.files else {
            return Ok(self.keyholder.ask(request).await?);
        };
        let _reading = configured_files.reading.lock().await;

        // Ask directly only if the master key is known to be in the files. The keyholder may still
        // hold a key whose file is no longer configured, but relying on that would hide a failure
        // until the keyholder restarts.
        let wanted_fingerprint = data_key.map(MasterKey::fingerprint_in).transpose()?;
        let is_in_files = wanted_fingerprint.is_none_or(|fingerprint| {
            configured_files
                .derived_fingerprints
                .lock()
                .contains_key(&fingerprint)
        });
        if is_in_files {
            match self.keyholder.ask(request.clone()).await {
                Err(KeyholderError::Refused(Refusal::NoMasterKey)) => {}
                result => return Ok(result?),
            }
        }

        let files = Arc::clone(configured_files);
        let recipient = self.keyholder.recipient()?;
        let data_key = data_key.cloned();
        let encrypt = move || {
            let local = (files.read)().map_err(SealerError::Config)?;
            let master_key = files.find_and_record_key(&local, data_key.as_ref())?;
            Parcel::of_master_key(master_key, &recipient).map_err(SealerError::Config)
        };
        let parcel = tokio::task::spawn_blocking(|| scrubbed(encrypt))
            .await
            .map_err(|panic| SealerError::Config(panic.into()))??;

        self.keyholder.ask(Request::Unlock(parcel)).await?;

        Ok(self.keyholder.ask(request).await?)
    }
}

impl Files {
    fn find_and_record_key<'l>(
        &self,
        local: &'l LocalSealer,
        data_key: Option<&DataKey>,
    ) -> Result<&'l MasterKey, SealerError> {
        let wanted_fingerprint = data_key.map(MasterKey::fingerprint_in).transpose()?;
        let Some(key) = local.find_or_derive_key(wanted_fingerprint.as_ref()) else {
            // If a file has changed since startup, report that instead, since the operator can
            // still restore the file.
            self.check_unchanged()
                .map_err(|error| SealerError::Config(error.into()))?;
            let data_key = data_key.map(|data_key| data_key.id).unwrap_or_default();
            let wrapped = hex::encode(wanted_fingerprint.unwrap_or_default());
            return Err(UnwrapError::OtherKeyFile {
                data_key,
                wrapped,
                own: local.fingerprint(),
            }
            .into());
        };

        if local.fingerprints() == self.keys {
            self.derived_fingerprints
                .lock()
                .insert(key.fingerprint(), local.is_current_key(&key.fingerprint()));
        }
        Ok(key)
    }

    /// Checks that the files still contain the keys read at startup. They are reread only if their
    /// stamps have changed.
    fn check_unchanged(&self) -> Result<(), KeyFileError> {
        let current_stamps = read_stamps(&self.keys);
        if current_stamps == *self.stamps.lock() {
            return Ok(());
        }

        let fingerprints = scrubbed(|| (self.read)().map(|local| local.fingerprints()));
        let fingerprints =
            fingerprints.map_err(|error| KeyFileError::Unusable(error.to_string()))?;
        if let Some((path, _)) = self.keys.iter().find(|key| !fingerprints.contains(key)) {
            return Err(KeyFileError::changed(path));
        }

        *self.stamps.lock() = current_stamps;
        Ok(())
    }
}

impl Sealer for KeyholderSealer {
    fn kind(&self) -> &'static str {
        LOCAL_SEALER
    }

    fn master(&self) -> String {
        self.fingerprint()
            .map_or_else(|| "the keyholder's".to_owned(), hex::encode)
    }

    fn master_id(&self) -> Option<String> {
        self.files.as_ref().map_or_else(
            || self.fingerprint().map(hex::encode),
            |files| files.master_id.clone(),
        )
    }

    fn check_files(&self, _only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        self.files
            .as_ref()
            .map_or(Ok(()), |files| files.check_unchanged())
    }

    fn gives_master_key(&self) -> bool {
        self.files.is_some()
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        MasterKey::fingerprint_in(data_key).is_ok_and(|wrapping_fingerprint| match &self.files {
            Some(files) => {
                files.derived_fingerprints.lock().get(&wrapping_fingerprint) == Some(&true)
            }
            None => self
                .fingerprint()
                .is_none_or(|own_fingerprint| own_fingerprint == wrapping_fingerprint),
        })
    }

    fn generate<'a>(
        &'a self,
        _: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(std::future::ready(Err(only_in_keyholder_error())))
    }

    fn unwrap<'a>(
        &'a self,
        _: &'a DataKey,
        _: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(std::future::ready(Err(only_in_keyholder_error())))
    }

    fn generate_for<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<DataKey, SealerError>> {
        Box::pin(async move {
            let Answer::DataKey(data_key) = self
                .ask_and_unlock_if_needed(
                    Request::NewDataKey(*cluster_id, self.fingerprint()),
                    None,
                )
                .await?
            else {
                return Err(KeyholderError::Unexpected.into());
            };
            Ok(data_key)
        })
    }

    fn open_in<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        let request = Request::OpenDataKey(
            *cluster_id,
            data_key.id,
            DataKeySecret::Wrapped(data_key.clone()),
        );
        Box::pin(async move {
            self.ask_and_unlock_if_needed(request, Some(data_key))
                .await
                .map(drop)
        })
    }
}

fn only_in_keyholder_error() -> SealerError {
    SealerError::Config(Error::new(
        "with a keyholder, the local sealer's data keys can be unwrapped only in the keyholder",
    ))
}

fn read_stamps(keys: &[(PathBuf, Fingerprint)]) -> Vec<Option<Stamp>> {
    let stamp = |path: &Path| {
        path.metadata()
            .ok()
            .map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
    };
    keys.iter().map(|(path, _)| stamp(path)).collect()
}
