//! Load balancers that take the nodes in turn, until their runtime ends.

use crate::common::START;
use consigner_client::ClusterClient;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Passes each connection to the next address, and returns its own URL.
pub async fn by_connection(addresses: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for address in addresses.iter().cycle() {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut node = TcpStream::connect(address).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut stream, &mut node).await },
            );
        }
    });
    url
}

/// Takes plain HTTP, so that it sees what a node sees, and passes each request to the next node.
#[derive(Clone, Default)]
pub struct ByRequest {
    pub url: String,
    /// The body of each `POST`.
    pub posted: Arc<Mutex<Vec<String>>>,
    /// Answers 404 for the keyholder, as a node that was taken over might.
    hides_keyholder: bool,
}

impl ByRequest {
    pub async fn to(nodes: Vec<ClusterClient>, hides_keyholder: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let balancer = Self {
            url,
            hides_keyholder,
            ..Self::default()
        };

        let serving = balancer.clone();
        tokio::spawn(async move {
            for node in nodes.iter().cycle() {
                serving
                    .forward(listener.accept().await.unwrap().0, node)
                    .await;
            }
        });
        balancer
    }

    async fn forward(&self, stream: TcpStream, node: &ClusterClient) -> Option<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream
                .read_line(&mut head)
                .await
                .ok()
                .filter(|read| *read > 0)?;
        }

        let (method, rest) = head.split_once(' ')?;
        let (path, _) = rest.split_once(' ')?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or_default()];
        stream.read_exact(&mut body).await.ok()?;

        if method == "POST" {
            self.posted
                .lock()
                .unwrap()
                .push(String::from_utf8(body.clone()).unwrap());
        }

        let path = if self.hides_keyholder {
            path.replace("keyholder", "unknown")
        } else {
            path.to_owned()
        };
        let answer = node
            .call(method.parse().ok()?, &path, &[], body.into(), START)
            .await
            .ok()?
            .response;

        let length = answer.body.len();
        let head = format!(
            "HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n",
            answer.status
        );
        stream
            .write_all(&[head.as_bytes(), &answer.body].concat())
            .await
            .ok()
    }
}
