//! Reads the passphrase of a mnemonic from a file.
//!
//! The file can be interpreted in several ways (see [`ReadAs`]). Each yields valid but different
//! keys, so an ambiguous file is never interpreted silently.

use crate::access::AccessArgs;
use crate::output;
use clap::ValueEnum;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_client::cross_check::View;
use consigner_keys::generate::{Mnemonic, Seed};
use consigner_keys::keystore::{KEYSTORE_BYTES_MAX, Keystore};
use consigner_keys::secret_file::SecretFile;
use consigner_rules::PublicKey;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// How many keys are derived per interpretation when looking for existing keys: this many from
/// index 0, and this many on each side of the run's first index.
const SEARCH_WINDOW: u32 = 16;

const CHOOSE_HINT: &str = "choose with --mnemonic-passphrase-as typed or saved";

/// A way to read the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ReadAs {
    /// The text of the file's single line, as every wallet reads it
    Typed,
    /// With its byte-order mark and all lines, as earlier versions read it
    Saved,
    /// With a byte-order mark that the file no longer has
    Marked,
}

/// A passphrase, which may be empty.
#[derive(Default)]
pub(super) struct Passphrase {
    path: PathBuf,
    text: Zeroizing<String>,
    /// The file's verbatim content, if it differs from `text` and the operator chose no
    /// interpretation.
    verbatim: Option<Zeroizing<String>>,
    /// `text` with a byte-order mark in front, which an earlier copy of the file may have had.
    /// `None` if the operator chose an interpretation.
    marked: Option<Zeroizing<String>>,
}

/// Where to look for keys that were derived earlier from the same mnemonic.
pub(super) struct EarlierKeys<'a> {
    pub(super) out: &'a Path,
    pub(super) cluster: Option<&'a AccessArgs>,
}

impl Passphrase {
    pub(super) fn new(path: &Path, content: &SecretFile, chosen: Option<ReadAs>) -> Result<Self> {
        let file = path.display();
        let verbatim = std::str::from_utf8(content.bytes())
            .ok()
            .map(|text| text.trim_end_matches(['\r', '\n']));

        let text = match (chosen, content.single_line(), verbatim) {
            (Some(ReadAs::Saved), _, Some(text))
            | (Some(ReadAs::Typed | ReadAs::Marked) | None, Ok(text), _) => text,
            (Some(ReadAs::Saved), _, None) => {
                bail!(
                    "{file} is not UTF-8, so it cannot be read verbatim: use \
                     --mnemonic-passphrase-as typed"
                );
            }
            (_, Err(error), None) => bail!("{file}: {error}"),
            (_, Err(error), Some(_)) => {
                bail!(
                    "{file}: {error}; to derive keys that were made from the whole file, use \
                     --mnemonic-passphrase-as saved"
                );
            }
        };

        if text.is_empty() {
            output::stderr_line(&format!(
                "warning: {file} is empty: the keys are derived from the mnemonic without a \
                 passphrase"
            ));
        } else if text.trim() != text {
            output::stderr_line(&format!(
                "warning: {file}: the spaces at the start or end belong to the passphrase"
            ));
        }

        let verbatim = verbatim.filter(|verbatim| chosen.is_none() && *verbatim != text);
        Ok(Self {
            path: path.to_owned(),
            text: if chosen == Some(ReadAs::Marked) {
                with_byte_order_mark(text)
            } else {
                Zeroizing::new(text.to_owned())
            },
            verbatim: verbatim.map(|verbatim| Zeroizing::new(verbatim.to_owned())),
            marked: chosen.is_none().then(|| with_byte_order_mark(text)),
        })
    }

    /// Derives the seed. If the file has two interpretations, prefers the one that matches existing
    /// keys, and prints a warning that names both.
    pub(super) async fn seed(
        &self,
        words: &Mnemonic,
        start: u32,
        earlier: Option<EarlierKeys<'_>>,
    ) -> Result<Seed> {
        let normalized = words.seed(&self.text);
        let Some(verbatim) = self.verbatim.as_ref().map(|verbatim| words.seed(verbatim)) else {
            self.check_lost_byte_order_mark(words, &normalized, start, earlier)
                .await?;
            return Ok(normalized);
        };

        let explanation = format!(
            "{} contains a byte-order mark, UTF-16 or blank lines, so it can be read in two ways \
             that derive different keys. With the normalized text (`typed`), key {start} is {}. \
             With the verbatim content (`saved`), which earlier versions used, it is {}",
            self.path.display(),
            abbreviated_public_key(&normalized, start)?,
            abbreviated_public_key(&verbatim, start)?,
        );

        let known_keys = match earlier {
            Some(earlier) => earlier
                .public_keys()
                .await
                .map_err(|error| Error::new(format!("{explanation}; {error}; {CHOOSE_HINT}")))?,
            None => BTreeSet::new(),
        };

        let (seed, reading) = match (
            derives_known_key(&normalized, start, &known_keys),
            derives_known_key(&verbatim, start, &known_keys),
        ) {
            (true, true) => bail!("{explanation}; keys exist for both readings: {CHOOSE_HINT}"),
            (false, true) => (verbatim, "saved, like the keys that exist"),
            (true, false) => (normalized, "typed, like the keys that exist"),
            (false, false) => (normalized, "typed"),
        };

        output::stderr_line(&format!(
            "warning: {explanation}. Here it is read as {reading}; {CHOOSE_HINT}"
        ));
        Ok(seed)
    }

    /// Fails if the file has no byte-order mark, but the existing keys were derived while it had
    /// one.
    async fn check_lost_byte_order_mark(
        &self,
        words: &Mnemonic,
        normalized: &Seed,
        start: u32,
        earlier: Option<EarlierKeys<'_>>,
    ) -> Result<()> {
        let Some((marked, earlier)) = self.marked.as_ref().zip(earlier) else {
            return Ok(());
        };

        // An unambiguous file must work even while the cluster is unreachable, so fall back to the
        // keys in `--out`.
        let known_keys = earlier
            .public_keys()
            .await
            .unwrap_or_else(|_| earlier.keys_in_output_dir());
        if !derives_known_key(&words.seed(marked), start, &known_keys)
            || derives_known_key(normalized, start, &known_keys)
        {
            return Ok(());
        }

        bail!(
            "the existing keys were derived with a byte-order mark before the passphrase, but {} \
             has no such mark. Use --mnemonic-passphrase-as marked to continue those keys, or \
             --mnemonic-passphrase-as typed to derive different keys",
            self.path.display()
        )
    }
}

fn with_byte_order_mark(text: &str) -> Zeroizing<String> {
    Zeroizing::new(["\u{feff}", text].concat())
}

impl EarlierKeys<'_> {
    fn keys_in_output_dir(&self) -> BTreeSet<PublicKey> {
        let paths = std::fs::read_dir(self.out)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let public_key_of = |path: PathBuf| {
            Keystore::declared_public_key(
                &consigner_base::file::read(&path, KEYSTORE_BYTES_MAX as u64).ok()?,
            )
        };
        paths
            .filter(|path| path.is_file())
            .filter_map(public_key_of)
            .collect()
    }

    async fn public_keys(&self) -> Result<BTreeSet<PublicKey>> {
        let mut known = self.keys_in_output_dir();
        if let Some(access) = self.cluster {
            let client = access
                .admin_client()
                .map_err(|error| Error::new(error.to_string()))?;
            let view = View::fetch(&client, &[])
                .await
                .context("cannot list the cluster's keys")?;
            known.extend(view.keys().keys().filter(|key| view.entry(key).is_some()));
        }

        Ok(known)
    }
}

fn derives_known_key(seed: &Seed, start: u32, known: &BTreeSet<PublicKey>) -> bool {
    // The indexes around `start`, without those below `SEARCH_WINDOW`, which are always searched.
    let around =
        start.saturating_sub(SEARCH_WINDOW).max(SEARCH_WINDOW)..start.saturating_add(SEARCH_WINDOW);
    let is_known = |index| {
        seed.validator(index)
            .is_ok_and(|keys| known.contains(&keys.public_key()))
    };
    !known.is_empty() && (0..SEARCH_WINDOW).chain(around).any(is_known)
}

/// Shortened, so that scripts that pick public keys from the output find only the generated ones.
fn abbreviated_public_key(seed: &Seed, index: u32) -> Result<String> {
    let public_key = seed.validator(index)?.public_key().to_string();
    Ok(format!("{public_key:.18}.."))
}
