//! Machines made of namespaces, on which the manual's commands run as they stand.

use super::site::{Site, VARIABLES, ended};
use crate::common::binary;
use consigner_dev::signing::{Chain, Duty};
use consigner_rules::Network;
use consigner_testkit::manual::block;
use consigner_testkit::need;
use std::path::Path;

const NAMESPACES: [&str; 6] = [
    "--net",
    "--mount",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];

/// It is empty, because all machines have the program under test.
const MAKE_PACKAGE: &str = "umask 022; mkdir -p package/DEBIAN; touch package/DEBIAN/md5sums
    printf '%s\\n' Package:\\ consigner Version:\\ 0.1.0 Architecture:\\ all >package/DEBIAN/control
    dpkg-deb --build package consigner_0.1.0_amd64.deb";

/// The commands from nothing to a signature.
pub fn first_signature() -> String {
    ["install: nodes", "install: cluster", "install: sign"]
        .map(block)
        .concat()
}

/// The last of those commands.
pub fn curl_for_a_signature() -> &'static str {
    let commands = block("install: sign");
    commands[commands.find("ssh").unwrap()..].trim_end()
}

/// The same request through HAProxy, with the client's files in `folder`.
pub fn curl_through_haproxy(folder: &str) -> String {
    let tls =
        format!("curl --cacert {folder}/ca.pem --cert {folder}/cert.pem --key {folder}/key.pem");
    curl_for_a_signature()
        .replace("ssh 10.0.0.8 curl", &tls)
        .replace("http://127.0.0.1:9900", "https://localhost:9000")
}

/// The manual's commands, with their questions answered.
fn unattended(commands: &str) -> String {
    commands
        .replace(
            "consigner apply --dir cluster",
            "consigner apply --yes --dir cluster",
        )
        .replace("\nconsigner restore", "\nconsigner restore --yes")
}

/// A working directory with what the manual expects there: the package, and one keystore.
pub struct Machines {
    pub site: Site,
    pub public_key: String,
}

impl Machines {
    pub fn new() -> Self {
        for program in [
            "haproxy", "curl", "ip", "unshare", "nsenter", "setpriv", "dpkg-deb",
        ] {
            need::program(program);
        }
        if !need::command("unshare")
            .args(NAMESPACES)
            .arg("true")
            .output()
            .unwrap()
            .status
            .success()
        {
            need::missing("namespaces", "run the full suite as root");
        }

        let site = Site::new();
        site.shell(MAKE_PACKAGE);
        site.write("password.txt", "a password for the test");
        let files = "--out validator_keys --password-file password.txt --mnemonic-out mnemonic";
        site.ends(
            0,
            &format!("keys generate --count 1 --kdf pbkdf2 --network hoodi {files}"),
        );

        let keystore: serde_json::Value =
            serde_json::from_str(&site.shell("cat validator_keys/keystore*.json")).unwrap();
        Self {
            public_key: format!("0x{}", keystore["pubkey"].as_str().unwrap()),
            site,
        }
    }

    /// Runs a script on the administrator's machine, and returns its output. All machines end
    /// with it.
    pub fn run(&self, script: &str) -> String {
        self.run_within(14, script)
    }

    /// The limit lies just below that of `.config/nextest.toml`, so that a script that hangs shows
    /// its output.
    pub fn run_within(&self, minutes: u32, script: &str) -> String {
        self.site.write("script", &unattended(script));

        let source = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut machines = need::command("timeout");
        machines
            .args(["-s", "KILL", &format!("{minutes}m"), "unshare"])
            .args(NAMESPACES);
        machines.arg(source.join("tests/integration/init/machines.sh"));
        machines.arg(binary()).arg(source.join("../deploy/systemd"));

        ended(
            0,
            machines
                .current_dir(self.site.path(""))
                .envs(VARIABLES)
                .env("FEE_RECIPIENT", format!("0x{}", "11".repeat(20)))
                .env("PUBKEY", &self.public_key),
        )
    }

    /// Checks that a file holds the key's signature for this request.
    pub fn assert_signed(&self, request: &str, answer_file: &str) {
        let network = Network::by_name("hoodi").unwrap();
        let chain = Chain::new(network.clone(), network.genesis_validators_root().unwrap());
        let duty = Duty {
            public_key: self.public_key.parse().unwrap(),
            body: request.to_owned().into(),
        };

        let answer: serde_json::Value = serde_json::from_str(&self.site.read(answer_file)).unwrap();
        let signature = answer["signature"]
            .as_str()
            .unwrap_or_else(|| panic!("{answer}"))
            .parse()
            .unwrap();
        assert!(chain.verify(&duty, &signature).unwrap());
    }
}
