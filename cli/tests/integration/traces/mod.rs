//! Real nodes that export traces to a collector, and to one that fails.

mod collector;

use crate::common::{START, STOP, attestation, deployment, mainnet, output, start_dev_with};
use bytes::Bytes;
use collector::{Collector, Fault, Seen};
use consigner_base::durable;
use consigner_client::ClusterClient;
use consigner_dev::deployment::NodeEntry;
use consigner_dev::faults;
use consigner_dev::signing::{Duty, public_keys};
use consigner_directory::certs::CertificateDir;
use consigner_net::HttpsClient;
use consigner_rules::PublicKey;
use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status;
use rustix::process::Signal;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

const REQUEST: &str = "POST /api/v1/eth2/sign/{identifier}";
const CLIENT_SPAN: u64 = 0xc1;
const REFUSED: &str = "consigner_trace_spans_dropped_total{reason=\"refused\"}";
const UNREACHABLE: &str = "consigner_trace_spans_dropped_total{reason=\"unreachable\"}";
const QUEUE_FULL: &str = "consigner_trace_spans_dropped_total{reason=\"queue_full\"}";

struct Cluster {
    dev: Dev,
    dir: TempDir,
    nodes: Vec<NodeEntry>,
    signer: ClusterClient,
    keys: Vec<PublicKey>,
}

impl Cluster {
    async fn start(nodes: u16, overlay: &str, variables: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, overlay).unwrap();
        let line = format!(
            "--nodes {nodes} --base-port {} --validators 16 --config-overlay",
            reserve_nodes(nodes)
        );
        let arguments: Vec<&str> = line.split(' ').chain(file.path().to_str()).collect();

        let mut dev = start_dev_with(dir.path(), &arguments, variables);
        dev.until_ready();

        let deployment = deployment(dir.path());
        let signer = deployment.signer(16).unwrap();
        let keys = public_keys(&signer).await.unwrap();
        Self {
            dev,
            dir,
            nodes: deployment.nodes,
            signer,
            keys,
        }
    }

    async fn ask(
        &self,
        node: &NodeEntry,
        duty: &Duty,
        headers: &[(&str, &str)],
    ) -> consigner_net::Response {
        let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        let headers: Vec<_> = headers.iter().map(header).collect();
        let path = format!("/api/v1/eth2/sign/{}", duty.public_key);
        let client = self.signer.only(&node.api_url);
        client
            .call(Method::POST, &path, &headers, duty.body.clone(), START)
            .await
            .unwrap()
            .response
    }

    /// Has the first node sign a new attestation, in a new trace. Returns its id.
    async fn sign(&self) -> u128 {
        static STEP: AtomicU64 = AtomicU64::new(1);
        let step = STEP.fetch_add(1, Ordering::Relaxed);
        let duty = attestation(&mainnet(), self.keys[0], step, 1);

        let answer = self
            .ask(
                &self.nodes[0],
                &duty,
                &[("traceparent", &traceparent(step.into()))],
            )
            .await;
        assert_eq!(answer.status, StatusCode::OK);
        step.into()
    }

    async fn metric(&self, name: &str) -> Option<u64> {
        let client = HttpsClient::plain(0).unwrap();
        let page = client
            .request(
                Method::GET,
                &self.nodes[0].metrics_url,
                &[],
                Bytes::new(),
                START,
            )
            .await
            .unwrap();
        String::from_utf8_lossy(&page.body)
            .lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }

    /// Stops the nodes, which send their last spans, and returns the log of the first.
    fn stop(mut self) -> String {
        self.dev.signal(Signal::TERM);
        assert!(self.dev.ended(STOP).success());
        std::fs::read_to_string(self.dir.path().join("node1/log")).unwrap()
    }
}

fn traceparent(trace_id: u128) -> String {
    format!("00-{trace_id:032x}-{CLIENT_SPAN:016x}-01")
}

async fn request_span(collector: &Collector, trace_id: u128) -> Seen {
    let is_request =
        |seen: &Seen| seen.span.name == REQUEST && seen.span.trace_id == trace_id.to_be_bytes();
    collector.find("the span of the request", is_request).await
}

/// Waits for a child that did not fail: on a busy machine an earlier try may time out.
async fn child(collector: &Collector, parent: &Seen, name: &str, kind: SpanKind) -> Seen {
    let is_child =
        |seen: &Seen| seen.span.parent_span_id == parent.span.span_id && seen.span.name == name;
    let child = collector
        .find(name, |seen| is_child(seen) && seen.span.status.is_none())
        .await;
    assert_eq!(
        (child.span.kind(), &child.span.trace_id),
        (kind, &parent.span.trace_id),
        "{name}"
    );

    let times = [
        parent.span.start_time_unix_nano,
        child.span.start_time_unix_nano,
        child.span.end_time_unix_nano,
        parent.span.end_time_unix_nano,
    ];
    assert!(
        times.is_sorted() && times[1] < times[2],
        "{name}: {times:?}"
    );
    child
}

/// The leader's span of a request that another node got.
async fn forwarded_record(collector: &Collector, request: &Seen) -> Seen {
    let authorize = child(collector, request, "authorize", SpanKind::Internal).await;
    let forward = child(collector, &authorize, "forward", SpanKind::Client).await;
    let record = child(collector, &forward, "record", SpanKind::Server).await;

    assert_eq!(
        record.get("service.instance.id"),
        forward.get("consigner.leader")
    );
    assert_ne!(
        record.get("service.instance.id"),
        request.get("service.instance.id")
    );
    assert_eq!(
        record.get("consigner.log_index"),
        forward.get("consigner.log_index")
    );
    record
}

/// Requests at once share a call to the leader; every other one is sampled.
async fn signatures_at_a_follower(cluster: &Cluster, follower: &NodeEntry, collector: &Collector) {
    let requests = (1..).zip(&cluster.keys).map(async |(trace_id, key)| {
        let mut parent = traceparent(trace_id);
        if trace_id % 2 == 0 {
            parent = parent.replace("-01", "-00");
        }
        let duty = attestation(&mainnet(), *key, 0, 1);
        cluster
            .ask(
                follower,
                &duty,
                &[("traceparent", &parent), ("tracestate", "vendor=1")],
            )
            .await
    });

    let answers = futures::future::join_all(requests).await;
    assert!(
        answers.iter().all(|answer| answer.status == StatusCode::OK),
        "{answers:?}"
    );

    for ((trace_id, key), answer) in (1..).zip(&cluster.keys).zip(&answers).step_by(2) {
        let request = request_span(collector, trace_id).await;
        assert_eq!(request.span.parent_span_id, CLIENT_SPAN.to_be_bytes());
        assert_eq!(
            (request.span.kind(), request.span.trace_state.as_str()),
            (SpanKind::Server, "vendor=1")
        );
        for (name, value) in [
            ("service.name", "consigner"),
            ("service.version", env!("CARGO_PKG_VERSION")),
            ("service.instance.id", &format!("node{}", follower.id)),
            ("http.response.status_code", "200"),
            ("consigner.type", "ATTESTATION"),
            ("consigner.outcome", "signed"),
            ("consigner.client", "dev-client"),
            ("consigner.public_key", &key.to_string()),
            (
                "consigner.epoch",
                &(mainnet().newest_fork_epoch() + 10).to_string(),
            ),
        ] {
            assert_eq!(request.get(name), value, "{request:?}");
        }

        assert!(matches!(
            forwarded_record(collector, &request)
                .await
                .get("consigner.verdict"),
            "safe" | "repeat"
        ));

        let sign = child(collector, &request, "sign", SpanKind::Internal).await;
        assert!(
            sign.get("thread.name").starts_with("consigner-sign-"),
            "{sign:?}"
        );

        let body = String::from_utf8_lossy(&answer.body);
        let signature = &body.split_once("0x").unwrap().1[..32];
        assert!(!format!("{:?}", collector.trace(trace_id)).contains(signature));
    }
}

/// A batch is one trace, which tells of the key that was not signed.
async fn batch_at_a_follower(cluster: &Cluster, follower: &NodeEntry, collector: &Collector) {
    let keys = [cluster.keys[1], cluster.keys[2], PublicKey([1; 48])];
    let message: serde_json::Value =
        serde_json::from_slice(&attestation(&mainnet(), keys[0], 1, 1).body).unwrap();
    let body = serde_json::json!({"identifiers": keys, "signing_request": message}).to_string();
    let headers = [(
        "traceparent".parse().unwrap(),
        traceparent(100).parse().unwrap(),
    )];
    let client = cluster.signer.only(&follower.api_url);

    client
        .call(
            Method::POST,
            "/api/v1/eth2/sign",
            &headers,
            body.into(),
            START,
        )
        .await
        .unwrap();

    let request = collector
        .find("the span of the batch", |seen| {
            seen.span.name == "POST /api/v1/eth2/sign"
        })
        .await;
    let attributes = [
        "consigner.keys",
        "consigner.keys_signed",
        "consigner.outcome",
    ]
    .map(|name| request.get(name));
    assert_eq!(attributes, ["3", "2", "unknown_key"]);
    forwarded_record(collector, &request).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_request_is_one_trace_across_follower_leader_and_signing_thread() {
    let collector = Collector::start(None).await;
    // The follower must stay one, also if a busy machine stalls the leader.
    let long_lease = [("CONSIGNER_RAFT_LEASE", "4s")];
    let cluster = Cluster::start(
        3,
        &format!("traces: {{endpoint: \"{}\"}}", collector.url),
        &long_lease,
    )
    .await;

    let leader = faults::leader(&deployment(cluster.dir.path()).admin().unwrap())
        .await
        .unwrap();
    let follower = cluster.nodes.iter().find(|node| node.id != leader).unwrap();

    signatures_at_a_follower(&cluster, follower, &collector).await;
    batch_at_a_follower(&cluster, follower, &collector).await;

    let chain = mainnet();
    let key = cluster.keys[0];
    let ask = async |trace_id, duty: Duty| {
        let status = cluster
            .ask(follower, &duty, &[("traceparent", &traceparent(trace_id))])
            .await
            .status;
        let request = request_span(&collector, trace_id).await;
        assert_eq!(request.get("http.response.status_code"), status.as_str());
        request
    };

    let refused = ask(101, attestation(&chain, key, 0, 2)).await;
    assert_eq!(
        (refused.get("consigner.outcome"), &refused.span.status),
        ("refused", &None)
    );
    assert!(
        refused.get("consigner.reason").contains("already signed"),
        "{refused:?}"
    );
    assert_eq!(
        forwarded_record(&collector, &refused)
            .await
            .get("consigner.verdict"),
        "refused"
    );

    let randao = Duty {
        public_key: key,
        body: chain.randao(chain.first_slot(chain.newest_fork_epoch())),
    };
    let unslashable = ask(102, randao.clone()).await;
    child(&collector, &unslashable, "sign", SpanKind::Internal).await;

    let malformed = ask(
        103,
        Duty {
            public_key: key,
            body: "{".into(),
        },
    )
    .await;
    assert_eq!(malformed.get("consigner.outcome"), "malformed");

    let twice = [
        ("traceparent", &*traceparent(104)),
        ("traceparent", &traceparent(104)),
    ];
    for (headers, key) in [
        &twice[..],
        &[("traceparent", "nonsense"), ("tracestate", "a=1")],
        &[],
    ]
    .iter()
    .zip(&cluster.keys)
    {
        let duty = Duty {
            public_key: *key,
            ..randao.clone()
        };
        assert_eq!(
            cluster.ask(follower, &duty, headers).await.status,
            StatusCode::OK
        );
        let is_new_trace = |seen: &Seen| {
            seen.span.parent_span_id.is_empty()
                && seen.get("consigner.public_key") == key.to_string()
        };
        assert_eq!(
            collector
                .find("a new trace", is_new_trace)
                .await
                .span
                .trace_state,
            ""
        );
    }

    let others = || cluster.nodes.iter().filter(|node| node.id != follower.id);
    others().for_each(|node| faults::signal_pid(node.pid, Signal::STOP));
    let unavailable = ask(105, attestation(&chain, key, 1, 1)).await;
    others().for_each(|node| faults::signal_pid(node.pid, Signal::CONT));

    assert_eq!(
        (
            unavailable.get("consigner.outcome"),
            unavailable.get("error.type")
        ),
        ("unavailable", "503")
    );
    assert_eq!(
        unavailable.span.status.unwrap().code(),
        status::StatusCode::Error
    );

    cluster.stop();
    for (trace_id, spans) in [(2, 0), (16, 0), (102, 3), (103, 1), (104, 0)] {
        assert_eq!(collector.trace(trace_id).len(), spans, "trace {trace_id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_failing_collector_costs_counted_drops_and_no_signature() {
    let collector = Collector::start(None).await;
    let cluster = Cluster::start(
        1,
        &format!("traces: {{endpoint: \"{}\"}}", collector.url),
        &[],
    )
    .await;

    for name in [
        "consigner_trace_spans_exported_total",
        REFUSED,
        UNREACHABLE,
        QUEUE_FULL,
    ] {
        assert_eq!(cluster.metric(name).await, Some(0), "{name}");
    }

    collector
        .state()
        .faults
        .push_back(Fault::Status(StatusCode::SERVICE_UNAVAILABLE));
    let retried = request_span(&collector, cluster.sign().await).await;
    let authorize = child(&collector, &retried, "authorize", SpanKind::Internal).await;
    child(&collector, &authorize, "record", SpanKind::Internal).await;
    assert_eq!(cluster.metric(REFUSED).await, Some(0));

    let sign_until_it_grows = async |name| {
        let before = cluster.metric(name).await;
        until(name, async || {
            cluster.sign().await > 0 && cluster.metric(name).await > before
        })
        .await;
    };

    for (fault, name) in [
        (Fault::RejectOne, REFUSED),
        (Fault::Status(StatusCode::UNAUTHORIZED), REFUSED),
        (Fault::Hang, UNREACHABLE),
    ] {
        collector.state().faults.push_back(fault);
        sign_until_it_grows(name).await;
    }

    request_span(&collector, cluster.sign().await).await;

    drop(collector);
    sign_until_it_grows(UNREACHABLE).await;
    let log = cluster.stop();
    assert!(
        log.contains("spans are dropped") && log.contains("node stopped"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_behind_tls_gets_a_renewed_token_and_the_last_spans() {
    let dir = tempfile::tempdir().unwrap();
    let certs = CertificateDir::new(dir.path().to_owned());
    certs.ensure(["collector"].into_iter()).unwrap();
    let collector = Collector::start(Some(&certs)).await;

    let headers = dir.path().join("headers");
    let write = |text: &str| durable::replace(&headers, text.as_bytes(), durable::SECRET).unwrap();
    write("Authorization: Bearer first-token\n");
    let overlay = format!(
        "traces: {{endpoint: \"{}\", sample-ratio: 0, ca: {}, headers-file: {}}}",
        collector.url,
        certs.cert("ca").display(),
        headers.display()
    );

    let cluster = Cluster::start(1, &overlay, &[]).await;
    request_span(&collector, cluster.sign().await).await;
    assert_eq!(
        collector.state().headers["authorization"],
        "Bearer first-token"
    );

    write("bare-token\n");
    let config = cluster.dir.path().join("node1/config.yaml");
    let (code, stdout, stderr) = output(&["config", "check", "--config", config.to_str().unwrap()]);
    let printed = stdout + &stderr;
    assert!(
        code != 0 && printed.contains("traces.headers-file") && !printed.contains("bare-token"),
        "{printed}"
    );

    write("Authorization: Bearer second-token\n");
    collector
        .state()
        .faults
        .push_back(Fault::Status(StatusCode::UNAUTHORIZED));
    cluster.sign().await;
    until("the refusal", async || {
        cluster.metric(REFUSED).await > Some(0)
    })
    .await;

    let unsampled = attestation(&mainnet(), cluster.keys[1], 0, 1);
    assert_eq!(
        cluster.ask(&cluster.nodes[0], &unsampled, &[]).await.status,
        StatusCode::OK
    );

    // The stop has no time for a new connection on a busy machine.
    request_span(&collector, cluster.sign().await).await;
    let last = cluster.sign().await;
    let log = cluster.stop();

    assert_eq!(collector.trace(last).len(), 4);
    assert_eq!(
        collector.state().headers["authorization"],
        "Bearer second-token"
    );
    assert!(
        collector
            .state()
            .spans
            .iter()
            .all(|seen| !seen.span.parent_span_id.is_empty()),
        "the ratio is 0"
    );
    assert!(
        !log.contains("first-token") && !log.contains("second-token"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_endpoint_in_its_settings_a_node_sends_nothing() {
    let collector = Collector::start(None).await;
    let cluster = Cluster::start(1, "{}", &[("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url)]).await;

    cluster.sign().await;
    assert_eq!(cluster.metric(REFUSED).await, None);
    cluster.stop();
    assert!(collector.state().headers.is_empty());
}
