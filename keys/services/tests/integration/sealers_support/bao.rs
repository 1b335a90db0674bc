//! OpenBao in development mode: in memory, unsealed, with one root token, a transit key `signer`
//! and its policy.

use consigner_testkit::need;
use consigner_testkit::pki::{Authority, Leaf, Subject};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::command;
use consigner_testkit::server::Server;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The policy that a node needs.
pub const SIGNER_POLICY: &str = "path \"transit/encrypt/signer\" { capabilities = [\"update\"] }
path \"transit/decrypt/signer\" { capabilities = [\"update\"] }";

pub struct Bao {
    process: Option<Server>,
    port: u16,
    tls: bool,
    pub address: String,
    pub ca: Option<PathBuf>,
    /// Survives a restart of the server.
    home: tempfile::TempDir,
}

impl Bao {
    pub fn start() -> Self {
        Self::start_with(false)
    }

    /// With a certificate of an authority of its own.
    pub fn start_tls() -> Self {
        let bao = Self::start_with(true);
        bao.run(&["auth", "enable", "cert"]);
        bao
    }

    fn start_with(tls: bool) -> Self {
        let port = reserve_nodes(1);
        let scheme = if tls { "https" } else { "http" };
        let home = tempfile::tempdir().unwrap();
        let address = format!("{scheme}://127.0.0.1:{port}");

        let mut bao = Self {
            process: None,
            port,
            tls,
            address,
            ca: None,
            home,
        };

        bao.start_again();
        bao
    }

    /// Starts a new, empty server at the same address.
    pub fn start_again(&mut self) {
        let certificates = format!("-dev-tls-cert-dir={}", self.folder().display());
        let flags: &[&str] = if self.tls {
            &["-dev-tls", &certificates]
        } else {
            &[]
        };
        self.process = Some(Server::bao(self.port, flags));
        if self.tls {
            self.ca = self.authority_file();
        }

        self.run(&["secrets", "enable", "transit"]);
        self.run(&["write", "-f", "transit/keys/signer"]);
        self.policy("signer", SIGNER_POLICY);
    }

    pub fn stop(&mut self) {
        self.process = None;
    }

    pub fn folder(&self) -> &Path {
        self.home.path()
    }

    fn authority_file(&self) -> Option<PathBuf> {
        let entries = std::fs::read_dir(self.folder()).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let authority = |path: &PathBuf| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().ends_with("-ca.pem"))
        };
        paths
            .filter(authority)
            .find(|path| std::fs::metadata(path).unwrap().len() > 0)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command(need::bao());
        command
            .args(arguments)
            .env("BAO_ADDR", &self.address)
            .env("BAO_TOKEN", "root");
        if let Some(ca) = &self.ca {
            command.env("BAO_CACERT", ca);
        }
        command
    }

    /// Runs the administrator's command.
    pub fn run(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "bao {arguments:?}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// One field of a command's answer.
    pub fn field(&self, field: &str, arguments: &[&str]) -> String {
        let (verb, rest) = match arguments {
            ["token" | "auth" | "secrets", verb, rest @ ..] => (vec![arguments[0], verb], rest),
            [verb, rest @ ..] => (vec![*verb], rest),
            [] => panic!("no command"),
        };

        let flag = format!("-field={field}");
        let all: Vec<&str> = verb
            .into_iter()
            .chain([flag.as_str()])
            .chain(rest.iter().copied())
            .collect();
        self.run(&all).trim().to_owned()
    }

    pub fn policy(&self, name: &str, rules: &str) {
        let path = self.folder().join("policy.hcl");
        std::fs::write(&path, rules).unwrap();
        self.run(&["policy", "write", name, path.to_str().unwrap()]);
    }

    /// Unseals with the key that the server printed at its start.
    pub fn unseal(&self) {
        let process = self.process.as_ref().unwrap();
        let log = process.log();
        let key = log
            .lines()
            .find_map(|line| line.strip_prefix("Unseal Key: "))
            .unwrap()
            .trim();
        self.run(&["operator", "unseal", key]);
    }

    /// The Unix time of a token's last renewal; `None` if it was not renewed or is gone.
    pub fn last_renewal(&self, token: &[&str]) -> Option<u64> {
        let output = self
            .command(&["token", "lookup", "-format=json"])
            .args(token)
            .output()
            .unwrap();
        let answer: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        answer["data"]["last_renewal_time"].as_u64()
    }

    /// The accessors of all live tokens.
    pub fn accessors(&self) -> Vec<String> {
        serde_json::from_str(&self.run(&["list", "-format=json", "auth/token/accessors"])).unwrap()
    }

    /// Counts the tokens issued since the server's start by the accessors seen in all calls so far,
    /// including dead ones.
    pub fn tokens_ever_made(&self) -> usize {
        let accessors = self.accessors();
        let path = self.folder().join("accessors");
        let known = std::fs::read_to_string(&path).unwrap_or_default();
        let mut all: std::collections::BTreeSet<&str> = known.lines().collect();
        all.extend(accessors.iter().map(String::as_str));
        std::fs::write(&path, all.iter().copied().collect::<Vec<_>>().join("\n")).unwrap();

        all.len()
    }

    /// A client certificate that the method `cert` accepts under a role of the same name if that is
    /// `signer`.
    pub fn client_certificate(&self, name: &str) -> (PathBuf, PathBuf) {
        let files =
            Leaf::self_signed(&Subject::client(name).dns(name), |_| {}).write(self.folder(), name);
        if name == "signer" {
            let certificate = format!("certificate=@{}", files.cert.display());
            self.run(&[
                "write",
                "auth/cert/certs/signer",
                &certificate,
                "token_policies=signer",
            ]);
        }
        (files.cert, files.key)
    }

    /// SHA-256 of the server's certificate.
    pub fn fingerprint(&self) -> String {
        use base64::Engine as _;
        use sha2::Digest as _;
        let path = self.folder().join("vault-cert.pem");
        let pem = std::fs::read_to_string(&path).unwrap();
        let body = pem
            .lines()
            .skip(1)
            .take_while(|line| !line.starts_with('-'))
            .collect::<String>();
        let der = base64::engine::general_purpose::STANDARD
            .decode(body)
            .unwrap();
        hex::encode(sha2::Sha256::digest(der)).to_uppercase()
    }

    /// A CA that has signed none of the certificates here.
    pub fn another_authority() -> String {
        Authority::new("another CA").pem().to_owned()
    }
}
