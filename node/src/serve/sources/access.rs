//! Audits access to key files: one record for each source, each refused file and each secret file
//! opened at startup.
//!
//! Single keystores get no record: a source may have 100,000.

use crate::config::Config;
use crate::config::files::SecretFile;
use crate::source::SourceRead;
use consigner_api::audit::{Actor, Auditor, Event, Operation, Outcome};
use consigner_base::error::one_line;

/// Refused files that are audited by name; the rest are only counted.
const NAMED_MAX: usize = 20;

/// Audits a successful or failed read of a source.
pub(super) fn record_source_read(audit: &Auditor, read: &SourceRead) {
    let SourceRead {
        source,
        offered,
        loose,
        error,
        ..
    } = read;
    let actor = Actor::node();
    let record = |outcome, reason: &str| {
        audit.record(&Event::new(&actor, Operation::KeyFile, outcome, reason))
    };

    match error {
        Some(cause) => record(
            Outcome::Failed,
            &format!("key source {source}: {}", one_line(cause)),
        ),
        None => {
            let refused = loose.len();
            let reason = format!(
                "key source {source}: {offered} key(s) offered, {refused} refused by permissions"
            );
            record(Outcome::Done, &reason);
        }
    }

    loose
        .iter()
        .take(NAMED_MAX)
        .for_each(|file| record(Outcome::Refused, file));
    if let Some(more) = loose.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
        record(
            Outcome::Refused,
            &format!(
                "key source {source}: {more} more file(s) that other users can read or change"
            ),
        );
    }
}

/// Audits the files that were opened at startup: the master keys, the key manager's token and the
/// development keys.
pub(super) fn record_startup_files(audit: &Auditor, config: &Config) {
    let actor = Actor::node();
    for SecretFile {
        key,
        path,
        is_master_key,
    } in config.secret_files()
    {
        if is_master_key
            || matches!(
                key.as_str(),
                "keymanager.token-file" | "keys.import.raw-keys-file"
            )
        {
            let reason = format!("{} opened at startup ({key})", path.display());
            audit.record(&Event::new(
                &actor,
                Operation::KeyFile,
                Outcome::Done,
                &reason,
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_api::audit::AuditSink;
    use consigner_rules::AuditEntry;
    use futures::future::BoxFuture;
    use std::sync::{Arc, Mutex};

    #[derive(Default)]
    struct Lines(Mutex<Vec<(String, &'static str, String)>>);

    impl AuditSink for Lines {
        fn note(&self, line: AuditEntry) {
            self.0
                .lock()
                .unwrap()
                .push((line.operation.to_owned(), line.outcome, line.reason));
        }

        fn keep(&self, line: AuditEntry) -> BoxFuture<'_, Result<(), String>> {
            self.note(line);
            Box::pin(async { Ok(()) })
        }
    }

    #[test]
    fn a_read_is_one_line_and_each_refused_file_one_more_up_to_a_bound() {
        let read = |loose: usize, error: Option<&str>| SourceRead {
            check_id: None,
            source: "/keys".into(),
            offered: 30,
            loose: (0..loose)
                .map(|file| format!("/keys/{file}.json has mode 644"))
                .collect(),
            error: error.map(|why| consigner_keys::SourceError::Invalid(why.to_owned())),
        };

        for (read, outcomes, expected) in [
            (
                read(0, None),
                vec![("done", 1), ("refused", 0)],
                "/keys: 30 key(s) offered, 0 refused",
            ),
            (
                read(2, None),
                vec![("done", 1), ("refused", 2)],
                "/keys/1.json has mode 644",
            ),
            (
                read(25, None),
                vec![("done", 1), ("refused", NAMED_MAX + 1)],
                "5 more file(s)",
            ),
            (
                read(0, Some("gone")),
                vec![("failed", 1), ("done", 0)],
                "/keys: gone",
            ),
        ] {
            let sink = Arc::new(Lines::default());
            record_source_read(&Auditor::new(sink.clone()), &read);

            let lines = sink.0.lock().unwrap();
            for (outcome, count) in outcomes {
                let found = lines.iter().filter(|(operation, recorded, _)| {
                    operation == "key_file" && *recorded == outcome
                });
                assert_eq!(found.count(), count, "{outcome}: {lines:?}");
            }
            assert!(
                lines.iter().any(|(_, _, reason)| reason.contains(expected)),
                "{lines:?}"
            );
        }
    }
}
