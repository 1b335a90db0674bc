//! The keyholder's call to KMS, with a host that relays it faithfully or not.

use crate::attestation::Expected;
use crate::envelope::RecipientKey;
use crate::kms::{CALLS_MAX, Kms, parse_response};
use crate::nsm::Nsm;
use crate::testing::kms::{KEY, Tamper, TestKms, signature};
use crate::testing::nsm::{TestNsm, TestRoot};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::kms::{KmsFault, Progress, SignedDecrypt, encryption_context};
use consigner_keys::remote::KeyArn;
use consigner_keys::{PlainDataKey, seal, unseal};
use consigner_rules::primitives::ClusterId;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

const CLUSTER: ClusterId = ClusterId([1; 16]);
const ID: [u8; 16] = [2; 16];
const SECRET: [u8; 32] = [3; 32];
const NOW_MS: u64 = 1_800_000_000_000;

type Outcome = Result<Progress<PlainDataKey>, KmsFault>;

struct Scene {
    server: TestKms,
    kms: Kms,
    recipient: RecipientKey,
    document: Vec<u8>,
}

impl Scene {
    fn new() -> Self {
        let root = TestRoot::new().unwrap();
        let server = TestKms::start(Expected {
            root: root.der(),
            pcr0: vec![[1; 48]],
            pcr8: Some([8; 48]),
        })
        .unwrap();
        server
            .state()
            .data_keys
            .push((SECRET, json!(encryption_context(&CLUSTER, &ID))));

        let recipient = RecipientKey::generate().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let _device = TestNsm::new(&root, [1; 48], [8; 48])
            .unwrap()
            .serve(&dir.path().join("nsm"))
            .unwrap();
        let document = Nsm::open(&dir.path().join("nsm"))
            .unwrap()
            .attest(b"", b"", recipient.public_der())
            .unwrap();

        Self {
            kms: Kms::new(KEY, &server.ca).unwrap(),
            server,
            recipient,
            document,
        }
    }

    fn body(&self, key: &str) -> Value {
        json!({
            "KeyId": key,
            "CiphertextBlob": BASE64_STANDARD.encode(0_usize.to_be_bytes()),
            "EncryptionContext": encryption_context(&CLUSTER, &ID),
            "Recipient": {
                "KeyEncryptionAlgorithm": "RSAES_OAEP_SHA_256",
                "AttestationDocument": BASE64_STANDARD.encode(&self.document),
            },
        })
    }

    fn call(&self, key: &str) -> Outcome {
        self.pump(self.kms.begin(&signed(&self.body(key)), NOW_MS), |_| {})
    }

    /// Relays in small pieces, each of which passes through `alter`.
    fn pump(&self, mut progress: Outcome, mut alter: impl FnMut(&mut [u8])) -> Outcome {
        let mut socket = TcpStream::connect(self.server.address).unwrap();
        while let Ok(Progress::Relay { call, bytes }) = progress {
            socket.write_all(&bytes).unwrap();
            let mut piece = [0; 100];
            let length = socket.read(&mut piece).unwrap();
            assert!(length > 0, "the server closed the connection");
            alter(&mut piece[..length]);
            progress = self.kms.relay(call, &piece[..length], &self.recipient);
        }

        progress
    }
}

fn signed(body: &Value) -> SignedDecrypt {
    let body = body.to_string();
    let scope = "AWS4-HMAC-SHA256 Credential=AKIATEST/20270115/eu-central-1/kms/aws4_request, SignedHeaders=x-amz-date,";
    let headers = [("authorization", scope), ("x-amz-date", "20270115T080000Z")];
    let mut headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));

    let signature = signature(&HashMap::from(headers.clone()), body.as_bytes()).unwrap();
    headers[0].1 = format!("{scope} Signature={signature}");

    SignedDecrypt {
        cluster_id: CLUSTER,
        data_key: ID,
        headers: headers.to_vec(),
        body,
    }
}

#[test]
fn the_named_key_and_its_replicas_give_data_keys() {
    let scene = Scene::new();
    let sealed = seal(
        &PlainDataKey::new(ID, CLUSTER, &SECRET),
        &CLUSTER,
        &interop_secret(0),
    )
    .unwrap();

    for region in ["eu-central-1", "eu-west-1"] {
        let Ok(Progress::Opened(released)) = scene.call(&KEY.replace("eu-central-1", region))
        else {
            panic!("{region}")
        };
        assert!(unseal(&released, &CLUSTER, &sealed).is_ok());

        let called = (
            "Decrypt".to_owned(),
            Some(format!("kms.{region}.amazonaws.com")),
            200,
        );
        assert_eq!(scene.server.state().calls.last(), Some(&called));
    }

    for (ours, theirs) in [
        ("1111", "9999"),
        ("mrk-1", "mrk-2"),
        ("eu-central-1", "s3-eu-west-1"),
        (":aws:", ":aws-cn:"),
    ] {
        assert_eq!(
            scene.call(&KEY.replace(ours, theirs)).err(),
            Some(KmsFault::OtherKey),
            "{theirs}"
        );
    }

    let single = KEY.replace("mrk-", "");
    let elsewhere = signed(&scene.body(&single.replace("eu-central-1", "eu-west-1")));
    assert_eq!(
        Kms::new(&single, &scene.server.ca)
            .unwrap()
            .begin(&elsewhere, NOW_MS)
            .err(),
        Some(KmsFault::OtherKey)
    );
}

#[test]
fn only_kms_is_believed() {
    let mut scene = Scene::new();
    assert_eq!(
        scene.call(&KEY.replace("eu-central-1", "us-east-1")).err(),
        Some(KmsFault::Untrusted),
        "another name"
    );

    let request = signed(&scene.body(KEY));
    assert_eq!(
        scene.pump(scene.kms.begin(&request, 0), |_| {}).err(),
        Some(KmsFault::Untrusted),
        "not valid in 1970"
    );

    let trusting = std::mem::replace(
        &mut scene.kms,
        Kms::new(KEY, &TestRoot::new().unwrap().pem()).unwrap(),
    );
    assert_eq!(
        scene.call(KEY).err(),
        Some(KmsFault::Untrusted),
        "another CA"
    );
    assert_eq!(
        scene.server.state().calls,
        [],
        "no request left the keyholder"
    );

    scene.kms = trusting;
    let alter_the_response = |piece: &mut [u8]| {
        if !scene.server.state().calls.is_empty() {
            piece.iter_mut().for_each(|byte| *byte ^= 1);
        }
    };

    assert_eq!(
        scene
            .pump(scene.kms.begin(&request, NOW_MS), alter_the_response)
            .err(),
        Some(KmsFault::Tls)
    );
}

#[test]
fn the_host_cannot_bend_the_request() {
    let scene = Scene::new();
    let refused = |request: &SignedDecrypt| {
        scene.kms.begin(request, NOW_MS).err() == Some(KmsFault::BadRequest)
    };
    let honest = signed(&scene.body(KEY));
    assert!(!refused(&honest));

    for (name, value) in [
        ("x-amz-target", "TrentService.GenerateRandom"),
        ("host", "example.com"),
        ("content-length", "0"),
        ("transfer-encoding", "chunked"),
        ("authorization", "again"),
        (
            "user-agent",
            "a\r\nx-amz-target: TrentService.GenerateRandom",
        ),
        ("user-agent", "a\n\nPOST / HTTP/1.1"),
        ("user-agent", &"a".repeat(50_000)),
    ] {
        let mut request = honest.clone();
        request.headers.push((name.to_owned(), value.to_owned()));
        assert!(refused(&request), "{name}");
    }

    for (field, value) in [
        ("Recipient", Value::Null),
        ("NumberOfBytes", json!(32)),
        ("EncryptionContext", json!({})),
    ] {
        let mut body = scene.body(KEY);
        body[field] = value;
        assert!(refused(&signed(&body)), "{field}");
    }

    for body in [
        format!("{}POST / HTTP/1.1", honest.body),
        honest.body.replacen('{', r#"{"KeyId":"mine","#, 1),
    ] {
        assert!(refused(&SignedDecrypt {
            body,
            ..honest.clone()
        }));
    }

    assert!(refused(&SignedDecrypt {
        data_key: [9; 16],
        ..honest
    }));
}

#[test]
fn only_an_envelope_under_the_named_key_with_status_200_counts() {
    let scene = Scene::new();
    let faults: [(Tamper, KmsFault); 5] = [
        (
            |_, body| body["KeyId"] = json!(KEY.replace("1111", "9999")),
            KmsFault::OtherKey,
        ),
        (|_, body| body["KeyId"] = Value::Null, KmsFault::BadResponse),
        (
            |_, body| *body = json!({ "KeyId": KEY, "Plaintext": BASE64_STANDARD.encode(SECRET) }),
            KmsFault::NoEnvelope,
        ),
        (
            |_, body| body["CiphertextForRecipient"] = json!("MIA="),
            KmsFault::BadEnvelope,
        ),
        (
            |_, body| body["More"] = json!("a".repeat(64 * 1024)),
            KmsFault::BadResponse,
        ),
    ];

    for (tamper, fault) in faults {
        scene.server.state().tamper = tamper;
        assert_eq!(scene.call(KEY).err(), Some(fault));
    }

    scene.server.state().tamper = |status, _| *status = 307;
    assert!(
        matches!(scene.call(KEY), Ok(Progress::Refused { status: 307, body }) if body.is_empty())
    );

    scene.server.state().tamper = |_, body| body["Plaintext"] = json!("not for the node");
    scene.server.state().policy.pcr8 = Some([9; 48]);
    let denied = r#"{"__type":"AccessDeniedException","message":"said by KMS"}"#;
    assert!(
        matches!(scene.call(KEY), Ok(Progress::Refused { status: 400, body }) if body == denied)
    );
}

#[test]
fn a_response_ends_where_its_one_length_says() {
    let reflected = b"HTTP/1.1 400 Bad\r\nContent-Length: 2\r\n\r\n{}HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
    assert_eq!(parse_response(reflected), Ok(Some((400, &b"{}"[..]))));
    assert_eq!(
        parse_response(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}"),
        Ok(None)
    );
    assert_eq!(
        parse_response(b"HTTP/1.1 503 Busy\r\n\r\n<html>"),
        Ok(Some((503, &b""[..])))
    );

    for framing in [
        "",
        "Content-Length: 2\r\nContent-Length: 1\r\n",
        "Content-Length: 2\r\nTransfer-Encoding: chunked\r\n",
    ] {
        assert_eq!(
            parse_response(format!("HTTP/1.1 200 OK\r\n{framing}\r\n{{}}").as_bytes()),
            Err(KmsFault::BadResponse)
        );
    }
}

#[test]
fn abandoned_calls_make_room() {
    let scene = Scene::new();
    let request = signed(&scene.body(KEY));

    let begun: Vec<Outcome> = (0..=CALLS_MAX)
        .map(|_| scene.kms.begin(&request, NOW_MS))
        .collect();
    let mut ended = begun
        .into_iter()
        .map(|progress| scene.pump(progress, |_| {}));

    assert_eq!(ended.next().unwrap().err(), Some(KmsFault::Dropped));
    assert!(matches!(ended.next(), Some(Ok(Progress::Opened(_)))));
}

#[test]
fn the_settings_name_a_key_of_a_real_region_and_a_ca() {
    let name =
        |place: &str| KeyArn::parse(&KEY.replace("aws:kms:eu-central-1", place))?.server_name();
    assert_eq!(
        name("aws-cn:kms:cn-north-1").unwrap(),
        "kms.cn-north-1.amazonaws.com.cn"
    );
    assert_eq!(
        name("aws-us-gov:kms:us-gov-west-1").unwrap(),
        "kms.us-gov-west-1.amazonaws.com"
    );

    for region in [
        "s3",
        "s3-external-1",
        "compute-1",
        "execute-api",
        "eu-west",
        "eu--1",
        "eu-west-1.elb",
    ] {
        assert_eq!(name(&format!("aws:kms:{region}")), None, "{region}");
    }

    let ca = TestRoot::new().unwrap().pem();
    let problem = |key: &str, ca: &str| Kms::new(key, ca).err().unwrap().to_string();
    assert!(problem(&KEY.replace("key/", "alias/"), &ca).contains("not an alias"));
    assert!(problem(KEY, "").contains("no CA"));
}
