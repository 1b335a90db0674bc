//! The signing history of imported keys, split into a part for each batch.

use super::importer::Importer;
use crate::console::{Console, Event};
use crate::history::read_histories;
use consigner_base::error::Result;
use consigner_client::job::JobResult;
use consigner_rules::interchange::{Interchange, Records};
use consigner_rules::{PublicKey, Root};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// How many blocks, and how many attestations, are kept per key. The nodes compare these records
/// with their own most recent signatures.
const RECENT_RECORDS: usize = 64;

/// Keys whose histories are merged in one call.
const MERGE_BATCH: usize = 1000;

/// An interchange file (EIP-3076), reduced to the records that an import needs.
#[derive(Debug)]
pub struct History {
    genesis_validators_root: Root,
    by_key: BTreeMap<PublicKey, Records>,
    /// Validators that the file names without a single record.
    pub(super) unrecorded: usize,
    /// Validators whose records prove that two signers ran. Computed from the full file, because
    /// the reduced records may no longer contain the proof.
    two_signers: BTreeSet<PublicKey>,
}

impl History {
    /// Reads files, and directories of them.
    pub fn read(paths: &[PathBuf], console: &dyn Console) -> JobResult<Self> {
        let interchange =
            read_histories(paths, &|path| console.tell(Event::SkippedDatabase(path)))?;
        let by_key: BTreeMap<_, _> = interchange
            .validators()
            .iter()
            .filter_map(|(key, records)| Some((*key, newest_records(*key, records)?)))
            .collect();
        let unrecorded = interchange.validators().len() - by_key.len();
        let conflicting = interchange
            .report()
            .into_iter()
            .filter(|report| report.two_signers);

        Ok(Self {
            genesis_validators_root: *interchange.genesis_validators_root(),
            by_key,
            unrecorded,
            two_signers: conflicting.map(|report| report.public_key).collect(),
        })
    }

    /// The keys that ran on two signers, except the accepted ones.
    pub(super) fn conflicting_keys(&self, accepted: &[PublicKey]) -> BTreeSet<PublicKey> {
        self.two_signers
            .iter()
            .filter(|key| !accepted.contains(key))
            .copied()
            .collect()
    }

    /// Builds an interchange file with the records of these keys. Keys without records are omitted.
    pub(super) fn interchange_for<'k>(
        &self,
        public_keys: impl IntoIterator<Item = &'k PublicKey>,
    ) -> String {
        self.part_for(public_keys).to_json()
    }

    pub(super) fn part_for<'k>(
        &self,
        public_keys: impl IntoIterator<Item = &'k PublicKey>,
    ) -> Interchange {
        let mut part = Interchange::new(self.genesis_validators_root);
        for (key, records) in public_keys
            .into_iter()
            .filter_map(|key| self.by_key.get_key_value(key))
        {
            part.records_mut(*key).clone_from(records);
        }

        part
    }

    /// Whether the file has a record of a key.
    pub(super) fn has_records_for(&self, public_key: &PublicKey) -> bool {
        self.by_key.contains_key(public_key)
    }

    /// Merges the records of keys that are not sent, because the cluster already holds them or they
    /// failed to decrypt. Returns the keys for which the cluster found proof of two signers.
    pub(super) async fn merge_for(
        &self,
        keys: &BTreeSet<PublicKey>,
        importer: &Importer,
    ) -> Result<BTreeSet<PublicKey>> {
        let keys: Vec<PublicKey> = keys
            .iter()
            .filter(|key| self.has_records_for(key))
            .copied()
            .collect();
        let mut two_signers = BTreeSet::new();
        for batch in keys.chunks(MERGE_BATCH) {
            two_signers.extend(importer.merge(&self.interchange_for(batch)).await?);
        }
        Ok(two_signers)
    }
}

/// Reduces `records` to the newest ones, preserving the highest slot and epochs. Returns `None` if
/// there are no records.
fn newest_records(key: PublicKey, records: &Records) -> Option<Records> {
    let mut newest = records.clone();
    newest.condense(key, RECENT_RECORDS);
    (newest.count() > 0).then_some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::interchange::SignedAttestation;

    #[test]
    fn the_recent_records_keep_the_highest_source_of_an_old_vote() {
        let vote = |source_epoch, target_epoch| SignedAttestation {
            source_epoch,
            target_epoch,
            signing_root: None,
        };
        let attestations = (10..200)
            .map(|target| vote(1, target))
            .chain([vote(5, 6)])
            .collect();

        let kept = newest_records(
            PublicKey([1; 48]),
            &Records {
                attestations,
                ..Records::default()
            },
        )
        .unwrap()
        .attestations;
        assert_eq!(kept[0], vote(1, 199));
        assert_eq!(kept[RECENT_RECORDS..], [vote(5, 6)]);
    }

    #[test]
    fn a_part_says_of_its_keys_what_the_whole_says() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("history.json");
        let files = [file.clone()];
        let key = |byte| PublicKey([byte; 48]);
        let entry = |byte, slot| {
            format!(
                r#"{{"pubkey":"{}","signed_blocks":[{{"slot":"{slot}"}}],"signed_attestations":[]}}"#,
                key(byte)
            )
        };
        let head = r#"{"metadata":{"interchange_format_version":"5","genesis_validators_root":"#;
        let root = Root([7; 32]);

        std::fs::write(
            &file,
            format!(
                r#"{head}"{root}"}},"data":[{},{}]}}"#,
                entry(1, 10),
                entry(2, 20)
            ),
        )
        .unwrap();

        let history = History::read(&files, &crate::console::Silent).unwrap();
        let part = Interchange::parse(history.interchange_for(&[key(2), key(3)])).unwrap();
        assert_eq!(*part.genesis_validators_root(), root);
        let reduced = part.reduce();
        assert_eq!(reduced.len(), 1);
        assert_eq!(
            (
                reduced[0].public_key,
                reduced[0].block.as_ref().unwrap().slot
            ),
            (key(2), 20)
        );
        assert_eq!(
            (history.has_records_for(&key(3)), history.unrecorded),
            (false, 0)
        );

        let nothing = format!(
            r#"{{"pubkey":"{}","signed_blocks":[],"signed_attestations":[]}}"#,
            key(3)
        );
        std::fs::write(
            &file,
            format!(r#"{head}"{root}"}},"data":[{},{nothing}]}}"#, entry(1, 10)),
        )
        .unwrap();
        assert_eq!(
            History::read(&files, &crate::console::Silent)
                .unwrap()
                .unrecorded,
            1
        );

        assert!(
            History::read(&[dir.path().join("gone")], &crate::console::Silent)
                .unwrap_err()
                .to_string()
                .contains("gone cannot be read")
        );

        std::fs::write(&file, "{").unwrap();
        assert!(
            History::read(&files, &crate::console::Silent)
                .unwrap_err()
                .to_string()
                .contains("history.json is not a usable interchange file")
        );
    }
}
