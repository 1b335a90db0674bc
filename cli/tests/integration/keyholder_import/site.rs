//! Nodes and their keyholders as processes, with the test device in place of an enclave's.

use crate::common::{consigner, output};
use consigner_base::durable;
use consigner_client::{ClusterClient, keyholder};
use consigner_dev::deployment::{Deployment, NodeEntry};
use consigner_directory::certs::{ADMIN_NAME, CertificateDir};
use consigner_keyholder::attestation::Pcr;
use consigner_keyholder::testing::nsm::{Serving, TestNsm, TestRoot};
use consigner_keys::{LocalSealer, MasterKey, SecretKey};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::settings::with_test_defaults;
use consigner_testkit::wait::{eventually, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Stdio;

pub const IMAGE: Pcr = [0xa0; 48];
pub const SIGNER: Pcr = [0xa8; 48];

/// What a node's `keys` are: in a keyholder that gets its key file from the operator, or in the
/// node itself.
pub const APART: &str = "{keyholder: {address: ./keyholder.sock}}";
pub const WITHIN: &str = "{sealer: {local: {key-file: ../sealing.key}}}";

pub struct Site {
    nodes: Vec<Process>,
    keyholders: BTreeMap<u16, (Process, Option<Serving>)>,
    root: TestRoot,
    port: u16,
    work: tempfile::TempDir,
}

impl Site {
    /// Starts a node for each of these `keys` sections, but no keyholder.
    pub fn start(keys: &[&str]) -> Self {
        let count = u16::try_from(keys.len()).unwrap();
        let work = tempfile::tempdir().unwrap();
        let root = TestRoot::new().unwrap();
        let mut site = Self {
            nodes: Vec::new(),
            keyholders: BTreeMap::new(),
            root,
            port: reserve_nodes(count),
            work,
        };

        site.certificates()
            .ensure(["node1", "node2", "node3"].into_iter())
            .unwrap();
        for name in ["sealing.key", "other.key"] {
            LocalSealer::create_key_file(site.path(name).as_ref()).unwrap();
        }
        let digest = MasterKey::from_key_file(site.path("sealing.key").as_ref())
            .unwrap()
            .digest();
        site.write(
            "image.json",
            &json!({"key-file-digest": digest}).to_string(),
        );
        site.write("root.pem", &site.root.pem());

        for (id, keys) in (1..).zip(keys) {
            site.start_node(id, keys);
        }
        site
    }

    fn start_node(&mut self, id: u16, keys: &str) {
        let tls = format!("cert: ../certs/node{id}.pem, key: ../certs/node{id}-key.pem");
        let config = format!(
            "node: {{id: {id}, name: node{id}, data-dir: data}}\ncluster: {{id: 0a0102030405060708090a0b0c0d0e0f}}\n\
             api: {{listen: '{}', clients: [vc], admins: [{ADMIN_NAME}], tls: {{{tls}, client-ca: ../certs/ca.pem}}}}\n\
             peer: {{listen: '{}', tls: {{{tls}, ca: ../certs/ca.pem}}}}\nmetrics: {{enabled: false}}\nkeys: {keys}\n{}",
            self.address(id, 0),
            self.address(id, 1),
            with_test_defaults("")
        );
        let config = self.write(&format!("node{id}/config.yaml"), &config);

        let log = std::fs::File::create(self.path(&format!("node{id}/log"))).unwrap();
        let mut command = consigner();
        command
            .args(["run", "--config", &config])
            .env("CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION", "false")
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.nodes.push(Process(command.spawn().unwrap()));
    }

    /// Forms the cluster. Its members advertise no API.
    pub async fn initialise(&self) {
        let ids = (1..).take(self.nodes.len());
        for id in ids.clone() {
            until("a node that answers", async || {
                keyholder::show(&self.client(id)).await.is_ok()
            })
            .await;
        }

        let members: Vec<String> = ids
            .map(|id| format!("--member={id},node{id},{}", self.address(id, 1)))
            .collect();
        let arguments: Vec<&str> = ["cluster", "init", "--no-policy"]
            .into_iter()
            .chain(members.iter().map(String::as_str))
            .collect();
        let (code, _, printed) = self.run(&[self.url(1)], &arguments);
        assert_eq!(code, 0, "{printed}");

        for id in (1..).take(self.nodes.len()) {
            let client = self.client(id);
            until("a member", async || {
                consigner_client::keys::list(&client).await.is_ok()
            })
            .await;
        }
    }

    /// Replaces the keyholder of a node by an enclave of this image, or by a process.
    pub async fn start_keyholder(&mut self, id: u16, image: Option<Pcr>) -> Option<TestNsm> {
        self.stop_keyholder(id).await;

        let file = |name: &str| self.path(&format!("node{id}/{name}"));
        let device = image.map(|pcr0| TestNsm::new(&self.root, pcr0, SIGNER).unwrap());
        let serving = device
            .as_ref()
            .map(|device| device.serve(file("nsm").as_ref()).unwrap());

        let mut command = consigner();
        command.args([
            "keyholder",
            "run",
            "--listen",
            &file("keyholder.sock"),
            "--watermarks",
            &file("watermarks"),
        ]);
        if device.is_some() {
            command.args([
                "--nsm",
                &file("nsm"),
                "--settings",
                &self.path("image.json"),
            ]);
        }

        self.keyholders.insert(
            id,
            (
                Process(command.stdin(Stdio::null()).spawn().unwrap()),
                serving,
            ),
        );
        self.until_connected(id, true).await;
        device
    }

    pub async fn stop_keyholder(&mut self, id: u16) {
        self.keyholders.remove(&id);
        self.until_connected(id, false).await;
    }

    async fn until_connected(&self, id: u16, is_wanted: bool) {
        let client = self.client(id);
        let is_connected = async || {
            Some(
                keyholder::show(&client)
                    .await
                    .ok()?
                    .report
                    .identity
                    .is_some(),
            )
        };
        until("a change of the keyholder", async || {
            is_connected().await == Some(is_wanted)
        })
        .await;
    }

    pub fn path(&self, name: &str) -> String {
        self.work.path().join(name).display().to_string()
    }

    pub fn write(&self, name: &str, text: &str) -> String {
        let path = self.work.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        durable::replace(&path, text.as_bytes(), durable::SECRET).unwrap();
        self.path(name)
    }

    /// A new directory of Web3Signer's key files.
    pub fn key_files(&self, name: &str, secrets: &[SecretKey]) -> String {
        for (index, secret) in secrets.iter().enumerate() {
            let text = format!(
                "type: file-raw\nprivateKey: \"{}\"\n",
                secret.expose_hex().as_str()
            );
            self.write(&format!("{name}/{index}.yaml"), &text);
        }
        self.path(name)
    }

    /// The node's API at offset 0, its peer port at 1.
    pub fn address(&self, id: u16, offset: u16) -> String {
        format!("127.0.0.1:{}", self.port + (id - 1) * 10 + offset)
    }

    pub fn url(&self, id: u16) -> String {
        format!("https://{}", self.address(id, 0))
    }

    pub fn client(&self, id: u16) -> ClusterClient {
        self.deployment(&[self.url(id)]).admin().unwrap()
    }

    /// Runs a command with these endpoints; its exit code, its JSON if any, and all that it
    /// printed.
    pub fn run(&self, urls: &[String], arguments: &[&str]) -> (i32, Value, String) {
        // `--dir` also takes an endpoint without TLS, and `doctor` would read the configurations
        // there.
        let [endpoints, dir, ca, cert, key] = [
            urls.join(","),
            self.path(""),
            self.path("certs/ca.pem"),
            self.path("certs/admin.pem"),
            self.path("certs/admin-key.pem"),
        ];
        let access = if endpoints.starts_with("http:") {
            self.deployment(urls).write(self.work.path()).unwrap();
            vec!["--dir", &dir]
        } else {
            vec![
                "--endpoint",
                &endpoints,
                "--ca",
                &ca,
                "--cert",
                &cert,
                "--key",
                &key,
            ]
        };

        let (code, stdout, stderr) = output(&[arguments, &access].concat());
        (
            code,
            serde_json::from_str(&stdout).unwrap_or_default(),
            stdout + &stderr,
        )
    }

    /// Waits until the node's audit has these words, and returns all of it.
    pub fn audit_with(&self, id: u16, words: &str) -> String {
        let config = self.path(&format!("node{id}/config.yaml"));
        let read = || Some(output(&["audit", "show", "--config", &config, "--json"]).1);
        eventually("a line in the audit", || {
            read().filter(|text| text.contains(words))
        })
    }

    fn certificates(&self) -> CertificateDir {
        CertificateDir::new(self.work.path().join("certs"))
    }

    fn deployment(&self, urls: &[String]) -> Deployment {
        let certificates = self.certificates();
        let node = |(id, url): (u64, &String)| NodeEntry {
            id,
            pid: 0,
            api_url: url.clone(),
            peer_addr: String::new(),
            metrics_url: String::new(),
            data_dir: self.work.path().to_owned(),
        };
        Deployment {
            nodes: (1..).zip(urls).map(node).collect(),
            ca: certificates.cert("ca"),
            client_cert: certificates.cert("client"),
            client_key: certificates.key("client"),
            admin_cert: certificates.cert("admin"),
            admin_key: certificates.key("admin"),
        }
    }
}

impl Drop for Site {
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn drop(&mut self) {
        for id in (1..=self.nodes.len()).filter(|_| std::thread::panicking()) {
            let log =
                std::fs::read_to_string(self.path(&format!("node{id}/log"))).unwrap_or_default();
            let own: Vec<&str> = log
                .lines()
                .filter(|line| !line.contains(" openraft::"))
                .collect();
            eprintln!("the log of node {id}:\n{}", own.join("\n"));
        }
    }
}
