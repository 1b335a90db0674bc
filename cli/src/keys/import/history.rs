//! The signing history of imported keys, split into a part for each batch.

use super::importer::Importer;
use crate::exit::CommandResult;
use crate::history::read_histories;
use consigner_api::client::admin;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_rules::interchange::Interchange;
use consigner_rules::{HistoryImport, PublicKey, Root};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// An interchange file (EIP-3076), reduced to the records that an import needs.
#[derive(Debug)]
pub(crate) struct History {
    genesis_validators_root: Root,
    by_key: BTreeMap<PublicKey, HistoryImport>,
    /// Validators that the file names without a single record.
    unrecorded: usize,
    /// Validators whose records prove that two signers ran. Kept here, because the reduced parts no longer show it.
    two_signers: BTreeSet<PublicKey>,
}

impl History {
    /// Reads files, and directories of them.
    pub(crate) fn read(paths: &[PathBuf]) -> CommandResult<Self> {
        let interchange = read_histories(paths)?;
        let by_key: BTreeMap<_, _> =
            interchange.reduce().into_iter().map(|history| (history.public_key, history)).collect();
        let unrecorded = interchange.validators().len() - by_key.len();
        let doubted = interchange.report().into_iter().filter(|report| report.two_signers);
        Ok(Self {
            genesis_validators_root: *interchange.genesis_validators_root(),
            by_key,
            unrecorded,
            two_signers: doubted.map(|report| report.public_key).collect(),
        })
    }

    /// The keys that ran on two signers, except the accepted ones.
    pub(super) fn doubted(&self, accepted: &[PublicKey]) -> BTreeSet<PublicKey> {
        self.two_signers.iter().filter(|key| !accepted.contains(key)).copied().collect()
    }

    /// A warning if the file names validators without any record.
    pub(super) fn doubt(&self) -> Option<String> {
        let count = self.unrecorded;
        let what = "validators that it names: their keys count as keys without a history";
        (count > 0).then(|| format!("warning: the slashing protection holds no record of {count} {what}"))
    }

    /// The interchange text for these keys. A key that the file does not know has no record in it.
    pub(super) fn of<'k>(&self, public_keys: impl IntoIterator<Item = &'k PublicKey>) -> String {
        let part = public_keys.into_iter().filter_map(|key| self.by_key.get(key).cloned());
        Interchange::minimal(self.genesis_validators_root, part).to_json()
    }

    /// Whether the file has a record of a key.
    pub(super) fn knows(&self, public_key: &PublicKey) -> bool {
        self.by_key.contains_key(public_key)
    }

    /// Merges the records of keys that are not sent, because the cluster already holds them or they failed to decrypt.
    pub(super) async fn merge_for(&self, keys: &BTreeSet<PublicKey>, importer: &Importer) -> Result<()> {
        let keys: Vec<&PublicKey> = keys.iter().filter(|key| self.knows(key)).collect();
        if keys.is_empty() {
            return Ok(());
        }
        let text = self.of(keys);
        let report = importer.once(async |node, _| admin::import(node, text.clone().into(), false).await).await?;
        if let Some(line) = report.data.iter().find(|line| line.status == "error") {
            bail!("the history of {} was not merged: {}", line.pubkey, line.message);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_says_of_its_keys_what_the_whole_says() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("history.json");
        let files = [file.clone()];
        let key = |byte| PublicKey([byte; 48]);
        let entry = |byte, slot| {
            format!(r#"{{"pubkey":"{}","signed_blocks":[{{"slot":"{slot}"}}],"signed_attestations":[]}}"#, key(byte))
        };
        let head = r#"{"metadata":{"interchange_format_version":"5","genesis_validators_root":"#;
        let root = Root([7; 32]);
        std::fs::write(&file, format!(r#"{head}"{root}"}},"data":[{},{}]}}"#, entry(1, 10), entry(2, 20))).unwrap();
        let history = History::read(&files).unwrap();
        let part = Interchange::parse(history.of(&[key(2), key(3)])).unwrap();
        assert_eq!(*part.genesis_validators_root(), root);
        let reduced = part.reduce();
        assert_eq!(reduced.len(), 1);
        assert_eq!((reduced[0].public_key, reduced[0].block.as_ref().unwrap().slot), (key(2), 20));
        assert_eq!((history.knows(&key(3)), history.doubt()), (false, None));
        let nothing = format!(r#"{{"pubkey":"{}","signed_blocks":[],"signed_attestations":[]}}"#, key(3));
        std::fs::write(&file, format!(r#"{head}"{root}"}},"data":[{},{nothing}]}}"#, entry(1, 10))).unwrap();
        assert!(History::read(&files).unwrap().doubt().unwrap().contains("holds no record of 1 validators"));
        assert!(History::read(&[dir.path().join("gone")]).unwrap_err().to_string().contains("gone cannot be read"));
        std::fs::write(&file, "{").unwrap();
        assert!(History::read(&files).unwrap_err().to_string().contains("history.json is no history"));
    }
}
