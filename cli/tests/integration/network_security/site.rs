//! A cluster of one with a configuration of the test's own, and certificates for it.

use crate::common::{STOP, deployment, start_dev};
use bytes::Bytes;
use consigner_client::ClusterClient;
use consigner_dev::deployment::Deployment;
use consigner_directory::certs::CertificateDir;
use consigner_net::ClientTls;
use consigner_testkit::cluster::Dev;
use consigner_testkit::pki::{self, Identity, Subject};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::command;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A machine that builds beside the test takes many times what it should.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The deadline of one call.
pub const CALL: Duration = Duration::from_secs(60);

/// A directory of `consigner dev` with one node.
pub struct Site {
    work: tempfile::TempDir,
    base_port: u16,
    dev: Option<Dev>,
}

impl Site {
    /// Creates the certificates, but starts nothing.
    pub fn new() -> Self {
        let site = Self {
            work: tempfile::tempdir().unwrap(),
            base_port: reserve_nodes(1),
            dev: None,
        };
        site.certificates().ensure(["node1"].into_iter()).unwrap();
        site
    }

    pub fn certificates(&self) -> CertificateDir {
        CertificateDir::new(self.work.path().join("certs"))
    }

    /// A file or directory beside `cluster.json`. Configurations name it as `../NAME`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.work.path().join(name)
    }

    /// Writes a file atomically, readable by its owner only.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let (path, new) = (self.path(name), self.path(&format!("{name}.new")));
        let mut options = std::fs::OpenOptions::new();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&new)
            .unwrap();
        std::io::Write::write_all(&mut file, content.as_ref()).unwrap();
        std::fs::rename(new, &path).unwrap();
        path
    }

    /// A port that is free beside those of the node.
    pub fn port(&self, number: u16) -> u16 {
        self.base_port + 2 + number
    }

    /// Starts the node with this configuration overlay, and waits until it is ready.
    pub fn start(&mut self, overlay: &str) {
        let overlay = self.write("overlay.yaml", overlay);
        let port = self.base_port.to_string();
        let arguments = [
            "--nodes",
            "1",
            "--base-port",
            &port,
            "--validators",
            "1",
            "--config-overlay",
        ];
        let mut arguments = arguments.to_vec();
        arguments.push(overlay.to_str().unwrap());

        let mut dev = start_dev(self.work.path(), &arguments);
        dev.until_ready();
        self.dev = Some(dev);
    }

    pub fn stop(&mut self) {
        let mut dev = self.dev.take().unwrap();
        dev.signal(Signal::TERM);
        assert_eq!(dev.ended(STOP).code(), Some(0));
    }

    pub fn deployment(&self) -> Deployment {
        deployment(self.work.path())
    }

    /// Tells the node to read its files again.
    pub fn hang_up(&self) {
        let pid = std::fs::read_to_string(self.path("node1/pid"))
            .unwrap()
            .trim()
            .parse()
            .unwrap();
        consigner_dev::dev::signal_pid(pid, Signal::HUP);
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path("node1/log")).unwrap()
    }

    /// Lines of the log with all of these words.
    pub fn lines_with(&self, words: &[&str]) -> Vec<String> {
        let log = self.log();
        let has_all = |line: &&str| words.iter().all(|word| line.contains(word));
        log.lines().filter(has_all).map(str::to_owned).collect()
    }

    pub fn api(&self) -> String {
        format!("127.0.0.1:{}", self.base_port)
    }

    /// A client of this port with this identity; every call on a connection of its own unless it
    /// kept one.
    pub fn client(&self, identity: &ClientTls, port: u16) -> ClusterClient {
        ClusterClient::new(vec![format!("https://127.0.0.1:{port}")], identity, 1).unwrap()
    }

    pub fn api_client(&self, identity: &ClientTls) -> ClusterClient {
        self.client(identity, self.base_port)
    }

    /// The identity of `dev`: `client` or `admin`.
    pub fn identity(&self, stem: &str) -> ClientTls {
        let certificates = self.certificates();
        ClientTls {
            cert: certificates.cert(stem),
            key: certificates.key(stem),
            ca: certificates.cert("ca"),
        }
    }

    /// The value of the metric line with this prefix.
    pub async fn metric(&self, line: &str) -> Option<String> {
        let client = consigner_net::HttpsClient::new(
            consigner_net::tls::client_config(
                &self.identity("client"),
                consigner_net::tls::ALPN_API,
            )
            .unwrap(),
            1,
        );

        let url = self.deployment().nodes[0].metrics_url.clone();
        let answer = client
            .request(Method::GET, &url, &[], Bytes::new(), CALL)
            .await
            .unwrap();
        let text = String::from_utf8(answer.body.to_vec()).unwrap();
        text.lines()
            .find_map(|found| found.strip_prefix(line).map(|rest| rest.trim().to_owned()))
    }
}

/// Status of `/upcheck`; `None` if the connection failed.
pub async fn upcheck(client: &ClusterClient) -> Option<StatusCode> {
    client.probe("/upcheck", CALL).await
}

/// Posts JSON; the status and the answer.
pub async fn post(client: &ClusterClient, path: &str, body: &Value) -> (StatusCode, Value) {
    let headers = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    let body = Bytes::from(serde_json::to_vec(body).unwrap());
    let answer = client
        .call(Method::POST, path, &headers, body, CALL * 3)
        .await
        .unwrap()
        .response;
    (
        answer.status,
        serde_json::from_slice(&answer.body).unwrap_or(Value::Null),
    )
}

/// Applies a policy.
pub async fn apply(admin: &ClusterClient, policy: &str) -> (StatusCode, Value) {
    post(admin, "/admin/v1/policy/apply", &json!({"policy": policy})).await
}

/// A CA of a test.
pub struct Authority {
    issuer: pki::Authority,
    /// What clients of a node must trust: the CA of its own certificate.
    servers_ca: PathBuf,
    dir: PathBuf,
}

impl Authority {
    /// The CA of `dev`, by its key.
    pub fn of_dev(site: &Site) -> Self {
        let issuer =
            pki::Authority::open("Consigner development CA", &site.certificates().key("ca"));
        Self {
            issuer,
            servers_ca: site.certificates().cert("ca"),
            dir: site.path("certs"),
        }
    }

    /// Another one, whose certificate is `certs/NAME.pem`.
    pub fn new(site: &Site, name: &str) -> Self {
        let dir = site.path("certs");
        let issuer = pki::Authority::new(name);
        issuer.write(&dir, name);
        Self {
            issuer,
            servers_ca: site.certificates().cert("ca"),
            dir,
        }
    }

    /// A client's certificate with this serial number, in files of this stem.
    pub fn client(&self, stem: &str, name: &str, serial: u64) -> ClientTls {
        self.issue(stem, name, |params| {
            params.serial_number = Some(serial.into());
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        })
    }

    /// A certificate for every use and no host, unless `change` says otherwise.
    pub fn issue(
        &self,
        stem: &str,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> ClientTls {
        let Identity { cert, key } = self
            .issuer
            .issue_with(&Subject::named(name), change)
            .write(&self.dir, stem);
        ClientTls {
            cert,
            key,
            ca: self.servers_ca.clone(),
        }
    }

    /// A list that revokes these, as PEM.
    pub fn revoked(&self, serials: &[u64]) -> String {
        self.issuer.revoked(serials)
    }
}

/// Runs an external program; returns whether it succeeded, stdout and stderr.
pub fn ran(program: &Path, arguments: &[&str]) -> (bool, String, String) {
    let output = command(program)
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .output();
    let output = output.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (
        output.status.success(),
        text(output.stdout),
        text(output.stderr),
    )
}
