//! Checks of the archive: the database connection, retention, and export lag.

use crate::doctor::report::CheckResult;
use consigner_node::config::{ArchiveConfig, PostgresConfig};
use consigner_postgres::database::{ChannelBinding, PasswordSource, ServerProof};
use consigner_status::OutboxLevel;
use consigner_wire::cluster_health::ARCHIVE_LAG_MAX_S;
use consigner_wire::{ArchiveView, ExporterState};

/// Checks TLS, client certificate and channel binding of the database connection.
pub fn check_connection(postgres: Option<&PostgresConfig>) -> CheckResult {
    let Some(postgres) = postgres else {
        return CheckResult::skip(
            "no archive database is configured, so there is no connection to check",
        );
    };
    let database = &postgres.database;
    let ServerProof::Tls { identity, .. } = &database.server else {
        return CheckResult::fail(
            "archive.postgres.insecure-no-tls: anyone on the network path can read and change \
             the archive",
            "enable TLS on the server, set archive.postgres.ca, and remove insecure-no-tls",
        );
    };

    let certificate_warning = identity.is_none().then(|| {
        CheckResult::warn(
            "no client certificate for the database: a stolen password is enough to write",
            "set archive.postgres.cert and archive.postgres.key, and use clientcert=verify-full \
             in pg_hba.conf",
        )
    });

    let is_unbound = database.password != PasswordSource::None
        && database.channel_binding == ChannelBinding::Prefer;
    let binding_warning = is_unbound.then(|| {
        CheckResult::warn(
            "archive.postgres.channel-binding is prefer: anyone with a certificate from the \
             database's CA could relay the password authentication",
            "set it to require, unless you connect through PgBouncer, which lacks channel binding",
        )
    });

    CheckResult::worst_of(
        certificate_warning.into_iter().chain(binding_warning),
        "the server's certificate and name are verified; this node presents a client certificate",
    )
}

/// Whether the records of signatures are kept permanently.
pub fn check_retention(archive: &ArchiveConfig) -> CheckResult {
    if archive.postgres.is_some() {
        return CheckResult::pass(
            "in a database; the nodes delete rows only after the database has stored them",
        );
    }
    if archive.retention.is_none() && archive.retention_bytes.is_none() {
        return CheckResult::pass("in this node's own segments, forever");
    }

    CheckResult::warn(
        "records are deleted after archive.retention or archive.retention-bytes, and exist nowhere else",
        "set up archive.postgres, copy the segments away, or remove the retention",
    )
}

/// Whether the export keeps up on every node. A view is `None` if that node did not report its
/// archive status.
pub fn check_export_keeps_up(views: &[(String, Option<ArchiveView>)]) -> CheckResult {
    if views.iter().all(|(_, view)| view.is_none()) {
        return CheckResult::skip("no node reports its archive status");
    }

    let check_node = |(node, view): &(String, Option<ArchiveView>)| match view {
        Some(view) => {
            CheckResult::worst_of([check_exporter(node, view), check_outbox(node, view)], "")
        }
        None => CheckResult::skip(format!("{node} does not report its archive status")),
    };
    let results: Vec<CheckResult> = views.iter().map(check_node).collect();

    let reported_views = views.iter().filter_map(|(_, view)| view.as_ref());
    let lag = reported_views
        .clone()
        .filter_map(|view| view.exporter.as_ref())
        .map(|exporter| exporter.lag_entries)
        .max();
    let pass_reason = match lag {
        Some(lag) => format!("the database is {lag} entries behind at most"),
        None => "each node keeps its own local archive".to_owned(),
    };

    CheckResult::worst_of(results, pass_reason)
}

fn check_exporter(node: &str, view: &ArchiveView) -> CheckResult {
    let Some(exporter) = &view.exporter else {
        return CheckResult::pass("");
    };

    let fix = "`consigner archive status`; docs/runbooks/postgres.md#when-the-database-fails explains each error class";
    match (&exporter.trouble, exporter.state) {
        (Some(trouble), _) => CheckResult::warn(
            format!("{node}: [{}] {}", trouble.class, trouble.reason),
            fix,
        ),
        (None, ExporterState::Paused) => {
            let reason = exporter.reason.as_deref().unwrap_or("no reason given");
            CheckResult::warn(format!("{node}: the export is paused: {reason}"), fix)
        }
        (None, ExporterState::Following | ExporterState::Exporting | ExporterState::Waiting) => {
            if exporter.lag_seconds > ARCHIVE_LAG_MAX_S {
                let seconds = exporter.lag_seconds;
                return CheckResult::warn(
                    format!("{node}: the database is {seconds} seconds behind"),
                    fix,
                );
            }
            CheckResult::pass("")
        }
    }
}

fn check_outbox(node: &str, view: &ArchiveView) -> CheckResult {
    let fix =
        "bring the database back online, free disk space, or raise archive.outbox-share-percent";
    if !view.outbox.holes.is_empty() {
        return CheckResult::warn(
            format!("{node}: rows are missing in its outbox"),
            "leave the other nodes running",
        );
    }

    match view.outbox.level {
        OutboxLevel::Full if view.exporter.is_some() => CheckResult::fail(
            format!(
                "{node}: its outbox exceeds its disk quota; signing stops when the disk is full"
            ),
            fix,
        ),
        OutboxLevel::High | OutboxLevel::Full => CheckResult::warn(
            format!("{node}: its outbox has reached 80 % of its disk quota"),
            fix,
        ),
        OutboxLevel::Half | OutboxLevel::Fine => CheckResult::pass(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status;
    use consigner_status::OutboxStatus;
    use consigner_wire::{ExportFailure, ExporterStatus};

    fn view(lag_seconds: u64, trouble: bool, level: OutboxLevel) -> (String, Option<ArchiveView>) {
        let trouble = trouble.then(|| ExportFailure {
            class: "tls".to_owned(),
            reason: "expired".to_owned(),
            since_ms: 1,
            last_ms: 2,
            times: 3,
        });
        let exporter = ExporterStatus {
            state: ExporterState::Exporting,
            reason: None,
            database: "db".to_owned(),
            insecure: false,
            head: None,
            lag_entries: 4,
            lag_seconds,
            trouble,
            last_trouble: None,
            gaps: Vec::new(),
        };
        let view = ArchiveView {
            node: 1,
            cluster_id: None,
            leader: true,
            mode: "postgres".to_owned(),
            mark: None,
            applied_index: 9,
            outbox: OutboxStatus {
                level,
                ..OutboxStatus::default()
            },
            exporter: Some(exporter),
        };
        ("node1".to_owned(), Some(view))
    }

    #[test]
    fn an_export_that_does_not_keep_up_is_told() {
        use OutboxLevel::{Fine, Full, High};
        for (views, expected) in [
            (vec![], Status::Skip),
            (vec![("node1".to_owned(), None)], Status::Skip),
            (vec![view(1, false, Fine)], Status::Pass),
            (vec![view(301, false, Fine)], Status::Warn),
            (vec![view(1, true, Fine)], Status::Warn),
            (vec![view(1, false, High)], Status::Warn),
            (
                vec![view(1, false, Fine), view(1, true, Full)],
                Status::Fail,
            ),
        ] {
            let verdict = check_export_keeps_up(&views);
            assert_eq!(verdict.status, expected, "{verdict:?}");
        }
    }
}
