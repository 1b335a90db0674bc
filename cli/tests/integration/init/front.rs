//! Stands at the first node's address, with its certificate, and lets a test meddle with the calls
//! of commands as root on that host could.

use super::site::Site;
use super::threshold::cluster::Cluster;
use super::threshold::relay::{listen_as, pass_on};
use crate::common::START;
use bytes::Bytes;
use consigner_base::host;
use consigner_base::time::now_ms;
use consigner_client::{CallError, ClusterClient, retry};
use consigner_keys::keyholder::shares::{KeyReport, Order, OrderAnswer};
use consigner_net::{Peer, Response};
use consigner_rules::PublicKey;
use consigner_rules::primitives::OrderId;
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::holder::Waivers;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::ports::reserve_port;
use consigner_wire::{HOLDERS_STOPPED, HolderList, path};
use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderMap, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub struct Call {
    pub uri: Uri,
    /// Null unless it is JSON.
    pub body: Value,
}

/// What becomes of a call.
pub enum Handling {
    /// The node gets it, and this makes the answer from the node's.
    Forward(Box<dyn FnOnce(Response) -> Option<Response> + Send>),
    /// The node does not get it.
    Answer(Option<Response>),
}

/// Wherever it gives `None` for an answer, the caller waits for ever.
type Meddler = Box<dyn FnMut(Call) -> Handling + Send>;

pub struct Front {
    node_address: String,
    /// Clients of the node, by the name of the administrator.
    callers: BTreeMap<String, ClusterClient>,
    meddler: Mutex<Option<Meddler>>,
    closing: CancellationToken,
    closed: CancellationToken,
}

impl Front {
    /// Serves the administrators with these folders, until it is closed or its runtime ends.
    pub async fn serve(site: &Site, folders: &[&str]) -> Arc<Self> {
        let node_address = format!("{}:{}", host::of(&site.host(1)), reserve_port());
        let caller = |folder: &&str| {
            let name = folder.trim_start_matches("admins/").to_owned();
            (name, site.client(folder, &node_address))
        };
        let front = Arc::new(Self {
            callers: folders.iter().map(caller).collect(),
            node_address,
            meddler: Mutex::default(),
            closing: CancellationToken::new(),
            closed: CancellationToken::new(),
        });

        let listener = listen_as(site, 1, &site.host(1)).await;
        let serving = Arc::clone(&front);
        let service = tower::service_fn(move |request| Arc::clone(&serving).answer(request));
        let serve = listener.serve(service, front.closing.clone());
        let closed = front.closed.clone().drop_guard();
        tokio::spawn(async move {
            let _closed = closed;
            serve.await
        });
        front
    }

    /// Starts and forms the cluster, with its first node behind a front for `admin`.
    pub async fn form(cluster: &mut Cluster) -> Arc<Self> {
        let front = Self::serve(&cluster.site, &["admin"]).await;
        wait_for_room();
        for node in cluster.nodes() {
            let mut run = front.run_command(&cluster.site, &node);
            cluster.site.spawn(&node, &mut run);
        }
        cluster.site.succeeds(cluster.site.operator.form());
        cluster.until_ready();
        front
    }

    /// Frees the first node's address.
    pub async fn close(&self) {
        self.closing.cancel();
        self.closed.cancelled().await;
    }

    /// The command that runs a node, and the first one behind this front.
    pub fn run_command(&self, site: &Site, node: &str) -> Command {
        let mut run = site.run_command(node);
        if node == "node1" {
            run.envs(self.variable());
        }
        run
    }

    /// The variable that moves the first node behind this front, unless that is closed.
    pub fn variable(&self) -> Option<(&str, &str)> {
        let variable = ("CONSIGNER_API_LISTEN", self.node_address.as_str());
        (!self.closing.is_cancelled()).then_some(variable)
    }

    pub fn handle(&self, call: Call) -> Handling {
        match self.meddler.lock().unwrap().as_mut() {
            Some(meddle) => meddle(call),
            None => Handling::Forward(Box::new(Some)),
        }
    }

    pub fn meddle(&self, meddler: impl FnMut(Call) -> Handling + Send + 'static) {
        *self.meddler.lock().unwrap() = Some(Box::new(meddler));
    }

    pub fn stop_meddling(&self) {
        *self.meddler.lock().unwrap() = None;
    }

    /// Lists keys in the log, or takes them out, which any member can do.
    pub async fn write_to_log(&self, keys: &[PublicKey], are_listed: bool) {
        let (route, request) = if are_listed {
            (
                path::KEYS_IMPORT.to_owned(),
                json!({"keys": [], "shared": keys, "accept": keys}),
            )
        } else {
            (
                format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE),
                json!({"pubkeys": keys}),
            )
        };
        post(&self.node("admin"), &route, &request).await;
    }

    /// A new client each time, because a restore makes another cluster of the node.
    pub fn node(&self, caller: &str) -> ClusterClient {
        let node = &self.callers[caller];
        node.only(&node.endpoints()[0])
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<http::Response<Full<Bytes>>, !> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap_or_default().to_bytes();
        let call = Call {
            uri: head.uri.clone(),
            body: serde_json::from_slice(&body).unwrap_or_default(),
        };

        let answer = match self.handle(call) {
            Handling::Forward(edit) => edit(self.forward(head, body).await),
            Handling::Answer(answer) => answer,
        };
        match answer {
            Some(answer) => Ok(pass_on(answer)),
            None => std::future::pending().await,
        }
    }

    async fn forward(&self, head: http::request::Parts, body: Bytes) -> Response {
        let certificate = head.extensions.get::<Peer>().unwrap().certificate.as_ref();
        let node = self.node(certificate.unwrap().common_name.as_ref().unwrap());
        let headers = head.headers.iter();
        let headers = headers.filter(|(name, _)| ![CONTENT_LENGTH, HOST].contains(name));
        let headers: Vec<_> = headers
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();

        let target = head.uri.path_and_query().unwrap().as_str();
        let answer = node.call(head.method, target, &headers, body, START).await;
        answer.map_or_else(
            |_| error(StatusCode::SERVICE_UNAVAILABLE),
            |answer| answer.response,
        )
    }
}

pub fn error(status: StatusCode) -> Response {
    Response {
        status,
        headers: HeaderMap::new(),
        body: json!({"error": "not now"}).to_string().into(),
    }
}

/// What the listed holders say about a key, as far as they answer.
pub async fn reports_of(site: &Site, key: PublicKey) -> Vec<KeyReport> {
    let list: HolderList = serde_json::from_str(&site.read("cluster/admin/holders.json")).unwrap();
    let admin = site.client("admin", &site.host(1));
    let inspect = Order::Inspect {
        keys: vec![key],
        rewrap: false,
    };

    let mut reports = Vec::new();
    for holder in list.holders {
        let answer = admin
            .only(&holder.url)
            .post::<OrderAnswer>(path::HOLDER, &inspect)
            .await;
        reports.extend(answer.into_iter().flat_map(|answer| answer.keys).flatten());
    }
    reports
}

/// Outlasts an election and a rate limit.
pub async fn post(node: &ClusterClient, route: &str, request: &impl serde::Serialize) -> Value {
    retry(START, CallError::is_transient, || node.post(route, request))
        .await
        .unwrap()
}

/// The order with which another run would repeat `last` for `key` now.
pub fn stop_again(key: PublicKey, last: Stop) -> Order {
    Order::Stop {
        stop: Stop {
            id: OrderId([7; OrderId::LENGTH]),
            at_ms: now_ms(),
            ..last
        },
        keys: vec![(key, Waivers::default())],
    }
}
