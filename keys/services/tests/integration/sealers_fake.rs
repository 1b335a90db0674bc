//! Sealers against servers that fail on purpose: refusals, throttling, outages, silence, nonsense.

use crate::sealers_support::CLUSTER;
use crate::sealers_support::fake::{Fake, Reply, Request};
use consigner_key_services::{AwsKmsSealer, VaultTransitSealer};
use consigner_keys::remote::{AwsConfig, Failure, VaultAuth, VaultConfig};
use consigner_keys::sealing::UnwrapError;
use consigner_keys::{AwsKmsConfig, Sealer, SealerError, VaultTransitConfig};
use consigner_rules::command::DataKey;
use consigner_testkit::process::in_child;
use consigner_testkit::process::in_clean_child;
use consigner_testkit::wait::ignore_stalls;
use std::time::Duration;
use zeroize::Zeroizing;

const ARN: &str = "arn:aws:kms:eu-central-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "AKIATEST"),
    ("AWS_SECRET_ACCESS_KEY", "not a secret"),
];
/// 32 bytes, and a blob.
const PLAINTEXT: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const BLOB: &str = "YmxvYg==";

async fn kms(server: &Fake) -> AwsKmsSealer {
    let aws = AwsConfig {
        region: Some("eu-central-1".into()),
        endpoint: Some(server.address()),
        profile: None,
    };
    AwsKmsSealer::connect(AwsKmsConfig {
        key_id: ARN.into(),
        aws,
    })
    .await
    .unwrap()
}

fn kms_error(code: &str) -> Reply {
    Reply::Json(
        400,
        format!(r#"{{"__type":"{code}","message":"said by the server"}}"#),
    )
}

fn kms_data_key() -> Reply {
    Reply::Json(
        200,
        format!(r#"{{"KeyId":"{ARN}","Plaintext":"{PLAINTEXT}","CiphertextBlob":"{BLOB}"}}"#),
    )
}

fn vault(server: &Fake) -> VaultTransitSealer {
    let auth = VaultAuth::TokenText(Zeroizing::new("s.test".to_owned()));
    let vault = VaultConfig {
        address: server.address(),
        namespace: None,
        ca: None,
        auth,
    };
    VaultTransitSealer::connect(VaultTransitConfig {
        vault,
        mount: "transit".into(),
        key: "test".into(),
    })
    .unwrap()
}

/// A fake Vault with a token that never expires; the test supplies all other responses.
fn vault_server(answer: impl Fn(usize) -> Reply + Send + Sync + 'static) -> Fake {
    let calls = std::sync::atomic::AtomicUsize::new(0);
    Fake::start(move |_, request| {
        if request.path == "/v1/auth/token/lookup-self" {
            let data = r#"{"accessor":"a","creation_time":1,"creation_ttl":0,"display_name":"t","entity_id":"",
                "expire_time":null,"explicit_max_ttl":0,"id":"s.test","num_uses":0,"orphan":true,"path":"p",
                "policies":[],"renewable":false,"ttl":0}"#;
            return Reply::Json(200, envelope(data));
        }
        answer(calls.fetch_add(1, std::sync::atomic::Ordering::SeqCst))
    })
}

fn envelope(data: &str) -> String {
    format!(
        r#"{{"request_id":"","lease_id":"","renewable":false,"lease_duration":0,"data":{data}}}"#
    )
}

fn call_error(error: SealerError) -> consigner_keys::remote::CallError {
    match error {
        SealerError::Call(error) => error,
        SealerError::Record(_)
        | SealerError::NewDataKey(_)
        | SealerError::Config(_)
        | SealerError::Keyholder(_) => {
            panic!("{error}")
        }
    }
}

fn failure(
    result: Result<(DataKey, consigner_keys::PlainDataKey), SealerError>,
) -> consigner_keys::remote::CallError {
    call_error(result.unwrap_err())
}

#[tokio::test]
async fn kms_refusals_name_call_key_and_cure_and_are_not_repeated() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    let cases = [
        (
            "AccessDeniedException",
            Failure::Denied,
            "allow the IAM action kms:GenerateDataKey on this resource",
        ),
        (
            "NotFoundException",
            Failure::NotFound,
            "is the id right, and does it exist at http://127.0.0.1:",
        ),
        (
            "DisabledException",
            Failure::Disabled,
            "enable the key, or cancel its deletion",
        ),
        (
            "KMSInvalidStateException",
            Failure::Disabled,
            "check the key's state",
        ),
        (
            "UnrecognizedClientException",
            Failure::Unauthenticated,
            "no valid AWS credentials in the standard chain",
        ),
        (
            "ExpiredTokenException",
            Failure::Unauthenticated,
            "is the clock right?",
        ),
        ("ValidationException", Failure::Refused, ""),
    ];

    for (code, expected, hint) in cases {
        let server = Fake::start(move |_, _| kms_error(code));
        let error = failure(kms(&server).await.generate(&CLUSTER).await);

        assert_eq!(error.failure, expected, "{code}");
        let text = error.to_string();
        assert!(
            text.starts_with(&format!("kms:GenerateDataKey for {ARN} was refused")),
            "{text}"
        );
        assert!(text.contains(hint), "{text}");
        assert!(
            error
                .to_string()
                .contains(&format!("{code}: said by the server")),
            "{error}"
        );
        assert_eq!(
            error.failure.is_transient(),
            expected != Failure::Refused,
            "{code}"
        );
        assert_eq!(server.requests().len(), 1, "{code} is not tried again");
    }
}

#[tokio::test]
async fn kms_throttling_and_hiccups_pass() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    for code in [
        "ThrottlingException",
        "KMSInternalException",
        "KeyUnavailableException",
        "DependencyTimeoutException",
    ] {
        let server = Fake::start(move |number, _| {
            if number < 2 {
                kms_error(code)
            } else {
                kms_data_key()
            }
        });
        let sealer = kms(&server).await;

        let (data_key, open) = sealer.generate(&CLUSTER).await.unwrap();
        assert_eq!(
            (data_key.id, data_key.sealer.as_str()),
            (*open.id(), "aws-kms")
        );
        assert_eq!(server.requests().len(), 3, "{code}");
        assert!(sealer.is_current(&data_key));
    }
}

#[tokio::test]
async fn the_encryption_context_names_cluster_and_data_key() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    let server = Fake::start(|_, request| {
        let decrypts = request
            .headers
            .iter()
            .any(|header| header == "x-amz-target: trentservice.decrypt");
        if decrypts {
            return Reply::Json(
                200,
                format!(r#"{{"KeyId":"{ARN}","Plaintext":"{PLAINTEXT}"}}"#),
            );
        }
        kms_data_key()
    });
    let sealer = kms(&server).await;

    let (data_key, _) = sealer.generate(&CLUSTER).await.unwrap();
    sealer.unwrap(&data_key, &CLUSTER).await.unwrap();

    let bodies: Vec<serde_json::Value> = server
        .requests()
        .iter()
        .map(|request| serde_json::from_str(&request.body).unwrap())
        .collect();
    for body in &bodies {
        let context = &body["EncryptionContext"];
        assert_eq!(context["consigner:cluster-id"], hex::encode([0xC1; 16]));
        assert_eq!(context["consigner:data-key-id"], hex::encode(data_key.id));
        assert_eq!(body["KeyId"], ARN);
    }
    assert_eq!(
        (
            bodies.len(),
            &bodies[0]["KeySpec"],
            &bodies[1]["CiphertextBlob"]
        ),
        (2, &"AES_256".into(), &BLOB.into())
    );
}

#[tokio::test]
async fn a_kms_that_fails_opens_the_circuit() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    let server = Fake::start(|_, _| Reply::Text(500, "<html>down</html>".into()));
    let sealer = kms(&server).await;

    let first = failure(sealer.generate(&CLUSTER).await);
    assert_eq!(first.failure, Failure::Service);

    let second = failure(sealer.generate(&CLUSTER).await);
    assert_eq!(
        (second.failure, server.requests().len()),
        (Failure::Service, 5)
    );

    let third = failure(sealer.generate(&CLUSTER).await);
    assert!(matches!(third.failure, Failure::CircuitOpen(_)), "{third}");
    assert!(
        third
            .to_string()
            .contains("last failure: kms:GenerateDataKey"),
        "{third}"
    );
    assert!(third.failure.is_transient());
    assert_eq!(server.requests().len(), 5, "nothing was sent");
}

/// The clock is paused: whenever all tasks wait, it jumps to the next deadline.
#[tokio::test(start_paused = true)]
async fn a_kms_that_says_nothing_costs_bounded_time() {
    if !in_child(&KEYS) {
        return;
    }

    let server = Fake::start(|_, _| Reply::Silence);
    let sealer = kms(&server).await;
    let began = tokio::time::Instant::now();

    let error = failure(sealer.generate(&CLUSTER).await);
    assert!(matches!(error.failure, Failure::TimedOut(_)), "{error}");
    assert!(error.to_string().contains(&server.address()), "{error}");
    assert!(
        began.elapsed() < Duration::from_secs(30),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn an_unreachable_kms_is_named() {
    if !in_child(&KEYS) {
        return;
    }

    let address = {
        let server = Fake::start(|_, _| Reply::Silence);
        server.address()
    };
    let aws = AwsConfig {
        region: Some("eu-central-1".into()),
        endpoint: Some(address.clone()),
        profile: None,
    };
    let sealer = AwsKmsSealer::connect(AwsKmsConfig {
        key_id: ARN.into(),
        aws,
    })
    .await
    .unwrap();

    let error = failure(sealer.generate(&CLUSTER).await);
    assert_eq!(error.failure, Failure::Unreachable, "{error}");
    assert!(
        error
            .to_string()
            .contains(&format!("is {address} up, and reachable from this node?")),
        "{error}"
    );
}

#[tokio::test]
async fn answers_of_kms_that_make_no_sense_are_not_trusted() {
    if !in_child(&KEYS) {
        return;
    }

    let replies = [
        format!(r#"{{"KeyId":"{ARN}","Plaintext":"AAEC","CiphertextBlob":"{BLOB}"}}"#),
        format!(r#"{{"KeyId":"{ARN}","CiphertextBlob":"{BLOB}"}}"#),
        format!(r#"{{"KeyId":"{ARN}","Plaintext":"{PLAINTEXT}"}}"#),
        format!(r#"{{"Plaintext":"{PLAINTEXT}","CiphertextBlob":"{BLOB}"}}"#),
        format!(r#"{{"KeyId":"{ARN}","Plaintext":"{PLAINTEXT}"#),
        "{}".to_owned(),
    ];

    for reply in replies {
        let body = reply.clone();
        let server = Fake::start(move |_, _| Reply::Json(200, body.clone()));
        let error = failure(kms(&server).await.generate(&CLUSTER).await);

        assert_eq!(error.failure, Failure::Malformed, "{reply}");
        let everything = format!("{error} {error:?}");
        assert!(
            !everything.contains(&PLAINTEXT[..12]),
            "an error shows a secret: {everything}"
        );
    }
}

#[tokio::test]
async fn a_foreign_blob_is_damage_and_not_an_outage() {
    if !in_child(&KEYS) {
        return;
    }

    for code in ["InvalidCiphertextException", "IncorrectKeyException"] {
        let server = Fake::start(move |number, _| {
            if number == 0 {
                kms_data_key()
            } else {
                kms_error(code)
            }
        });
        let sealer = kms(&server).await;
        let (data_key, _) = sealer.generate(&CLUSTER).await.unwrap();

        for _ in 0..6 {
            let error = sealer.unwrap(&data_key, &CLUSTER).await.unwrap_err();
            assert!(!error.is_transient());
            assert!(
                matches!(&error, SealerError::Record(UnwrapError::Altered { data_key: id }) if *id == data_key.id)
            );
        }
    }
}

#[tokio::test]
async fn vault_refusals_name_call_key_and_cure() {
    if !in_clean_child() {
        return;
    }

    ignore_stalls();
    let cases: [(u16, &str, Failure, &str); 8] = [
        (
            403,
            "permission denied",
            Failure::Denied,
            "a policy with: path \"transit/encrypt/test\" { capabilities = [\"update\"] }",
        ),
        (
            503,
            "Vault is sealed",
            Failure::Sealed,
            "unseal the Vault at http://127.0.0.1:",
        ),
        (
            404,
            "no handler for route",
            Failure::NotFound,
            "is transit/encrypt/test the right path",
        ),
        (
            400,
            "encryption key not found",
            Failure::NotFound,
            "the transit engine has no key of this name",
        ),
        (400, "associated_data not supported", Failure::Refused, ""),
        (503, "under maintenance", Failure::Service, ""),
        (
            400,
            "refusing to use soft-deleted key",
            Failure::Disabled,
            "soft-delete-restore",
        ),
        (500, "internal error", Failure::Service, ""),
    ];

    for (status, text, expected, hint) in cases {
        let body = format!(r#"{{"errors":["1 error occurred:\n\t* {text}\n\n"]}}"#);
        let server = vault_server(move |_| Reply::Json(status, body.clone()));
        let error = failure(vault(&server).generate(&CLUSTER).await);

        assert_eq!(error.failure, expected, "{text}");
        let message = error.to_string();
        assert!(
            message.starts_with("vault:transit/encrypt for transit/test "),
            "{message}"
        );
        assert!(message.contains(hint), "{message}");
        assert!(error.to_string().contains(text), "{error}");

        let calls = server
            .requests()
            .iter()
            .filter(|request| request.path.contains("encrypt"))
            .count();
        assert_eq!(calls, if expected.is_retryable() { 4 } else { 1 }, "{text}");
    }
}

#[tokio::test]
async fn vault_hiccups_pass_and_outages_open_the_circuit() {
    if !in_clean_child() {
        return;
    }

    ignore_stalls();
    let good = envelope(r#"{"ciphertext":"vault:v1:AAAA","key_version":1}"#);
    let body = good.clone();
    let server = vault_server(move |number| match number {
        0 => Reply::Json(429, r#"{"errors":["slow down"]}"#.into()),
        1 => Reply::Text(502, "<html>bad gateway</html>".into()),
        _ => Reply::Json(200, body.clone()),
    });
    let sealer = vault(&server);

    let (data_key, _) = sealer.generate(&CLUSTER).await.unwrap();
    assert!(sealer.is_current(&data_key));

    let server = vault_server(|_| Reply::Text(502, "<html>bad gateway</html>".into()));
    let sealer = vault(&server);
    for _ in 0..2 {
        assert_eq!(
            failure(sealer.generate(&CLUSTER).await).failure,
            Failure::Service
        );
    }

    let error = failure(sealer.generate(&CLUSTER).await);
    assert!(matches!(error.failure, Failure::CircuitOpen(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_vault_that_says_nothing_costs_bounded_time() {
    if !in_clean_child() {
        return;
    }

    let server = Fake::start(|_, _| Reply::Silence);
    let error = failure(vault(&server).generate(&CLUSTER).await);
    assert!(
        matches!(
            error.failure,
            Failure::TimedOut(_) | Failure::CircuitOpen(_)
        ),
        "{error}"
    );
}

#[tokio::test]
async fn answers_of_vault_that_make_no_sense_are_not_trusted() {
    if !in_clean_child() {
        return;
    }

    let secret = "c2VjcmV0IG1hdGVyaWFsIG9mIGFuIGFuc3dlcg==";
    let answers = [
        envelope(r#"{"ciphertext":"plain"}"#),
        envelope("null"),
        envelope(&format!(r#"{{"plaintext":"{secret}"}}"#)),
        format!(r#"{{"data":"{secret}"#),
        secret.to_owned(),
    ];

    for answer in answers {
        let body = answer.clone();
        let server = vault_server(move |_| Reply::Json(200, body.clone()));
        let error = failure(vault(&server).generate(&CLUSTER).await);

        assert_eq!(error.failure, Failure::Malformed, "{answer}");
        let everything = format!("{error} {error:?}");
        assert!(
            !everything.contains(&secret[..16]),
            "an error shows what was answered: {everything}"
        );
    }
}

#[tokio::test]
async fn a_vault_that_returns_another_data_key_deceives_nobody() {
    if !in_clean_child() {
        return;
    }

    // A server that ignores associated data and returns a plaintext of another cluster.
    let plain =
        "wsLCwsLCwsLCwsLCwsLCwgAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA==";
    let plain = envelope(&format!(r#"{{"plaintext":"{plain}"}}"#));
    let wrapped = envelope(r#"{"ciphertext":"vault:v1:AAAA"}"#);
    let server = vault_server(move |number| {
        Reply::Json(200, if number == 0 { &wrapped } else { &plain }.clone())
    });
    let sealer = vault(&server);

    let (data_key, _) = sealer.generate(&CLUSTER).await.unwrap();
    let error = sealer.unwrap(&data_key, &CLUSTER).await.unwrap_err();
    assert!(
        matches!(error, SealerError::Record(UnwrapError::Altered { .. })),
        "{error}"
    );
}

#[tokio::test]
async fn the_token_travels_in_its_header_alone() {
    if !in_clean_child() {
        return;
    }

    ignore_stalls();
    let server = vault_server(|_| Reply::Json(200, envelope(r#"{"ciphertext":"vault:v1:AAAA"}"#)));
    vault(&server).generate(&CLUSTER).await.unwrap();

    let requests = server.requests();
    assert!(requests.iter().all(|request| {
        request
            .headers
            .iter()
            .any(|header| header == "x-vault-token: s.test")
    }));
    assert!(
        requests
            .iter()
            .all(|request| !request.path.contains("s.test") && !request.body.contains("s.test"))
    );
}

#[tokio::test]
async fn a_service_that_asks_for_a_long_pause_is_left_alone() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    let aws = Fake::start(|_, _| {
        Reply::Later(
            400,
            r#"{"__type":"ThrottlingException","message":"quota"}"#.into(),
            60,
        )
    });
    let bao = vault_server(|_| Reply::Later(429, r#"{"errors":["quota"]}"#.into(), 60));
    let sealers: [Box<dyn Sealer>; 2] = [Box::new(kms(&aws).await), Box::new(vault(&bao))];

    for sealer in sealers {
        let error = failure(sealer.generate(&CLUSTER).await);
        assert!(
            error.to_string().contains("is throttled; raise the") && error.failure.is_transient(),
            "{error}"
        );

        for _ in 0..10 {
            let error = failure(sealer.generate(&CLUSTER).await);
            assert!(
                error.failure == Failure::Throttled && error.hint.contains("asked to wait"),
                "{error}"
            );
        }
    }

    assert_eq!(
        (aws.requests().len(), bao.requests().len()),
        (1, 2),
        "one call each, and the token's lookup"
    );
}

/// KMS in every region: it refuses ARNs of other regions than the one that is asked, and has no key
/// in `sa-east-1`.
fn regional_kms() -> Fake {
    Fake::start(|_, request| {
        let key_id =
            serde_json::from_str::<serde_json::Value>(&request.body).unwrap()["KeyId"].take();
        let region = region_of(request);
        let key_id = key_id.as_str().unwrap();
        let own = format!("arn:aws:kms:{region}:111122223333:");
        let arn = if key_id == "alias/signer" {
            format!("{own}key/mrk-1")
        } else {
            key_id.to_owned()
        };

        if region == "sa-east-1" || !arn.starts_with(&own) {
            return kms_error("NotFoundException");
        }
        Reply::Json(
            200,
            format!(r#"{{"KeyId":"{arn}","Plaintext":"{PLAINTEXT}","CiphertextBlob":"{BLOB}"}}"#),
        )
    })
}

/// The region that a request is signed for.
fn region_of(request: &Request) -> String {
    let signature = request
        .headers
        .iter()
        .find(|header| header.starts_with("authorization:"))
        .unwrap();
    signature.split('/').nth(2).unwrap().to_owned()
}

#[tokio::test]
async fn replicas_of_a_multi_region_key_are_one_key() {
    if !in_child(&KEYS) {
        return;
    }

    ignore_stalls();
    let server = regional_kms();
    let node = async |key_id: &str, region: Option<&str>| {
        let aws = AwsConfig {
            region: region.map(str::to_owned),
            endpoint: Some(server.address()),
            profile: None,
        };
        AwsKmsSealer::connect(AwsKmsConfig {
            key_id: key_id.into(),
            aws,
        })
        .await
        .unwrap()
    };
    let regions_asked = async |sealer: &AwsKmsSealer, data_key: &DataKey| {
        let before = server.requests().len();
        sealer.unwrap(data_key, &CLUSTER).await.unwrap();
        server.requests()[before..]
            .iter()
            .map(region_of)
            .collect::<Vec<_>>()
    };

    let arn = "arn:aws:kms:eu-west-1:111122223333:key/mrk-1";
    for key_id in [arn, "alias/signer"] {
        let europe = node(key_id, Some("eu-west-1")).await;
        let america = node(key_id, Some("us-east-1")).await;
        let (data_key, _) = europe.generate(&CLUSTER).await.unwrap();

        america.refresh(&CLUSTER).await.unwrap();
        assert!(america.is_current(&data_key), "{key_id}");
        assert_eq!(america.master(), europe.master());
        assert_eq!(regions_asked(&america, &data_key).await, ["us-east-1"]);

        let without_replica = node(key_id, Some("sa-east-1")).await;
        assert_eq!(
            regions_asked(&without_replica, &data_key).await,
            ["sa-east-1", "eu-west-1"]
        );
        for other in [arn.replace("mrk-1", "mrk-2"), arn.replace("1111", "9999")] {
            assert!(!node(&other, None).await.is_current(&data_key), "{other}");
        }
    }

    let (data_key, _) = node(ARN, None).await.generate(&CLUSTER).await.unwrap();
    let namesake = node(&ARN.replace("eu-central-1", "us-east-1"), None).await;
    assert!(
        !namesake.is_current(&data_key),
        "any other key exists in one region only"
    );
}
