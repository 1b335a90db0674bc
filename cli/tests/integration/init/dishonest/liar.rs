//! The API port of a dishonest member: it lies to the operator's commands, and keeps all they send.

use bytes::Bytes;
use consigner_dev::dishonest::DishonestMember;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_net::tls::ALPN_API;
use consigner_net::{HttpListener, ListenerLimits, ListenerOptions, ReloadableTls};
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::HolderId;
use consigner_rules::slashing::{Floor, History};
use consigner_rules::{Network, PublicKey};
use consigner_wire::{DeleteKeys, ImportKeys, path};
use http::header::LOCATION;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

/// Lies that need its own signatures or knowledge of other hosts. `init::lies` has the others.
#[derive(Debug, Clone)]
pub enum Lie {
    /// Neither its holder nor the log knows of any signature.
    NothingSigned,
    /// It has signed up to here, and its clock agrees.
    SignedUntil(Floor),
    HasId(HolderId),
    /// Every request belongs to this URL.
    Redirect(String),
}

#[derive(Default, Clone)]
pub struct Seen {
    pub bodies: Vec<String>,
    pub orders: Vec<Order>,
    /// The public key of each secret that it was given.
    pub secrets: Vec<PublicKey>,
}

pub struct Liar {
    member: Arc<DishonestMember>,
    network: Network,
    keys: Vec<PublicKey>,
    lie: Mutex<Lie>,
    seen: Mutex<Seen>,
}

impl Liar {
    /// Serves with the host's own certificate until the test ends.
    pub async fn serve(
        member: Arc<DishonestMember>,
        network: Network,
        keys: Vec<PublicKey>,
    ) -> Arc<Self> {
        let api = &member.config.api.listener;
        let options = ListenerOptions {
            name: "api".into(),
            addr: api.listen,
            tls: Some(ReloadableTls::load(api.tls.clone(), ALPN_API).unwrap()),
            limits: ListenerLimits::default(),
        };
        let listener = HttpListener::bind(options).await.unwrap();

        let liar = Arc::new(Self {
            member,
            network,
            keys,
            lie: Mutex::new(Lie::NothingSigned),
            seen: Mutex::default(),
        });
        let serving = Arc::clone(&liar);
        let service = tower::service_fn(move |request| Arc::clone(&serving).answer(request));
        tokio::spawn(listener.serve(service, CancellationToken::new()));
        liar
    }

    pub fn tell(&self, lie: Lie) {
        *self.lie.lock().unwrap() = lie;
    }

    pub fn seen(&self) -> Seen {
        self.seen.lock().unwrap().clone()
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, !> {
        let route = request.uri().path().to_owned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let body = String::from_utf8_lossy(&body).into_owned();
        self.seen.lock().unwrap().bodies.push(body.clone());

        let lie = self.lie.lock().unwrap().clone();
        let response = Response::builder();
        let (response, answer) = match (&lie, route.as_str()) {
            (Lie::Redirect(url), _) => {
                let redirect = response.status(StatusCode::TEMPORARY_REDIRECT);
                (
                    redirect.header(LOCATION, format!("{url}{route}")),
                    json!({}),
                )
            }
            (_, path::HOLDER) => (response, json!(self.follow(&body, &lie).await)),
            (_, path::HOLDER_KEYS) => (response, json!({"data": []})),
            (_, path::KEYS) => (response, key_list(&self.keys)),
            (_, path::KEYS_IMPORT) => {
                let import: ImportKeys<String> = serde_json::from_str(&body).unwrap();
                (
                    response,
                    json!({"data": statuses(&import.shared, "imported")}),
                )
            }
            (_, path::KEYS_DELETE) => (response, self.feign_deletion(&body)),
            // The command then asks the next node.
            _ => (response.status(StatusCode::SERVICE_UNAVAILABLE), json!({})),
        };
        Ok(response.body(answer.to_string().into()).unwrap())
    }

    async fn follow(&self, body: &str, lie: &Lie) -> OrderAnswer {
        let mut order: Order = serde_json::from_str(body).unwrap();
        self.seen.lock().unwrap().orders.push(order.clone());
        // It takes its new shares without their watermarks.
        if let Order::Accept { shares, .. } = &mut order {
            for (history, _) in shares {
                *history = History::default().as_import(history.public_key);
            }
        }

        let keys = order.keys();
        let mut answer = self.member.follow(order).await.unwrap();
        let clock = self.network.clock().unwrap();
        answer.holder.clock = Some(clock);
        for (key, report) in keys.into_iter().zip(&mut answer.keys) {
            let Ok(report) = report else { continue };
            self.seen.lock().unwrap().secrets.extend(report.share_key);
            report.watermarks = History::default();
            if let Lie::SignedUntil(marks) = lie {
                report.watermarks.merge(&marks.as_import(key));
                answer.holder.now_ms = clock.slot_start_ms(marks.slot);
            }
        }
        if let Lie::HasId(id) = lie {
            answer.holder.id = *id;
        }
        answer
    }

    fn feign_deletion(&self, body: &str) -> Value {
        let DeleteKeys { pubkeys } = serde_json::from_str(body).unwrap();
        let root = self.network.genesis_validators_root().unwrap();
        json!({
            "data": statuses(&pubkeys, "deleted"),
            "slashing_protection": Interchange::for_other_signers(root, std::iter::empty()).to_json(),
        })
    }
}

fn key_list(keys: &[PublicKey]) -> Value {
    let entry = |key| json!({"pubkey": key, "data_key": "", "open": true, "shared": true});
    json!({"data": keys.iter().map(entry).collect::<Vec<_>>()})
}

fn statuses(keys: &[impl serde::Serialize], status: &str) -> Value {
    keys.iter()
        .map(|key| json!({"pubkey": key, "status": status}))
        .collect()
}
