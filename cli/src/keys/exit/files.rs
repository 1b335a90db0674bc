//! The folder of signed exits. Whoever reads one can exit its validator, so they are kept secret.

use crate::beacon::exits::{Head, SignedExit};
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, durable, text};
use consigner_rules::PublicKey;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// An exit takes about 300 bytes.
const FILE_BYTES_MAX: u64 = 16 << 10;

fn path(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("exit-{index}.json"))
}

/// The validator's exit from an earlier run. Fails if another file has its name.
pub(super) fn find(
    dir: &Path,
    head: &Head,
    key: &PublicKey,
    index: u64,
) -> Result<Option<PathBuf>> {
    let file = path(dir, index);
    if file.symlink_metadata().is_err() {
        return Ok(None);
    }

    let content = text::read(&file, FILE_BYTES_MAX)
        .with_context(|| format!("move {} away, as it cannot be read", file.display()))?;
    let is_its_exit = serde_json::from_str::<SignedExit>(&content)
        .is_ok_and(|exit| exit.message.validator_index == index && head.is_signed_by(&exit, key));
    if !is_its_exit {
        bail!(
            "{} exists, and is no valid exit of this validator: move it away",
            file.display()
        );
    }
    Ok(Some(file))
}

/// Creates the folder and tries it, so that nothing is signed that cannot be saved.
pub(super) fn prepare(dir: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created
        .and_then(|()| durable::Replacement::begin(&dir.join("trial"), durable::SECRET))
        .map(drop)
        .with_context(|| {
            format!(
                "--out {} must be a folder that you can write",
                dir.display()
            )
        })
}

pub(super) fn write(dir: &Path, exit: &SignedExit) -> Result<PathBuf> {
    let file = path(dir, exit.message.validator_index);
    let content = serde_json::to_string(exit)? + "\n";
    durable::create_atomically(&file, content.as_bytes(), durable::SECRET)
        .with_context(|| format!("{} cannot be written", file.display()))?;
    Ok(file)
}
