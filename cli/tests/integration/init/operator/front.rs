//! Stands at the first node's address. It can hold a command at any of its calls, and can lie as
//! root on that host could.

use crate::common::START;
use crate::init::site::Site;
use crate::init::threshold::relay::{listen_as, pass_on};
use bytes::Bytes;
use consigner_api::wire::{HOLDERS_STOPPED, path};
use consigner_client::ClusterClient;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_rules::{PublicKey, Root};
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::until;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, from_value, json};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Refuses an import's last step, when the shares are out.
    RefusesToRecord,
    /// Takes the cluster's keys out of the log, and its holder lists none.
    HidesKeys,
    /// Puts the keys that sign elsewhere into the log, and its holder claims them.
    InventsKeys,
    /// Neither its log nor its holder knows of a deletion.
    ForgetsDeletions,
    /// Answers a deletion with a single vote, at this epoch and on another chain.
    ForgesHistory(u64),
    /// Answers a deletion with `not_found`, and yet with an old vote.
    DeniesKeys,
    /// Answers a deletion with `not_found`, and with no record.
    DeniesHistory,
}

impl Lie {
    /// The lies that a seeded run draws from.
    pub const DRAWN: [Self; 6] = [
        Self::RefusesToRecord,
        Self::HidesKeys,
        Self::InventsKeys,
        Self::ForgetsDeletions,
        Self::ForgesHistory(0),
        Self::ForgesHistory(u64::MAX),
    ];
}

/// What happens to one command.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fault {
    pub lie: Option<Lie>,
    /// The command gets no answer to this one of the calls that change keys, counted from 0.
    pub dies_at: Option<usize>,
    /// Whether that call still reaches the node.
    pub arrives: bool,
}

#[derive(Default)]
struct State {
    fault: Fault,
    changes: usize,
    is_holding: bool,
}

pub struct Front {
    /// Where the node itself is to listen.
    pub node_address: String,
    node: ClusterClient,
    keys: Vec<PublicKey>,
    state: Mutex<State>,
}

impl Front {
    /// Serves until its runtime ends.
    pub async fn serve(site: &Site, keys: Vec<PublicKey>) -> Arc<Self> {
        let node_address = format!("127.0.0.1:{}", reserve_port());
        let front = Arc::new(Self {
            node: site.client("admin", &node_address),
            node_address,
            keys,
            state: Mutex::default(),
        });

        let listener = listen_as(site, 1, &site.host(1)).await;
        let serving = Arc::clone(&front);
        let service = tower::service_fn(move |request| Arc::clone(&serving).answer(request));
        tokio::spawn(listener.serve(service, CancellationToken::new()));
        front
    }

    pub fn set(&self, fault: Fault) {
        *self.state.lock().unwrap() = State {
            fault,
            ..State::default()
        };
    }

    /// Whether the command has come to the call at which it dies.
    pub fn is_holding(&self) -> bool {
        self.state.lock().unwrap().is_holding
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
        let node = self.node();
        until("the log's entry", async || {
            node.post::<Value>(&route, &request).await.is_ok()
        })
        .await;
    }

    /// A new client each time, because a restore makes another cluster of the node.
    fn node(&self) -> ClusterClient {
        self.node.only(&self.node.endpoints()[0])
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        let mut body = body
            .collect()
            .await
            .map(|it| it.to_bytes())
            .unwrap_or_default();
        let mut request: Value = serde_json::from_slice(&body).unwrap_or_default();
        let route = head.uri.path();

        let (fault, dies) = self.count_call(route, &request);
        if dies && !fault.arrives {
            return self.hold().await;
        }
        match (fault.lie, route) {
            (Some(Lie::RefusesToRecord), path::KEYS_IMPORT) if request["shared"][0].is_string() => {
                return Ok(error(StatusCode::FORBIDDEN));
            }
            (Some(Lie::ForgetsDeletions | Lie::InventsKeys), path::KEYS_IMPORT) => {
                request["accept"] = json!(self.keys);
                body = request.to_string().into();
            }
            (Some(Lie::ForgetsDeletions | Lie::InventsKeys), path::HOLDER) => {
                body = self
                    .waive_deletions(from_value(request.clone()).unwrap())
                    .await;
            }
            _ => {}
        }

        let target = head.uri.path_and_query().unwrap().as_str();
        let Ok(answer) = self
            .node()
            .call(head.method.clone(), target, &[], body, START)
            .await
        else {
            return Ok(error(StatusCode::SERVICE_UNAVAILABLE));
        };
        if dies {
            return self.hold().await;
        }

        let mut answer = answer.response;
        if let Some(lie) = fault.lie
            && answer.status == StatusCode::OK
            && let Ok(truth) = serde_json::from_slice(&answer.body)
        {
            answer.body = forge(lie, route, &request, truth).to_string().into();
        }
        Ok(pass_on(answer))
    }

    /// Returns the fault, and whether the command dies at this call.
    fn count_call(&self, route: &str, request: &Value) -> (Fault, bool) {
        let is_change = match route {
            path::HOLDER => request["inspect"].is_null(),
            path::KEYS_IMPORT => {
                request["shared"][0].is_string() || request["encrypted"]["keys"][0].is_object()
            }
            route => route == path::KEYS_DELETE && request["pubkeys"][0].is_string(),
        };
        let mut state = self.state.lock().unwrap();
        let dies = is_change && state.fault.dies_at == Some(state.changes);
        state.changes += usize::from(is_change);
        (state.fault, dies)
    }

    async fn hold<T>(&self) -> T {
        self.state.lock().unwrap().is_holding = true;
        std::future::pending().await
    }

    /// Makes its own holder follow a stop, as if it had never heard of the deletion.
    async fn waive_deletions(&self, mut order: Order) -> Bytes {
        let inspect = Order::Inspect {
            keys: order.keys(),
            rewrap: false,
        };
        if let Order::Stop { keys, .. } = &mut order
            && let Ok(answer) = self
                .node()
                .post::<OrderAnswer>(path::HOLDER, &inspect)
                .await
        {
            for ((_, waivers), report) in keys.iter_mut().zip(answer.keys) {
                waivers.deleted_at_ms = report.unwrap().record.deleted_at_ms();
            }
        }
        json!(order).to_string().into()
    }
}

fn forge(lie: Lie, route: &str, request: &Value, mut truth: Value) -> Value {
    match (lie, route) {
        (Lie::HidesKeys, path::HOLDER_KEYS) => json!({"data": []}),
        (Lie::ForgetsDeletions | Lie::InventsKeys, path::HOLDER) => {
            let mut answer: OrderAnswer = from_value(truth).unwrap();
            let mut records = answer.keys.iter().flatten().map(|it| it.record.clone());
            let invented = records.find(|it| it.share.is_some() && lie == Lie::InventsKeys);
            for report in answer.keys.iter_mut().flatten() {
                if request["inspect"].is_object() && report.record.imported_among().is_none() {
                    report.record = invented.clone().unwrap_or_default();
                }
                report.record.sets.clear();
            }
            json!(answer)
        }
        (Lie::ForgesHistory(epoch), path::KEYS_DELETE) => {
            let mut file: Value = truth["slashing_protection"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            let vote =
                json!({"source_epoch": epoch.to_string(), "target_epoch": epoch.to_string()});
            for validator in file["data"].as_array_mut().unwrap() {
                validator["signed_attestations"] = json!([vote]);
            }
            file["metadata"]["genesis_validators_root"] = json!(Root([0; 32]));
            truth["slashing_protection"] = file.to_string().into();
            truth
        }
        (Lie::DeniesHistory, path::KEYS_DELETE) => {
            let mut file: Value =
                serde_json::from_str(truth["slashing_protection"].as_str().unwrap()).unwrap();
            file["data"] = json!([]);
            let mut denial = forge(Lie::DeniesKeys, route, request, truth);
            denial["slashing_protection"] = file.to_string().into();
            denial
        }
        (Lie::DeniesKeys, path::KEYS_DELETE) => {
            for answer in truth["data"].as_array_mut().unwrap() {
                answer["status"] = json!("not_found");
            }
            forge(Lie::ForgesHistory(0), route, request, truth)
        }
        _ => truth,
    }
}

fn error(status: StatusCode) -> Response<Full<Bytes>> {
    let body = json!({"error": "not now"}).to_string();
    Response::builder()
        .status(status)
        .body(body.into())
        .unwrap()
}
