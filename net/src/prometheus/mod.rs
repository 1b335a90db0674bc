//! The metrics recorder of the process, and the service behind `GET /metrics`.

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

use crate::host::HostAllowlist;
use crate::listener::HttpService;
use crate::wire::{error_response, response};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The quantiles of every summary: Web3Signer's and the exporter's defaults.
const QUANTILES: [f64; 9] = [0.0, 0.2, 0.5, 0.8, 0.9, 0.95, 0.99, 0.999, 1.0];

const LOG_DROPPED: &str = "consigner_log_lines_dropped_total";
const CLOCK: &str = "consigner_clock_seconds";

/// Installs the recorder unless it is installed: there is one per process, also when tests run several nodes in one.
pub fn recorder() -> &'static PrometheusHandle {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    RECORDER.get_or_init(|| {
        process::note_start();
        // Only an empty list is refused.
        let recorder = PrometheusBuilder::new().set_quantiles(&QUANTILES).unwrap_or_default().build_recorder();
        let handle = recorder.handle();
        if metrics::set_global_recorder(recorder).is_err() {
            tracing::warn!("another metrics recorder is installed already; metrics of this node are not served");
        }
        handle
    })
}

/// Folds recorded samples, for ever. Without it a histogram that nobody scrapes grows.
pub async fn upkeep() {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        recorder().run_upkeep();
    }
}

/// Serves `GET /metrics` to `hosts`. `before_scrape` sets gauges, and returns the series that the recorder does not hold.
pub fn service(
    hosts: HostAllowlist,
    log_lines_dropped: fn() -> u64,
    before_scrape: impl Fn() -> String + Send + Sync + 'static,
) -> impl HttpService {
    let before_scrape = Arc::new(before_scrape);
    tower::service_fn(move |request: Request<Incoming>| {
        let scrape = || render(&before_scrape(), log_lines_dropped());
        ready(Ok(refusal(&request, &hosts).unwrap_or_else(scrape)))
    })
}

fn refusal(request: &Request<Incoming>, hosts: &HostAllowlist) -> Option<Response<Full<Bytes>>> {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(http::uri::Authority::as_str)).unwrap_or_default();
    if !hosts.allows(host) {
        return Some(error_response(StatusCode::FORBIDDEN, "Host not authorized."));
    }
    if request.uri().path() != "/metrics" {
        return Some(error_response(StatusCode::NOT_FOUND, "metrics are at /metrics"));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, "only GET");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Some(response);
    }
    None
}

fn render(more_series: &str, log_lines_dropped: u64) -> Response<Full<Bytes>> {
    describe_counter!(LOG_DROPPED, "Log lines that standard error did not take");
    counter!(LOG_DROPPED).absolute(log_lines_dropped);
    describe_gauge!(CLOCK, "This machine's clock at the scrape, Unix time");
    gauge!(CLOCK).set(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
    let text = recorder().render() + more_series + &process::render();
    response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
}
