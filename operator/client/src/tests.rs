#[path = "../../../common/net/tests/support/pki.rs"]
mod pki;

use super::{CallError, ClusterClient, LONG_TIMEOUT};
use bytes::Bytes;
use consigner_wire::path;
use http::Method;
use pki::Pki;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// Starts a server that answers every request with this text, or hangs up if the text is empty.
async fn endpoint(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.read_u8().await.unwrap();
            if !answer.is_empty() {
                stream.write_all(answer.as_bytes()).await.unwrap();
                // Closing with unread bytes would reset the connection.
                let _ignored = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
            }
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_call_that_breaks_its_connection_goes_to_no_other_node() {
    let pki = Pki::new();
    let dying = endpoint("").await;
    let working =
        endpoint("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
    let client = ClusterClient::new(vec![dying, working], &pki.client_files("admin"), 1).unwrap();

    let export = format!("{}?", path::HISTORY_EXPORT);
    for (method, path, bytes, is_large) in [
        (Method::GET, path::CLUSTER_STATUS, 0, false),
        (Method::POST, path::HISTORY_IMPORT, 100, false),
        (Method::POST, path::HISTORY_IMPORT, 2 << 20, true),
        (Method::GET, path::BACKUP, 0, false),
        (Method::GET, &export, 0, false),
    ] {
        let body = Bytes::from(vec![b' '; bytes]);
        match client.call(method, path, &[], body, LONG_TIMEOUT).await {
            Ok(_) => assert!(!is_large, "{path}"),
            Err(error) => assert!(
                is_large && matches!(error, CallError::MayHaveKilled(_)),
                "{path}: {error}"
            ),
        }
    }
}
