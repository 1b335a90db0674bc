//! Three nodes whose hosts have no key file, each with an attested keyholder, through an update of
//! the image.

use crate::common::{self, START, attestation, consigner, mainnet, output};
use bytes::Bytes;
use consigner_dev::deployment::{Deployment, NodeEntry};
use consigner_dev::faults;
use consigner_dev::signing::{Signed, public_keys};
use consigner_keyholder::testing::nsm::{Serving, TestNsm, TestRoot};
use consigner_keyholder::tls::TlsKey;
use consigner_keyholder::{Settings, connection};
use consigner_keys::MasterKey;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{ClientTls, HttpsClient};
use consigner_node::config::DEV_HEADER;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use std::path::{Path, PathBuf};

const OLD_IMAGE: u8 = 1;
const NEW_IMAGE: u8 = 2;
const SIGNER: [u8; 48] = [8; 48];

struct Lab {
    dir: tempfile::TempDir,
    deployment: Deployment,
    root: TestRoot,
    client: HttpsClient,
}

impl Lab {
    /// The files of a cluster that has keys, and is stopped.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut dev =
            common::start_dev(dir.path(), &["--base-port", &reserve_nodes(3).to_string()]);
        dev.until_ready();
        dev.signal(rustix::process::Signal::TERM);
        assert_eq!(dev.ended(common::STOP).code(), Some(0));

        let root = TestRoot::new().unwrap();
        std::fs::write(dir.path().join("root.pem"), root.pem()).unwrap();
        let key_file_digest = Some(
            MasterKey::from_key_file(&dir.path().join("sealing.key"))
                .unwrap()
                .digest(),
        );
        let settings = Settings {
            key_file_digest,
            signer: Some(hex::encode(SIGNER)),
            root_ca: Some(root.pem()),
            ..Settings::default()
        };
        std::fs::write(
            dir.path().join("settings.json"),
            serde_json::to_vec(&settings).unwrap(),
        )
        .unwrap();

        let deployment = common::deployment(dir.path());
        let Deployment {
            ca,
            client_cert: cert,
            client_key: key,
            ..
        } = deployment.clone();
        let client = HttpsClient::new(
            client_config(&ClientTls { cert, key, ca }, ALPN_API).unwrap(),
            1,
        );
        Self {
            dir,
            deployment,
            root,
            client,
        }
    }

    fn file(&self, node: &NodeEntry, name: &str) -> PathBuf {
        self.dir.path().join(format!("node{}", node.id)).join(name)
    }

    fn start_node(&self, node: &NodeEntry) -> Process {
        let file = self.file(node, "config.yaml");
        let mut config: serde_json::Value =
            serde_saphyr::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        let keys = config["keys"].as_object_mut().unwrap();
        keys.remove("sealer").unwrap();
        let pcr0 = [OLD_IMAGE, NEW_IMAGE].map(|image| format!("0x{}", hex::encode([image; 48])));
        keys.insert(
            "keyholder".into(),
            serde_json::json!({"address": "k.sock", "pcr0": pcr0, "root-ca": "../root.pem"}),
        );
        std::fs::write(&file, format!("{DEV_HEADER}{config}")).unwrap();

        let log = std::fs::File::create(self.file(node, "log")).unwrap();
        Process(
            consigner()
                .args(["run", "--config"])
                .arg(file)
                .stderr(log)
                .spawn()
                .unwrap(),
        )
    }

    fn start_enclave(
        &self,
        node: &NodeEntry,
        image: u8,
        clock_offset_ms: i64,
        key_file: Option<&Path>,
    ) -> (Process, Serving) {
        let nsm = TestNsm::new(&self.root, [image; 48], SIGNER).unwrap();
        nsm.set_clock_offset_ms(clock_offset_ms);
        let _never_there = std::fs::remove_file(self.file(node, "nsm"));
        let serving = nsm.serve(&self.file(node, "nsm")).unwrap();

        let mut command = consigner();
        command.current_dir(self.file(node, "."));
        command
            .args("keyholder run --listen k.sock --watermarks marks --nsm nsm --settings ../settings.json".split(' '));
        command.args(
            key_file
                .into_iter()
                .flat_map(|file| [Path::new("--key-file"), file]),
        );
        (Process(command.spawn().unwrap()), serving)
    }

    async fn get(&self, url: &str) -> Option<(StatusCode, String)> {
        let answer = self
            .client
            .request(Method::GET, url, &[], Bytes::new(), START)
            .await
            .ok()?;
        Some((
            answer.status,
            String::from_utf8_lossy(&answer.body).into_owned(),
        ))
    }

    async fn until_ready(&self, node: &NodeEntry) {
        let url = format!("{}/ready", node.api_url);
        until("ready", async || {
            self.get(&url)
                .await
                .is_some_and(|(status, _)| status == StatusCode::OK)
        })
        .await;
    }

    async fn until_audited(&self, node: &NodeEntry, words: &str) {
        let show = [
            "audit",
            "show",
            "--json",
            "--data-dir",
            node.data_dir.to_str().unwrap(),
        ];
        until(words, async || output(&show).1.contains(words)).await;
    }

    async fn until_refused(&self, node: &NodeEntry, reason: &str) {
        let name = format!("consigner_keyholder_refusals_total{{reason=\"{reason}\"}} ");
        let counts = |text: &str| {
            text.lines()
                .any(|line| line.strip_prefix(&name).is_some_and(|count| count != "0"))
        };
        until(reason, async || {
            self.get(&node.metrics_url)
                .await
                .is_some_and(|(_, text)| counts(&text))
        })
        .await;
        self.until_audited(node, reason).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn enclaves_hand_their_keys_to_the_next_image_and_to_nobody_else() {
    let lab = Lab::new();
    let nodes = &lab.deployment.nodes;
    let _running: Vec<Process> = nodes.iter().map(|node| lab.start_node(node)).collect();
    let key_file = lab.dir.path().join("sealing.key");
    let start = |node: &NodeEntry| {
        lab.start_enclave(
            node,
            OLD_IMAGE,
            0,
            (node.id == 1).then_some(key_file.as_path()),
        )
    };
    let mut enclaves: Vec<_> = nodes.iter().map(start).map(Some).collect();

    for node in nodes {
        lab.until_ready(node).await;
    }

    std::fs::remove_file(&key_file).unwrap();
    lab.until_audited(&nodes[1], "taken over from the enclave of node")
        .await;
    lab.until_audited(&nodes[0], "handed over to the enclave of node")
        .await;

    let admin = lab.deployment.admin().unwrap();
    let leader = faults::leader(&admin).await.unwrap();
    let position = nodes.iter().position(|node| node.id == leader).unwrap();
    let node = &nodes[position];
    enclaves[position] = None;
    until("another leader", async || {
        faults::leader(&admin).await.is_ok_and(|now| now != leader)
    })
    .await;

    for (image, clock_offset_ms, reason, words) in [
        (0, 0, "debug_enclave", "debug mode"),
        (9, 0, "wrong_measurement", "PCR0 is 0909"),
        (NEW_IMAGE, -600_000, "old_document", "s old"),
    ] {
        let _refused = lab.start_enclave(node, image, clock_offset_ms, None);
        lab.until_refused(node, reason).await;
        let (status, body) = lab.get(&format!("{}/ready", node.api_url)).await.unwrap();
        assert!(
            status == StatusCode::SERVICE_UNAVAILABLE && body.contains(words),
            "{status} {body}"
        );
    }

    let signer = lab.deployment.signer(1).unwrap();
    let chain = mainnet();
    for (step, (node, enclave)) in (0..).zip(nodes.iter().zip(&mut enclaves)) {
        let connections = async || {
            let (_, metrics) = lab.get(&node.metrics_url).await.unwrap();
            metrics
                .lines()
                .find(|line| line.starts_with("consigner_keyholder_connections_total"))
                .map(str::to_owned)
        };

        let before = connections().await;
        *enclave = None;
        *enclave = Some(lab.start_enclave(node, NEW_IMAGE, 0, None));
        until("the new enclave", async || connections().await != before).await;
        lab.until_ready(node).await;

        let duty = attestation(&chain, public_keys(&signer).await.unwrap()[0], step, 1);
        let Signed::Signature(signature) = common::patiently(&signer, &duty).await else {
            panic!("not signed")
        };
        assert!(chain.verify(&duty, &signature).unwrap());
    }

    let stranger = TlsKey::from_pkcs8(&TlsKey::generate_pkcs8().unwrap()).unwrap();
    let stream = tokio::net::UnixStream::connect(lab.file(node, "k.sock"))
        .await
        .unwrap();
    assert!(
        connection::secure_and_attest(stream, &stranger, None)
            .await
            .is_err()
    );
    lab.until_refused(node, "foreign_node").await;
}
