//! The alerting rules of `deploy/prometheus` against the metrics of a node on which nothing has happened yet.

use crate::common::{self, Dev};
use crate::scrape;
use std::path::Path;

/// Every `name` or `name{matchers}` of ours in the rule files.
fn selectors() -> Vec<(String, String)> {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus")).unwrap();
    let files = files.map(|file| file.unwrap().path()).filter(|file| file.to_string_lossy().ends_with(".rules.yaml"));
    let text: String = files.map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let selector = |(at, _)| {
        let from: &str = &text[at..];
        let (name, rest) = from.split_at(from.find(|c: char| !c.is_ascii_lowercase() && c != '_').unwrap());
        let matchers = rest.strip_prefix('{').map_or("", |rest| rest.split_once('}').unwrap().0);
        (name.to_owned(), matchers.to_owned())
    };
    text.match_indices("consigner_").map(selector).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_counter_of_an_alert_is_there_before_its_first_event() {
    let dir = tempfile::tempdir().unwrap();
    // A database that never answers, for the counters of the archive.
    let database = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://consigner@{}/archive", database.local_addr().unwrap());
    let overlay = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&overlay, format!("archive: {{postgres: {{url: '{url}', insecure-no-tls: true}}}}\n")).unwrap();
    let port = common::free_base_port(1).to_string();
    let overlay = overlay.path().to_str().unwrap();
    let mut dev = Dev::start(dir.path(), &["--nodes", "1", "--base-port", &port, "--config-overlay", overlay]);
    dev.until_ready();
    let text = scrape(&common::deployment(dir.path())).await;

    let counters: Vec<_> = selectors().into_iter().filter(|(name, _)| name.ends_with("_total")).collect();
    assert!(counters.len() > 3, "{counters:?}");
    for (name, matchers) in counters {
        let at_zero: Vec<&str> = text.lines().filter(|line| line.starts_with(&name) && line.ends_with(" 0")).collect();
        assert!(!at_zero.is_empty(), "{name} does not start at 0:\n{text}");
        for (label, values) in matchers.split(',').filter_map(|matcher| matcher.split_once(['=', '!'])) {
            for value in values.trim_matches(['=', '~', '"']).split('|') {
                let pair = format!("{}=\"{value}\"", label.trim());
                assert!(at_zero.iter().any(|line| line.contains(&pair)), "{name} has no {pair} at 0:\n{text}");
            }
        }
    }
    for gauge in ["consigner_ready ", "consigner_cluster_info{cluster_id=\"", "consigner_clock_seconds "] {
        assert!(text.lines().any(|line| line.starts_with(gauge)), "{gauge} is not in\n{text}");
    }
}
