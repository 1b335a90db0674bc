//! Scripted nodes behind real TLS listeners, a sidecar in front of them, and a plain client.

use super::pki::Pki;
use crate::{ConnectOptions, Listen, Sidecar};
use bytes::Bytes;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::wire::{CAN_WAIT_HEADER, INSTANCE_HEADER, OWN_SETTING_HEADER, WAIT_MS_HEADER};
use consigner_net::{ClientTls, HostAllowlist, HttpsClient, Peer, Response};
use consigner_net::{HttpListener, ListenerLimits, ListenerOptions};
use consigner_testkit::process::raise_open_file_limit;
use consigner_testkit::wait::{ignore_stalls, until};
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

/// Far beyond what a loaded machine needs.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub const SIGN: &str = "/api/v1/eth2/sign/0xab";

/// What a node does with requests below `/api`.
#[derive(Debug, Clone)]
pub enum Manner {
    Answer(u16, &'static str, &'static str),
    /// Answers with this status, and says that its own settings are the reason.
    RefusesAlone(u16),
    /// Signs after this time.
    Late(Duration),
    /// Redirects to the same path below this base URL.
    Redirect(String),
    /// Redirects to exactly this URL.
    RedirectTo(String),
    /// Takes the request and never answers; everything else it answers.
    Frozen,
    /// As a balancer one of whose machines is frozen: connections that were used before lead to
    /// that one.
    FrozenBehind,
    /// Takes the request and breaks the connection.
    Dies,
    /// Tells a caller that can wait to do so for this long, and signs for any other.
    Defers(Duration),
    /// Answers `signed` once it is told to.
    Held(Arc<Notify>),
    /// Signs once it gets a permit, which it uses up.
    Gated(Arc<Semaphore>),
}

pub const SIGNED: Manner = Manner::Answer(200, "application/json", r#"{"signature":"0x01"}"#);
pub const NOT_NOW: Manner = Manner::Answer(
    503,
    "application/json",
    r#"{"code":503,"message":"no leader","error":"no leader"}"#,
);

/// A request below `/api` that a node received.
#[derive(Debug, Clone)]
pub struct Seen {
    pub method: Method,
    pub path: String,
    pub authority: Option<String>,
    /// The sidecar's end of the connection.
    pub from: SocketAddr,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The common name of the caller's certificate.
    pub caller: Option<String>,
}

#[derive(Clone)]
pub struct FakeNode {
    pub url: String,
    manner: Arc<Mutex<Manner>>,
    seen: Arc<Mutex<Vec<Seen>>>,
    arrived: Arc<Notify>,
    /// The instance that its responses name.
    instance: Arc<Mutex<Option<&'static str>>>,
    leads: Arc<AtomicBool>,
    /// How long it takes any request to arrive.
    distance: Arc<Mutex<Duration>>,
    /// Connections that were used.
    known: Arc<Mutex<BTreeSet<SocketAddr>>>,
    stop: CancellationToken,
}

impl FakeNode {
    pub async fn start(world: &World, manner: Manner) -> Self {
        let listener = HttpListener::bind(ListenerOptions {
            name: "fake".to_owned(),
            addr: "127.0.0.1:0".parse().unwrap(),
            tls: world.pki.server(),
            limits: ListenerLimits {
                drain_timeout: Duration::ZERO,
                ..ListenerLimits::default()
            },
        });
        let listener = listener.await.unwrap();

        let node = Self {
            url: format!("https://{}", listener.local_addr()),
            manner: Arc::new(Mutex::new(manner)),
            seen: Arc::default(),
            arrived: Arc::default(),
            instance: Arc::default(),
            leads: Arc::default(),
            distance: Arc::default(),
            known: Arc::default(),
            stop: CancellationToken::new(),
        };

        let own = node.clone();
        let service = tower::service_fn(move |request| {
            let node = own.clone();
            async move {
                let mut answer = node.answer(request).await;
                let instance = *node.instance.lock().unwrap();
                answer
                    .headers_mut()
                    .extend(instance.map(|id| (INSTANCE_HEADER, HeaderValue::from_static(id))));
                Ok::<_, !>(answer)
            }
        });
        tokio::spawn(listener.serve(service, node.stop.clone()));

        node
    }

    async fn answer(&self, request: Request<Incoming>) -> http::Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let path = head.uri.path_and_query().unwrap().to_string();
        let peer = head.extensions.get::<Peer>().unwrap();
        let from = peer.addr;
        let manner = self.manner.lock().unwrap().clone();
        let is_known = self.known.lock().unwrap().contains(&from);
        if !matches!(manner, Manner::FrozenBehind) {
            self.known.lock().unwrap().insert(from);
        }

        let distance = *self.distance.lock().unwrap();
        if !distance.is_zero() {
            tokio::time::sleep(distance).await;
        }
        match path.as_str() {
            "/upcheck" | "/ready" => return response(200, "text/plain", "OK"),
            "/leader" => {
                let status = if self.leads.load(Ordering::Relaxed) {
                    200
                } else {
                    503
                };
                return response(status, "application/json", "{}");
            }
            _ => {}
        }

        let caller = peer
            .certificate
            .as_ref()
            .and_then(|certificate| certificate.common_name.clone());
        let body = body.collect().await.unwrap().to_bytes();
        let can_wait = head.headers.contains_key(CAN_WAIT_HEADER);
        self.seen.lock().unwrap().push(Seen {
            method: head.method,
            path: path.clone(),
            authority: head.uri.authority().map(ToString::to_string),
            from,
            headers: head.headers,
            body,
            caller,
        });
        self.arrived.notify_one();

        let location = match manner {
            Manner::FrozenBehind if is_known => std::future::pending().await,
            Manner::Defers(wait) if can_wait => {
                let mut response = response(425, "application/json", "{}");
                let wait_ms = u64::try_from(wait.as_millis()).unwrap();
                response
                    .headers_mut()
                    .insert(WAIT_MS_HEADER, wait_ms.into());
                return response;
            }
            Manner::FrozenBehind | Manner::Defers(_) => {
                return response(200, "application/json", r#"{"signature":"0x01"}"#);
            }
            Manner::Answer(status, kind, body) => return response(status, kind, body),
            Manner::RefusesAlone(status) => {
                let mut response = response(status, "text/plain", "not here");
                let setting = HeaderValue::from_static("api.clients");
                response.headers_mut().insert(OWN_SETTING_HEADER, setting);
                return response;
            }
            Manner::Late(delay) => {
                tokio::time::sleep(delay).await;
                return response(200, "application/json", r#"{"signature":"0x01"}"#);
            }
            Manner::Frozen => std::future::pending().await,
            Manner::Dies => {
                self.stop.cancel();
                std::future::pending().await
            }
            Manner::Held(go) => {
                go.notified().await;
                return response(200, "text/plain", "signed");
            }
            Manner::Gated(gate) => {
                gate.acquire().await.unwrap().forget();
                return response(200, "application/json", r#"{"signature":"0x01"}"#);
            }
            Manner::Redirect(base) => format!("{base}{path}"),
            Manner::RedirectTo(url) => url,
        };

        let mut response = response(307, "text/plain", "");
        response
            .headers_mut()
            .insert(LOCATION, location.parse().unwrap());
        response
    }

    pub fn behave(&self, manner: Manner) {
        *self.manner.lock().unwrap() = manner;
    }

    /// Becomes a node of this instance.
    pub fn join(&self, instance: &'static str) {
        *self.instance.lock().unwrap() = Some(instance);
    }

    /// Cuts all connections, and listens no more.
    pub fn die(&self) {
        self.stop.cancel();
    }

    pub fn lead(&self) {
        self.leads.store(true, Ordering::Relaxed);
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    pub fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }

    pub fn move_away(&self, distance: Duration) {
        *self.distance.lock().unwrap() = distance;
    }

    /// Waits for a sidecar's connection of each lane, and returns them.
    pub async fn until_connected(&self) -> BTreeSet<SocketAddr> {
        let known = || self.known.lock().unwrap().clone();
        until("three connections", async || known().len() >= 3).await;
        known()
    }

    /// Waits for a request below `/api`.
    pub async fn asked(&self) {
        self.arrived.notified().await;
    }
}

fn response(status: u16, kind: &'static str, body: &'static str) -> http::Response<Full<Bytes>> {
    http::Response::builder()
        .status(status)
        .header(CONTENT_TYPE, kind)
        .body(Full::from(body))
        .unwrap()
}

/// Certificates, a client, and a clock that stands still while the machine is busy. One for each test.
pub struct World {
    pub dir: tempfile::TempDir,
    pub pki: Pki,
    tls: ClientTls,
    client: HttpsClient,
}

impl World {
    pub fn new() -> Self {
        ignore_stalls();
        raise_open_file_limit();
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::new();
        let tls = pki.client_files("dev-client");
        let client = HttpsClient::new(client_config(&tls, ALPN_API).unwrap(), 8);
        Self {
            dir,
            pki,
            tls,
            client,
        }
    }

    pub fn tls(&self) -> ClientTls {
        self.tls.clone()
    }

    /// Timeouts that no loaded machine reaches, so that no second attempt changes which node sees a
    /// request.
    pub fn options(&self, endpoints: &[&str]) -> ConnectOptions {
        ConnectOptions {
            may_be_admin: true,
            listen: Listen::Tcp("127.0.0.1:0".parse().unwrap()),
            metrics: None,
            key_manager: None,
            allow_non_loopback: false,
            hosts: HostAllowlist::parse(&["127.0.0.1", "localhost"]).unwrap(),
            endpoints: endpoints.iter().map(|url| (*url).to_owned()).collect(),
            tls: self.tls(),
            deadline: Duration::from_secs(50),
            try_timeout: Duration::from_secs(30),
            // Only the order of the list decides, until a node has failed.
            tie_margin: Duration::from_secs(10),
            memory_limit: None,
            follow_any: false,
        }
    }

    /// For tests that wait until the sidecar gives up.
    pub fn impatient_options(&self, endpoints: &[&str], deadline: Duration) -> ConnectOptions {
        ConnectOptions {
            deadline,
            try_timeout: deadline / 2,
            ..self.options(endpoints)
        }
    }

    /// For tests with a node that does not answer.
    pub async fn hedging_sidecar(&self, nodes: &[&FakeNode]) -> Sidecar {
        let urls: Vec<&str> = nodes.iter().map(|node| node.url.as_str()).collect();
        let options = ConnectOptions {
            try_timeout: Duration::from_secs(1),
            tie_margin: Duration::from_secs(1),
            ..self.options(&urls)
        };
        Sidecar::start(options).await.unwrap()
    }

    pub async fn sidecar(&self, nodes: &[&FakeNode]) -> Sidecar {
        let urls: Vec<&str> = nodes.iter().map(|node| node.url.as_str()).collect();
        Sidecar::start(self.options(&urls)).await.unwrap()
    }

    pub async fn send(
        &self,
        sidecar: &Sidecar,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Response {
        let headers: Vec<(HeaderName, HeaderValue)> = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect();

        let url = format!("{}{path}", sidecar.listen);
        self.client
            .request(method, &url, &headers, body.into(), PATIENCE)
            .await
            .unwrap()
    }

    pub async fn sign(&self, sidecar: &Sidecar) -> Response {
        self.send(
            sidecar,
            Method::POST,
            SIGN,
            &[("content-type", "application/json")],
            "{}",
        )
        .await
    }

    /// A request to sign on a task of its own.
    pub fn send_later(&self, sidecar: &Sidecar) -> tokio::task::JoinHandle<Response> {
        self.send_type_later(sidecar, "ATTESTATION")
    }

    pub fn send_type_later(
        &self,
        sidecar: &Sidecar,
        kind: &str,
    ) -> tokio::task::JoinHandle<Response> {
        let body = Bytes::from(format!(r#"{{"type": "{kind}"}}"#));
        let (client, url) = (self.client.clone(), format!("{}{SIGN}", sidecar.listen));
        tokio::spawn(async move {
            client
                .request(Method::POST, &url, &[], body, PATIENCE)
                .await
                .unwrap()
        })
    }

    /// The text at a URL.
    pub async fn absolute(&self, url: &str) -> String {
        self.call(Method::GET, url).await
    }

    /// The text of the answer to a request without a body.
    pub async fn call(&self, method: Method, url: &str) -> String {
        let answer = self
            .client
            .request(method, url, &[], Bytes::new(), PATIENCE)
            .await
            .unwrap();
        String::from_utf8(answer.body.to_vec()).unwrap()
    }

    pub async fn get(&self, sidecar: &Sidecar, path: &str) -> Response {
        self.send(sidecar, Method::GET, path, &[], "").await
    }
}

pub fn error_of(response: &Response) -> String {
    let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(
        (body["code"].as_u64(), &body["message"]),
        (Some(response.status.as_u16().into()), &body["error"])
    );
    body["error"].as_str().unwrap().to_owned()
}

pub fn is_signed(response: &Response) -> bool {
    response.status == StatusCode::OK && response.body == r#"{"signature":"0x01"}"#
}
