//! A proxy between a validator client and its sidecar that records every sign request and its
//! answer.

use crate::oracle::history::Clock;
use crate::oracle::{Content, Exchange, History, Message, Phase, Reply};
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::{HttpListener, HttpsClient, ListenerLimits, ListenerOptions};
use consigner_rules::SigningType;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde_json::Value;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Far above the sidecar's own.
const DEADLINE: Duration = Duration::from_secs(20);

const IDLE_CONNECTIONS_MAX: usize = 64;

/// It serves until the program ends.
pub(super) struct Tap {
    pub url: String,
    proxy: Arc<Proxy>,
}

struct Proxy {
    client: HttpsClient,
    sidecar_url: String,
    history: History,
    /// How long blocks and attestations are held back.
    delay: Mutex<Duration>,
}

impl Tap {
    pub async fn start(clock: Clock, sidecar_address: &str) -> io::Result<Self> {
        let addr = (Ipv4Addr::LOCALHOST, 0).into();
        let options = ListenerOptions {
            name: "tap".to_owned(),
            addr,
            tls: None,
            limits: ListenerLimits::default(),
        };
        let listener = HttpListener::bind(options)
            .await
            .map_err(io::Error::other)?;

        let client = HttpsClient::plain(IDLE_CONNECTIONS_MAX).map_err(io::Error::other)?;
        let proxy = Arc::new(Proxy {
            client,
            sidecar_url: format!("http://{sidecar_address}"),
            history: History::new(clock),
            delay: Mutex::default(),
        });
        let tap = Self {
            url: format!("http://{}", listener.local_addr()),
            proxy: proxy.clone(),
        };

        let service = tower::service_fn(move |request| {
            // A task of its own records the answer even if the client hangs up.
            let response = tokio::spawn(proxy.clone().forward(request));
            async {
                Ok::<_, !>(
                    response
                        .await
                        .unwrap_or_else(|error| bad_gateway(error.to_string())),
                )
            }
        });
        tokio::spawn(listener.serve(service, CancellationToken::new()));
        Ok(tap)
    }

    pub fn exchanges(&self) -> Vec<Exchange> {
        self.proxy.history.exchanges()
    }

    /// The requests for blocks and attestations.
    pub fn slashable_exchanges(&self) -> Vec<Exchange> {
        let mut exchanges = self.exchanges();
        exchanges.retain(|exchange| exchange.message.content.is_slashable());
        exchanges
    }

    /// Makes the client seem slower with its blocks and attestations.
    pub fn set_delay(&self, delay: Duration) {
        *self.proxy.delay.lock() = delay;
    }

    pub fn is_answered(&self) -> bool {
        self.proxy.history.is_answered()
    }

    /// Whether the sidecar reaches the cluster.
    pub async fn can_list_keys(&self) -> bool {
        let url = format!("{}/api/v1/eth2/publicKeys", self.proxy.sidecar_url);
        let response = self
            .proxy
            .client
            .request(http::Method::GET, &url, &[], Bytes::new(), DEADLINE)
            .await;
        response.is_ok_and(|response| response.status.is_success())
    }
}

impl Proxy {
    async fn forward(self: Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let body = match body.collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) => return bad_gateway(one_line(&error)),
        };

        let mut exchange = None;
        if let Some(key) = head.uri.path().strip_prefix("/api/v1/eth2/sign/") {
            let message = message(key, &body);
            let delay = *self.delay.lock();
            if !delay.is_zero()
                && message
                    .as_ref()
                    .is_some_and(|message| message.content.is_slashable())
            {
                tokio::time::sleep(delay).await;
            }

            let record = |message| {
                self.history
                    .sending(0, Phase::Storm, &Arc::new(message), false)
            };
            exchange = message.and_then(record);
            if exchange.is_none() {
                return bad_gateway("the tap cannot record this sign request".to_owned());
            }
        }

        let url = format!("{}{}", self.sidecar_url, head.uri.path());
        let header = |name| head.headers.get(&name).cloned().map(|value| (name, value));
        let headers: Vec<_> = [ACCEPT, CONTENT_TYPE]
            .into_iter()
            .filter_map(header)
            .collect();
        let (reply, response) = match self
            .client
            .request(head.method, &url, &headers, body, DEADLINE)
            .await
        {
            Ok(answer) => {
                // A copy, because the original would keep the connection's whole buffer alive.
                let body = Bytes::copy_from_slice(&answer.body);
                let reply = Reply::Answer {
                    status: answer.status.as_u16(),
                    location: None,
                    body,
                };
                (reply, response(answer.status, answer.body))
            }
            Err(error) => (Reply::Lost(one_line(&error)), bad_gateway(one_line(&error))),
        };

        if let Some(exchange) = exchange {
            self.history.replied(exchange, reply);
        }
        response
    }
}

/// Takes the signing root from the client, so that no check depends on the code under test. The
/// body is not kept.
fn message(key: &str, body: &[u8]) -> Option<Message> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let number = |pointer: &str| body.pointer(pointer)?.as_str()?.parse().ok();

    let kind = *SigningType::ALL
        .iter()
        .find(|kind| body["type"] == kind.name())?;
    let content = if kind == SigningType::Attestation {
        let source = number("/attestation/source/epoch")?;
        Content::Attestation {
            source,
            target: number("/attestation/target/epoch")?,
        }
    } else if kind == SigningType::BlockV2 {
        Content::Block {
            slot: number("/beacon_block/block/slot")
                .or_else(|| number("/beacon_block/block_header/slot"))?,
        }
    } else {
        Content::Unslashable { kind }
    };

    let root = body["signingRoot"].as_str()?.parse().ok()?;
    Some(Message {
        validator: key.parse().ok()?,
        content,
        root,
        body: Bytes::new(),
    })
}

pub(super) fn response(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
}

pub(super) fn bad_gateway(reason: String) -> Response<Full<Bytes>> {
    response(StatusCode::BAD_GATEWAY, reason.into())
}
