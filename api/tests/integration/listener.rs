//! The router behind a real listener: mutual TLS, real framing, the caller's certificate.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests"
)]

use crate::support::keystores::{KEYSTORES, TOKEN};
use crate::support::{LONG, Node, sign_path};
use bytes::Bytes;
use consigner_api::{KeyManagerListener, KeyManagerProof, RateLimit, TokenHash, keymanager_router};
use consigner_keys::development::interop_secret;
use consigner_net::tls::{ALPN_API, ClientAuth};
use consigner_net::{
    ClientTls, HostAllowlist, HttpListener, ListenerLimits, ListenerOptions, ReloadableTls,
};
use consigner_rules::{Network, Root};
use consigner_testkit::need;
use http::Method;
use http::header::{CONNECTION, CONTENT_TYPE, HOST};
use serde_json::json;
use std::io::Write as _;
use tokio_util::sync::CancellationToken;

const ROOT: Root = Root([0x11; 32]);

/// Starts a listener for the node, and returns its base URL.
async fn open(node: &Node) -> String {
    let config = ListenerOptions {
        name: "api".to_owned(),
        addr: "127.0.0.1:0".parse().unwrap(),
        tls: node.site.pki.server(),
        limits: ListenerLimits::default(),
    };
    let listener = HttpListener::bind(config).await.unwrap();
    let url = format!("https://{}", listener.local_addr());
    tokio::spawn(listener.serve(node.router.clone(), CancellationToken::new()));
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn signs_for_the_certificate_that_may_and_for_no_other() {
    let secret = interop_secret(0);
    let key = secret.public_key();
    let node = Node::with_keys(Network::by_name("mainnet").unwrap(), ROOT, &[secret]).await;
    let url = format!("{}{}", open(&node).await, sign_path(&key));
    let body = json!({"type": "RANDAO_REVEAL", "randao_reveal": {"epoch": "400000"}, "fork_info": {
        "fork": {"previous_version": "0x04000000", "current_version": "0x05000000", "epoch": "364032"},
        "genesis_validators_root": ROOT,
    }});
    let body = Bytes::from(body.to_string());

    for (name, status) in [
        ("client", 200),
        ("admin", 200),
        ("node1", 403),
        ("Client", 403),
    ] {
        let client = node.site.pki.https(name);
        let answer = client
            .request(Method::POST, &url, &[], body.clone(), LONG)
            .await
            .unwrap();
        assert_eq!(answer.status.as_u16(), status, "{name}: {:?}", answer.body);
        let content_type = if status == 200 {
            "text/plain; charset=utf-8"
        } else {
            "application/json; charset=utf-8"
        };
        assert_eq!(answer.headers[CONTENT_TYPE], content_type, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_too_much_sees_413_and_not_a_broken_connection() {
    let secret = interop_secret(0);
    let key = secret.public_key();
    let node = Node::with_keys(Network::by_name("mainnet").unwrap(), ROOT, &[secret]).await;
    let url = format!("{}{}", open(&node).await, sign_path(&key));
    let client = node.site.pki.https("client");

    let answer = client
        .request(
            Method::POST,
            &url,
            &[],
            Bytes::from(vec![b' '; 25 << 20]),
            LONG,
        )
        .await
        .unwrap();
    assert_eq!(answer.status.as_u16(), 413);
    assert_eq!(
        answer.headers[CONNECTION], "close",
        "no request may follow an unread body"
    );

    let foreign = [(HOST, "evil.example".parse().unwrap())];
    let answer = client
        .request(Method::POST, &url, &foreign, Bytes::new(), LONG)
        .await
        .unwrap();
    assert_eq!(answer.status.as_u16(), 403, "{:?}", answer.body);
}

/// The status that curl sees over HTTP/2.
async fn status_by_curl(node: &Node, url: &str, body: usize) -> String {
    let version = need::command("curl").arg("--version").output();
    if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("HTTP2")) {
        need::missing("curl", "the installed one does not speak HTTP/2");
    }

    let ClientTls { cert, key, ca } = node.site.pki.client_files("client");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&vec![b' '; body]).unwrap();

    let mut curl = need::command("curl");
    curl.args([
        "--http2",
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        "--output",
        "/dev/null",
    ]);
    curl.args([
        "--write-out",
        "%{http_version} %{http_code}",
        "--data-binary",
    ])
    .arg(format!("@{}", file.path().display()));
    curl.arg("--cert")
        .arg(cert)
        .arg("--key")
        .arg(key)
        .arg("--cacert")
        .arg(ca)
        .arg(url);

    let output = tokio::task::spawn_blocking(move || curl.output())
        .await
        .unwrap()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// On one thread, so that head and body of an answer leave together. curl 7 cuts its request short
/// when it sees the head, which resets the stream, and fails if the body has not come by then.
#[tokio::test]
#[ignore = "needs curl"]
async fn an_answer_before_the_end_of_a_body_is_seen_over_http2() {
    let secret = interop_secret(0);
    let key = secret.public_key();
    let node = Node::with_keys(Network::by_name("mainnet").unwrap(), ROOT, &[secret]).await;
    let url = open(&node).await;
    let sign = sign_path(&key);

    for (path, mib, status) in [
        (sign.as_str(), 25, 413),
        ("/no/such/path", 5, 404),
        ("/api/v1/eth2/publicKeys", 5, 405),
        ("/admin/v1/history/import", 5, 403),
        ("/api/v1/eth2/sign/0x12", 5, 400),
    ] {
        let actual = status_by_curl(&node, &format!("{url}{path}"), mib << 20).await;
        assert_eq!(actual, format!("2 {status}"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_before_the_end_of_a_body_is_seen_over_http1() {
    let node = Node::lonely(Network::by_name("mainnet").unwrap(), ROOT).await;
    let url = open(&node).await;
    let client = node.site.pki.https("client");

    for (path, mib, status) in [
        ("/no/such/path", 5, 404),
        ("/upcheck", 5, 405),
        ("/admin/v1/history/import", 5, 403),
    ] {
        let body = Bytes::from(vec![b' '; mib << 20]);
        let answer = client
            .request(Method::POST, &format!("{url}{path}"), &[], body, LONG)
            .await
            .unwrap();
        assert_eq!(answer.status.as_u16(), status, "{path}");
        assert!(!answer.headers.contains_key(CONNECTION), "{path}");
    }
}

/// The status that curl sees without a client certificate.
async fn status_by_token(node: &Node, url: &str, token: Option<&str>) -> String {
    let mut curl = need::command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        "--output",
        "/dev/null",
    ]);
    curl.args(["--write-out", "%{http_code}", "--cacert"])
        .arg(&node.site.pki.ca_file)
        .arg(url);
    if let Some(token) = token {
        curl.arg("--header")
            .arg(format!("Authorization: Bearer {token}"));
    }

    let output = tokio::task::spawn_blocking(move || curl.output())
        .await
        .unwrap()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn a_token_alone_opens_the_key_managers_own_listener_and_no_other() {
    let node = Node::with_keys(
        Network::by_name("mainnet").unwrap(),
        ROOT,
        &[interop_secret(0)],
    )
    .await;
    let files = node.site.pki.server_files();
    let config = ListenerOptions {
        name: "keymanager".to_owned(),
        addr: "127.0.0.1:0".parse().unwrap(),
        tls: Some(
            ReloadableTls::load(
                consigner_net::tls::ListenerTls {
                    client_auth: ClientAuth::Optional,
                    ..files.into()
                },
                ALPN_API,
            )
            .unwrap(),
        ),
        limits: ListenerLimits::default(),
    };
    let listener = HttpListener::bind(config).await.unwrap();
    let url = format!("https://{}{KEYSTORES}", listener.local_addr());

    let policy = KeyManagerListener {
        hosts: HostAllowlist::parse(&["127.0.0.1"]).unwrap(),
        proof: KeyManagerProof::Token(TokenHash::of(TOKEN).unwrap()),
        rate: RateLimit::default(),
    };
    tokio::spawn(listener.serve(
        keymanager_router(node.app.clone(), policy),
        CancellationToken::new(),
    ));

    for (token, status) in [
        (Some(TOKEN), "200"),
        (Some(&TOKEN[1..]), "401"),
        (None, "401"),
    ] {
        let actual = status_by_token(&node, &url, token).await;
        assert_eq!(actual, status, "{token:?}");
    }

    // The API port asks for a certificate in the handshake, whatever comes after it.
    let api = open(&node).await;
    let actual = status_by_token(&node, &format!("{api}{KEYSTORES}"), Some(TOKEN)).await;
    assert_eq!(actual, "000", "no answer at all");
}
