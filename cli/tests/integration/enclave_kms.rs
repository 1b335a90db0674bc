//! Data keys from KMS for a real, sandboxed keyholder with a test device. Its node is real, or
//! played by the test.
#![cfg(feature = "aws")]

use crate::common::{self, attestation, consigner, mainnet, output, start_dev};
use consigner_dev::signing::Signed;
use consigner_key_services::AwsKmsSealer;
use consigner_keyholder::attestation::{Expected, Pcr, read_unverified};
use consigner_keyholder::testing::kms::{KEY, SECRET_ACCESS_KEY, TestKms};
use consigner_keyholder::testing::nsm::{self, Serving, TestNsm, TestRoot};
use consigner_keyholder::tls::TlsKey;
use consigner_keyholder::{Settings, connection};
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::{
    Answer, DataKeySecret, Keyholder, KeyholderError, Parcel, Refusal, Request, SignRequest,
};
use consigner_keys::remote::AwsConfig;
use consigner_keys::{
    AwsKmsConfig, KeyLoader, Keyring, PlainDataKey, Sealer, Sealers, SignPriority, seal,
};
use consigner_node::config::DEV_HEADER;
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signable, SignedObject};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::process::{assert_passes, is_child, this_test};
use consigner_testkit::wait::eventually;
use consigner_testkit::wait::until;
use serde_json::json;
use std::sync::Arc;
use tokio::net::UnixStream;

const CLUSTER: ClusterId = ClusterId([1; 16]);
const IMAGE: Pcr = [1; 48];
const SIGNER: Pcr = [8; 48];

struct Aws {
    root: TestRoot,
    kms: TestKms,
}

impl Aws {
    /// The SDK reads the environment, which tests share. So this runs the calling test again in a
    /// process of its own, and returns a value only there.
    fn in_child() -> Option<Self> {
        if is_child() {
            let root = TestRoot::new().unwrap();
            let kms = TestKms::start(Expected {
                root: root.der(),
                pcr0: vec![IMAGE],
                pcr8: Some(SIGNER),
            })
            .unwrap();
            std::fs::write(std::env::var_os("SSL_CERT_FILE").unwrap(), &kms.ca).unwrap();
            return Some(Self { root, kms });
        }

        let home = tempfile::tempdir().unwrap();
        let mut command = this_test();
        command.env("SSL_CERT_FILE", home.path().join("ca.pem"));
        command
            .env("AWS_ACCESS_KEY_ID", "AKIATEST")
            .env("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);
        command.env("AWS_SESSION_TOKEN", "session");
        assert_passes(&mut command);
        None
    }

    /// Starts a keyholder whose image names [`KEY`], and connects a node that is set to `key_id` in
    /// `region`.
    async fn node(&self, image: Pcr, key_id: &str, region: &str) -> Node {
        let enclave = Enclave::start(self, image);
        let socket = enclave.dir.path().join("socket");
        let node_key = TlsKey::from_pkcs8(&TlsKey::generate_pkcs8().unwrap()).unwrap();
        // It listens before it has found the primes of its RSA key, which takes a random time.
        let mut attested = None;
        until("the keyholder has started", async || {
            if let Ok(stream) = UnixStream::connect(&socket).await {
                attested = connection::secure_and_attest(stream, &node_key, None)
                    .await
                    .ok();
            }
            attested.is_some()
        })
        .await;
        let (stream, identity) = attested.unwrap();

        let endpoint = Some(format!("https://{}", self.kms.address));
        let aws = AwsConfig {
            region: Some(region.to_owned()),
            endpoint,
            profile: None,
        };
        let sealer = AwsKmsSealer::connect(AwsKmsConfig {
            key_id: key_id.to_owned(),
            aws,
        })
        .await
        .unwrap();
        let sealer: Arc<dyn Sealer> = Arc::new(sealer);

        let keyholder = Keyholder::new();
        let keyring = Arc::new(Keyring::with_keyholder(Arc::clone(&keyholder)));
        let loader = KeyLoader::new(
            keyring,
            Sealers::new(Arc::clone(&sealer), Vec::new()),
            CLUSTER,
        );

        let connected = Arc::clone(&loader);
        tokio::spawn(async move { connected.use_keyholder(stream, identity).await });
        tokio::spawn(Arc::clone(&loader).run());
        until("the connection", async || {
            keyholder.unavailable_reason().is_none()
        })
        .await;

        Node {
            loader,
            keyholder,
            sealer,
            _enclave: enclave,
        }
    }

    /// The operation and the TLS server name of the calls since the last look. Only the keyholder
    /// sends a name.
    fn calls(&self) -> Vec<String> {
        let calls = std::mem::take(&mut self.kms.state().calls);
        calls
            .into_iter()
            .map(|(operation, name, status)| {
                format!("{operation} {} {status}", name.unwrap_or("-".into()))
            })
            .collect()
    }
}

struct Enclave {
    _process: Process,
    _device: Serving,
    dir: tempfile::TempDir,
}

impl Enclave {
    fn start(aws: &Aws, image: Pcr) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let device = TestNsm::new(&aws.root, image, SIGNER)
            .unwrap()
            .serve(&dir.path().join("nsm"))
            .unwrap();

        let settings = Settings {
            kms_key: Some(KEY.into()),
            kms_ca: Some(aws.kms.ca.clone()),
            ..Settings::default()
        };
        std::fs::write(
            dir.path().join("settings"),
            serde_json::to_vec(&settings).unwrap(),
        )
        .unwrap();

        let arguments =
            "keyholder run --listen socket --watermarks watermarks --nsm nsm --settings settings";
        let process = consigner()
            .current_dir(dir.path())
            .args(arguments.split(' '))
            .spawn()
            .unwrap();
        Self {
            _process: Process(process),
            _device: device,
            dir,
        }
    }
}

struct Node {
    loader: Arc<KeyLoader>,
    keyholder: Arc<Keyholder>,
    sealer: Arc<dyn Sealer>,
    _enclave: Enclave,
}

impl Node {
    async fn sealed(&self, request: Request) -> Result<SealedKey, KeyholderError> {
        let Answer::Sealed(sealed) = self.keyholder.ask(request).await? else {
            panic!("another answer")
        };
        Ok(sealed)
    }

    async fn import(&self, data_key: [u8; 16]) -> Result<SealedKey, KeyholderError> {
        let secret = interop_secret(0);
        let parcel =
            Parcel::of_secret(&secret.public_key(), &secret, &self.keyholder.recipient()?).unwrap();
        self.sealed(Request::Seal(data_key, secret.public_key(), parcel))
            .await
    }

    async fn load(&self, data_key: &DataKey, sealed: &SealedKey) {
        self.loader
            .replace(vec![data_key.clone()], vec![Arc::new(sealed.clone())]);
        self.loader.settled().await;
    }

    async fn signs(&self, public_key: PublicKey) -> bool {
        let signable = Signable {
            object: SignedObject::Other(Root([5; 32])),
            domain: Root([2; 32]),
        };
        let signing_root = signable.signing_root();
        let request = SignRequest {
            public_key,
            signable,
            signing_root,
            is_agreed: false,
            priority: SignPriority::High,
        };

        let answer = self.keyholder.ask(Request::Sign(request)).await;
        matches!(answer, Ok(Answer::Signature(signature)) if consigner_keys::verify(&public_key, &signing_root, &signature))
    }
}

#[tokio::test]
async fn a_data_key_from_kms_seals_and_opens_again_in_the_allowed_image_only() {
    let Some(aws) = Aws::in_child() else { return };
    let first = aws.node(IMAGE, KEY, "eu-central-1").await;

    let data_key = first.loader.generate_data_key(None).await.unwrap();
    let decrypt = "Decrypt kms.eu-central-1.amazonaws.com 200";
    assert_eq!(aws.calls(), ["GenerateDataKey - 200", decrypt]);

    let sealed = first.import(data_key.id).await.unwrap();
    first.load(&data_key, &sealed).await;
    first.loader.probe_sealer(&first.sealer).await;
    assert_eq!(
        aws.calls(),
        [decrypt, "GenerateDataKey - 200"],
        "probe and refresh are attested too"
    );

    assert!(
        first
            .sealer
            .unwrap(&data_key, &CLUSTER)
            .await
            .unwrap_err()
            .to_string()
            .contains("access denied")
    );
    assert_eq!(aws.calls(), ["Decrypt - 400"]);
    drop(first);

    let replica = aws.node(IMAGE, KEY, "eu-west-1").await;
    replica.load(&data_key, &sealed).await;
    assert_eq!(aws.calls(), ["Decrypt kms.eu-west-1.amazonaws.com 200"]);
    assert!(replica.signs(sealed.public_key).await);
    assert!(
        replica
            .sealed(Request::Reseal(data_key.id, sealed.clone()))
            .await
            .is_ok()
    );

    let altered = replica
        .loader
        .probe_data_key(&DataKey {
            id: [9; 16],
            ..data_key.clone()
        })
        .await
        .unwrap_err();
    assert!(altered.to_string().contains("was altered"), "{altered}");

    let other = aws.node([2; 48], KEY, "eu-central-1").await;
    other.load(&data_key, &sealed).await;
    let denied = other.loader.not_ready_reason().unwrap();
    assert!(
        denied.contains("PCR0, PCR3 and PCR8")
            && denied.contains("AccessDeniedException: said by KMS"),
        "{denied}"
    );

    assert!(
        other
            .loader
            .generate_data_key(None)
            .await
            .unwrap_err()
            .to_string()
            .contains("PCR0, PCR3 and PCR8")
    );
    assert!(!other.signs(sealed.public_key).await);
}

#[tokio::test]
async fn a_data_key_that_the_host_may_know_opens_keys_and_seals_none() {
    let Some(aws) = Aws::in_child() else { return };
    let foreign = Err(KeyholderError::Refused(Refusal::ForeignMasterKey));

    let node = aws
        .node(IMAGE, &KEY.replace("1111", "9999"), "eu-central-1")
        .await;
    let of_another_key = node.loader.generate_data_key(None).await.unwrap();
    assert_eq!(aws.calls(), ["GenerateDataKey - 200", "Decrypt - 200"]);
    assert_eq!(node.import(of_another_key.id).await, foreign);

    let node = aws.node(IMAGE, KEY, "eu-central-1").await;
    let good = node.loader.generate_data_key(None).await.unwrap().id;
    let document = read_unverified(&node.keyholder.identity().unwrap().document.unwrap()).unwrap();
    let own = [7; 16];
    for id in [own, good] {
        let envelope = nsm::seal(&document.public_key, &[7; 32]).unwrap();
        node.keyholder
            .open_data_key(CLUSTER, id, DataKeySecret::Envelope(envelope.into()))
            .await
            .unwrap();
    }

    let old = seal(
        &PlainDataKey::new(own, CLUSTER, &[7; 32]),
        &CLUSTER,
        &interop_secret(1),
    )
    .unwrap();
    assert_eq!(
        node.keyholder.ask(Request::Hold(vec![old.clone()])).await,
        Ok(Answer::NotHeld(Vec::new()))
    );
    assert!(node.signs(old.public_key).await);

    assert_eq!(node.import(own).await, foreign);
    assert!(
        node.loader.seal_refusal(own).await.is_some()
            && node.loader.seal_refusal(good).await.is_none()
    );

    let moved = node.sealed(Request::Reseal(good, old)).await.unwrap();
    assert_eq!(
        node.sealed(Request::Reseal(own, moved.clone())).await,
        foreign
    );

    let from_kms = PlainDataKey::new(good, CLUSTER, &aws.kms.state().data_keys[1].0);
    assert!(
        consigner_keys::unseal(&from_kms, &CLUSTER, &moved).is_ok(),
        "an envelope does not take over an id"
    );
}

#[tokio::test]
async fn a_kms_that_ignores_the_attestation_is_an_error() {
    let Some(aws) = Aws::in_child() else { return };
    for key_id in [KEY.to_owned(), KEY.replace("1111", "9999")] {
        let node = aws.node(IMAGE, &key_id, "eu-central-1").await;
        aws.kms.state().tamper = |_, _| {};
        let data_key = node.loader.generate_data_key(None).await.unwrap();

        aws.kms.state().tamper = |_, body| {
            body["CiphertextForRecipient"].take();
            body["Plaintext"] = json!("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=");
        };

        let generated = node.loader.generate_data_key(None).await.unwrap_err();
        for error in [
            generated,
            node.loader.probe_data_key(&data_key).await.unwrap_err(),
        ] {
            assert!(
                error.to_string().contains("ignores attestation documents"),
                "{error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_moves_its_keys_to_kms_imports_and_signs_after_a_restart() {
    let Some(aws) = Aws::in_child() else { return };
    let work = tempfile::tempdir().unwrap();
    let dir = work.path();
    let port = reserve_nodes(1).to_string();
    let mut dev = start_dev(
        dir,
        &["--nodes", "1", "--validators", "2", "--base-port", &port],
    );
    dev.until_ready();
    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(common::STOP).code(), Some(0));

    std::fs::write(dir.join("root.pem"), aws.root.pem()).unwrap();
    let file = dir.join("node1/config.yaml");
    let mut config: serde_json::Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    config["keys"]["sealer"]["use"] = json!("aws-kms");
    let endpoint = format!("https://{}", aws.kms.address);
    config["keys"]["sealer"]["aws-kms"] =
        json!({ "key-id": KEY, "region": "eu-central-1", "endpoint": endpoint });

    let start = |mut config: serde_json::Value| {
        let enclave = Enclave::start(&aws, IMAGE);
        let address = enclave.dir.path().join("socket");
        let pcr0 = [format!("0x{}", hex::encode(IMAGE))];
        config["keys"]["keyholder"] =
            json!({ "address": address, "pcr0": pcr0, "root-ca": "../root.pem" });
        std::fs::write(&file, format!("{DEV_HEADER}{config}")).unwrap();
        let aws = std::env::vars()
            .filter(|(name, _)| name.starts_with("AWS_") || name == "SSL_CERT_FILE");
        (
            Process(
                consigner()
                    .envs(aws)
                    .args(["run", "--config"])
                    .arg(&file)
                    .spawn()
                    .unwrap(),
            ),
            enclave,
        )
    };
    let run = |arguments: &[&str]| output(&[arguments, &["--dir", dir.to_str().unwrap()]].concat());
    let until_open = |keys: u64| {
        eventually("open keys", || {
            let status: serde_json::Value =
                serde_json::from_str(&run(&["cluster", "status", "--json"]).1).ok()?;
            (status["nodes"][0]["status"]["description"]["keys_open"] == keys).then_some(())
        });
    };

    let running = start(config.clone());
    until_open(2);

    let secret = interop_secret(1_000);
    let import = dir.join("import");
    std::fs::create_dir(&import).unwrap();
    std::fs::write(
        import.join("key.yaml"),
        format!("type: file-raw\nprivateKey: \"{}\"\n", *secret.expose_hex()),
    )
    .unwrap();
    let root = dir.join("root.pem");
    let enclave = [
        "--pcr0",
        &hex::encode(IMAGE),
        "--root-ca",
        root.to_str().unwrap(),
    ];
    let import = [
        &[
            "keys",
            "import",
            "--web3signer-config",
            import.to_str().unwrap(),
        ][..],
        &enclave,
    ]
    .concat();

    for command in [&["keys", "rewrap", "--to", "aws-kms"][..], &import] {
        let (code, stdout, stderr) = run(command);
        assert_eq!(code, 0, "{stdout}{stderr}");
    }
    drop(running);

    config["keys"]["sealer"]
        .as_object_mut()
        .unwrap()
        .remove("local")
        .unwrap();
    let _running = start(config);
    until_open(3);

    let signer = common::deployment(dir).signer(1).unwrap();
    let signed =
        common::patiently(&signer, &attestation(&mainnet(), secret.public_key(), 1, 1)).await;
    assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");

    let calls = aws.calls();
    assert!(
        calls
            .iter()
            .all(|call| call.ends_with(" 200") && !call.starts_with("Decrypt -")),
        "{calls:?}"
    );
}
