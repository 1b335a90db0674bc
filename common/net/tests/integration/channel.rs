//! Calls between nodes.

use crate::support;
use consigner_testkit::wait::PATIENCE;
use consigner_testkit::wait::{ignore_stalls, until};
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use crate::support::pki::{LONG, Pki};
use crate::support::{Open, config, echo, open, open_with};
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::tls::ALPN_PEER;
use consigner_net::{
    ChannelError, Detour, ListenerLimits, ListenerOptions, Peer, PeerChannel, ReloadableTls,
    upgrade_to_tunnel,
};
use futures::FutureExt as _;
use http::{HeaderName, HeaderValue, Request, StatusCode};
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::Instant;

const LIMIT: usize = 4 << 20;

fn peer_listener(name: &str, pki: &Pki) -> ListenerOptions {
    let tls = ReloadableTls::load(pki.server_files(), ALPN_PEER).unwrap();
    ListenerOptions {
        limits: ListenerLimits::peer(),
        ..config(name, Some(tls))
    }
}

async fn call(
    channel: &PeerChannel,
    body: &'static [u8],
) -> Result<(StatusCode, Bytes), ChannelError> {
    channel
        .call("/raft", &[], Bytes::from_static(body), LONG, LIMIT)
        .await
}

/// A listener where `/never` gets no answer and everything else an echo, `/far` a late one.
async fn open_with_silence(config: ListenerOptions) -> Open {
    open_with(config, |request: Request<Incoming>| async move {
        match request.uri().path() {
            "/never" => std::future::pending().await,
            "/far" => tokio::time::sleep(Duration::from_millis(250)).await,
            _ => {}
        }
        echo(request).await
    })
    .await
}

#[tokio::test]
async fn a_call_carries_path_headers_and_body_both_ways() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with(
        peer_listener("call", &pki),
        |request: Request<Incoming>| async move {
            assert_eq!(request.extensions().get::<Peer>().unwrap().name(), "node2");
            assert_eq!(
                (request.method().as_str(), request.uri().path()),
                ("POST", "/raft/append")
            );
            assert_eq!(request.headers()["cluster"], "abc");
            let mut response = echo(request).await;
            *response.status_mut() = StatusCode::CONFLICT;
            response
        },
    )
    .await;
    let channel = pki.channel("node2", &server.host_port());
    assert!(!channel.is_connected(), "connects at the first call");

    let headers = [(
        HeaderName::from_static("cluster"),
        HeaderValue::from_static("abc"),
    )];
    let answer = channel
        .call(
            "/raft/append",
            &headers,
            Bytes::from_static(b"entries"),
            LONG,
            LIMIT,
        )
        .await
        .unwrap();

    assert_eq!(
        answer,
        (StatusCode::CONFLICT, Bytes::from_static(b"entries"))
    );
    assert!(channel.is_connected());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_concurrent_calls_share_one_connection() {
    let pki = Pki::new();
    let server = open(peer_listener("concurrent", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());

    let mut calls = JoinSet::new();
    for number in 0..200_usize {
        let channel = channel.clone();
        calls.spawn(async move {
            // Sizes from nothing to 1 MiB, most of them small.
            let size = if number % 50 == 0 {
                1 << 20
            } else {
                number * 10
            };
            let body = Bytes::from(vec![number as u8; size]);
            let (status, echoed) = channel
                .call("/", &[], body.clone(), LONG, LIMIT)
                .await
                .unwrap();
            assert_eq!(status, StatusCode::OK);
            assert!(echoed == body, "call {number} got another answer");
        });
    }
    calls.join_all().await;

    assert_eq!(server.counters.accepted.get(), 1);
}

#[tokio::test]
async fn a_restarted_server_is_found_again() {
    ignore_stalls();
    let pki = Pki::new();
    let mut first = peer_listener("restart", &pki);
    first.addr = support::lasting();
    let server = open(first).await;
    let addr = server.addr;
    let channel = pki.channel("node2", &server.host_port());

    for _ in 0..3 {
        call(&channel, b"up").await.unwrap();
    }
    assert_eq!(server.close().await, 0);

    let error = call(&channel, b"down").await.expect_err("nobody listens");
    assert!(
        matches!(error, ChannelError::ConnectRefused { .. }),
        "{error:?}"
    );
    assert!(error.is_unreachable() && error.source().is_some());

    // A dead peer is not hammered: calls in the pause get the last failure, those who can wait do.
    let impatient = channel
        .call("/", &[], Bytes::new(), Duration::ZERO, LIMIT)
        .await
        .expect_err("nobody listens");
    assert!(impatient.is_unreachable(), "{impatient:?}");

    let mut again = peer_listener("restarted", &pki);
    again.addr = addr;
    let server = open(again).await;

    let began = Instant::now();
    let (_, body) = call(&channel, b"again").await.unwrap();
    assert_eq!(body.as_ref(), b"again");
    assert!(
        began.elapsed() < PATIENCE,
        "found after {:?}",
        began.elapsed()
    );
    assert_eq!(server.counters.accepted.get(), 1);
}

#[tokio::test]
async fn the_end_of_a_connection_is_noticed_without_a_call() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open(peer_listener("closed", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());
    assert!(
        channel.closed().now_or_never().is_some(),
        "there is no connection yet"
    );

    call(&channel, b"up").await.unwrap();
    let mut closed = std::pin::pin!(channel.closed());
    assert!(closed.as_mut().now_or_never().is_none());

    server.close().await;
    tokio::time::timeout(PATIENCE, closed).await.unwrap();
    assert!(!channel.is_connected());
}

#[tokio::test]
async fn a_deadline_ends_the_call_and_a_silent_connection_is_replaced() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with_silence(peer_listener("deadline", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());
    let short = Duration::from_millis(50);
    call(&channel, b"warm").await.unwrap();
    let before = server.counters.accepted.get();

    let error = channel
        .call("/never", &[], Bytes::new(), short, LIMIT)
        .await
        .expect_err("no answer");

    assert!(
        matches!(error, ChannelError::Deadline { sent: true, .. }),
        "{error:?}"
    );
    assert!(!error.is_unreachable(), "it may have been processed");
    call(&channel, b"still").await.unwrap();
    assert_eq!(
        server.counters.accepted.get(),
        before,
        "a short silence is no reason to reconnect"
    );

    let long = SILENCE * 3 / 2;

    channel
        .call("/never", &[], Bytes::new(), long, LIMIT)
        .await
        .expect_err("no answer");
    assert!(channel.fell_silent());

    call(&channel, b"fresh").await.unwrap();
    assert!(!channel.fell_silent());
    assert_eq!(channel.silences(), 1);
    assert_eq!(
        server.counters.accepted.get(),
        before + 1,
        "a connection without any answer is given up"
    );
}

/// A silence of less than this is no reason to give a connection up.
const SILENCE: Duration = Duration::from_millis(400);

#[tokio::test]
async fn a_slow_answer_among_others_does_not_cost_the_connection() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with_silence(peer_listener("among", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());
    call(&channel, b"before").await.unwrap();
    let before = server.counters.accepted.get();

    let slow = tokio::spawn({
        let channel = channel.clone();
        async move {
            channel
                .call(
                    "/never",
                    &[],
                    Bytes::new(),
                    Duration::from_millis(400),
                    LIMIT,
                )
                .await
        }
    });

    while !slow.is_finished() {
        call(&channel, b"others").await.unwrap();
    }

    slow.await.unwrap().expect_err("no answer");
    call(&channel, b"after").await.unwrap();
    assert_eq!(
        server.counters.accepted.get(),
        before,
        "one slow answer is no reason to reconnect"
    );
}

#[tokio::test]
async fn a_frozen_server_costs_only_the_callers_deadline() {
    ignore_stalls();
    let pki = Pki::new();
    // Accepted by the kernel, never by a program: what a stopped process looks like.
    let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = pki.channel("node2", &frozen.local_addr().unwrap().to_string());

    let began = Instant::now();
    let deadline = Duration::from_millis(100);
    let error = channel
        .call("/", &[], Bytes::new(), deadline, LIMIT)
        .await
        .expect_err("frozen");

    assert!(
        matches!(error, ChannelError::Deadline { sent: false, .. }),
        "{error:?}"
    );
    assert!(error.is_unreachable());
    assert!(began.elapsed() < PATIENCE, "took {:?}", began.elapsed());
}

#[tokio::test]
async fn an_oversized_answer_is_refused_without_losing_the_connection() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open(peer_listener("oversized", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());
    let body = Bytes::from(vec![7; 1 << 20]);

    let error = channel
        .call("/", &[], body.clone(), LONG, (1 << 20) - 1)
        .await
        .expect_err("one byte too long");
    assert!(
        matches!(
            error,
            ChannelError::TooLarge {
                limit: 1_048_575,
                ..
            }
        ),
        "{error:?}"
    );

    let (_, whole) = channel.call("/", &[], body, LONG, 1 << 20).await.unwrap();
    assert_eq!((whole.len(), server.counters.accepted.get()), (1 << 20, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_calls_reset_only_themselves() {
    let pki = Pki::new();
    let server = open_with_silence(peer_listener("dropped", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());
    call(&channel, b"warm").await.unwrap();

    for _ in 0..3 {
        let mut calls = JoinSet::new();
        for _ in 0..300 {
            let channel = channel.clone();
            calls
                .spawn(async move { channel.call("/never", &[], Bytes::new(), LONG, LIMIT).await });
        }
        tokio::task::yield_now().await;
        calls.shutdown().await;
        call(&channel, b"after").await.unwrap();
    }

    assert_eq!(server.counters.accepted.get(), 1);
}

#[tokio::test]
async fn one_attempt_serves_all_who_wait_and_survives_those_who_leave() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open(peer_listener("single-flight", &pki)).await;
    let channel = pki.channel("node2", &server.host_port());

    let impatient = channel.call("/", &[], Bytes::new(), Duration::ZERO, LIMIT);
    // A deadline is rounded up to a millisecond, which must pass before the connection stands.
    let (impatient, ()) = tokio::join!(impatient, tokio::time::advance(Duration::from_millis(1)));
    let impatient = impatient.expect_err("no time to connect");
    assert!(impatient.is_unreachable(), "{impatient:?}");

    let mut calls = JoinSet::new();
    for _ in 0..50 {
        let channel = channel.clone();
        calls.spawn(async move { call(&channel, b"x").await.unwrap() });
    }
    calls.join_all().await;

    assert_eq!(server.counters.accepted.get(), 1);
}

#[tokio::test]
async fn distrust_on_either_side_is_a_tls_error_and_means_not_processed() {
    ignore_stalls();
    let (pki, foreign) = (Pki::new(), Pki::new());
    let server = open(peer_listener("distrust", &pki)).await;
    let addr = server.host_port();

    let unknown_to_us = foreign.channel("node2", &addr);
    let error = call(&unknown_to_us, b"")
        .await
        .expect_err("we do not trust the server");
    assert!(matches!(error, ChannelError::Tls { .. }), "{error:?}");

    let identity = foreign.issue("node2");
    let files = consigner_net::ClientTls {
        cert: identity.cert,
        key: identity.key,
        ca: pki.ca_file.clone(),
    };
    let tls = consigner_net::tls::client_config(&files, ALPN_PEER).unwrap();
    let unknown_to_them = PeerChannel::new(addr.clone(), "localhost".to_owned(), tls).unwrap();
    let error = call(&unknown_to_them, b"")
        .await
        .expect_err("the server does not trust us");
    assert!(
        matches!(error, ChannelError::Tls { .. }) && error.is_unreachable(),
        "{error:?}"
    );

    let wrong_name = PeerChannel::new(
        addr.clone(),
        "node9.example".to_owned(),
        pki.client_tls("node2"),
    )
    .unwrap();
    let error = call(&wrong_name, b"")
        .await
        .expect_err("another node answers there");
    assert!(matches!(error, ChannelError::Tls { .. }), "{error:?}");

    let forged = pki.issue_with("stranger", |params| {
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "a\nb")
    });
    let files = consigner_net::ClientTls {
        cert: forged.cert,
        key: forged.key,
        ca: pki.ca_file.clone(),
    };
    let tls = consigner_net::tls::client_config(&files, ALPN_PEER).unwrap();
    let stranger = PeerChannel::new(addr.clone(), "localhost".to_owned(), tls).unwrap();
    let error = call(&stranger, b"")
        .await
        .expect_err("its name is refused after the handshake");
    assert!(
        matches!(error, ChannelError::Connect { .. }) && error.is_unreachable(),
        "{error:?}"
    );
    call(&pki.channel("node2", &addr), b"").await.unwrap();
}

#[tokio::test]
async fn a_server_that_dies_under_a_call_is_closed_not_unreachable() {
    ignore_stalls();
    let pki = Pki::new();
    let mut config = peer_listener("dies", &pki);
    config.limits.drain_timeout = Duration::ZERO;
    let server = open_with_silence(config).await;
    let channel = pki.channel("node2", &server.host_port());
    call(&channel, b"warm").await.unwrap();

    let pending = tokio::spawn({
        let channel = channel.clone();
        async move { channel.call("/never", &[], Bytes::new(), LONG, LIMIT).await }
    });
    // Ordered behind the pending call on the same connection.
    call(&channel, b"behind").await.unwrap();

    server.close().await;
    let error = pending.await.unwrap().expect_err("cut");
    assert!(matches!(error, ChannelError::Closed { .. }), "{error:?}");
    assert!(!error.is_unreachable(), "it may have been processed");

    until("the end to be noticed", async || !channel.is_connected()).await;
    assert!(!channel.fell_silent());
}

#[test]
fn malformed_addresses_are_refused_at_once() {
    let pki = Pki::new();
    for (addr, name) in [
        ("localhost", "localhost"),
        ("", "localhost"),
        ("a b:1", "localhost"),
        ("localhost:1", ""),
    ] {
        let error = PeerChannel::new(addr.to_owned(), name.to_owned(), pki.client_tls("node2"));
        assert!(
            matches!(error, Err(ChannelError::Address { .. })),
            "{addr:?} {name:?}"
        );
    }
}

/// A switched-off machine: the kernel drops what does not fit into the queue of a socket that
/// nobody accepts from.
#[tokio::test]
async fn an_address_that_swallows_everything_is_given_up_with_and_without_a_detour() {
    ignore_stalls();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let silent = socket.listen(0).unwrap();
    let addr = silent.local_addr().unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..4 {
        waiting.spawn(tokio::time::timeout(
            LONG,
            tokio::net::TcpStream::connect(addr),
        ));
    }
    // The first connections are established; the rest keep retrying, as a caller would.
    let _stands = waiting.join_next().await;

    let channel = Pki::new().channel("node1", &addr.to_string());
    let nowhere: Detour =
        Arc::new(|| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));

    for channel in [channel.clone(), channel.with_detour(nowhere)] {
        for _ in 0..2 {
            let error = call(&channel, b"").await.unwrap_err();
            assert!(matches!(error, ChannelError::Connect { .. }), "{error:?}");
            assert!(
                one_line(&error).contains("TCP connect took too long"),
                "{error:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_refusal_arrives_although_the_request_was_not_read() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with(peer_listener("early", &pki), |_: Request<Incoming>| async {
        support::status(StatusCode::FORBIDDEN).map(|_| "go away".into())
    })
    .await;
    let channel = pki.channel("node2", &server.host_port());

    for bytes in [0, 1, 20 << 20, 1] {
        let answer = channel.call("/", &[], vec![0; bytes].into(), LONG, LIMIT);
        assert_eq!(
            answer.await.unwrap(),
            (StatusCode::FORBIDDEN, "go away".into())
        );
    }
    assert_eq!(server.counters.accepted.get(), 1);
}

#[tokio::test]
async fn a_tunnel_carries_more_than_its_windows_hold_and_then_its_end() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with(peer_listener("tunnel", &pki), |request| async {
        tokio::spawn(async {
            let tunnel = upgrade_to_tunnel(request).await.unwrap();
            let (mut reader, mut writer) = tokio::io::split(tunnel);
            tokio::io::copy(&mut reader, &mut writer).await.unwrap();
            writer.shutdown().await.unwrap();
        });
        support::status(StatusCode::OK)
    })
    .await;
    let channel = pki.channel("node2", &server.host_port());
    let (mut reader, mut writer) = tokio::io::split(channel.tunnel(&[], LONG).await.unwrap());

    let sent = b"0123456789abcdefg".repeat(1 << 20);
    let mut received = Vec::new();
    let write = async {
        writer.write_all(&sent).await?;
        writer.shutdown().await
    };
    let both = async { tokio::try_join!(write, reader.read_to_end(&mut received)) };
    tokio::time::timeout(LONG, both).await.unwrap().unwrap();
    assert!(received == sent);
}

#[tokio::test]
async fn an_idle_connection_ends_once_its_pings_get_no_answer() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open(peer_listener("pings", &pki)).await;
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = pki.channel("node1", &relay.local_addr().unwrap().to_string());

    let mut relaying = std::pin::pin!(async {
        let (mut caller, _) = relay.accept().await?;
        let mut server = tokio::net::TcpStream::connect(server.addr).await?;
        tokio::io::copy_bidirectional(&mut caller, &mut server).await
    });
    let outlast_pings = async {
        call(&channel, b"up").await.unwrap();
        tokio::time::timeout(Duration::from_secs(6), channel.closed()).await
    };
    tokio::select! {
        end = &mut relaying => panic!("the connection has ended: {end:?}"),
        closed = outlast_pings => assert!(closed.is_err()),
    }

    // The relay is no longer polled, but its sockets stay open.
    tokio::time::timeout(PATIENCE, channel.closed())
        .await
        .unwrap();
}

/// A channel whose connections take `delay` to make.
async fn slow_to_connect(pki: &Pki, server: &Open, delay: Duration) -> PeerChannel {
    let inside = server.host_port();
    let outside = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = pki.channel("node1", &outside.local_addr().unwrap().to_string());

    tokio::spawn(async move {
        while let Ok((mut caller, _)) = outside.accept().await {
            let inside = inside.clone();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let mut server = tokio::net::TcpStream::connect(inside).await?;
                tokio::io::copy_bidirectional(&mut caller, &mut server).await
            });
        }
    });

    channel
}

#[tokio::test]
async fn a_busy_connection_outlasts_a_stall_that_is_shorter_than_connecting() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open_with_silence(peer_listener("stall", &pki)).await;
    let channel = slow_to_connect(&pki, &server, Duration::from_millis(800)).await;

    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let channel = channel.clone();
        calls.spawn(async move {
            channel
                .call("/far", &[], Bytes::new(), LONG, LIMIT)
                .await
                .unwrap()
        });
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    calls.join_all().await;

    channel
        .call("/never", &[], Bytes::new(), SILENCE * 2, LIMIT)
        .await
        .expect_err("no answer");
    assert!(channel.is_connected());

    channel
        .call("/never", &[], Bytes::new(), SILENCE * 8, LIMIT)
        .await
        .expect_err("no answer");
    assert!(channel.fell_silent());
}

#[tokio::test]
async fn a_node_too_far_for_the_usual_attempts_is_reached_in_the_end() {
    ignore_stalls();
    let pki = Pki::new();
    let server = open(peer_listener("far", &pki)).await;
    // Longer than a greeting may usually take.
    let channel = slow_to_connect(&pki, &server, Duration::from_millis(2_500)).await;

    let answered = async { while call(&channel, b"").await.is_err() {} };
    tokio::time::timeout(LONG, answered).await.unwrap();

    assert!(
        channel.is_connected(),
        "a quick attempt that fails afterwards leaves the connection alone"
    );
}
