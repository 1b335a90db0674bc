//! The metrics recorder of the process, and the service of the metrics listener.

mod process;

use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{ALLOW, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use serde_json::json;

use crate::host::HostAllowlist;
use crate::listener::HttpService;
use crate::wire::{error_body, error_response, response};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The quantiles of every summary: Web3Signer's and the exporter's defaults.
const QUANTILES: [f64; 9] = [0.0, 0.2, 0.5, 0.8, 0.9, 0.95, 0.99, 0.999, 1.0];

const LOG_DROPPED: &str = "consigner_log_lines_dropped_total";
const CLOCK: &str = "consigner_clock_seconds";

static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();

/// Installs the recorder unless it is installed: there is one per process, also when tests run
/// several nodes in one.
pub fn recorder() -> &'static PrometheusHandle {
    RECORDER.get_or_init(|| {
        process::record_start_time();
        // `set_quantiles` fails only for an empty list.
        let recorder = PrometheusBuilder::new()
            .set_quantiles(&QUANTILES)
            .unwrap_or_default()
            .build_recorder();
        let handle = recorder.handle();

        if metrics::set_global_recorder(recorder).is_err() {
            tracing::warn!(
                "another metrics recorder is installed already; metrics of this node are not served"
            );
        }
        handle
    })
}

/// Periodically folds recorded samples. Without it, a histogram that nobody scrapes keeps growing.
pub async fn upkeep() {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        if let Some(recorder) = RECORDER.get() {
            recorder.run_upkeep();
        }
    }
}

/// Serves `GET /metrics` to `hosts`. The probes `/upcheck` and `/ready` are served to any host,
/// because the kubelet sends the pod's address as the Host. `before_scrape` sets gauges, and
/// returns the series that the recorder does not hold.
pub fn service(
    hosts: HostAllowlist,
    log_lines_dropped: fn() -> u64,
    readiness: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    before_scrape: impl Fn() -> String + Send + Sync + 'static,
) -> impl HttpService {
    let handler = Arc::new(move |request: Request<Incoming>| {
        let is_host_allowed = hosts.allows(request_host(&request));
        match request.uri().path() {
            "/upcheck" => respond_to_get(&request, || {
                response(StatusCode::OK, "text/plain; charset=utf-8", "OK".to_owned())
            }),
            "/ready" => respond_to_get(&request, || ready_response(readiness(), is_host_allowed)),
            _ if !is_host_allowed => error_response(StatusCode::FORBIDDEN, "Host not authorized."),
            "/metrics" => {
                respond_to_get(&request, || render(&before_scrape(), log_lines_dropped()))
            }
            _ => error_response(
                StatusCode::NOT_FOUND,
                "metrics are at /metrics, probes at /ready and /upcheck",
            ),
        }
    });

    tower::service_fn(move |request| ready(Ok(handler(request))))
}

/// A service that answers every request as `/ready` does when the node is not ready, giving
/// `reason`.
pub fn unavailable(hosts: HostAllowlist, reason: fn() -> String) -> impl HttpService {
    let handler = Arc::new(move |request: Request<Incoming>| {
        ready_response(Err(reason()), hosts.allows(request_host(&request)))
    });
    tower::service_fn(move |request| ready(Ok(handler(request))))
}

fn request_host(request: &Request<Incoming>) -> &str {
    let header = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok());
    header
        .or_else(|| request.uri().authority().map(http::uri::Authority::as_str))
        .unwrap_or_default()
}

fn respond_to_get(
    request: &Request<Incoming>,
    respond: impl FnOnce() -> Response<Full<Bytes>>,
) -> Response<Full<Bytes>> {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return respond();
    }

    let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, "only GET");
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

/// A reason may name members and key services, so only an allowed host gets it.
fn ready_response(readiness: Result<(), String>, is_host_allowed: bool) -> Response<Full<Bytes>> {
    let Err(reason) = readiness else {
        return response(
            StatusCode::OK,
            "application/json",
            json!({"ready": true}).to_string(),
        );
    };

    let reason = if is_host_allowed {
        &reason
    } else {
        "the reason is shown only to hosts in metrics.host-allowlist"
    };
    let status = StatusCode::SERVICE_UNAVAILABLE;
    response(
        status,
        "application/json",
        error_body(status, json!({"ready": false, "error": reason})).to_string(),
    )
}

fn render(more_series: &str, log_lines_dropped: u64) -> Response<Full<Bytes>> {
    describe_counter!(
        LOG_DROPPED,
        "Log lines that could not be written to standard error"
    );
    counter!(LOG_DROPPED).absolute(log_lines_dropped);

    describe_gauge!(CLOCK, "This machine's clock at the scrape, Unix time");
    gauge!(CLOCK).set(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64(),
    );

    let text = recorder().render() + more_series + &process::render();
    response(
        StatusCode::OK,
        "text/plain; version=0.0.4; charset=utf-8",
        text,
    )
}
