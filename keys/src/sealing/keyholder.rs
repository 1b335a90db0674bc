//! The local sealer of a node with a keyholder: the keyholder has the master keys, and wraps and
//! unwraps.
//!
//! The node keeps only their fingerprints. If its configuration names the files, it reads them
//! whenever the keyholder lacks a key, passes that on and erases it.

use super::master_key::{Fingerprint, LOCAL_SEALER, MasterKey};
use super::record::UnwrapError;
use super::{KeyFileError, LocalSealer, PlainDataKey, Sealer, SealerError};
use crate::keyholder::{
    Answer, DataKeySecret, Keyholder, KeyholderError, Parcel, Refusal, Request,
};
use crate::memory::scrubbed;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Reads the files of the local sealer. Blocks.
pub type ReadLocalSealer = Box<dyn Fn() -> Result<LocalSealer, Error> + Send + Sync>;

/// Takes the place of the local sealer on a node with a keyholder.
pub struct KeyholderSealer {
    keyholder: Arc<Keyholder>,
    /// `None` if the keyholder gets its master key in another way.
    files: Option<Arc<Files>>,
}

struct Files {
    read: ReadLocalSealer,
    /// As at the start, the current one first.
    keys: Vec<(PathBuf, Fingerprint)>,
    master_id: Option<String>,
    /// The keys that were found in the files, and whether in the current one. A passphrase may have
    /// several variants.
    found: Mutex<BTreeMap<Fingerprint, bool>>,
    /// Held while the files are read for the keyholder: stretching a passphrase takes much memory.
    reading: tokio::sync::Mutex<()>,
    /// The files' stamps when they were last seen to hold these keys.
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

    /// For a node that has the files: `local` is what `read` gives now.
    #[must_use]
    pub fn with_files(
        keyholder: Arc<Keyholder>,
        local: &LocalSealer,
        read: ReadLocalSealer,
    ) -> Self {
        let keys = local.fingerprints();
        let found = Mutex::new(
            keys.iter()
                .map(|(_, key)| (*key, local.is_current_key(key)))
                .collect(),
        );
        let reading = tokio::sync::Mutex::default();
        let stamps = Mutex::new(stamps(&keys));

        Self {
            keyholder,
            files: Some(Arc::new(Files {
                read,
                master_id: local.master_id(),
                keys,
                found,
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

    /// Sends a request. If the keyholder lacks the master key, gives it the one for `data_key` (or
    /// else the current one) and retries.
    async fn ask(
        &self,
        request: Request,
        data_key: Option<&DataKey>,
    ) -> Result<Answer, SealerError> {
        let Some(shared) = &self.files else {
            return Ok(self.keyholder.ask(request).await?);
        };
        let _reading = shared.reading.lock().await;

        // The keyholder may still have a key whose file is no longer named, but would not after its
        // restart.
        let wanted = data_key.map(MasterKey::fingerprint_in).transpose()?;
        if wanted.is_none_or(|wanted| lock(&shared.found).contains_key(&wanted)) {
            match self.keyholder.ask(request.clone()).await {
                Err(KeyholderError::Refused(Refusal::NoMasterKey)) => {}
                result => return Ok(result?),
            }
        }

        let files = Arc::clone(shared);
        let recipient = self.keyholder.recipient()?;
        let data_key = data_key.cloned();
        let encrypt = move || {
            let local = (files.read)().map_err(SealerError::Config)?;
            Parcel::of_master_key(files.key_for(&local, data_key.as_ref())?, &recipient)
                .map_err(SealerError::Config)
        };
        let parcel = tokio::task::spawn_blocking(|| scrubbed(encrypt)).await;

        self.keyholder
            .ask(Request::Unlock(
                parcel.map_err(|panic| SealerError::Config(panic.into()))??,
            ))
            .await?;

        Ok(self.keyholder.ask(request).await?)
    }
}

impl Files {
    fn key_for<'l>(
        &self,
        local: &'l LocalSealer,
        data_key: Option<&DataKey>,
    ) -> Result<&'l MasterKey, SealerError> {
        let wanted = data_key.map(MasterKey::fingerprint_in).transpose()?;
        let Some(key) = local.key_for(wanted.as_ref()) else {
            // Report a file that has changed since the start: it can still be restored.
            self.check()
                .map_err(|error| SealerError::Config(error.into()))?;
            let data_key = data_key.map(|data_key| data_key.id).unwrap_or_default();
            let wrapped = hex::encode(wanted.unwrap_or_default());
            return Err(UnwrapError::OtherKeyFile {
                data_key,
                wrapped,
                own: local.fingerprint(),
            }
            .into());
        };

        if local.fingerprints() == self.keys {
            lock(&self.found).insert(key.fingerprint(), local.is_current_key(&key.fingerprint()));
        }
        Ok(key)
    }

    /// Reads the files only if they were touched.
    fn check(&self) -> Result<(), KeyFileError> {
        let current = stamps(&self.keys);
        if current == *lock(&self.stamps) {
            return Ok(());
        }

        let found = scrubbed(|| (self.read)().map(|local| local.fingerprints()));
        let found = found.map_err(|error| KeyFileError::Unusable(error.to_string()))?;
        if let Some((path, _)) = self.keys.iter().find(|key| !found.contains(key)) {
            return Err(KeyFileError::changed(path));
        }

        *lock(&self.stamps) = current;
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
        self.files.as_ref().map_or(Ok(()), |files| files.check())
    }

    fn gives_master_key(&self) -> bool {
        self.files.is_some()
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        MasterKey::fingerprint_in(data_key).is_ok_and(|wrapped| match &self.files {
            Some(files) => lock(&files.found).get(&wrapped) == Some(&true),
            None => self.fingerprint().is_none_or(|own| own == wrapped),
        })
    }

    fn generate<'a>(
        &'a self,
        _: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(std::future::ready(Err(only_in_keyholder())))
    }

    fn unwrap<'a>(
        &'a self,
        _: &'a DataKey,
        _: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(std::future::ready(Err(only_in_keyholder())))
    }

    fn generate_for<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<DataKey, SealerError>> {
        Box::pin(async move {
            let Answer::DataKey(data_key) = self
                .ask(Request::NewDataKey(*cluster_id, self.fingerprint()), None)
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
        Box::pin(async move { self.ask(request, Some(data_key)).await.map(drop) })
    }
}

fn only_in_keyholder() -> SealerError {
    SealerError::Config(Error::new("its data keys open only in the keyholder"))
}

fn stamps(keys: &[(PathBuf, Fingerprint)]) -> Vec<Option<Stamp>> {
    let stamp = |path: &Path| {
        path.metadata()
            .ok()
            .map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
    };
    keys.iter().map(|(path, _)| stamp(path)).collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
