//! Stands between `keys import` and the nodes, and holds the command at one of its steps.
//!
//! The command checks each holder's name, so the relay serves with the nodes' own certificates.

use super::tap::{bad_gateway, response};
use crate::namespaces::network;
use bytes::Bytes;
use consigner_base::error::Error;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{
    ClientTls, HttpListener, HttpsClient, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls,
};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

const DEADLINE: Duration = Duration::from_secs(20);

/// Between the orders of a step, this many holders have got theirs. Of four or five, neither they
/// nor the others can sign.
const EARLY_HOLDERS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ImportStep {
    AfterInspect,
    BetweenStops,
    AfterStop,
    BetweenAccepts,
    BeforeRecord,
}

/// It serves until it is dropped.
pub(super) struct ImportRelay {
    /// They send a command in the run's directory through the relay.
    pub flags: String,
    held_requests: watch::Receiver<usize>,
    expected_requests: usize,
    _stop: DropGuard,
}

/// The way to one node.
struct Route {
    client: HttpsClient,
    node_url: String,
    step: ImportStep,
    /// Whether the node gets the request at which the command is held.
    delivers: bool,
    held_requests: watch::Sender<usize>,
    stop: CancellationToken,
}

impl ImportStep {
    pub const ALL: [Self; 5] = [
        Self::AfterInspect,
        Self::BetweenStops,
        Self::AfterStop,
        Self::BetweenAccepts,
        Self::BeforeRecord,
    ];

    /// Whether a command that dies here leaves too few shares to sign.
    pub const fn silences_keys(self) -> bool {
        !matches!(self, Self::AfterInspect | Self::BeforeRecord)
    }

    /// The field that marks the requests at which the command is held.
    const fn field(self) -> &'static str {
        match self {
            Self::AfterInspect | Self::BetweenStops => "stop",
            Self::AfterStop | Self::BetweenAccepts => "accept",
            Self::BeforeRecord => "shared",
        }
    }
}

impl fmt::Display for ImportStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AfterInspect => "after the inspection",
            Self::BetweenStops => "between the stops",
            Self::AfterStop => "after the stops",
            Self::BetweenAccepts => "between the accepts",
            Self::BeforeRecord => "before the log's record",
        })
    }
}

impl ImportRelay {
    /// `ids` has the id of the node on each machine.
    pub async fn start(dir: &Path, ids: &BTreeMap<u64, u64>, step: ImportStep) -> io::Result<Self> {
        let admin = ClientTls {
            cert: dir.join("cluster/admin/cert.pem"),
            key: dir.join("cluster/admin/key.pem"),
            ca: dir.join("cluster/admin/ca.pem"),
        };
        let tls = client_config(&admin, ALPN_API).map_err(io::Error::other)?;
        let (counter, held_requests) = watch::channel(0);
        let stop = CancellationToken::new();
        let is_between = matches!(step, ImportStep::BetweenStops | ImportStep::BetweenAccepts);

        let mut urls = Vec::new();
        let mut holders = Vec::new();
        for (position, (node, id)) in ids.iter().enumerate() {
            let route = Route {
                client: HttpsClient::new(tls.clone(), 1),
                node_url: format!("https://{}:9000", network::address(*node)),
                step,
                delivers: is_between && position < EARLY_HOLDERS,
                held_requests: counter.clone(),
                stop: stop.clone(),
            };
            let url = Arc::new(route).serve(dir, *id).await?;
            holders.push(json!({"name": format!("node{id}-api"), "url": url}));
            urls.push(url);
        }

        // A command reads the list that lies beside its certificate.
        fs::create_dir_all(dir.join("relay"))?;
        fs::copy(admin.cert, dir.join("relay/cert.pem"))?;
        fs::write(
            dir.join("relay/holders.json"),
            json!({"holders": holders}).to_string(),
        )?;

        Ok(Self {
            flags: format!(
                "--endpoint {} --cert relay/cert.pem --key cluster/admin/key.pem --ca cluster/admin/ca.pem",
                urls.join(",")
            ),
            held_requests,
            expected_requests: if step == ImportStep::BeforeRecord {
                1
            } else {
                ids.len()
            },
            _stop: stop.drop_guard(),
        })
    }

    pub async fn until_reached(&mut self) {
        let _routes_outlive_this = self
            .held_requests
            .wait_for(|held| *held >= self.expected_requests)
            .await;
    }
}

impl Route {
    /// Returns the URL that stands in for the node with this id.
    async fn serve(self: Arc<Self>, dir: &Path, id: u64) -> io::Result<String> {
        let folder = dir.join(format!("cluster/node{id}/tls"));
        let files = ServerTls {
            cert: folder.join(format!("node{id}-api.pem")),
            key: folder.join(format!("node{id}-api.key")),
            client_ca: folder.join("admins-ca.pem"),
        };
        let options = ListenerOptions {
            name: "relay".to_owned(),
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            tls: Some(ReloadableTls::load(files, ALPN_API).map_err(io::Error::other)?),
            limits: ListenerLimits::default(),
        };
        let listener = HttpListener::bind(options)
            .await
            .map_err(io::Error::other)?;
        let url = format!("https://localhost:{}", listener.local_addr().port());

        let stop = self.stop.clone();
        let service = tower::service_fn(move |request| {
            let answer = self.clone().forward(request);
            async {
                Ok::<_, !>(
                    answer
                        .await
                        .unwrap_or_else(|error| bad_gateway(error.to_string())),
                )
            }
        });
        tokio::spawn(listener.serve(service, stop));
        Ok(url)
    }

    async fn forward(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Error> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let is_held = serde_json::from_slice::<Value>(&body)
            .is_ok_and(|body| body.get(self.step.field()).is_some());

        if !is_held || self.delivers {
            let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
            let url = format!("{}{path}", self.node_url);
            let header = |name| head.headers.get(&name).cloned().map(|value| (name, value));
            let headers: Vec<_> = [ACCEPT, CONTENT_TYPE]
                .into_iter()
                .filter_map(header)
                .collect();
            let answer = self
                .client
                .request(head.method.clone(), &url, &headers, body, DEADLINE)
                .await?;
            if !is_held || !answer.status.is_success() {
                return Ok(response(answer.status, answer.body));
            }
        }

        self.held_requests.send_modify(|held| *held += 1);
        self.stop.cancelled().await;
        Ok(bad_gateway("the relay has stopped".to_owned()))
    }
}
