//! The sidecar's metrics. Label values are bounded: fixed words and the configured nodes.

use super::nodes::Nodes;
use http::StatusCode;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

const REQUESTS: &str = "consigner_connect_requests_total";
const DURATION: &str = "consigner_connect_request_duration_seconds";
const DUTIES_FAILED: &str = "consigner_connect_duties_failed_total";
const TRIES: &str = "consigner_connect_tries_total";
const HEDGES: &str = "consigner_connect_hedges_total";
const NODE_UP: &str = "consigner_connect_node_up";
const NODES_DOWN: &str = "consigner_connect_nodes_down";
const NODE_CURRENT: &str = "consigner_connect_node_current";
const NODE_FOREIGN: &str = "consigner_connect_node_foreign";
const RELOADS: &str = "consigner_connect_reloads_total";

/// Registers the help texts; call once, after the recorder is installed.
pub(super) fn describe() {
    describe_counter!(REQUESTS, "Client requests by outcome");
    describe_counter!(
        DUTIES_FAILED,
        "Duties that got neither a signature nor the cluster's verdict"
    );
    // Start the counter at zero, or Prometheus would not see the first failures as an increase.
    counter!(DUTIES_FAILED).increment(0);
    describe_histogram!(
        DURATION,
        "Time from receiving the request headers to the response, for forwarded requests"
    );
    describe_counter!(
        TRIES,
        "Attempts sent to nodes, including retries, by outcome"
    );
    describe_counter!(
        HEDGES,
        "Extra attempts started while an earlier one was still unanswered, by outcome (begun, won)"
    );
    describe_gauge!(NODE_UP, "1 while the node answers, by node");
    describe_gauge!(
        NODES_DOWN,
        "How many of the sidecar's present endpoints do not answer"
    );
    describe_gauge!(
        NODE_CURRENT,
        "1 for the node that is asked first for blocks and attestations, by node"
    );
    describe_gauge!(
        NODE_FOREIGN,
        "1 for a node that receives no requests because it reports belonging to another cluster, \
         by node"
    );
    describe_counter!(RELOADS, "Reloads of the certificate files by outcome");
}

/// Counts a request for which a node's answer was passed back to the client.
pub(super) fn count_response(status: StatusCode) {
    count_request(match status {
        _ if status.is_success() => "answered",
        StatusCode::PRECONDITION_FAILED => "refused",
        _ if status.is_client_error() => "client_error",
        _ => "unavailable",
    });
}

/// Counts a client's request that has ended with this outcome.
pub(super) fn count_request(outcome: &'static str) {
    counter!(REQUESTS, "outcome" => outcome).increment(1);
}

/// A guard that counts a duty as failed if it is dropped while its flag is set. The flag is cleared
/// once the duty is signed or refused for good, so a duty whose client has given up counts as
/// failed too.
pub(super) struct OpenDuty(pub(super) bool);

impl Drop for OpenDuty {
    fn drop(&mut self) {
        if self.0 {
            counter!(DUTIES_FAILED).increment(1);
        }
    }
}

/// Records the duration of a forwarded request.
pub(super) fn record_duration(elapsed: Duration) {
    histogram!(DURATION).record(elapsed.as_secs_f64());
}

/// Counts an attempt that has ended: `answered`, `redirected`, `refused`, `unavailable`, `failed`, or `dropped`
/// because another one won.
pub(super) fn count_attempt(outcome: &'static str) {
    counter!(TRIES, "outcome" => outcome).increment(1);
}

/// Counts a hedged attempt that has started (`begun`) or supplied the response (`won`).
pub(super) fn count_hedge(outcome: &'static str) {
    counter!(HEDGES, "outcome" => outcome).increment(1);
}

/// Counts a reload of the certificates.
pub(super) fn count_reload(ok: bool) {
    counter!(RELOADS, "outcome" => if ok { "done" } else { "failed" }).increment(1);
}

/// Sets the gauges; call before each scrape.
pub(super) fn update_gauges(nodes: &Nodes, first: usize) {
    // An alert cannot count these from `NODE_UP`, which is also 0 for a former endpoint.
    let down = (0..nodes.len()).filter(|node| nodes.is_down(*node));
    gauge!(NODES_DOWN).set(down.count() as f64);

    for node in 0..nodes.len() {
        let flag = |on: bool| f64::from(u8::from(on));
        gauge!(NODE_UP, "node" => nodes.host_and_port(node)).set(flag(!nodes.is_down(node)));
        gauge!(NODE_CURRENT, "node" => nodes.host_and_port(node)).set(flag(first == node));
        gauge!(NODE_FOREIGN, "node" => nodes.host_and_port(node))
            .set(flag(nodes.pin().is_foreign(node)));
    }
}

/// Sets the gauges of these nodes to 0, so that a node which is no longer an endpoint does not keep its last state.
pub(super) fn clear_gauges(nodes: &Nodes) {
    for node in 0..nodes.len() {
        for name in [NODE_UP, NODE_CURRENT, NODE_FOREIGN] {
            gauge!(name, "node" => nodes.host_and_port(node)).set(0);
        }
    }
}
