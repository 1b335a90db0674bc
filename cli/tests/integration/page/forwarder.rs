//! Passes a browser's requests on to a node, with the administrator's certificate.

use crate::common::START;
use bytes::Bytes;
use consigner_client::ClusterClient;
use http::{HeaderName, HeaderValue};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Serves plain HTTP on loopback until its runtime ends. It passes on no request body.
pub struct Forwarder {
    /// `http://127.0.0.1:PORT`.
    pub url: String,
    /// Method, path and status of each request. The browser's own, as for an icon, show only here.
    pub answered: Arc<Mutex<Vec<String>>>,
}

impl Forwarder {
    pub async fn to(node: ClusterClient) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let answered: Arc<Mutex<Vec<String>>> = Arc::default();
        let log = Arc::clone(&answered);

        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(forward(stream, node.clone(), Arc::clone(&log)));
            }
        });

        Self { url, answered }
    }
}

async fn forward(
    mut stream: TcpStream,
    node: ClusterClient,
    log: Arc<Mutex<Vec<String>>>,
) -> Option<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    let first = lines.next_line().await.ok()??;
    let (method, rest) = first.split_once(' ')?;
    let (path, _version) = rest.split_once(' ')?;

    let mut headers: Vec<(HeaderName, HeaderValue)> = Vec::new();
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
        headers.push((name.parse().ok()?, value.parse().ok()?));
    }
    headers.retain(|(name, _)| !["host", "connection", "content-length"].contains(&name.as_str()));

    let answer = node
        .call(method.parse().ok()?, path, &headers, Bytes::new(), START)
        .await
        .ok()?
        .response;
    log.lock()
        .unwrap()
        .push(format!("{method} {path} {}", answer.status.as_u16()));

    let fields = answer
        .headers
        .iter()
        .map(|(name, value)| format!("{name}: {}\r\n", value.to_str().unwrap()));
    let head = format!(
        "HTTP/1.1 {}\r\nconnection: close\r\n{}\r\n",
        answer.status,
        fields.collect::<String>()
    );
    stream
        .write_all(&[head.as_bytes(), &answer.body].concat())
        .await
        .ok()
}
