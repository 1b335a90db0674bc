//! Which node's response the client gets.

use super::harness::{
    FakeNode, Manner, NOT_NOW, PATIENCE, SIGN, SIGNED, World, error_of, is_signed,
};
use crate::{ConnectOptions, Sidecar};
use consigner_net::wire::HAS_WAITED_HEADER;
use consigner_testkit::ports::reserve_port;
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use http::{Method, StatusCode};
use std::time::Duration;
use tokio::time::Instant;

/// A URL behind which nobody listens.
pub(super) fn nobody() -> String {
    format!("https://127.0.0.1:{}", reserve_port())
}

#[tokio::test]
async fn what_passes_arrives_as_the_cluster_expects_it() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.sidecar(&[&node]).await;
    let headers = [
        ("accept", "application/json"),
        ("content-type", "application/json"),
        ("authorization", "Bearer x"),
        ("cookie", "a=b"),
        ("traceparent", "00-1-2-01"),
        ("tracestate", "a=1"),
        ("user-agent", "Go-http-client/1.1"),
        ("connection", "keep-alive"),
        ("host", "localhost:9900"),
    ];

    let answer = world
        .send(
            &sidecar,
            Method::POST,
            "//api/v1//eth2/sign/0xab?x=1",
            &headers,
            "{\"a\":1}",
        )
        .await;

    assert!(is_signed(&answer));
    assert_eq!(answer.headers[CONTENT_TYPE], "application/json");

    let seen = node.seen().remove(0);
    assert_eq!(
        (seen.method, seen.path.as_str(), &seen.body[..]),
        (
            Method::POST,
            "/api/v1/eth2/sign/0xab?x=1",
            &b"{\"a\":1}"[..]
        )
    );

    let text = |name: &str| {
        seen.headers
            .get(name)
            .map(|value| value.to_str().unwrap().to_owned())
    };
    assert_eq!(text("accept").as_deref(), Some("application/json"));
    assert_eq!(text("content-type").as_deref(), Some("application/json"));
    assert_eq!(seen.authority.as_deref(), node.url.strip_prefix("https://"));
    assert!(
        text("user-agent")
            .unwrap()
            .starts_with("consigner-connect/")
    );
    assert_eq!(text("traceparent").as_deref(), Some("00-1-2-01"));
    assert_eq!(text("tracestate").as_deref(), Some("a=1"));
    assert_eq!((text("authorization"), text("cookie")), (None, None));

    let answer = world.get(&sidecar, "/api/v1/eth2/publicKeys").await;
    assert_eq!(answer.status, StatusCode::OK);
    let seen = node.seen().remove(1);
    assert_eq!(
        (seen.method, seen.headers.get("accept")),
        (Method::GET, None),
        "no Accept means text from a signer"
    );
}

#[tokio::test]
async fn verdicts_pass_unchanged_and_are_asked_for_once() {
    let world = World::new();
    let (first, second) = (
        FakeNode::start(&world, SIGNED).await,
        FakeNode::start(&world, SIGNED).await,
    );
    let sidecar = world.sidecar(&[&first, &second]).await;

    for (round, status) in [200, 400, 401, 403, 404, 412, 413, 429]
        .into_iter()
        .enumerate()
    {
        first.behave(Manner::Answer(status, "text/weird", "verdict"));
        let answer = world.sign(&sidecar).await;
        assert_eq!(
            (answer.status.as_u16(), &answer.body[..]),
            (status, &b"verdict"[..])
        );
        assert_eq!(answer.headers[CONTENT_TYPE], "text/weird");
        assert_eq!((first.count(), second.count()), (round + 1, 0), "{status}");
    }
}

#[tokio::test]
async fn a_refusal_by_one_nodes_own_settings_is_tried_at_the_others_but_no_412() {
    let world = World::new();
    for (status, second, expected, asked) in [
        (403, SIGNED, 200, 1),
        (429, SIGNED, 200, 1),
        (403, Manner::RefusesAlone(403), 403, 1),
        (412, SIGNED, 412, 0),
    ] {
        let first = FakeNode::start(&world, Manner::RefusesAlone(status)).await;
        let second = FakeNode::start(&world, second).await;
        let sidecar = world.sidecar(&[&first, &second]).await;

        assert_eq!(world.sign(&sidecar).await.status, expected);
        assert_eq!((first.count(), second.count()), (1, asked), "{status}");
    }
}

#[tokio::test]
async fn the_near_node_is_asked_before_the_far_leader() {
    let world = World::new();
    let far = FakeNode::start(&world, SIGNED).await;
    let near = FakeNode::start(&world, SIGNED).await;
    far.lead();
    far.move_away(Duration::from_millis(800));
    let options = ConnectOptions {
        tie_margin: Duration::from_millis(5),
        ..world.options(&[&far.url, &near.url])
    };
    let sidecar = Sidecar::start(options).await.unwrap();

    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!((far.count(), near.count()), (0, 1));
}

#[tokio::test]
async fn a_probe_does_not_bring_back_a_leader_that_has_failed_a_duty() {
    let world = World::new();
    let leader = FakeNode::start(&world, NOT_NOW).await;
    let follower = FakeNode::start(&world, SIGNED).await;
    leader.lead();
    let sidecar = world.sidecar(&[&leader, &follower]).await;

    for round in 1..=3 {
        assert!(is_signed(&world.sign(&sidecar).await));
        assert_eq!((leader.count(), follower.count()), (1, round));
        let dispatcher = sidecar.dispatcher.borrow().clone();
        crate::ping::probe_all(&dispatcher).await;
    }
}

#[tokio::test]
async fn what_a_node_cannot_now_another_one_does() {
    let world = World::new();
    for status in [500, 502, 503, 504, 302] {
        let first = FakeNode::start(&world, Manner::Answer(status, "text/plain", "no")).await;
        let second = FakeNode::start(&world, SIGNED).await;
        let sidecar = world.sidecar(&[&first, &second]).await;

        assert!(is_signed(&world.sign(&sidecar).await), "{status}");
        assert_eq!((first.count(), second.count()), (1, 1), "{status}");

        // The node that responded is asked first from now on.
        assert!(is_signed(&world.sign(&sidecar).await));
        assert_eq!((first.count(), second.count()), (1, 2), "{status}");
    }
}

#[tokio::test]
async fn a_redirect_is_followed_and_remembered() {
    let world = World::new();
    let leader = FakeNode::start(&world, SIGNED).await;
    let follower = FakeNode::start(&world, Manner::Redirect(leader.url.clone())).await;
    let sidecar = world.sidecar(&[&follower, &leader]).await;

    for round in 1..=3 {
        assert!(is_signed(&world.sign(&sidecar).await));
        assert_eq!((follower.count(), leader.count()), (1, round));
    }

    assert_eq!(leader.seen()[0].body, "{}", "with its body");
}

#[tokio::test]
async fn a_redirect_leaves_the_endpoints_only_where_that_is_allowed() {
    let world = World::new();
    let stranger = FakeNode::start(&world, SIGNED).await;
    let follower = FakeNode::start(&world, Manner::Redirect(stranger.url.clone())).await;
    let mut options = world.impatient_options(&[&follower.url], Duration::from_secs(2));
    let sidecar = Sidecar::start(options.clone()).await.unwrap();

    let answer = world.sign(&sidecar).await;
    assert_eq!(
        (answer.status, stranger.count()),
        (StatusCode::SERVICE_UNAVAILABLE, 0)
    );
    assert!(
        error_of(&answer).contains("which is not an --endpoint"),
        "{}",
        error_of(&answer)
    );

    options.follow_any = true;
    let sidecar = Sidecar::start(options).await.unwrap();
    assert!(is_signed(&world.sign(&sidecar).await));
}

#[tokio::test]
async fn a_redirect_to_another_path_or_without_tls_is_not_followed() {
    let world = World::new();
    let other = FakeNode::start(&world, SIGNED).await;
    let follower = FakeNode::start(&world, SIGNED).await;
    let mut options = world.options(&[&follower.url, &other.url]);
    options.follow_any = true;

    for location in [
        format!("{}/admin/v1/keys", other.url),
        SIGN.to_owned(),
        format!("{}{SIGN}", other.url.replace("https", "http")),
        format!(
            "https://user:pass@{}{SIGN}",
            other.url.trim_start_matches("https://")
        ),
    ] {
        follower.behave(Manner::RedirectTo(location.clone()));
        let before = other.count();
        let sidecar = Sidecar::start(options.clone()).await.unwrap();

        assert!(is_signed(&world.sign(&sidecar).await), "{location}");
        // By the ordinary way to the next node, with the path that was asked.
        assert_eq!(other.count(), before + 1, "{location}");
        assert_eq!(other.seen().last().unwrap().path, SIGN, "{location}");
    }
}

#[tokio::test]
async fn behind_a_silent_node_another_one_is_asked() {
    let world = World::new();
    let frozen = FakeNode::start(&world, Manner::Frozen).await;
    let healthy = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.hedging_sidecar(&[&frozen, &healthy]).await;

    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!((frozen.count(), healthy.count()), (1, 1));

    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!(
        (frozen.count(), healthy.count()),
        (1, 2),
        "the silent one is asked last from now on"
    );
}

#[tokio::test]
async fn the_first_answer_wins_even_if_it_is_the_slow_ones() {
    let world = World::new();
    let go = std::sync::Arc::new(tokio::sync::Notify::new());
    let slow = FakeNode::start(&world, Manner::Held(go.clone())).await;
    let frozen = FakeNode::start(&world, Manner::Frozen).await;
    let sidecar = world.hedging_sidecar(&[&slow, &frozen]).await;

    let release = async {
        frozen.asked().await;
        go.notify_one();
    };
    let (answer, ()) = tokio::join!(world.sign(&sidecar), release);

    assert_eq!(
        (answer.status, &answer.body[..]),
        (StatusCode::OK, &b"signed"[..])
    );
}

/// In an election: a follower that still points at the frozen leader, and one that will lead.
#[tokio::test]
async fn a_redirect_to_the_frozen_node_does_not_stop_the_search() {
    let world = World::new();
    let frozen = FakeNode::start(&world, Manner::Frozen).await;
    let stale = FakeNode::start(&world, Manner::Redirect(frozen.url.clone())).await;
    let next = FakeNode::start(&world, NOT_NOW).await;
    let sidecar = world.hedging_sidecar(&[&frozen, &stale, &next]).await;

    let elect = async {
        next.asked().await;
        next.behave(SIGNED);
    };
    let (answer, ()) = tokio::join!(world.sign(&sidecar), elect);

    assert!(is_signed(&answer));
    assert_eq!(frozen.count(), 1);
}

#[tokio::test]
async fn nodes_that_are_gone_are_passed_over_and_said_when_all_are() {
    let world = World::new();
    let healthy = FakeNode::start(&world, SIGNED).await;
    let gone = nobody();
    let sidecar = Sidecar::start(world.options(&[&gone, &healthy.url]))
        .await
        .unwrap();

    assert!(is_signed(&world.sign(&sidecar).await));

    let options = world.impatient_options(&[&gone], Duration::from_millis(300));
    let sidecar = Sidecar::start(options).await.unwrap();
    let answer = world.sign(&sidecar).await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(answer.headers[CONTENT_TYPE], "application/json");
    assert_eq!(answer.headers[RETRY_AFTER], "1");
    let error = error_of(&answer);
    assert!(
        error.contains("no node answered within 300ms") && error.contains(&gone),
        "{error}"
    );

    let answer = world.get(&sidecar, "/upcheck").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn when_no_node_can_the_last_ones_own_words_are_passed_on() {
    let world = World::new();
    let (first, second) = (
        FakeNode::start(&world, NOT_NOW).await,
        FakeNode::start(&world, NOT_NOW).await,
    );
    let options = world.impatient_options(&[&first.url, &second.url], Duration::from_secs(2));
    let sidecar = Sidecar::start(options).await.unwrap();

    let answer = world.sign(&sidecar).await;
    assert_eq!(
        (answer.status, error_of(&answer).as_str()),
        (StatusCode::SERVICE_UNAVAILABLE, "no leader")
    );
    assert!(
        first.count() > 1 && second.count() > 1,
        "asked again until the deadline"
    );

    // A health check goes to each node once and is not retried.
    let (before, begun) = (first.count() + second.count(), Instant::now());
    let mut options = world.options(&[&first.url, &second.url]);
    options.deadline = PATIENCE;
    let sidecar = Sidecar::start(options).await.unwrap();
    let answer = world.get(&sidecar, "/healthcheck").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(first.count() + second.count(), before + 2);
    assert!(begun.elapsed() < PATIENCE);
}

#[tokio::test]
async fn what_administers_never_reaches_a_node() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.sidecar(&[&node]).await;

    for path in [
        "/admin/v1/keys",
        "/eth/v1/keystores",
        "/eth/v1/remotekeys",
        "/leader",
        "/ready",
        "/metrics",
        "/",
    ] {
        assert_eq!(
            world.get(&sidecar, path).await.status,
            StatusCode::NOT_FOUND,
            "{path}"
        );
    }

    let answer = world.send(&sidecar, Method::POST, "/reload", &[], "").await;
    assert_eq!(answer.status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(answer.headers[ALLOW], "GET, HEAD");

    let page = [("origin", "https://evil.example")];
    assert_eq!(
        world
            .send(&sidecar, Method::POST, SIGN, &page, "{}")
            .await
            .status,
        StatusCode::FORBIDDEN
    );

    let rebound = [("host", "evil.example:9900")];
    assert_eq!(
        world
            .send(&sidecar, Method::POST, SIGN, &rebound, "{}")
            .await
            .status,
        StatusCode::FORBIDDEN
    );

    assert_eq!(node.count(), 0);

    let answer = world.get(&sidecar, "/upcheck").await;
    assert_eq!(
        (answer.status, &answer.body[..]),
        (StatusCode::OK, &b"OK"[..])
    );
}

#[tokio::test]
async fn the_wait_for_the_preferred_client_does_not_count_against_the_deadline() {
    let world = World::new();
    let wait = Duration::from_millis(3_500);
    let node = FakeNode::start(&world, Manner::Defers(wait)).await;
    let mut options = world.options(&[&node.url]);
    options.deadline = Duration::from_secs(3);
    options.try_timeout = Duration::from_millis(2_999);
    let sidecar = Sidecar::start(options).await.unwrap();

    let asked_at = Instant::now();
    assert!(is_signed(&world.sign(&sidecar).await));
    assert!(asked_at.elapsed() >= wait);
    let has_waited = node
        .seen()
        .into_iter()
        .map(|seen| seen.headers.contains_key(HAS_WAITED_HEADER));
    assert_eq!(has_waited.into_iter().collect::<Vec<_>>(), [false, true]);
}

#[tokio::test]
async fn a_new_connection_is_tried_when_all_open_ones_are_dead() {
    let world = World::new();
    for count in 1..=4 {
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(FakeNode::start(&world, SIGNED).await);
        }
        let sidecar = world
            .hedging_sidecar(&nodes.iter().collect::<Vec<_>>())
            .await;

        for node in &nodes {
            node.until_connected().await;
            node.behave(Manner::FrozenBehind);
        }
        assert!(is_signed(&world.sign(&sidecar).await), "{count} nodes");
    }
}
