//! The KMS sealer against a real KMS API (moto): wrapping, opening, moved aliases, and the standard
//! chain of credentials.

use crate::sealers_support::fake::{Fake, Reply};
use crate::sealers_support::{CLUSTER, OTHER_CLUSTER, until};
use aws_config::{BehaviorVersion, Region};
use consigner_key_services::AwsKmsSealer;
use consigner_keys::development::interop_secret;
use consigner_keys::remote::{AwsConfig, Failure};
use consigner_keys::sealing::UnwrapError;
use consigner_keys::{AwsKmsConfig, Sealer, SealerError, seal, unseal};
use consigner_rules::command::DataKey;
use consigner_testkit::process::in_child;
use consigner_testkit::server::Server;
use std::ffi::OsString;
use std::fs;

const REGION: &str = "us-east-1";

/// moto and its address. Its KMS ignores credentials but requires a signature.
struct Moto {
    /// None when another process started it.
    _process: Option<Server>,
    address: String,
}

fn moto() -> Moto {
    let process = Server::moto();
    Moto {
        address: process.url(),
        _process: Some(process),
    }
}

impl Moto {
    /// A client of the key administrator.
    fn admin(&self) -> aws_sdk_kms::Client {
        let credentials =
            aws_sdk_kms::config::Credentials::new("admin", "admin", None, None, "test");
        let config = aws_sdk_kms::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .http_client(consigner_key_services::aws_http_client())
            .region(Region::new(REGION))
            .endpoint_url(&self.address)
            .credentials_provider(credentials)
            .build();
        aws_sdk_kms::Client::from_conf(config)
    }

    async fn new_key(&self) -> String {
        self.admin()
            .create_key()
            .send()
            .await
            .unwrap()
            .key_metadata
            .unwrap()
            .arn
            .unwrap()
    }

    async fn sealer(&self, key_id: &str) -> AwsKmsSealer {
        sealer(&self.address, key_id, None).await
    }
}

async fn sealer(address: &str, key_id: &str, profile: Option<&str>) -> AwsKmsSealer {
    let aws = AwsConfig {
        region: Some(REGION.into()),
        endpoint: Some(address.into()),
        profile: profile.map(str::to_owned),
    };
    AwsKmsSealer::connect(AwsKmsConfig {
        key_id: key_id.into(),
        aws,
    })
    .await
    .unwrap()
}

/// moto confirms the calls for aliases with the body `null`, which the SDK cannot read.
fn assert_confirmed<T>(answer: Result<T, aws_sdk_kms::error::SdkError<impl std::fmt::Debug>>) {
    if let Err(error) = answer {
        let status = error.raw_response().map(|raw| raw.status().as_u16());
        assert_eq!(status, Some(200), "{error:?}");
    }
}

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "node"),
    ("AWS_SECRET_ACCESS_KEY", "node"),
];

fn record_error(error: SealerError) -> UnwrapError {
    assert!(!error.is_transient(), "{error}");
    match error {
        SealerError::Record(error) => error,
        SealerError::Call(_)
        | SealerError::NewDataKey(_)
        | SealerError::Config(_)
        | SealerError::Keyholder(_) => {
            panic!("{error}")
        }
    }
}

fn call_failure(error: &SealerError) -> Failure {
    match error {
        SealerError::Call(error) => error.failure,
        SealerError::Record(_)
        | SealerError::NewDataKey(_)
        | SealerError::Config(_)
        | SealerError::Keyholder(_) => {
            panic!("{error}")
        }
    }
}

#[tokio::test]
#[ignore = "needs moto"]
async fn kms_wraps_and_opens_data_keys() {
    if !in_child(&KEYS) {
        return;
    }

    let moto = moto();
    let arn = moto.new_key().await;
    let sealer = moto.sealer(&arn).await;

    let (data_key, open) = sealer.generate(&CLUSTER).await.unwrap();
    assert_eq!(
        (data_key.sealer.as_str(), sealer.kind(), sealer.master()),
        ("aws-kms", "aws-kms", arn.clone())
    );
    let sealed = seal(&open, &CLUSTER, &interop_secret(1)).unwrap();

    // Another node, another process, the same key.
    let elsewhere = moto.sealer(&arn).await;
    assert!(elsewhere.is_current(&data_key));
    let reopened = elsewhere.unwrap(&data_key, &CLUSTER).await.unwrap();
    assert_eq!(
        unseal(&reopened, &CLUSTER, &sealed).unwrap().public_key(),
        interop_secret(1).public_key()
    );

    let by_id = moto.sealer(arn.rsplit('/').next().unwrap()).await;
    assert!(
        by_id.is_current(&data_key),
        "the id of a key is the end of its ARN"
    );
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_record_of_another_cluster_or_data_key_does_not_open() {
    if !in_child(&KEYS) {
        return;
    }

    let moto = moto();
    let sealer = moto.sealer(&moto.new_key().await).await;
    let (first, _) = sealer.generate(&CLUSTER).await.unwrap();
    let (second, _) = sealer.generate(&CLUSTER).await.unwrap();
    let id = first.id;

    let error = record_error(sealer.unwrap(&first, &OTHER_CLUSTER).await.unwrap_err());
    assert_eq!(
        error,
        UnwrapError::OtherCluster {
            data_key: id,
            wrapped: CLUSTER,
            cluster: OTHER_CLUSTER
        }
    );

    // KMS rejects a record whose plaintext cluster id was forged.
    let mut forged = first.clone();
    forged.wrapped[1..17].copy_from_slice(OTHER_CLUSTER.as_bytes());
    let error = record_error(sealer.unwrap(&forged, &OTHER_CLUSTER).await.unwrap_err());
    assert_eq!(error, UnwrapError::Altered { data_key: id });

    let swapped = DataKey { id, ..second };
    assert_eq!(
        record_error(sealer.unwrap(&swapped, &CLUSTER).await.unwrap_err()),
        UnwrapError::Altered { data_key: id }
    );

    let mut damaged = first.clone();
    *damaged.wrapped.last_mut().unwrap() ^= 1;
    assert_eq!(
        record_error(sealer.unwrap(&damaged, &CLUSTER).await.unwrap_err()),
        UnwrapError::Altered { data_key: id }
    );

    for length in [0, 1, 16, 18, 19, 40] {
        let cut = DataKey {
            wrapped: first.wrapped[..length].to_vec(),
            ..first.clone()
        };
        let error = record_error(sealer.unwrap(&cut, &CLUSTER).await.unwrap_err());
        assert_eq!(
            error,
            UnwrapError::Length {
                data_key: id,
                got: length
            }
        );
    }

    let later = DataKey {
        wrapped: vec![2; 100],
        ..first.clone()
    };
    let error = record_error(sealer.unwrap(&later, &CLUSTER).await.unwrap_err());
    assert_eq!(
        error,
        UnwrapError::Format {
            data_key: id,
            format: 2,
            own: 1
        }
    );

    let foreign = DataKey {
        sealer: "local".into(),
        ..first
    };
    let error = record_error(sealer.unwrap(&foreign, &CLUSTER).await.unwrap_err());
    assert_eq!(
        error,
        UnwrapError::OtherSealer {
            data_key: id,
            sealer: "local".into(),
            own: "aws-kms"
        }
    );
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_moved_alias_makes_data_keys_old_but_they_open() {
    if !in_child(&KEYS) {
        return;
    }

    let moto = moto();
    let (old, new) = (moto.new_key().await, moto.new_key().await);
    let admin = moto.admin();
    let created = admin
        .create_alias()
        .alias_name("alias/consigner")
        .target_key_id(&old)
        .send()
        .await;
    assert_confirmed(created);

    let sealer = moto.sealer("alias/consigner").await;
    let (data_key, _) = sealer.generate(&CLUSTER).await.unwrap();
    assert!(sealer.is_current(&data_key));
    assert_eq!(sealer.master(), format!("alias/consigner ({old})"));

    let moved = admin
        .update_alias()
        .alias_name("alias/consigner")
        .target_key_id(&new)
        .send()
        .await;
    assert_confirmed(moved);
    sealer.refresh(&CLUSTER).await.unwrap();
    assert!(
        !sealer.is_current(&data_key),
        "there is something to rewrap"
    );
    sealer
        .unwrap(&data_key, &CLUSTER)
        .await
        .expect("the record names its key");

    let (fresh, _) = sealer.generate(&CLUSTER).await.unwrap();
    assert!(sealer.is_current(&fresh));

    let other = moto.sealer(&new).await;
    assert!(!other.is_current(&data_key));
    other
        .unwrap(&data_key, &CLUSTER)
        .await
        .expect("although the configuration names another key");
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_key_that_is_not_there_is_not_found() {
    if !in_child(&KEYS) {
        return;
    }

    let moto = moto();
    let sealer = moto.sealer("alias/nowhere").await;

    let error = sealer.generate(&CLUSTER).await.unwrap_err();
    assert_eq!(call_failure(&error), Failure::NotFound, "{error}");
    assert!(error.is_transient(), "it may be created");
    assert!(
        error
            .to_string()
            .contains("kms:GenerateDataKey for alias/nowhere"),
        "{error}"
    );

    let error = AwsKmsSealer::connect(AwsKmsConfig {
        key_id: " ".into(),
        aws: AwsConfig::default(),
    })
    .await;
    assert!(matches!(error, Err(SealerError::Config(_))));
}

/// Generates under the chain of this process's environment; what moto saw is not checked, it
/// accepts anybody.
async fn generates(address: &str, profile: Option<&str>) -> Result<(), SealerError> {
    let arn = Moto {
        _process: None,
        address: address.to_owned(),
    }
    .new_key()
    .await;
    sealer(address, &arn, profile)
        .await
        .generate(&CLUSTER)
        .await
        .map(drop)
}

const ADDRESS: &str = "CONSIGNER_TEST_MOTO";

/// Runs a test of credentials in a child that knows where moto is.
fn with_moto(environment: &[(&str, OsString)]) -> Option<String> {
    if let Ok(address) = std::env::var(ADDRESS) {
        return Some(address);
    }

    let moto = moto();
    let mut all = vec![
        (ADDRESS, OsString::from(&moto.address)),
        ("AWS_EC2_METADATA_DISABLED", "true".into()),
    ];
    for (variable, value) in environment {
        let value = value.to_str().unwrap().replace("{moto}", &moto.address);
        all.retain(|(known, _)| known != variable);
        all.push((variable, value.into()));
    }

    in_child(&all);
    None
}

#[tokio::test]
#[ignore = "needs moto"]
async fn credentials_come_from_a_profile() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    fs::write(
        &file,
        "[signer]\naws_access_key_id = node\naws_secret_access_key = node\n",
    )
    .unwrap();

    let environment = [
        ("AWS_SHARED_CREDENTIALS_FILE", file.clone().into_os_string()),
        (
            "AWS_CONFIG_FILE",
            folder.path().join("none").into_os_string(),
        ),
    ];
    let Some(address) = with_moto(&environment) else {
        return;
    };

    generates(&address, Some("signer")).await.unwrap();
    let error = generates(&address, None).await.unwrap_err();
    assert_eq!(call_failure(&error), Failure::Unauthenticated, "{error}");
}

#[tokio::test]
#[ignore = "needs moto"]
async fn credentials_come_from_a_web_identity() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    fs::write(&file, "eyJhbGciOiJub25lIn0.eyJzdWIiOiJub2RlIn0.").unwrap();

    let environment = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", file.clone().into_os_string()),
        (
            "AWS_ROLE_ARN",
            "arn:aws:iam::123456789012:role/signer".into(),
        ),
        ("AWS_ROLE_SESSION_NAME", "node1".into()),
        ("AWS_REGION", REGION.into()),
        ("AWS_ENDPOINT_URL_STS", "{moto}".into()),
        ("HOME", folder.path().as_os_str().to_owned()),
    ];
    let Some(address) = with_moto(&environment) else {
        return;
    };

    generates(&address, None).await.unwrap();
}

#[tokio::test]
#[ignore = "needs moto"]
async fn credentials_come_from_the_instance_role() {
    let metadata = Fake::start(|_, request| {
        match (request.method.as_str(), request.path.as_str()) {
        ("PUT", "/latest/api/token") => Reply::Text(200, "token".into()),
        (_, "/latest/meta-data/iam/security-credentials/") => Reply::Text(200, "signer".into()),
        (_, "/latest/meta-data/iam/security-credentials/signer") => Reply::Json(
            200,
            r#"{"Code":"Success","LastUpdated":"2026-01-01T00:00:00Z","Type":"AWS-HMAC","AccessKeyId":"ASIAROLE",
                "SecretAccessKey":"role","Token":"role","Expiration":"2099-01-01T00:00:00Z"}"#
                .into(),
        ),
        _ => Reply::Text(404, String::new()),
    }
    });

    let folder = tempfile::tempdir().unwrap();
    let environment = [
        ("AWS_EC2_METADATA_DISABLED", "false".into()),
        (
            "AWS_EC2_METADATA_SERVICE_ENDPOINT",
            metadata.address().into(),
        ),
        ("HOME", folder.path().as_os_str().to_owned()),
    ];
    let Some(address) = with_moto(&environment) else {
        let was_requested = metadata
            .requests()
            .iter()
            .any(|request| request.path.ends_with("/signer"));
        assert!(was_requested);
        return;
    };

    generates(&address, None).await.unwrap();
}

#[tokio::test]
#[ignore = "needs moto"]
async fn without_credentials_the_error_says_where_they_are_looked_for() {
    let folder = tempfile::tempdir().unwrap();
    let Some(address) = with_moto(&[("HOME", folder.path().as_os_str().to_owned())]) else {
        return;
    };

    let error = generates(&address, None).await.unwrap_err();
    assert_eq!(call_failure(&error), Failure::Unauthenticated, "{error}");
    assert!(
        error
            .to_string()
            .contains("environment, profile, web identity (IRSA)"),
        "{error}"
    );
    assert!(error.is_transient());
}

#[tokio::test]
async fn without_a_region_there_is_no_sealer() {
    let folder = tempfile::tempdir().unwrap();
    let environment = [
        ("AWS_EC2_METADATA_DISABLED", "true".into()),
        ("HOME", folder.path().as_os_str().to_owned()),
    ];
    if !in_child(&environment) {
        return;
    }

    let config = AwsKmsConfig {
        key_id: "alias/x".into(),
        aws: AwsConfig::default(),
    };

    let error = AwsKmsSealer::connect(config).await.unwrap_err();
    let SealerError::Config(cause) = &error else {
        panic!("{error}")
    };
    assert!(cause.to_string().contains("AWS_REGION"), "{cause}");
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_key_is_asked_for_in_the_region_of_its_arn() {
    let environment = [KEYS[0], KEYS[1], ("AWS_REGION", "eu-west-1")];
    if !in_child(&environment) {
        return;
    }

    let moto = moto();
    let arn = moto.new_key().await;
    let node = async |key_id: &str, region: Option<&str>| {
        let aws = AwsConfig {
            region: region.map(str::to_owned),
            endpoint: Some(moto.address.clone()),
            profile: None,
        };
        AwsKmsSealer::connect(AwsKmsConfig {
            key_id: key_id.into(),
            aws,
        })
        .await
        .unwrap()
    };

    for region in [None, Some("eu-central-1")] {
        let (data_key, _) = node(&arn, region).await.generate(&CLUSTER).await.unwrap();
        let moved = node("alias/next", region).await;
        moved
            .unwrap(&data_key, &CLUSTER)
            .await
            .expect("the record names key and region");
    }
}

/// The home of a child process whose credentials can only come from files in it; `None` in the
/// parent.
fn with_home(more: &[(&str, String)]) -> Option<std::path::PathBuf> {
    let home = tempfile::tempdir().unwrap();
    let mut environment = vec![("HOME", home.path().display().to_string())];
    environment.extend_from_slice(more);
    fs::create_dir_all(home.path().join(".aws/sso/cache")).unwrap();
    in_child(&environment).then(|| std::env::var_os("HOME").unwrap().into())
}

/// A KMS that accepts the access key that the returned lock holds.
fn choosy_kms(access_key: &'static str) -> (Fake, std::sync::Arc<std::sync::Mutex<&'static str>>) {
    let accepted = std::sync::Arc::new(std::sync::Mutex::new(access_key));
    let shared = accepted.clone();
    let server = Fake::start(move |_, request| {
        let credential = format!("credential={}/", shared.lock().unwrap());
        if !request
            .headers
            .iter()
            .any(|header| header.contains(&credential))
        {
            return Reply::Json(
                400,
                r#"{"__type":"UnrecognizedClientException","message":"who?"}"#.into(),
            );
        }

        let plaintext = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
        Reply::Json(
            200,
            format!(r#"{{"KeyId":"k","Plaintext":"{plaintext}","CiphertextBlob":"YmxvYg=="}}"#),
        )
    });
    (server, accepted)
}

/// Makes a data key; the error with its cause.
async fn tries(sealer: &AwsKmsSealer) -> Result<(), String> {
    sealer.generate(&CLUSTER).await.map(drop).map_err(|error| {
        let SealerError::Call(error) = error else {
            panic!("{error}")
        };
        assert_eq!(error.failure, Failure::Unauthenticated, "{error}");
        error.to_string()
    })
}

#[tokio::test]
async fn a_mended_profile_and_rotated_keys_count_without_a_restart() {
    let Some(home) = with_home(&[]) else { return };

    let profile = |name: &str, key: &str| {
        let text = format!("[{name}]\naws_access_key_id = {key}\naws_secret_access_key = secret\n");
        fs::write(home.join(".aws/credentials"), text).unwrap();
    };
    let (kms, accepted) = choosy_kms("first");
    profile("singer", "first");
    let sealer = sealer(&kms.address(), "k", Some("signer")).await;

    for _ in 0..3 {
        let message = tries(&sealer).await.unwrap_err();
        assert!(
            message.contains("profile `signer` was not defined"),
            "{message}"
        );
    }

    profile("signer", "first");
    until(
        "the profile counts",
        async || tries(&sealer).await,
        Result::is_ok,
    )
    .await
    .unwrap();

    *accepted.lock().unwrap() = "second";
    assert!(
        tries(&sealer)
            .await
            .unwrap_err()
            .contains("UnrecognizedClientException")
    );

    profile("signer", "second");
    until(
        "the new key counts",
        async || tries(&sealer).await,
        Result::is_ok,
    )
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs sh and cat"]
async fn credentials_come_from_a_process_and_again_before_they_expire() {
    let Some(home) = with_home(&[]) else { return };

    let answer = home.join("answer.json");
    let runs = home.join("runs");
    let process = format!("echo >> {} && cat {}", runs.display(), answer.display());
    fs::write(
        home.join(".aws/config"),
        format!("[profile anywhere]\ncredential_process = {process}\n"),
    )
    .unwrap();
    let (kms, _) = choosy_kms("process");
    let sealer = sealer(&kms.address(), "k", Some("anywhere")).await;

    let message = tries(&sealer).await.unwrap_err();
    assert!(
        message.contains("credential_process failed") && message.contains("answer.json"),
        "{message}"
    );

    let lasting = |seconds| {
        let end = std::time::SystemTime::now() + std::time::Duration::from_secs(seconds);
        let end = aws_sdk_kms::primitives::DateTime::from(end);
        let keys = r#""AccessKeyId":"process","SecretAccessKey":"s","SessionToken":"t""#;
        fs::write(
            &answer,
            format!(r#"{{"Version":1,{keys},"Expiration":"{end}"}}"#),
        )
        .unwrap();
    };
    let runs = || fs::read(&runs).unwrap().len();

    lasting(50);
    until(
        "the process works",
        async || tries(&sealer).await,
        Result::is_ok,
    )
    .await
    .unwrap();

    lasting(3600);
    let before = runs();
    until(
        "it runs again",
        async || tries(&sealer).await.map(|()| runs()),
        |now| *now != Ok(before),
    )
    .await
    .unwrap();

    for _ in 0..3 {
        tries(&sealer).await.unwrap();
    }
    assert_eq!(runs(), before + 1, "credentials are kept while they last");
}

#[tokio::test]
async fn credentials_come_from_an_sso_login() {
    let portal = Fake::start(|_, request| {
        assert!(
            request
                .headers
                .iter()
                .any(|header| header == "x-amz-sso_bearer_token: login"),
            "{request:?}"
        );
        let keys = r#""accessKeyId":"sso","secretAccessKey":"s","sessionToken":"t","expiration":4102444800000"#;
        Reply::Json(200, format!(r#"{{"roleCredentials":{{{keys}}}}}"#))
    });

    let endpoints = [
        "AWS_ENDPOINT_URL_SSO",
        "AWS_ENDPOINT_URL_SSO_OIDC",
        "AWS_ENDPOINT_URL_STS",
    ]
    .map(|name| (name, portal.address()));
    let Some(home) = with_home(&endpoints) else {
        return;
    };

    let config = "[profile laptop]\nsso_session = admin\nsso_account_id = 111122223333\nsso_role_name = signer\n\
                  [sso-session admin]\nsso_region = us-east-1\nsso_start_url = https://sso.invalid/start\n";
    fs::write(home.join(".aws/config"), config).unwrap();
    let (kms, _) = choosy_kms("sso");
    let sealer = sealer(&kms.address(), "k", Some("laptop")).await;

    let message = tries(&sealer).await.unwrap_err();
    assert!(message.contains("run `aws sso login`"), "{message}");

    // That command leaves its token under the SHA-1 of the session's name.
    let cached = home.join(".aws/sso/cache/d033e22ae348aeb5660fc2140aec35850c4da997.json");
    fs::write(
        cached,
        r#"{"accessToken":"login","expiresAt":"2099-01-01T00:00:00Z"}"#,
    )
    .unwrap();
    until(
        "the login counts",
        async || tries(&sealer).await,
        Result::is_ok,
    )
    .await
    .unwrap();
}
