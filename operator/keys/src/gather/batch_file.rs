//! The keys that have no shares at this moment, on the disk of the operator's machine.
//!
//! Between its stop and its new shares, a gathered key exists only in this process. So each batch is first synced to
//! a file. The file's key is kept by the hosts, and never on this disk, so that a copy of the directory opens nothing.

use consigner_base::bail;
use consigner_base::durable::{self, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_base::file;
use consigner_keys::memory::scrubbed;
use consigner_keys::random::random;
use consigner_keys::{PlainDataKey, SecretKey, seal, unseal};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, SealedKey, codec};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The file belongs to no cluster, because a restore may have to finish the repair.
const ANY_CLUSTER: ClusterId = ClusterId([0; 16]);

const FILE_BYTES_MAX: u64 = 64 << 20;

pub struct BatchFile {
    path: PathBuf,
    secret: Zeroizing<[u8; 32]>,
    /// Keys that are in the file, and stay there when it is next written.
    kept: RefCell<BTreeMap<PublicKey, SealedKey>>,
    /// The keys in an earlier file that no offered key has opened.
    unopened: Vec<PublicKey>,
}

impl BatchFile {
    /// Opens the file with one of the `offered` results of [`Self::key_line`], or prepares a new one if there is
    /// none.
    pub fn open<'a>(path: &Path, offered: impl IntoIterator<Item = &'a str>) -> Result<Self> {
        let mut batch = Self {
            path: path.to_owned(),
            secret: Zeroizing::new(random()?),
            kept: RefCell::new(read(path)?),
            unopened: Vec::new(),
        };
        if batch.kept.borrow().is_empty() {
            return Ok(batch);
        }

        let is_opened = offered.into_iter().any(|line| {
            hex::decode_to_slice(line, &mut *batch.secret).is_ok() && batch.secrets().is_ok()
        });
        if !is_opened {
            *batch.secret = random()?;
            batch.unopened = batch.kept.take().into_keys().collect();
        }
        Ok(batch)
    }

    /// The public keys in the file, if there is one. They are not encrypted.
    pub fn keys_in(path: &Path) -> Result<BTreeSet<PublicKey>> {
        Ok(read(path)?.into_keys().collect())
    }

    /// Fails if the file could not be opened, and has a key that is not among the `known`. Writing would lose it.
    pub(super) fn check_may_replace(&self, known: &BTreeMap<PublicKey, SecretKey>) -> Result<()> {
        match self.unopened.iter().find(|key| !known.contains_key(key)) {
            Some(key) => bail!(
                "{key} is only in {}, and no host has sent the key of that file. Delete the file if this validator is \
                 no longer the cluster's",
                self.path.display()
            ),
            None => Ok(()),
        }
    }

    /// The file's key, as a line for the hosts to keep.
    pub fn key_line(&self) -> Zeroizing<[u8; 65]> {
        let mut line = Zeroizing::new([b'\n'; 65]);
        let _always_fits = hex::encode_to_slice(&self.secret[..], &mut line[..64]);
        line
    }

    pub(super) fn secrets(&self) -> Result<BTreeMap<PublicKey, SecretKey>> {
        let key = self.data_key();
        let open = |sealed: &SealedKey| {
            let secret = scrubbed(|| unseal(&key, &ANY_CLUSTER, sealed))?;
            Ok((sealed.public_key, secret))
        };
        self.kept.borrow().values().map(open).collect()
    }

    /// Adds these keys, and returns once they are on disk.
    pub(crate) fn keep(&self, secrets: &[&SecretKey]) -> Result<()> {
        let key = self.data_key();
        let mut kept = self.kept.borrow_mut();
        let mut added = Vec::new();
        for secret in secrets {
            let sealed = scrubbed(|| seal(&key, &ANY_CLUSTER, secret))?;
            added.extend((!kept.contains_key(&sealed.public_key)).then_some(sealed));
        }
        if added.is_empty() {
            return Ok(());
        }

        let all: Vec<_> = kept.values().chain(&added).collect();
        durable::replace(&self.path, &codec::encode(&all), SECRET)
            .with_context(|| format!("{} cannot be written", self.path.display()))?;
        kept.extend(added.into_iter().map(|sealed| (sealed.public_key, sealed)));
        Ok(())
    }

    /// Leaves out a key that has its shares, from the next batch on.
    pub(crate) fn release(&self, key: &PublicKey) {
        self.kept.borrow_mut().remove(key);
    }

    fn data_key(&self) -> PlainDataKey {
        PlainDataKey::new([0; 16], ANY_CLUSTER, &self.secret)
    }
}

fn read(path: &Path) -> Result<BTreeMap<PublicKey, SealedKey>> {
    if !path.try_exists()? {
        return Ok(BTreeMap::new());
    }
    let decode =
        || -> Result<Vec<SealedKey>> { Ok(codec::decode(&file::read(path, FILE_BYTES_MAX)?)?) };
    let sealed = match decode() {
        Ok(sealed) => sealed,
        Err(error) => bail!(
            "{} cannot be read: {error}. If it is damaged, move it away, and repeat this with --fresh-shares. \
             Name the keystores if a key then has too few shares",
            path.display()
        ),
    };
    Ok(sealed
        .into_iter()
        .map(|key| (key.public_key, key))
        .collect())
}
