//! The files in which a stand-in lists the keys of its sources.
//!
//! Until its cluster's rules record key sources, a stand-in keeps a register of their keys, and by
//! itself withholds each that no source offers. It then hands the register to the cluster, and leaves
//! the file empty.

use crate::config::Config;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Result};
use consigner_rules::PublicKey;
use consigner_signer::{Signer, SourceKeys};
use consigner_storage::audit::{AuditError, read_lines};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

/// Stands in the audit logs of released versions too.
pub(super) const IMPORT_REASON: &str = "from a source of this node";

/// Beside the register. An earlier backup would sign with these keys, so a restore leaves them out.
const WITHHELD_FILE: &str = "withheld-keys.json";

/// Every stand-in's directory has this file from its first start on.
pub const REGISTER_FILE: &str = "source-keys.json";

/// Room for 100,000 keys, also in UTF-16.
const WITHHELD_BYTES_MAX: u64 = 32 << 20;

pub(in crate::serve) struct Register {
    file: PathBuf,
    /// What the file holds.
    keys: Mutex<SourceKeys>,
}

/// Writes a missing register from the audit log, which is all that a volume of 0.4.0 has.
pub fn create_if_missing(config: &Config) -> Result<()> {
    #[derive(Deserialize)]
    struct Line {
        key: PublicKey,
        reason: String,
    }

    let Some(file) = file_of(config).filter(|file| !file.exists()) else {
        return Ok(());
    };

    let mut keys = SourceKeys::new();
    if let Some(audit) = &config.audit {
        let read = read_lines(&audit.dir, None, |line: Line, _| {
            if line.reason == IMPORT_REASON {
                // A source imports no key that was ever deleted.
                keys.insert(line.key, 0);
            }
            ControlFlow::Continue(())
        });
        if !matches!(read, Err(AuditError::Nothing(_))) {
            read?;
        }
    }
    write(file, &keys)
}

/// The keys that the stand-in with this directory has last withheld.
pub fn withheld_keys(dir: &Path) -> Result<Vec<PublicKey>> {
    let file = dir.join(WITHHELD_FILE);
    if !file.try_exists()? {
        return Ok(Vec::new());
    }
    let read = || -> Result<_> {
        Ok(serde_json::from_str(&consigner_base::text::read(
            &file,
            WITHHELD_BYTES_MAX,
        )?)?)
    };
    read().with_context(|| {
        format!(
            "{} cannot be read (remove it, and name its keys with `consigner restore --deleted`)",
            file.display()
        )
    })
}

fn file_of(config: &Config) -> Option<&Path> {
    config.stand_in.as_ref()?.source_keys.as_deref()
}

fn write(file: &Path, keys: &impl Serialize) -> Result<()> {
    durable::replace(file, &serde_json::to_vec_pretty(keys)?, PUBLIC)
        .with_context(|| format!("{} cannot be written", file.display()))
}

impl Register {
    pub(in crate::serve) fn open(config: &Config) -> Result<Option<Self>> {
        let Some(file) = file_of(config) else {
            return Ok(None);
        };

        let problem = || {
            format!(
                "{} cannot be read (remove it, and the next start rebuilds it)",
                file.display()
            )
        };
        let bytes = std::fs::read(file).with_context(problem)?;
        Ok(Some(Self {
            file: file.to_owned(),
            keys: Mutex::new(serde_json::from_slice(&bytes).with_context(problem)?),
        }))
    }

    /// Records durably that a source has these keys.
    pub(super) async fn add(&self, signer: &Signer, offered: &BTreeSet<PublicKey>) -> Result<()> {
        let mut keys = self.keys.lock().clone();
        signer.cluster().read(|state| {
            for key in offered {
                // The state may be behind after a start.
                let deletions = keys.entry(*key).or_default();
                *deletions = state.deletions(key).max(*deletions);
            }
        });
        self.replace(keys).await
    }

    /// Call this once the cluster knows the register's keys.
    pub(super) async fn clear(&self, signer: &Signer) -> Result<()> {
        self.replace(SourceKeys::new()).await?;
        signer.withhold_here(SourceKeys::new());
        Ok(())
    }

    async fn replace(&self, keys: SourceKeys) -> Result<()> {
        if keys == *self.keys.lock() {
            return Ok(());
        }

        let file = self.file.clone();
        let keys =
            tokio::task::spawn_blocking(move || write(&file, &keys).map(|()| keys)).await??;
        *self.keys.lock() = keys;
        Ok(())
    }

    /// Notes what [`withheld_keys`] returns.
    pub(super) async fn note_withheld(&self, keys: Vec<PublicKey>) -> Result<()> {
        let dir = self.file.with_file_name("");
        let update = move || {
            if withheld_keys(&dir).is_ok_and(|noted| noted == keys) {
                return Ok(());
            }
            write(&dir.join(WITHHELD_FILE), &keys)
        };
        tokio::task::spawn_blocking(update).await?
    }

    /// Withholds all registered keys but the `offered` ones, and returns those that the cluster has.
    pub(super) fn withhold_all_but(
        &self,
        signer: &Signer,
        offered: &BTreeSet<PublicKey>,
    ) -> Vec<PublicKey> {
        let mut absent = self.keys.lock().clone();
        absent.retain(|key, _| !offered.contains(key));
        signer.withhold_here(absent.clone());

        signer.cluster().read(|state| {
            absent
                .into_keys()
                .filter(|key| signer.withholds(state, key))
                .collect::<Vec<_>>()
        })
    }
}
