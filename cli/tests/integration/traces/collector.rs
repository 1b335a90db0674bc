//! An OTLP/HTTP collector that decodes what it gets.

use bytes::Bytes;
use consigner_directory::certs::CertificateDir;
use consigner_net::tls::{ALPN_API, ClientAuth, ListenerTls};
use consigner_net::{HttpListener, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls};
use consigner_testkit::wait::until;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A span, with its attributes and those of its node as text.
#[derive(Debug, Clone)]
pub struct Seen {
    pub span: Span,
    pub attributes: BTreeMap<String, String>,
}

impl Seen {
    pub fn get(&self, key: &str) -> &str {
        self.attributes.get(key).map_or("", String::as_str)
    }
}

/// How one request is answered, other than by taking it.
pub enum Fault {
    Status(StatusCode),
    RejectOne,
    Hang,
}

#[derive(Default)]
pub struct State {
    /// For the next requests.
    pub faults: VecDeque<Fault>,
    pub spans: Vec<Seen>,
    /// Of the newest request.
    pub headers: HeaderMap,
}

pub struct Collector {
    pub url: String,
    state: Arc<Mutex<State>>,
    _stop: DropGuard,
}

impl Collector {
    /// With `certs` it speaks TLS, as `collector`.
    pub async fn start(certs: Option<&CertificateDir>) -> Self {
        let tls = certs.map(|certs| {
            let files = ServerTls {
                cert: certs.cert("collector"),
                key: certs.key("collector"),
                client_ca: certs.cert("ca"),
            };
            ReloadableTls::load(
                ListenerTls {
                    client_auth: ClientAuth::Optional,
                    ..files.into()
                },
                ALPN_API,
            )
            .unwrap()
        });
        let scheme = if tls.is_some() { "https" } else { "http" };

        let limits = ListenerLimits {
            drain_timeout: Duration::ZERO,
            ..ListenerLimits::default()
        };
        let options = ListenerOptions {
            name: "collector".into(),
            addr: "127.0.0.1:0".parse().unwrap(),
            tls,
            limits,
        };
        let listener = HttpListener::bind(options).await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr());

        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let stop = CancellationToken::new();
        tokio::spawn(listener.serve(
            tower::service_fn(move |request| answer(Arc::clone(&shared), request)),
            stop.clone(),
        ));
        Self {
            url,
            state,
            _stop: stop.drop_guard(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The spans of a trace so far.
    pub fn trace(&self, trace_id: u128) -> Vec<Seen> {
        self.state()
            .spans
            .iter()
            .filter(|seen| seen.span.trace_id == trace_id.to_be_bytes())
            .cloned()
            .collect()
    }

    /// Waits for a span.
    pub async fn find(&self, what: &str, matches: impl Fn(&Seen) -> bool) -> Seen {
        let look = || {
            self.state()
                .spans
                .iter()
                .find(|seen| matches(seen))
                .cloned()
        };
        until(what, async || look().is_some()).await;
        look().unwrap()
    }
}

async fn answer(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, !> {
    let (head, body) = request.into_parts();
    assert_eq!(
        (head.method.as_str(), head.uri.path()),
        ("POST", "/v1/traces")
    );
    assert_eq!(head.headers["content-type"], "application/x-protobuf");

    let request =
        ExportTraceServiceRequest::decode(body.collect().await.unwrap().to_bytes()).unwrap();
    state.lock().unwrap().headers = head.headers;

    let fault = state.lock().unwrap().faults.pop_front();
    let mut response = Response::new(Full::default());
    match fault {
        None => state.lock().unwrap().spans.extend(spans(request)),
        Some(Fault::Status(status)) => *response.status_mut() = status,
        Some(Fault::RejectOne) => {
            let partial_success = Some(ExportTracePartialSuccess {
                rejected_spans: 1,
                error_message: "old".into(),
            });
            *response.body_mut() = ExportTraceServiceResponse { partial_success }
                .encode_to_vec()
                .into();
        }
        Some(Fault::Hang) => std::future::pending().await,
    }

    Ok(response)
}

fn spans(request: ExportTraceServiceRequest) -> Vec<Seen> {
    let mut seen = Vec::new();
    for of_node in request.resource_spans {
        let resource = of_node.resource.unwrap();
        for span in of_node
            .scope_spans
            .into_iter()
            .flat_map(|scope| scope.spans)
        {
            let attributes = resource
                .attributes
                .iter()
                .chain(&span.attributes)
                .map(as_text)
                .collect();
            seen.push(Seen { span, attributes });
        }
    }
    seen
}

fn as_text(attribute: &KeyValue) -> (String, String) {
    let text = match attribute.value.clone().and_then(|value| value.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?}"),
    };
    (attribute.key.clone(), text)
}
