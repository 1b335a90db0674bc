//! Tests of the section `archive`: valid settings, and the message for each mistake.

use crate::config::tests::{MINIMAL, loaded};
use crate::config::{Config, ConfigError};
#[cfg(feature = "postgres")]
use consigner_postgres::database::{ChannelBinding, PasswordSource, ServerProof};
use std::path::Path;
use std::time::Duration;

fn with(archive: &str) -> Result<Config, ConfigError> {
    loaded(&format!("{MINIMAL}archive: {{{archive}}}\n"), &[], &[])
}

#[test]
fn without_a_database_records_stay_on_the_node() {
    let archive = loaded(MINIMAL, &[], &[]).unwrap().archive;
    assert_eq!(
        (
            archive.outbox_share_percent,
            archive.retention,
            archive.retention_bytes
        ),
        (20, None, None)
    );
    assert_eq!(archive.postgres, None);

    let archive = with("outbox-share-percent: 5, retention-days: 2, retention-bytes: 1GiB")
        .unwrap()
        .archive;
    assert_eq!(archive.outbox_share_percent, 5);
    assert_eq!(
        (archive.retention, archive.retention_bytes),
        (Some(Duration::from_secs(172_800)), Some(1 << 30))
    );
}

#[cfg(feature = "postgres")]
#[test]
fn a_database_is_verified_and_its_password_bound_unless_said_otherwise() {
    let postgres = |more: &str| {
        with(&format!("postgres: {{{more}}}"))
            .unwrap()
            .archive
            .postgres
            .unwrap()
    };
    let url = "url: \"postgres://writer@db.example:5433/archive\"";

    let direct = postgres(&format!(
        "{url}, ca: ca.pem, cert: c.pem, key: k.pem, password-file: pw"
    ));
    let ServerProof::Tls {
        ca,
        identity: Some((_, key)),
    } = &direct.database.server
    else {
        panic!("{direct:?}")
    };
    assert!(
        ca.ends_with("ca.pem") && ca.is_absolute() && key.ends_with("k.pem"),
        "beside the configuration"
    );
    assert!(
        matches!(&direct.database.password, PasswordSource::File(file) if file.file_name() == Path::new("pw").file_name())
    );
    assert_eq!(direct.database.channel_binding, ChannelBinding::Require);
    assert_eq!(
        (direct.batch_rows, direct.flush_interval),
        (5000, Duration::from_secs(2))
    );
    assert_eq!(direct.database.address(), "db.example:5433/archive");

    let pooled = postgres(&format!(
        "{url}, ca: ca.pem, password-env: ARCHIVE_PASSWORD, channel-binding: prefer"
    ))
    .database;
    assert_eq!(pooled.channel_binding, ChannelBinding::Prefer);
    assert_eq!(
        pooled.password,
        PasswordSource::Env("ARCHIVE_PASSWORD".to_owned())
    );

    assert_eq!(
        postgres(&format!("{url}, ca: ca.pem"))
            .database
            .channel_binding,
        ChannelBinding::Prefer,
        "channel binding is impossible"
    );

    let clear = postgres(&format!("{url}, insecure-no-tls: true, password-file: pw")).database;
    assert_eq!(
        (clear.server, clear.channel_binding),
        (ServerProof::None, ChannelBinding::Prefer)
    );
}

#[cfg(feature = "postgres")]
#[test]
fn confirmed_records_are_kept_for_two_days_unless_said_otherwise() {
    let kept = |more: &str| {
        with(&format!("postgres: {{{URL}, ca: ca.pem{more}}}"))
            .unwrap()
            .archive
            .keep_confirmed
    };

    assert_eq!(kept(""), Duration::from_secs(48 * 3600));
    assert_eq!(kept(", keep-confirmed-hours: 0"), Duration::ZERO);
    assert_eq!(
        kept(", keep-confirmed: 3d"),
        kept(", keep-confirmed-hours: 72")
    );
}

const URL: &str = "url: \"postgres://writer@db/archive\"";

/// The section, the key that is reported, and a part of the message; `%` stands for a valid URL.
const MISTAKES: &[(&str, &str, &str)] = &[
    (
        "outbox-share-percent: 81",
        "archive.outbox-share-percent",
        "at most 80",
    ),
    ("retention: 6m", "archive.retention", "at least 1d"),
    (
        "retention: 2d, retention-days: 2",
        "archive.retention-days",
        "which replaces it",
    ),
    ("retention-days: 0", "archive.retention-days", "from 1 up"),
    (
        "retention-bytes: 5",
        "archive.retention-bytes",
        "an amount of memory",
    ),
    (
        "postgres: {ca: ca.pem}",
        "archive.postgres.ca",
        "without archive.postgres.url",
    ),
    (
        "postgres: {insecure-no-tls: true}",
        "archive.postgres.insecure-no-tls",
        "without archive.postgres.url",
    ),
    #[cfg(feature = "postgres")]
    ("postgres: {%}", "archive.postgres.ca", "missing"),
    #[cfg(feature = "postgres")]
    (
        "retention-days: 1, postgres: {%, ca: c}",
        "archive.retention-days",
        "together with archive.postgres.url",
    ),
    #[cfg(feature = "postgres")]
    (
        "postgres: {url: \"postgres://w:pw@db/archive\", ca: c}",
        "archive.postgres.url",
        "contains a password",
    ),
    #[cfg(feature = "postgres")]
    (
        "postgres: {url: \"postgres://w@db/archive?sslmode=require-nothing\", ca: c}",
        "archive.postgres.url",
        "sslmode",
    ),
    #[cfg(feature = "postgres")]
    (
        "postgres: {url: \"jdbc:postgresql://db/archive\", ca: c}",
        "archive.postgres.url",
        "JDBC",
    ),
    (
        "postgres: {%, ca: c, cert: d}",
        "archive.postgres.key",
        "so this must be set too",
    ),
    (
        "postgres: {%, ca: c, insecure-no-tls: true}",
        "archive.postgres.ca",
        "no certificate is used",
    ),
    (
        "postgres: {%, ca: c, password-file: p, password-env: P}",
        "archive.postgres.password-env",
        "together",
    ),
    (
        "postgres: {%, ca: c, password-env: \"a b\"}",
        "archive.postgres.password-env",
        "is invalid",
    ),
    (
        "postgres: {%, ca: c, channel-binding: require}",
        "archive.postgres.channel-binding",
        "channel binding is impossible",
    ),
    (
        "postgres: {%, ca: c, batch-rows: 50001}",
        "archive.postgres.batch-rows",
        "at most 50000",
    ),
    (
        "postgres: {%, ca: c, deadline: 5min}",
        "archive.postgres.deadline",
        "must lie between",
    ),
];

#[test]
fn every_mistake_names_its_key_and_the_cure() {
    for (archive, key, expected) in MISTAKES {
        let error = with(&archive.replace('%', URL)).expect_err(archive);

        let problem = error.0.iter().find(|problem| problem.key == *key);
        let problem = problem.unwrap_or_else(|| panic!("{archive}: {error}"));
        assert!(problem.what.contains(expected), "{archive}: {error}");
        assert!(!error.to_string().contains("w:pw"), "{error}");
    }
}

#[cfg(not(feature = "postgres"))]
#[test]
fn a_program_without_postgres_says_so() {
    let error = with(&format!("postgres: {{{URL}, ca: c}}")).unwrap_err();

    assert_eq!(error.0[0].key, "archive.postgres.url");
    assert!(
        error.0[0].what.contains("built without `postgres`"),
        "{error}"
    );
}
