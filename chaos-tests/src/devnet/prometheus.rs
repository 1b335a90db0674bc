//! A Prometheus that scrapes the nodes and the sidecars, and evaluates the alert rules.

use super::Error;
use super::calendar::Calendar;
use super::role::Role;
use crate::namespaces::network;
use crate::namespaces::process::spawn;
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::HttpsClient;
use consigner_testkit::need::find_program;
use consigner_testkit::process::async_command;
use http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Child;

pub(super) const REFUSES: &str = "ConsignerSlashingProtectionRefuses";
pub(super) const IDLE: &str = "ConsignerValidatorsIdle";
pub(super) const EXIT_SIGNED: &str = "ConsignerExitOrDepositSigned";

/// The alerts that the judge knows by name.
pub(super) const NAMED_ALERTS: [&str; 3] = [REFUSES, IDLE, EXIT_SIGNED];

const ADDRESS: &str = "127.0.0.1:9090";

const RULES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../deploy/prometheus/*.rules.yaml"
);

/// The alerts that fire, each with the Unix time since which its condition has held.
const FIRING: &str = r#"ALERTS_FOR_STATE and ignoring (alertstate) ALERTS{alertstate="firing"}"#;

const DEADLINE: Duration = Duration::from_secs(20);

/// One time that an alert fired.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Alert {
    /// When its condition began to hold, in seconds after genesis. A rule with `for` fires later.
    pub since: i64,
    pub name: String,
    pub severity: String,
    pub labels: BTreeMap<String, String>,
}

pub(super) struct Prometheus {
    calendar: Calendar,
    node_count: usize,
    client: HttpsClient,
    _process: Child,
}

pub(super) fn program() -> Result<PathBuf, Error> {
    find_program("prometheus").ok_or_else(|| {
        Error::Skipped("`prometheus` is not in PATH; run .ci/install prometheus".to_owned())
    })
}

impl Prometheus {
    /// Scrapes and evaluates once a slot.
    pub fn start(
        dir: &Path,
        calendar: Calendar,
        nodes: &[u64],
        roles: &[Role],
    ) -> Result<Self, Error> {
        let interval = format!("{}s", calendar.chain.slot.as_secs());
        let nodes: Vec<_> = nodes
            .iter()
            .map(|node| format!("{}:9002", network::address(*node)))
            .collect();
        let sidecars: Vec<_> = roles
            .iter()
            .map(|role| role.sidecar_metrics_address())
            .collect();
        let config = json!({
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": [RULES],
            "scrape_configs": [
                {"job_name": "consigner", "static_configs": [{"targets": nodes}]},
                {"job_name": "consigner-sidecar", "static_configs": [{"targets": sidecars}]},
            ],
        });
        std::fs::write(dir.join("prometheus.yaml"), config.to_string())?;

        let mut command = async_command(program()?);
        command.current_dir(dir).args([
            "--config.file=prometheus.yaml",
            "--storage.tsdb.path=prometheus",
            &format!("--web.listen-address={ADDRESS}"),
        ]);
        Ok(Self {
            calendar,
            node_count: nodes.len(),
            client: HttpsClient::plain(1).map_err(std::io::Error::other)?,
            _process: spawn(&mut command, &dir.join("prometheus.log"))?,
        })
    }

    /// Fails unless every node is scraped, every rule is evaluated without an error, and these
    /// alerts are among the rules. Otherwise it would mean nothing that no alert fires.
    pub async fn check_watching(&self, alerts: &[&str]) -> Result<(), Error> {
        let ready = self.get("query?query=consigner_ready").await?;
        let scraped = list(&ready["result"]).count();
        if scraped != self.node_count {
            return Err(Error::Failed(format!("it scrapes {scraped} nodes")));
        }

        let groups = self.get("rules").await?;
        let rules: Vec<_> = list(&groups["groups"])
            .flat_map(|group| list(&group["rules"]))
            .collect();
        if let Some(rule) = rules.iter().find(|rule| rule["health"] != "ok") {
            return Err(Error::Failed(format!(
                "the health of rule {} is {}: {}",
                rule["name"], rule["health"], rule["lastError"]
            )));
        }

        let is_missing = |alert: &&&str| !rules.iter().any(|rule| rule["name"] == **alert);
        alerts.iter().find(is_missing).map_or(Ok(()), |alert| {
            Err(Error::Failed(format!("{RULES} has no alert {alert}")))
        })
    }

    /// Every alert that has fired so far, in the order in which their conditions began.
    pub async fn alerts(&self) -> Result<Vec<Alert>, Error> {
        let Calendar {
            chain,
            genesis_time,
            ..
        } = self.calendar;
        let query: String = FIRING.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let start = genesis_time - chain.genesis_delay.as_secs();
        let end = genesis_time + chain.length_of(self.calendar.slot() + 1).as_secs();
        let step = chain.slot.as_secs();

        let path = format!("query_range?query={query}&start={start}&end={end}&step={step}");
        read_alerts(&self.get(&path).await?["result"], genesis_time)
    }

    async fn get(&self, path: &str) -> Result<Value, Error> {
        let url = format!("http://{ADDRESS}/api/v1/{path}");
        let response = self
            .client
            .request(Method::GET, &url, &[], Bytes::new(), DEADLINE)
            .await;
        let response = response.map_err(|error| Error::Failed(one_line(&error)))?;

        match serde_json::from_slice::<Value>(&response.body) {
            Ok(mut body) if response.status.is_success() => Ok(body["data"].take()),
            _ => Err(Error::Failed(format!(
                "{url}: {}",
                String::from_utf8_lossy(&response.body)
            ))),
        }
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}) from {} s after genesis",
            self.name, self.severity, self.since
        )?;
        for (name, value) in &self.labels {
            write!(f, ", {name}={value}")?;
        }
        Ok(())
    }
}

fn read_alerts(all_series: &Value, genesis_time: u64) -> Result<Vec<Alert>, Error> {
    let mut alerts = BTreeSet::new();
    for series in list(all_series) {
        let unexpected =
            || Error::Failed(format!("Prometheus sent an unexpected series: {series}"));
        let mut labels: BTreeMap<String, String> =
            serde_json::from_value(series["metric"].clone()).map_err(|_| unexpected())?;
        let name = labels.remove("alertname").ok_or_else(unexpected)?;
        let severity = labels.remove("severity").ok_or_else(unexpected)?;
        labels.remove("__name__");

        for sample in list(&series["values"]) {
            let since = sample[1].as_str().and_then(|time| time.parse::<i64>().ok());
            alerts.insert(Alert {
                since: since.ok_or_else(unexpected)? - genesis_time.cast_signed(),
                name: name.clone(),
                severity: severity.clone(),
                labels: labels.clone(),
            });
        }
    }
    Ok(alerts.into_iter().collect())
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_counts_once_for_each_time_that_it_fires() {
        let series = json!([{
            "metric": {"__name__": "ALERTS_FOR_STATE", "alertname": "A", "severity": "critical", "job": "j"},
            "values": [[1012, "990"], [1024, "990"], [1120, "1100"]],
        }]);

        let alerts = read_alerts(&series, 1000).unwrap();

        assert_eq!(
            alerts.iter().map(Alert::to_string).collect::<Vec<_>>(),
            [
                "A (critical) from -10 s after genesis, job=j",
                "A (critical) from 100 s after genesis, job=j"
            ]
        );
    }
}
