//! The sidecar's listen addresses, limits, shutdown and certificate reloads.

use super::harness::{FakeNode, Manner, PATIENCE, SIGN, SIGNED, World, is_signed};
use crate::{ConnectError, ConnectOptions, Listen, Sidecar};
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

fn is_usage(error: &ConnectError, words: &str) -> bool {
    matches!(error, ConnectError::Usage(message) if message.contains(words))
}

#[tokio::test]
async fn other_machines_stay_out_unless_said_otherwise() {
    let world = World::new();
    let mut options = world.options(&["https://127.0.0.1:1"]);
    options.listen = Listen::Tcp("0.0.0.0:0".parse().unwrap());

    let refused = Sidecar::start(options.clone()).await.err().unwrap();
    assert!(is_usage(&refused, "other machines"), "{refused}");

    options.allow_non_loopback = true;
    Sidecar::start(options.clone()).await.unwrap().stop().await;

    options.listen = Listen::Tcp("127.0.0.1:0".parse().unwrap());
    options.metrics = Some(metrics_on("[::]:0", None));
    options.allow_non_loopback = false;
    let refused = Sidecar::start(options).await.err().unwrap();
    assert!(
        is_usage(&refused, "other machines"),
        "the metrics, too: {refused}"
    );
}

#[tokio::test]
async fn senseless_options_are_usage_errors() {
    let world = World::new();
    for endpoints in [
        &[][..],
        &["http://127.0.0.1:1"],
        &["https://127.0.0.1:1/base"],
    ] {
        let error = Sidecar::start(world.options(endpoints))
            .await
            .err()
            .unwrap();
        assert!(is_usage(&error, "is not https://HOST"), "{error}");
    }

    let mut options = world.options(&["https://127.0.0.1:1"]);
    options.try_timeout = options.deadline;
    let error = Sidecar::start(options).await.err().unwrap();
    assert!(is_usage(&error, "shorter than --deadline"));

    let mut options = world.options(&["https://127.0.0.1:1"]);
    options.tls.key = world.dir.path().join("nothing.pem");
    let error = Sidecar::start(options).await.err().unwrap();
    assert!(
        matches!(error, ConnectError::Failed(_))
            && error.to_string().contains("client certificate")
    );
}

#[tokio::test]
async fn a_body_longer_than_a_node_takes_is_refused_here() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.sidecar(&[&node]).await;

    let largest = vec![b' '; 24 << 20];
    let answer = world
        .send(
            &sidecar,
            Method::POST,
            super::harness::SIGN,
            &[],
            largest.clone(),
        )
        .await;
    assert!(is_signed(&answer));
    assert_eq!(node.seen()[0].body.len(), largest.len());

    // By its announced length, before its bytes.
    let mut head = format!(
        "POST {} HTTP/1.1\r\nHost: localhost\r\n",
        super::harness::SIGN
    );
    head.push_str(&format!("Content-Length: {}\r\n\r\n", largest.len() + 1));
    let answer = raw(&sidecar, head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
    assert_eq!(node.count(), 1);
}

/// The beginning of the answer to these bytes.
async fn raw(sidecar: &Sidecar, bytes: &[u8]) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let Listen::Tcp(addr) = sidecar.listen else {
        panic!("not TCP")
    };
    let mut stream = tokio::net::TcpStream::connect(addr).await.unwrap();
    stream.write_all(bytes).await.unwrap();

    let mut answer = vec![0; 4096];
    let read = tokio::time::timeout(PATIENCE, stream.read(&mut answer))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8(answer[..read].to_vec()).unwrap()
}

#[tokio::test]
async fn a_stop_waits_for_requests_under_way() {
    let world = World::new();
    let go = Arc::new(Notify::new());
    let node = FakeNode::start(&world, Manner::Held(go.clone())).await;
    let sidecar = world.sidecar(&[&node]).await;
    let Listen::Tcp(addr) = sidecar.listen else {
        panic!("not TCP")
    };

    let client = world.send_later(&sidecar);
    node.asked().await;
    let stopping = tokio::spawn(sidecar.stop());

    // It no longer takes connections, and still answers.
    until("the listener to close", async || {
        tokio::net::TcpStream::connect(addr).await.is_err()
    })
    .await;

    go.notify_waiters();
    go.notify_one();
    assert_eq!(client.await.unwrap().status, StatusCode::OK);
    tokio::time::timeout(PATIENCE, stopping)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn certificates_are_read_again_and_bad_ones_are_not_taken() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let mut options = world.options(&[&node.url]);
    let cert = world.dir.path().join("vc.pem");
    std::fs::copy(&options.tls.cert, &cert).unwrap();
    options.tls.cert = cert.clone();
    let sidecar = Sidecar::start(options).await.unwrap();

    assert!(is_signed(&world.sign(&sidecar).await));

    std::fs::write(&cert, "no certificate").unwrap();
    assert!(sidecar.reload().await.is_err());
    assert!(is_signed(&world.sign(&sidecar).await), "with the old ones");

    std::fs::copy(world.tls().cert, &cert).unwrap();
    sidecar.reload().await.unwrap();
    assert!(is_signed(&world.sign(&sidecar).await));
}

#[tokio::test]
async fn metrics_tell_of_requests_and_nodes() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let mut options = world.options(&[&node.url]);
    options.metrics = Some(metrics_on("127.0.0.1:0", None));
    let sidecar = Sidecar::start(options).await.unwrap();
    assert!(is_signed(&world.sign(&sidecar).await));

    let text = world
        .absolute(&format!("http://{}/metrics", sidecar.metrics().unwrap()))
        .await;

    let server = node.url.strip_prefix("https://").unwrap();
    for line in [
        r#"consigner_connect_requests_total{outcome="answered"} "#.to_owned(),
        r#"consigner_connect_tries_total{outcome="answered"} "#.to_owned(),
        "consigner_connect_duties_failed_total ".to_owned(),
        "consigner_connect_request_duration_seconds".to_owned(),
        "consigner_connect_nodes_down ".to_owned(),
        format!("consigner_connect_node_up{{node=\"{server}\"}} 1"),
        format!("consigner_connect_node_current{{node=\"{server}\"}} 1"),
    ] {
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
}

/// More requests than may be hedged at once: each of them is still answered.
#[tokio::test]
async fn a_burst_gets_past_a_frozen_node() {
    const BURST: usize = 200;
    let world = World::new();
    let frozen = FakeNode::start(&world, Manner::Frozen).await;
    let healthy = FakeNode::start(&world, SIGNED).await;
    // A node that needs longer than a try is rightly asked again.
    let options = ConnectOptions {
        try_timeout: Duration::from_secs(6),
        ..world.options(&[&frozen.url, &healthy.url])
    };
    let sidecar = Sidecar::start(options).await.unwrap();

    let burst: Vec<_> = (0..BURST).map(|_| world.send_later(&sidecar)).collect();
    for answer in burst {
        assert!(is_signed(&answer.await.unwrap()));
    }

    assert_eq!(healthy.count(), BURST, "each was signed once");
    assert!(frozen.count() > 0);
}

/// Every open connection leads to the frozen machine; only a new one works.
#[tokio::test]
async fn behind_a_balancer_a_frozen_machine_is_left_with_its_connections() {
    let world = World::new();
    let balancer = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.hedging_sidecar(&[&balancer]).await;
    let burst: Vec<_> = (0..20).map(|_| world.send_later(&sidecar)).collect();
    for answer in burst {
        assert!(is_signed(&answer.await.unwrap()));
    }

    balancer.behave(Manner::FrozenBehind);
    assert!(is_signed(&world.sign(&sidecar).await));
}

/// A client with an event loop opens all its connections before it writes to the first.
#[tokio::test]
async fn every_connection_of_a_burst_gets_an_answer() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.sidecar(&[&node]).await;
    let crate::Listen::Tcp(address) = sidecar.listen.clone() else {
        panic!("the sidecar listens on TCP");
    };

    let mut connections = Vec::new();
    for _ in 0..1_100 {
        connections.push(tokio::net::TcpStream::connect(address).await.unwrap());
    }

    let request = format!("POST {SIGN} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n");
    for connection in &mut connections {
        connection.write_all(request.as_bytes()).await.unwrap();
    }
    for connection in &mut connections {
        let mut status = [0; 12];
        connection.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}

fn metrics_on(listen: &str, caller: Option<&str>) -> crate::MetricsOptions {
    crate::MetricsOptions {
        listen: listen.parse().unwrap(),
        hosts: consigner_net::HostAllowlist::parse(&["127.0.0.1"]).unwrap(),
        callers: caller.map(|caller| consigner_net::IpAllowlist::parse(&[caller]).unwrap()),
        log_lines_dropped: || 0,
    }
}

#[tokio::test]
async fn a_taken_port_for_metrics_stops_only_a_sidecar_that_was_told_to_use_it() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();

    let mut options = world.options(&[&node.url]);
    options.metrics = Some(metrics_on(&addr, None));
    assert!(Sidecar::start(options.clone()).await.is_err());

    options.metrics = Some(metrics_on(&addr, Some("127.0.0.1")));
    let sidecar = Sidecar::start(options).await.unwrap();
    assert_eq!(sidecar.metrics(), None);
    assert!(is_signed(&world.sign(&sidecar).await));
}
