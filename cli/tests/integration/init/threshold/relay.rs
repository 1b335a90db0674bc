//! Records what a host gets from the commands. It has that host's certificate, and stands in for
//! its keyholder as the recipient of secrets, so it reads all that root on the host could.

use crate::common::START;
use crate::init::site::Site;
use bytes::Bytes;
use consigner_client::ClusterClient;
use consigner_keys::keyholder::shares::Order;
use consigner_keys::keyholder::{Parcel, ParcelKey, Recipient};
use consigner_net::tls::{ALPN_API, ListenerTls};
use consigner_net::{HttpListener, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls};
use consigner_rules::PublicKey;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, from_value, json};
use std::sync::{Arc, Mutex, OnceLock};
use tokio_util::sync::CancellationToken;

/// Serves until its runtime ends.
pub struct Relay {
    pub address: String,
    /// The bodies of all requests and answers.
    pub bodies: Mutex<Vec<u8>>,
    /// The secret of each parcel, in hexadecimal.
    pub opened: Mutex<Vec<String>>,
    node: ClusterClient,
    key: ParcelKey,
    keyholder: OnceLock<Recipient>,
}

impl Relay {
    pub async fn to(site: &Site, place: u16) -> Arc<Self> {
        Self::posing_as(site, place, place).await
    }

    /// Has the certificate of the host at `own_place`, and the answers of the one at `place`.
    pub async fn posing_as(site: &Site, own_place: u16, place: u16) -> Arc<Self> {
        let listener = listen_as(site, own_place, "127.0.0.1:0").await;
        let relay = Arc::new(Self {
            address: listener.local_addr().to_string(),
            bodies: Mutex::default(),
            opened: Mutex::default(),
            node: site.client("admin", &site.host(place)),
            key: ParcelKey::generate().unwrap(),
            keyholder: OnceLock::new(),
        });
        let serving = Arc::clone(&relay);
        let service = tower::service_fn(move |request| Arc::clone(&serving).forward(request));
        tokio::spawn(listener.serve(service, CancellationToken::new()));
        relay
    }

    async fn forward(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, !> {
        let (head, body) = request.into_parts();
        let body = self.record(
            body.collect().await.unwrap().to_bytes(),
            Self::readdress_request,
        );
        let path = head.uri.path_and_query().unwrap().as_str();
        let mut answer = self
            .node
            .call(head.method, path, &[], body, START)
            .await
            .unwrap()
            .response;

        answer.body = self.record(answer.body, Self::name_own_key);
        Ok(pass_on(answer))
    }

    fn record(&self, body: Bytes, edit: fn(&Self, &mut Value)) -> Bytes {
        self.bodies.lock().unwrap().extend_from_slice(&body);
        let Ok(mut json) = serde_json::from_slice(&body) else {
            return body;
        };
        edit(self, &mut json);
        json.to_string().into()
    }

    fn name_own_key(&self, answer: &mut Value) {
        for (name, value) in answer.as_object_mut().into_iter().flatten() {
            if name == "recipient" {
                self.keyholder
                    .get_or_init(|| from_value(value.take()).unwrap());
                *value = json!(self.key.recipient());
            }
            self.name_own_key(value);
        }
    }

    fn readdress_request(&self, request: &mut Value) {
        if let Ok(mut order) = from_value(request.clone()) {
            if let Order::Accept { shares, .. } = &mut order {
                for (history, parcel) in shares {
                    *parcel = self.readdress(&history.public_key, parcel);
                }
            }
            *request = json!(order);
        } else if let Some(encrypted) = request
            .get_mut("encrypted")
            .filter(|encrypted| encrypted.is_object())
        {
            encrypted["recipient"] = json!(self.keyholder.get());
            for entry in encrypted["keys"].as_array_mut().unwrap() {
                let key = from_value(entry["pubkey"].clone()).unwrap();
                let parcel = Parcel(hex::decode(&entry["parcel"].as_str().unwrap()[2..]).unwrap());
                entry["parcel"] = json!(hex::encode(self.readdress(&key, &parcel).0));
            }
        }
    }

    fn readdress(&self, key: &PublicKey, parcel: &Parcel) -> Parcel {
        let secret = self.key.open_secret(key, parcel).unwrap();
        self.opened
            .lock()
            .unwrap()
            .push(secret.expose_hex().to_string());
        Parcel::of_secret(key, &secret, self.keyholder.get().unwrap()).unwrap()
    }
}

/// Listens for administrators, with the certificate of the node at this place.
pub async fn listen_as(site: &Site, place: u16, address: &str) -> HttpListener {
    let file = |name: &str| site.path(&format!("cluster/node{place}/tls/{name}"));
    let tls = ListenerTls::from(ServerTls {
        cert: file(&format!("node{place}-api.pem")),
        key: file(&format!("node{place}-api.key")),
        client_ca: file("admins-ca.pem"),
    });
    let options = ListenerOptions {
        name: "relay".into(),
        addr: address.parse().unwrap(),
        tls: Some(ReloadableTls::load(tls, ALPN_API).unwrap()),
        limits: ListenerLimits::default(),
    };
    HttpListener::bind(options).await.unwrap()
}

/// A node's answer, whose body may have been changed.
pub fn pass_on(answer: consigner_net::Response) -> Response<Full<Bytes>> {
    let mut response = Response::new(answer.body.into());
    *response.status_mut() = answer.status;
    *response.headers_mut() = answer.headers;
    response.headers_mut().remove(http::header::CONTENT_LENGTH);
    response
}
