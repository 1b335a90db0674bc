//! The backup of a cluster that is newer than this program. It is saved all the same, because the
//! machine that takes the backups is easily left out of an upgrade.

use crate::output;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_raft::BackupSummary;
use consigner_rules::state::{Record, digest_of};
use consigner_rules::{codec, supported_rules};
use consigner_storage::backup;
use std::path::Path;

/// A backup that has passed every check that needs no knowledge of its records.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NewerBackup {
    /// `None` if even the summary is in a newer format.
    summary: Option<BackupSummary>,
}

impl NewerBackup {
    /// Returns `None` for a backup that this program must be able to read in full. Fails if the
    /// backup is damaged.
    pub fn detect(content: &[u8]) -> Result<Option<Self>> {
        if backup::is_intact_newer_format(content) {
            return Ok(Some(Self { summary: None }));
        }

        let content = backup::decode(content)?;
        let summary = match codec::decode::<BackupSummary>(&content.meta) {
            Ok(summary) if summary.rules_version > supported_rules() => summary,
            Err(error) if error.is_newer() => return Ok(Some(Self { summary: None })),
            Ok(_) | Err(_) => return Ok(None),
        };

        let count = content.records.len() as u64;
        let records = content.records.into_iter();
        let digest = digest_of(records.map(|(key, value)| Record { key, value }));
        if count != summary.records || digest != summary.digest {
            bail!(
                "the backup does not match its own summary: it has {count} records with digest \
                 {digest}, not {} with {}. Take it from another node, with --endpoint",
                summary.records,
                summary.digest
            );
        }
        Ok(Some(Self {
            summary: Some(summary),
        }))
    }

    /// Says what was saved and checked, and warns on stderr.
    pub fn report(&self, file: &Path, json: bool) {
        let (checked, unchecked) = match self.summary {
            Some(_) => (
                "its checksum, and the number and digest of its records",
                "whether its keys, histories and policy can be read, and which master key it needs",
            ),
            None => ("its checksum", "everything that it holds"),
        };

        if json {
            output::json(&serde_json::json!({
                "file": file, "backup": self.summary, "master_keys": [], "keys_opened": false,
                "not_checked": unchecked,
            }));
        } else {
            output::line(&format!(
                "{}: the backup is saved, but checked only in part",
                file.display()
            ));
            output::line(&format!("  checked      {checked}"));
            output::line(&format!("  not checked  {unchecked}"));
        }

        let cause = match &self.summary {
            Some(summary) => format!(
                "the cluster runs {} with rules version {}, and this program knows only up to {}",
                summary.version.escape_debug(),
                summary.rules_version,
                supported_rules()
            ),
            None => "the cluster writes a newer format".to_owned(),
        };
        output::stderr_line(&format!(
            "warning: could not check all of the backup: {cause}. Upgrade consigner on this \
             machine, and run `consigner cluster backup verify` on the file"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::Root;

    fn unknown_record(value: u8) -> Record {
        Record {
            key: b"?".to_vec(),
            value: vec![value],
        }
    }

    /// A backup of `record`, whose summary describes `unknown_record(1)`.
    fn content(rules_version: u32, record: Record) -> Vec<u8> {
        let identity = serde_json::json!({
            "cluster_id": "01".repeat(16), "network": "hoodi", "genesis_validators_root": Root([2; 32]),
        });
        let summary = serde_json::json!({
            "identity": identity, "digest": digest_of([unknown_record(1)]), "records": 1,
            "rules_version": rules_version, "members": {}, "node": 1, "taken_at_ms": 0,
            "version": "9.0.0", "keys": 1, "maxima": {"validators": 0},
        });
        let summary: BackupSummary = serde_json::from_str(&summary.to_string()).unwrap();
        backup::encode(&codec::encode(&summary), [record])
    }

    #[test]
    fn only_newer_rules_explain_an_unknown_record() {
        let detect = |rules| NewerBackup::detect(&content(rules, unknown_record(1))).unwrap();

        assert!(detect(supported_rules() + 1).is_some());
        assert_eq!(detect(supported_rules()), None);
    }

    #[test]
    fn only_a_newer_codec_explains_an_unreadable_summary() {
        let detect = |version| NewerBackup::detect(&backup::encode(&[version], [])).unwrap();

        assert!(detect(codec::FORMAT_VERSION + 1).is_some());
        assert_eq!(detect(codec::FORMAT_VERSION), None);
    }

    #[test]
    fn a_damaged_backup_of_a_newer_cluster_fails() {
        let newer = supported_rules() + 1;
        assert!(NewerBackup::detect(&content(newer, unknown_record(2))).is_err());

        let intact = content(newer, unknown_record(1));
        for place in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[place] ^= 2;
            assert!(NewerBackup::detect(&damaged).is_err(), "{place}");
            assert!(NewerBackup::detect(&intact[..place]).is_err(), "{place}");
        }
    }
}
