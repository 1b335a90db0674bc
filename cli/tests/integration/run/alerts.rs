//! The alerting rules of `deploy/prometheus` against the metrics of a node on which nothing has
//! happened yet.

use super::scrape;
use crate::common::{self, start_dev};
use consigner_testkit::ports::reserve_nodes;
use std::path::Path;

/// Every `name` or `name{matchers}` of a node in the rule files. Left out is a series whose rule fires
/// when it first appears: its labels are not known beforehand, and it must not start at 0.
fn selectors() -> Vec<(String, String)> {
    let files =
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus"))
            .unwrap();
    let files = files
        .map(|file| file.unwrap().path())
        .filter(|file| file.to_string_lossy().ends_with(".rules.yaml"));
    let text: String = files
        .map(|file| std::fs::read_to_string(file).unwrap())
        .collect();

    let selector = |(at, _)| {
        let from: &str = &text[at..];
        let (name, rest) = from.split_at(
            from.find(|c: char| !c.is_ascii_lowercase() && c != '_')
                .unwrap(),
        );
        let matchers = rest
            .strip_prefix('{')
            .map_or("", |rest| rest.split_once('}').unwrap().0);
        (name.to_owned(), matchers.to_owned())
    };

    text.match_indices("consigner_")
        .map(selector)
        .filter(|(name, _)| !name.starts_with("consigner_connect_"))
        .filter(|(name, _)| !text.contains(&format!("or {name} unless last_over_time({name}[")))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_counter_of_an_alert_is_there_before_its_first_event() {
    let dir = tempfile::tempdir().unwrap();
    // A database that never answers, for the counters of the archive.
    let database = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "postgres://consigner@{}/archive",
        database.local_addr().unwrap()
    );
    let overlay = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &overlay,
        format!("archive: {{postgres: {{url: '{url}', insecure-no-tls: true}}}}\n"),
    )
    .unwrap();

    let port = reserve_nodes(1).to_string();
    let overlay = overlay.path().to_str().unwrap();
    let mut dev = start_dev(
        dir.path(),
        &[
            "--nodes",
            "1",
            "--base-port",
            &port,
            "--config-overlay",
            overlay,
        ],
    );
    dev.until_ready();
    let text = scrape(&common::deployment(dir.path())).await;

    let counters: Vec<_> = selectors()
        .into_iter()
        .filter(|(name, _)| name.ends_with("_total"))
        .collect();
    assert!(counters.len() > 3, "{counters:?}");

    for (name, matchers) in counters {
        let at_zero: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with(&name) && line.ends_with(" 0"))
            .collect();
        assert!(!at_zero.is_empty(), "{name} does not start at 0:\n{text}");

        for (label, values) in matchers
            .split(',')
            .filter_map(|matcher| matcher.split_once(['=', '!']))
        {
            for value in values.trim_matches(['=', '~', '"']).split('|') {
                let pair = format!("{}=\"{value}\"", label.trim());
                assert!(
                    at_zero.iter().any(|line| line.contains(&pair)),
                    "{name} has no {pair} at 0:\n{text}"
                );
            }
        }
    }

    for gauge in [
        "consigner_ready ",
        "consigner_cluster_info{cluster_id=\"",
        "consigner_clock_seconds ",
    ] {
        assert!(
            text.lines().any(|line| line.starts_with(gauge)),
            "{gauge} is not in\n{text}"
        );
    }

    web3signers_dashboard_has_data(&text);
}

fn web3signers_dashboard_has_data(text: &str) {
    let value = |series: &str| -> f64 {
        let line = text.lines().find(|line| line.starts_with(series));
        line.unwrap_or_else(|| panic!("{series} is not in\n{text}"))
            .rsplit(' ')
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };

    for series in [
        "http_bls_malformed_request_count_total ",
        "eth2_slashingprotection_prevented_signings_total ",
        "signing_bls_missing_identifier_count_total ",
        "signing_bls_signing_duration{quantile=\"0.8\"} ",
        "signing_bls_signing_duration_count ",
        "eth2_slashingprotection_database_duration{signingOperation=\"block\",quantile=\"0.95\"} ",
        "eth2_slashingprotection_database_duration{signingOperation=\"attestation\",quantile=\"0.99\"} ",
        "process_cpu_seconds_total ",
    ] {
        assert!(value(series) >= 0.0, "{series}");
    }

    assert!(value("signing_signers_loaded_count ") >= 1.0);
    assert!(value("process_release{version=\"consigner/v") == 1.0);
    assert!(value("process_threads ") > 1.0);
    assert!(
        (1e6..value("process_virtual_memory_bytes "))
            .contains(&value("process_resident_memory_bytes "))
    );
    assert!((3.0..value("process_max_fds ")).contains(&value("process_open_fds ")));
    assert!(
        (1e9..value("consigner_clock_seconds ")).contains(&value("process_start_time_seconds "))
    );
}
