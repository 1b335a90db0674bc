//! `POST /api/v1/eth2/sign/{identifier}` over a real cluster of one node: statuses, their order,
//! content types.

use crate::support;
use crate::support::messages::{EPOCH, attestation, block, mainnet, randao};
use crate::support::{Ask, Node, post, sign_path};
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use consigner_keys::development::interop_secret;
use consigner_keys::verify;
use consigner_rules::{Network, PublicKey, Root, SignRequest, Signature};
use http::header::{ACCEPT, CONTENT_TYPE, HOST, USER_AGENT};
use http_body::{Frame, SizeHint};
use serde_json::{Value, json};
use std::pin::Pin;
use std::task::{Context, Poll};

async fn node() -> (Node, PublicKey) {
    let (network, root) = mainnet();
    let secret = interop_secret(0);
    let key = secret.public_key();
    (Node::with_keys(network, root, &[secret]).await, key)
}

fn sign(key: &PublicKey, body: &Value) -> Ask {
    post(&sign_path(key), body.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signature_comes_as_the_client_accepts_it_and_is_valid() {
    let (node, key) = node().await;
    let body = attestation(EPOCH, EPOCH + 1, 9);

    let bare = sign(&key, &body).of(&node).await;
    assert_eq!(
        (bare.status, bare.content_type()),
        (200, "text/plain; charset=utf-8"),
        "{}",
        bare.body
    );

    let signature: Signature = bare
        .body
        .parse()
        .expect("bare hexadecimal without a newline");
    assert_eq!(bare.body, signature.to_string(), "0x, lower case");
    let request = SignRequest::parse(key, body.to_string().as_bytes(), &node.app.network).unwrap();
    assert!(verify(&key, &request.signing_root, &signature));

    // The same message again, as a client that lost the answer asks: the same signature, now as
    // JSON.
    for accept in ["application/json", "*/*", "text/plain, */*;q=0.1"] {
        let answer = sign(&key, &body).header(ACCEPT, accept).of(&node).await;
        assert_eq!(
            (answer.status, answer.content_type()),
            (200, "application/json; charset=utf-8"),
            "{accept}"
        );
        assert_eq!(
            answer.json(),
            json!({"signature": signature.to_string()}),
            "{accept}"
        );
    }

    for accept in [
        "text/plain",
        "application/json;q=0",
        "application/octet-stream",
    ] {
        let answer = sign(&key, &body).header(ACCEPT, accept).of(&node).await;
        assert_eq!(
            (answer.status, answer.body.as_str()),
            (200, bare.body.as_str()),
            "{accept}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_identifier_and_the_path_are_taken_as_clients_write_them() {
    let (node, key) = node().await;
    let body = randao(EPOCH).to_string();
    let expected = post(&sign_path(&key), body.clone()).of(&node).await;
    assert_eq!(expected.status, 200, "{}", expected.body);

    let digits = hex::encode(key.0);
    for path in [
        format!("/api/v1/eth2/sign/{digits}"),
        format!("/api/v1/eth2/sign/0x{}", digits.to_uppercase()),
        format!("/api/v1/eth2/sign/0X{digits}"),
        format!("//api/v1/eth2/sign/0x{digits}"),
        format!("/api/v1//eth2/sign/0x{digits}/"),
        format!("/api/v1/eth2/sign/0x{digits}?from=prysm"),
    ] {
        for content_type in [
            "application/json",
            "text/plain",
            "application/x-www-form-urlencoded",
        ] {
            let answer = post(&path, body.clone())
                .header(CONTENT_TYPE, content_type)
                .of(&node)
                .await;
            assert_eq!(
                (answer.status, &answer.body),
                (200, &expected.body),
                "{path} {content_type}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slashable_messages_are_refused_with_both_records_and_no_signature() {
    let (node, key) = node().await;
    assert_eq!(
        sign(&key, &attestation(EPOCH, EPOCH + 5, 9))
            .of(&node)
            .await
            .status,
        200
    );
    assert_eq!(
        sign(&key, &block(EPOCH * 32, 9)).of(&node).await.status,
        200
    );

    let (from, to, slot) = (
        EPOCH.to_string(),
        (EPOCH + 5).to_string(),
        (EPOCH * 32).to_string(),
    );
    let (before, below) = ((EPOCH - 1).to_string(), (EPOCH + 2).to_string());
    let cases = [
        (
            "double vote",
            attestation(EPOCH, EPOCH + 5, 8),
            vec![&from, &to],
        ),
        (
            "surround",
            attestation(EPOCH - 1, EPOCH + 6, 8),
            vec![&before, &from],
        ),
        (
            "surrounded",
            attestation(EPOCH + 1, EPOCH + 2, 8),
            vec![&below, &to],
        ),
        ("double block", block(EPOCH * 32, 8), vec![&slot]),
    ];

    for (name, body, numbers) in cases {
        for accept in ["text/plain", "application/json"] {
            let refused = sign(&key, &body).header(ACCEPT, accept).of(&node).await;
            assert_eq!(refused.status, 412, "{name}: {}", refused.body);
            let error = refused.error();
            assert!(
                error.starts_with("slashing protection: "),
                "{name}: {error}"
            );
            assert!(
                numbers.iter().all(|number| error.contains(*number)),
                "{name}: {error}"
            );
            assert!(
                !error.contains("0x"),
                "no root and no signature of the other message: {error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_chain_is_412_with_both_roots() {
    let (node, key) = node().await;
    let mut body = attestation(EPOCH, EPOCH + 1, 9);
    let foreign = Root([0xee; 32]);
    body["fork_info"]["genesis_validators_root"] = json!(foreign);
    body["fork_info"]["fork"]["current_version"] = json!("0x70000910");

    let refused = sign(&key, &body).of(&node).await;
    assert_eq!(refused.status, 412, "{}", refused.body);
    let error = refused.error();
    assert!(
        error.contains(&foreign.to_string()) && error.contains(&mainnet().1.to_string()),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn misuse_is_answered_in_a_fixed_order() {
    let (node, key) = node().await;
    let unknown = PublicKey([0xab; 48]);
    let good = attestation(EPOCH, EPOCH + 1, 9);
    let mut no_fork = good.clone();
    no_fork.as_object_mut().unwrap().remove("fork_info");
    let mut wrong_root = good.clone();
    wrong_root["signingRoot"] = json!(Root([0x77; 32]));

    let cases = [
        (sign(&key, &json!({"type": "NONSENSE"})), 400, "NONSENSE"),
        (sign(&key, &json!({})), 400, "type"),
        (post(&sign_path(&key), "not json"), 400, "JSON"),
        (post(&sign_path(&key), ""), 400, "JSON"),
        (sign(&key, &no_fork), 400, "fork_info"),
        (sign(&key, &wrong_root), 400, "0x7777"),
        (
            post("/api/v1/eth2/sign/0x1234", good.to_string()),
            400,
            "0x1234",
        ),
        (
            post("/api/v1/eth2/sign/validator-7", good.to_string()),
            400,
            "validator-7",
        ),
        // A bad body for an unknown key is 400, a good one 404.
        (
            sign(&unknown, &json!({"type": "NONSENSE"})),
            400,
            "NONSENSE",
        ),
        (sign(&unknown, &good), 404, "0xabab"),
        (sign(&unknown, &randao(EPOCH)), 404, "0xabab"),
        // The caller is checked before the request.
        (
            sign(&unknown, &json!({})).by("stranger"),
            403,
            "client certificate",
        ),
        (
            sign(&unknown, &json!({})).without_certificate(),
            403,
            "client certificate",
        ),
        (
            sign(&unknown, &json!({}))
                .by("stranger")
                .header(HOST, "evil.example"),
            403,
            "\"evil.example\" is not on the allowlist",
        ),
        (support::get(&sign_path(&key)), 405, "Allow"),
    ];

    for (ask, status, expected) in cases {
        let answer = ask.accept_json().of(&node).await;
        assert_eq!(answer.status, status, "{expected}: {}", answer.body);
        assert!(
            answer.error().contains(expected),
            "{expected}: {}",
            answer.body
        );
    }

    assert_eq!(
        sign(&key, &good).by("admin").of(&node).await.status,
        200,
        "the admin may do everything"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_over_the_limit_is_413_however_it_is_framed() {
    const LIMIT: usize = 24 << 20;
    let (node, key) = node().await;

    let whole = post(&sign_path(&key), vec![b' '; LIMIT + 1])
        .of(&node)
        .await;
    assert_eq!(whole.status, 413);
    assert!(whole.error().contains(&LIMIT.to_string()), "{}", whole.body);

    let endless = futures::stream::repeat_with(|| {
        Ok::<_, std::io::Error>(Bytes::from_static(&[b' '; 65_536]))
    });
    assert_eq!(
        post(&sign_path(&key), Body::from_stream(endless))
            .of(&node)
            .await
            .status,
        413
    );

    // Up to the limit it is read and parsed, off the async threads.
    let mut padded = randao(EPOCH).to_string().into_bytes();
    padded.resize(LIMIT, b' ');
    let answer = post(&sign_path(&key), padded).of(&node).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_signs_for_clients_that_follow_and_for_those_that_do_not() {
    let (node, key) = node().await;
    for (epoch, agent) in [
        (EPOCH, "Go-http-client/1.1"),
        (EPOCH + 1, "Java-http-client/17"),
        (EPOCH + 2, ""),
    ] {
        let answer = sign(&key, &attestation(epoch, epoch + 1, 9))
            .header(USER_AGENT, agent)
            .of(&node)
            .await;
        assert_eq!(answer.status, 200, "{agent}: {}", answer.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_conflicting_requests_at_once_exactly_one_is_signed() {
    let (node, key) = node().await;
    let node = std::sync::Arc::new(node);

    let mut requests = tokio::task::JoinSet::new();
    for block in 0..32 {
        let node = node.clone();
        requests.spawn(async move {
            sign(&key, &attestation(EPOCH, EPOCH + 1, block))
                .of(&node)
                .await
        });
    }

    let answers = requests.join_all().await;
    let signed = answers.iter().filter(|answer| answer.status == 200).count();
    let refused = answers.iter().filter(|answer| answer.status == 412).count();
    assert_eq!((signed, refused), (1, 31));
}

// Single-threaded, because the metrics recorder is thread-local.
#[tokio::test]
async fn an_unknown_fork_is_400_with_network_version_and_cure_and_is_counted() {
    let (node, key) = node().await;
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    consigner_api::describe_metrics();
    let is_counted = |times: u32| {
        let line = format!("consigner_unknown_fork_requests_total {times}");
        recorder
            .handle()
            .render()
            .lines()
            .any(|found| found == line)
    };

    assert_eq!(
        sign(&key, &json!({"type": "NONSENSE"}))
            .of(&node)
            .await
            .status,
        400
    );
    assert!(is_counted(0));

    let mut body = attestation(EPOCH, EPOCH + 1, 9);
    body["fork_info"]["fork"]["current_version"] = json!("0x09000000");
    // A large body is parsed on another thread.
    for padding in [0, 100_000] {
        body["padding"] = json!("x".repeat(padding));
        let refused = sign(&key, &body).of(&node).await;
        assert_eq!(refused.status, 400, "{}", refused.body);
        let error = refused.error();
        assert!(
            ["mainnet", "0x09000000", "Upgrade"]
                .iter()
                .all(|word| error.contains(word)),
            "{error}"
        );
    }
    assert!(is_counted(2));

    assert_eq!(
        sign(&key, &attestation(EPOCH, EPOCH + 1, 8))
            .of(&node)
            .await
            .status,
        200,
        "nothing was recorded"
    );
    assert!(is_counted(2));

    // With the client's root it is signed, and the operator must hear of the fork all the same.
    let mut body = attestation(EPOCH + 1, EPOCH + 2, 9);
    body["fork_info"]["fork"]["current_version"] = json!("0x09000000");
    let as_other_chain = Network::by_name("hoodi").unwrap();
    let parsed = SignRequest::parse(key, body.to_string().as_bytes(), &as_other_chain);
    body["signingRoot"] = json!(parsed.unwrap().signing_root);
    assert_eq!(sign(&key, &body).of(&node).await.status, 200);
    assert!(is_counted(3));
}

// Single-threaded, because the metrics recorder is thread-local.
#[tokio::test]
async fn a_cancelled_upload_is_an_abandoned_payload_and_not_malformed() {
    let (node, key) = node().await;
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);

    let request = post(&sign_path(&key), Body::new(CancelledUpload));
    assert_eq!(request.of(&node).await.status, 400);
    let rendered = recorder.handle().render();
    let counted = r#"{type="EXECUTION_PAYLOAD_ENVELOPE",outcome="abandoned"} 1"#;
    assert!(rendered.contains(counted), "{rendered}");
    assert!(!rendered.contains("malformed"), "{rendered}");
}

/// Announces a megabyte, and breaks off.
struct CancelledUpload;

impl HttpBody for CancelledUpload {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(Some(Err(std::io::ErrorKind::ConnectionReset.into())))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(1 << 20)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_from_the_future_is_refused() {
    let (network, root) = mainnet();
    let secret = interop_secret(0);
    let key = secret.public_key();
    let node = Node::with_keys(network, root, &[secret]).await;
    let register = |timestamp: u64| {
        let body = json!({"type": "VALIDATOR_REGISTRATION", "validator_registration": {
            "fee_recipient": format!("0x{}", "ab".repeat(20)), "gas_limit": "60000000",
            "timestamp": timestamp.to_string(), "pubkey": key,
        }});
        post(&sign_path(&key), body.to_string())
    };

    let now = consigner_base::time::now_ms() / 1000;
    for timestamp in [0, now, now + 4] {
        assert_eq!(register(timestamp).of(&node).await.status, 200);
    }
    for timestamp in [now + 600, u64::MAX] {
        let answer = register(timestamp).of(&node).await;
        assert_eq!(answer.status, 403);
        assert!(answer.error().contains("in the future"), "{}", answer.body);
    }

    let test_network = consigner_api::router(node.app_with(|app| app.has_clock_protection = false));
    assert_eq!(register(now + 600).through(&test_network).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_deneb_an_exit_is_signed_only_in_the_capella_domain() {
    let (network, root) = mainnet();
    let secret = interop_secret(0);
    let path = sign_path(&secret.public_key());
    let node = Node::with_keys(network, root, &[secret]).await;
    let api = consigner_api::router(node.app_with(|app| {
        app.signer = node.signer_with(consigner_signer::KeyFloor {
            clock: Some(app.network.clone()),
            is_development: true,
            archive: None,
        });
    }));
    let exit = |fork: u8| {
        let version = format!("0x{fork:02}000000");
        json!({"type": "VOLUNTARY_EXIT", "voluntary_exit": {"epoch": "0", "validator_index": "1"},
            "fork_info": {"genesis_validators_root": root,
                "fork": {"previous_version": version, "current_version": version, "epoch": "0"}}})
    };
    let ask = async |body: &serde_json::Value| post(&path, body.to_string()).through(&api).await;

    let valid = ask(&exit(3)).await;
    assert_eq!(valid.status, 200, "{}", valid.body);
    for fork in 0..=6 {
        assert_eq!(ask(&exit(fork)).await.body, valid.body);
    }

    // A client that has computed the root of an earlier domain must not get another signature.
    let mut body = exit(0);
    let key = interop_secret(0).public_key();
    let text = body.to_string();
    let outdated = consigner_rules::SignRequest::parse(key, text.as_bytes(), &node.app.network);
    body["signingRoot"] = json!(outdated.unwrap().signing_root);
    let answer = ask(&body).await;
    assert_eq!(answer.status, 400);
    assert!(answer.error().contains("0x03000000"), "{}", answer.body);
}
