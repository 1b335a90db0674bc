//! Benchmark results, as text and for scripts.

use super::BenchOptions;
use super::load::Tally;
use super::scrape::Counters;
use super::slot::{Conditions, DUTIES, Measurements};
use crate::output::table;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The results; field names carry the units.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// Validators that took part.
    pub validators: usize,
    /// Number of slots run.
    pub slots: u64,
    /// Whether every attester saw a different head.
    pub distinct_roots: bool,
    /// Keys in a request, where many signed the same message; absent without batches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<usize>,
    /// Concurrent requests, divided by the number of nodes.
    pub connections_per_node: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conditions: Option<Conditions>,
    /// Signatures of all duties.
    pub signatures: u64,
    /// Requests without a signature.
    pub errors: u64,
    /// Signatures per second over all slots.
    pub signatures_per_second: f64,
    /// By duty.
    pub duties: BTreeMap<&'static str, Duty>,
    /// CPU microseconds per signature, by node, with those of its keyholder.
    pub node_cpu_us_per_signature: BTreeMap<u64, f64>,
    /// The sum over all nodes, and over the sidecar if the load went through one.
    pub cpu_us_per_signature: f64,
    /// CPU microseconds per attestation, summed likewise: the bursts and the work that they
    /// leave behind.
    pub cpu_us_per_attestation: f64,
    /// The part of `cpu_us_per_signature` that keyholders used; absent without any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyholder_cpu_us_per_signature: Option<f64>,
    /// Their part of `cpu_us_per_attestation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyholder_cpu_us_per_attestation: Option<f64>,
    /// The sidecar's part of `cpu_us_per_attestation`; absent if the load went through none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecar_cpu_us_per_attestation: Option<f64>,
    /// Median CPU time of one plain BLS signature, measured between the slots.
    pub plain_bls_us: f64,
    /// `cpu_us_per_attestation / plain_bls_us`.
    pub attestation_ratio: f64,
    /// fsyncs of the leader's log per slashable signature; absent when metrics are off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_fsyncs_per_slashable_signature: Option<f64>,
    /// Non-empty append RPCs per log entry, summed over all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub append_rpcs_per_entry: Option<f64>,
    /// Failover times, if the leader was killed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kills: Option<Kills>,
    /// Not counted in any other field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lone_vote: Option<LoneVote>,
}

/// Attestations that were sent to the leader one at a time.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LoneVote {
    #[serde(flatten)]
    pub duty: Duty,
    /// The CPU time that one adds to that of all idle nodes and keyholders.
    pub cpu_us: f64,
    /// The idle CPU time that was subtracted from each.
    pub idle_cpu_us: f64,
    /// `cpu_us` in plain signatures.
    pub ratio: f64,
}

impl fmt::Display for Conditions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyholder = if self.keyholder {
            "keyholder"
        } else {
            "no keyholder"
        };
        let policy = if self.policy { "policy" } else { "no policy" };
        let load = match (self.sidecar, self.at_leader) {
            (true, _) => "a sidecar",
            (false, true) => "the leader",
            (false, false) => "all nodes",
        };
        write!(formatter, "{keyholder}, {policy}, load at {load}")
    }
}

/// The results of one duty.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Duty {
    /// Signatures.
    pub count: u64,
    /// Failed requests.
    pub errors: u64,
    /// The first failure's reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_error: Option<String>,
    /// Signatures per second within the bursts.
    pub per_second: f64,
    /// Median latency.
    pub p50_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// Maximum latency.
    pub max_us: u64,
}

/// Signing gaps after leader kills.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Kills {
    /// Number of kills.
    pub count: usize,
    /// Median, milliseconds.
    pub median_ms: f64,
    /// Maximum, milliseconds.
    pub max_ms: f64,
    /// All, in order, milliseconds.
    pub gaps_ms: Vec<f64>,
}

impl Kills {
    /// From the measured gaps, if there are any.
    #[must_use]
    pub fn of(gaps: Vec<Duration>) -> Option<Self> {
        let gaps_ms: Vec<f64> = gaps
            .iter()
            .map(|gap| (gap.as_secs_f64() * 1e4).round() / 10.0)
            .collect();
        let max_ms = gaps_ms.iter().copied().fold(0.0, f64::max);
        (!gaps.is_empty()).then(|| Self {
            count: gaps_ms.len(),
            median_ms: median(&gaps_ms),
            max_ms,
            gaps_ms,
        })
    }
}

/// The median; 0 if empty.
#[must_use]
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => 0.0,
        length if length % 2 == 1 => sorted[middle],
        _ => f64::midpoint(sorted[middle - 1], sorted[middle]),
    }
}

/// Divides, returning 0 if `count` is 0.
fn divide_or_zero(total: f64, count: u64) -> f64 {
    if count == 0 {
        0.0
    } else {
        total / count as f64
    }
}

pub(super) fn build_report(
    options: &BenchOptions,
    validators: usize,
    measured: &Measurements,
    plain_us: &[f64],
    counters: Option<Counters>,
    kills: Option<Kills>,
) -> Report {
    let duties: BTreeMap<&'static str, Duty> = measured
        .tallies
        .iter()
        .map(|(name, tally)| (*name, Duty::new(tally)))
        .collect();
    let count = |name: &str| duties.get(name).map_or(0, |duty| duty.count);
    let signatures = duties.values().map(|duty| duty.count).sum();
    let slashable = count("attestation") + count("block");

    let node_cpu_us_per_signature: BTreeMap<u64, f64> = measured
        .cpu
        .iter()
        .map(|(id, used)| (*id, divide_or_zero(used.as_secs_f64() * 1e6, signatures)))
        .collect();
    let all_cpu: Duration = measured.cpu.values().chain(&measured.sidecar_cpu).sum();
    let cpu_us_per_attestation = divide_or_zero(
        measured.attestation_cpu.as_secs_f64() * 1e6,
        count("attestation"),
    );
    let plain_bls_us = median(plain_us);

    Report {
        validators,
        slots: options.slots,
        distinct_roots: options.distinct_roots,
        batch: options.batch,
        connections_per_node: options.connections,
        signatures,
        errors: duties.values().map(|duty| duty.errors).sum(),
        signatures_per_second: rate_per_second(
            signatures,
            measured.tallies.values().map(|tally| tally.elapsed).sum(),
        ),
        cpu_us_per_signature: divide_or_zero(all_cpu.as_secs_f64() * 1e6, signatures),
        node_cpu_us_per_signature,
        cpu_us_per_attestation,
        keyholder_cpu_us_per_signature: measured
            .keyholder_cpu
            .map(|used| divide_or_zero(used.as_secs_f64() * 1e6, signatures)),
        keyholder_cpu_us_per_attestation: measured
            .keyholder_attestation_cpu
            .map(|used| divide_or_zero(used.as_secs_f64() * 1e6, count("attestation"))),
        sidecar_cpu_us_per_attestation: measured
            .sidecar_attestation_cpu
            .map(|used| divide_or_zero(used.as_secs_f64() * 1e6, count("attestation"))),
        plain_bls_us,
        attestation_ratio: if plain_bls_us > 0.0 {
            cpu_us_per_attestation / plain_bls_us
        } else {
            0.0
        },
        leader_fsyncs_per_slashable_signature: counters
            .map(|counters| divide_or_zero(counters.leader_fsyncs, slashable)),
        append_rpcs_per_entry: counters
            .filter(|counters| counters.leader_entries > 0.0)
            .map(|counters| counters.append_rpcs / counters.leader_entries),
        duties,
        kills,
        conditions: None,
        lone_vote: None,
    }
}

fn rate_per_second(count: u64, elapsed: Duration) -> f64 {
    let seconds = elapsed.as_secs_f64();
    if seconds > 0.0 {
        count as f64 / seconds
    } else {
        0.0
    }
}

impl Duty {
    pub(super) fn new(tally: &Tally) -> Self {
        Self {
            count: tally.signed,
            errors: tally.errors,
            first_error: tally.first_error.clone(),
            per_second: rate_per_second(tally.signed, tally.elapsed),
            p50_us: tally.latency.value_at_quantile(0.5),
            p99_us: tally.latency.value_at_quantile(0.99),
            max_us: tally.latency.max(),
        }
    }
}

impl Report {
    /// Failed requests, lone votes included.
    #[must_use]
    pub fn all_errors(&self) -> u64 {
        self.all_duties().map(|(_, duty)| duty.errors).sum()
    }

    pub(super) fn all_duties(&self) -> impl Iterator<Item = (&'static str, &Duty)> {
        let in_slots = DUTIES
            .into_iter()
            .filter_map(|name| Some((name, self.duties.get(name)?)));
        in_slots.chain(self.lone_vote.iter().map(|vote| ("lone_vote", &vote.duty)))
    }

    /// The report as human-readable text.
    #[must_use]
    pub fn text(&self) -> String {
        let mut lines = vec![
            format!(
                "{} validators, {} slots, {} roots, {} requests in flight per node{}",
                self.validators,
                self.slots,
                if self.distinct_roots {
                    "distinct"
                } else {
                    "shared"
                },
                self.connections_per_node,
                self.batch
                    .map(|size| format!(", batches of {size}"))
                    .unwrap_or_default()
            ),
            table(
                &[
                    "DUTY",
                    "SIGNED",
                    "ERRORS",
                    "PER SECOND",
                    "P50 MS",
                    "P99 MS",
                    "MAX MS",
                ],
                &self.rows(),
            ),
            format!(
                "signatures: {} ({:.0} per second), errors: {}",
                self.signatures, self.signatures_per_second, self.errors
            ),
        ];

        lines.extend(
            self.conditions
                .map(|conditions| format!("measured with: {conditions}")),
        );
        for (name, duty) in self.all_duties() {
            if let Some(error) = &duty.first_error {
                lines.push(format!("first error of {name}: {error}"));
            }
        }

        let nodes: Vec<String> = self
            .node_cpu_us_per_signature
            .iter()
            .map(|(id, cpu)| format!("node {id}: {cpu:.0}"))
            .collect();
        lines.push(format!(
            "CPU us per signature: {:.0} in total ({})",
            self.cpu_us_per_signature,
            nodes.join(", ")
        ));
        lines.push(format!(
            "CPU us per attestation, all nodes: {:.0}; one plain BLS signature: {:.0}; ratio {:.2}",
            self.cpu_us_per_attestation, self.plain_bls_us, self.attestation_ratio
        ));

        if let Some((signature, attestation)) = self
            .keyholder_cpu_us_per_signature
            .zip(self.keyholder_cpu_us_per_attestation)
        {
            lines.push(format!(
                "of those in keyholders: {signature:.0} per signature, {attestation:.0} per attestation"
            ));
        }
        if let Some(LoneVote { cpu_us, ratio, .. }) = self.lone_vote {
            lines.push(format!(
                "CPU us per lone vote, all nodes, above idle: {cpu_us:.0}; ratio {ratio:.1}"
            ));
        }
        if let Some(fsyncs) = self.leader_fsyncs_per_slashable_signature {
            lines.push(format!(
                "leader fsyncs per slashable signature: {fsyncs:.3}"
            ));
        }
        if let Some(appends) = self.append_rpcs_per_entry {
            lines.push(format!("append RPCs per Raft entry: {appends:.2}"));
        }
        if let Some(kills) = &self.kills {
            let Kills {
                count,
                median_ms,
                max_ms,
                ..
            } = kills;
            lines.push(format!(
                "leader SIGKILL to next signature, {count} kills: median {median_ms:.0} ms, max {max_ms:.0} ms"
            ));
        }

        lines.join("\n")
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let milliseconds = |us: u64| format!("{:.2}", us as f64 / 1e3);
        self.all_duties()
            .map(|(name, duty)| {
                vec![
                    name.to_owned(),
                    duty.count.to_string(),
                    duty.errors.to_string(),
                    format!("{:.0}", duty.per_second),
                    milliseconds(duty.p50_us),
                    milliseconds(duty.p99_us),
                    milliseconds(duty.max_us),
                ]
            })
            .collect()
    }
}
