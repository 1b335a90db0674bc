//! Warnings about two clusters that share an archive, and so probably their keys.

use consigner_base::time::format_ms;
use consigner_postgres::archive::{ArchiveError, ErrorKind, OtherWriter};
use consigner_rules::PublicKey;
use consigner_rules::primitives::ClusterId;
use std::time::Duration;

/// A newer cluster that has not written to the archive for this long is considered stopped: a
/// running cluster records a vote of every validator in each epoch.
pub const SUCCESSOR_SILENT: Duration = Duration::from_secs(15 * 60);

pub(super) fn superseded_error(newer: &ClusterId) -> ArchiveError {
    ErrorKind::Superseded.error(format!(
        "cluster {newer} was restored from this one, or adopted in its place, and writes to the \
         archive: stop one of the two at once. Two clusters that sign with the same keys get the \
         validators slashed. This cluster resumes its export {} minutes after the other cluster's \
         last record",
        SUCCESSOR_SILENT.as_secs() / 60
    ))
}

/// Describes the cluster that wrote last, and the risk of running both.
pub fn describe_other_writer(other: &OtherWriter) -> String {
    let OtherWriter {
        cluster_id,
        written_ms,
        keys,
        ..
    } = other;

    let written_at = format_ms(*written_ms);
    let last_write = format!("cluster {cluster_id} wrote to this archive last, at {written_at}");
    if keys.is_empty() {
        return format!("{last_write}; keys that both clusters may sign with: none");
    }

    format!(
        "{last_write}; keys that both clusters may sign with: {} ({}). One of the two clusters must \
         be stopped permanently first, or these validators risk being slashed",
        keys.len(),
        list_first_keys(keys)
    )
}

/// Lists the first three keys.
pub fn list_first_keys<'k>(keys: impl IntoIterator<Item = &'k PublicKey>) -> String {
    const NAMED_MAX: usize = 3;

    let mut listed: Vec<String> = keys
        .into_iter()
        .take(NAMED_MAX + 1)
        .map(ToString::to_string)
        .collect();
    if listed.len() > NAMED_MAX {
        listed.truncate(NAMED_MAX);
        listed.push("..".to_owned());
    }

    listed.join(", ")
}
