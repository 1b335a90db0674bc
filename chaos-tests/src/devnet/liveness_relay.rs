//! Stands between the nodes and Lodestar's beacon node, which is older than the route that says which
//! validators are live. The relay answers that route from the blocks, and passes all others on.

use super::beacon::Beacon;
use super::lodestar::{BEACON_URL, CHAIN};
use super::tap::{bad_gateway, response};
use crate::namespaces::network::{self, CLIENTS};
use bytes::Bytes;
use consigner_base::error::Error;
use consigner_net::{HttpListener, HttpsClient, ListenerLimits, ListenerOptions};
use consigner_rules::Epoch;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::json;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(20);

struct Relay {
    client: HttpsClient,
    beacon: Beacon,
}

/// Returns the URL at which the nodes' machines reach the relay. It serves until the program ends.
pub(super) async fn start() -> Result<String, super::Error> {
    let host = network::address(CLIENTS).parse();
    let options = ListenerOptions {
        name: "liveness".to_owned(),
        addr: SocketAddr::new(host.map_err(io::Error::other)?, 0),
        tls: None,
        limits: ListenerLimits::default(),
    };
    let listener = HttpListener::bind(options)
        .await
        .map_err(io::Error::other)?;
    let url = format!("http://{}", listener.local_addr());

    let relay = Arc::new(Relay {
        client: HttpsClient::plain(1).map_err(io::Error::other)?,
        beacon: Beacon::new(BEACON_URL.to_owned())?,
    });
    let service = tower::service_fn(move |request| {
        let answer = relay.clone().answer(request);
        async {
            let answer = answer.await;
            Ok::<_, !>(answer.unwrap_or_else(|error| bad_gateway(error.to_string())))
        }
    });
    tokio::spawn(listener.serve(service, CancellationToken::new()));
    Ok(url)
}

impl Relay {
    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Error> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        if let Some(epoch) = path.strip_prefix("/eth/v1/validator/liveness/") {
            let answer = self.liveness(epoch.parse()?, &body).await?;
            return Ok(response(StatusCode::OK, answer));
        }

        let url = format!("{BEACON_URL}{path}");
        let header = |name| head.headers.get(&name).cloned().map(|value| (name, value));
        let headers: Vec<_> = [ACCEPT, CONTENT_TYPE]
            .into_iter()
            .filter_map(header)
            .collect();
        let answer = self
            .client
            .request(head.method.clone(), &url, &headers, body, DEADLINE)
            .await?;
        Ok(response(answer.status, answer.body))
    }

    async fn liveness(&self, epoch: Epoch, indices: &[u8]) -> Result<Bytes, Error> {
        let activity = self.beacon.activity(CHAIN, epoch).await?;
        let live = &activity.attesters | &activity.proposers;

        let mut data = Vec::new();
        for index in serde_json::from_slice::<Vec<String>>(indices)? {
            let is_live = live.contains(&index.parse::<u64>()?);
            data.push(json!({"index": index, "is_live": is_live}));
        }
        Ok(json!({"data": data}).to_string().into())
    }
}
