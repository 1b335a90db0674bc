//! A working directory for `consigner init`, and nodes that run from its folders.

use crate::common::{binary, mainnet, patiently};
use consigner_base::pem;
use consigner_client::ClusterClient;
use consigner_client::keys::{self, ImportTerms};
use consigner_dev::signing::{Duty, Signed, public_keys};
use consigner_keys::SecretKey;
use consigner_net::ClientTls;
use consigner_net::tls::CertificateInfo;
use consigner_rules::PublicKey;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::init::Operator;
use consigner_testkit::need;
use consigner_testkit::pki::Identity;
use consigner_testkit::ports::{reserve_nodes, reserve_port};
use consigner_testkit::process::Process;
use consigner_testkit::wait::{eventually, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

pub const PROFILE: &str = "--profile cluster/admin/profile.yaml";

/// Keeps the machine's state out of a test, and the AWS client away from the network.
pub const VARIABLES: [(&str, &str); 6] = [
    ("CONSIGNER_DISK_WARN_PERCENT", "98"),
    ("CONSIGNER_DISK_STOP_PERCENT", "99"),
    ("CONSIGNER_RAFT_LEADER_WAIT", "5s"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AWS_ACCESS_KEY_ID", "test"),
    ("AWS_SECRET_ACCESS_KEY", "test"),
];

pub struct Site {
    pub operator: Operator,
    processes: BTreeMap<String, Process>,
    dir: tempfile::TempDir,
    base_port: u16,
    /// Whether the nodes are on the hosts of `machines.sh`.
    pub has_machines: bool,
}

impl Site {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            operator: Operator::new(binary().as_ref(), dir.path()),
            processes: BTreeMap::new(),
            dir,
            base_port: reserve_nodes(5),
            has_machines: false,
        }
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).unwrap()
    }

    pub fn write(&self, file: &str, text: &str) {
        consigner_base::durable::replace(
            &self.path(file),
            text.as_bytes(),
            consigner_base::durable::SECRET,
        )
        .unwrap();
    }

    /// The address of the node at this place, from 1 to 5.
    pub fn host(&self, place: u16) -> String {
        if self.has_machines {
            return format!("10.0.0.{place}:9000");
        }
        format!("127.0.0.1:{}", self.base_port + 10 * (place - 1))
    }

    /// `consigner LINE`. A new cluster allows any fee recipient and holds no key, unless the line says
    /// otherwise.
    pub fn command(&self, line: &str) -> Command {
        self.isolated(self.operator.command(&with_choices(line)))
    }

    /// Like [`Self::command`], with another program than the one under test.
    pub fn command_of(&self, program: &str, line: &str) -> Command {
        self.isolated(Operator::new(program.as_ref(), self.dir.path()).command(line))
    }

    fn isolated(&self, mut command: Command) -> Command {
        command
            .envs(VARIABLES)
            .env("XDG_CONFIG_HOME", self.dir.path());
        command
    }

    /// Runs one of the operator's steps, which must succeed.
    #[track_caller]
    pub fn succeeds(&self, step: Command) {
        ended(0, &mut self.isolated(step));
    }

    /// Runs the program, expects this exit code, and returns stdout and stderr.
    #[track_caller]
    pub fn ends(&self, code: i32, line: &str) -> String {
        ended(code, &mut self.command(line))
    }

    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        ended(
            0,
            need::command("bash")
                .args(["-euc", script])
                .current_dir(&self.dir),
        )
    }

    pub fn spawn(&mut self, name: &str, command: &mut Command) {
        let log = File::create(self.path(&format!("{name}.log"))).unwrap();
        let child = command
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .map(Process)
            .unwrap();
        assert!(
            self.processes.insert(name.to_owned(), child).is_none(),
            "{name} runs twice"
        );
    }

    /// The command that runs a node from its folder.
    pub fn run_command(&self, node: &str) -> Command {
        self.command(&format!("run --config cluster/{node}/consigner.yaml"))
    }

    pub fn start(&mut self, node: &str) {
        self.spawn(node, &mut self.run_command(node));
    }

    /// Writes the directory of three nodes on mainnet, with these further flags.
    pub fn init_three(&self, flags: &str) {
        let hosts = [1, 2, 3].map(|place| self.host(place));
        let hosts = hosts.join(",");
        self.ends(
            0,
            &format!("init --to cluster --host {hosts} --network mainnet {flags}"),
        );
    }

    /// Starts those nodes, and waits until they are a cluster.
    pub fn form_three(&mut self) {
        wait_for_room();
        ["node1", "node2", "node3"]
            .into_iter()
            .for_each(|node| self.start(node));
        self.succeeds(self.operator.form());
        self.ends(0, "cluster status --dir cluster --wait 2min");
    }

    /// Starts a client's sidecar that knows only this node, and returns its URL. `ADDRESS` in the
    /// further flags stands for the address on which it listens.
    pub fn sidecar(&mut self, client: &str, place: u16, flags: &str) -> String {
        let address = format!("127.0.0.1:{}", reserve_port());
        let folder = format!("cluster/clients/{client}");
        let line = format!(
            "connect --listen {address} --deadline 60s --endpoint https://{} --ca {folder}/ca.pem \
             --cert {folder}/cert.pem --key {folder}/key.pem {}",
            self.host(place),
            flags.replace("ADDRESS", &address)
        );
        self.spawn(client, &mut self.command(&line));

        eventually("the sidecar", || {
            let log = self.read(&format!("{client}.log"));
            log.contains("listening on").then_some(())
        });
        format!("http://{address}")
    }

    pub fn process(&self, name: &str) -> &Process {
        &self.processes[name]
    }

    /// Waits until the node that runs as `name` has logged its start.
    pub fn until_started(&self, name: &str) {
        let log = format!("{name}.log");
        eventually(name, || {
            self.read(&log).contains("node started").then_some(())
        });
    }

    pub fn has_ended(&mut self, name: &str) -> bool {
        self.processes
            .get_mut(name)
            .unwrap()
            .try_wait()
            .unwrap()
            .is_some()
    }

    pub fn kill(&mut self, name: &str) {
        let mut child = self.processes.remove(name).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// A caller with the certificate of this folder, and no open connection.
    pub fn client(&self, folder: &str, host: &str) -> ClusterClient {
        let (Identity { cert, key }, ca) = self.operator.credentials(folder);
        ClusterClient::new(
            vec![format!("https://{host}")],
            &ClientTls { cert, key, ca },
            1,
        )
        .unwrap()
    }

    pub async fn assert_signs(&self, client: &str, host: &str) {
        let client = self.client(&format!("clients/{client}"), host);
        until_lists_a_key(&client).await;

        let chain = mainnet();
        let duty = Duty {
            public_key: public_keys(&client).await.unwrap()[0],
            body: chain.randao(1),
        };

        let answer = patiently(&client, &duty).await;
        let Signed::Signature(signature) = answer else {
            panic!("{answer:?}")
        };
        assert!(chain.verify(&duty, &signature).unwrap());
    }

    /// Imports a key as `keys take-over` does, so that it may vote in this epoch at once.
    pub async fn take_over(&self, secret: &SecretKey, epoch: u64) {
        let history = history_until(&[secret.public_key()], epoch - 1);
        let terms = ImportTerms {
            history: Some(&history),
            is_signer_stopped: true,
            ..ImportTerms::default()
        };

        let admin = self.client("admin", &self.host(1)).into();
        let answers = keys::import(&admin, &[secret], None, terms).await.unwrap();
        assert_eq!(answers[0].message.as_deref(), Some("signs at once"));
    }

    /// Writes a key file for each of these keys into the folder `keys`.
    pub fn write_keys(&self, secrets: &[SecretKey]) {
        let secrets = secrets.iter().map(SecretKey::expose_hex);
        self.operator.write_keys(secrets).unwrap();
    }

    pub fn certificate(&self, file: &str) -> CertificateInfo {
        CertificateInfo::parse(&pem::certificates(&self.path(file)).unwrap()[0]).unwrap()
    }

    /// Mode and content of every file below a directory.
    pub fn files(&self, dir: &str) -> BTreeMap<String, (u32, Vec<u8>)> {
        let file = |name: &str| {
            let mode = self.path(name).metadata().unwrap().permissions().mode() & 0o777;
            (
                name.to_owned(),
                (mode, std::fs::read(self.path(name)).unwrap()),
            )
        };
        self.shell(&format!("find {dir} -type f"))
            .lines()
            .map(file)
            .collect()
    }
}

impl Drop for Site {
    /// The directory goes with the test, so a failure shows its logs.
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }

        for file in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let path = file.path();
            if path.extension().is_some_and(|str| str == "log") {
                let log = std::fs::read_to_string(&path).unwrap_or_default();
                eprintln!("--- {}\n{log}", file.file_name().display());
            }
        }
    }
}

/// Adds to an `init` what a public network demands.
fn with_choices(line: &str) -> String {
    let Some(flags) = line
        .strip_prefix("init --")
        .filter(|flags| flags.contains("network"))
    else {
        return line.to_owned();
    };
    let choices = [
        ("fee-recipient", "--fee-recipient any "),
        ("beacon-url", "--no-doppelganger-protection "),
    ];
    let missing = choices.iter().filter(|(flag, _)| !flags.contains(flag));
    let missing: String = missing.map(|(_, choice)| *choice).collect();
    format!("init {missing}--{flags}")
}

pub async fn until_lists_a_key(client: &ClusterClient) {
    until("a key", async || {
        public_keys(client).await.is_ok_and(|keys| !keys.is_empty())
    })
    .await;
}

/// An interchange file in which these validators of mainnet have last voted in this epoch.
pub fn history_until(keys: &[PublicKey], epoch: u64) -> String {
    let vote = json!({"source_epoch": (epoch - 1).to_string(), "target_epoch": epoch.to_string()});
    let entry = |key| json!({"pubkey": key, "signed_blocks": [], "signed_attestations": [vote]});
    let root = mainnet().network().genesis_validators_root();
    json!({
        "metadata": {"interchange_format_version": "5", "genesis_validators_root": root},
        "data": keys.iter().map(entry).collect::<Vec<_>>(),
    })
    .to_string()
}

#[track_caller]
pub fn ended(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

    assert_eq!(
        output.status.code(),
        Some(code),
        "{:?}: {printed}",
        command.get_args()
    );
    printed
}

#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

/// The checks in `doctor --json` that warn or fail, but for those of the machine.
pub fn objections(report: &str) -> Vec<String> {
    let report: serde_json::Value =
        serde_json::from_str(report).unwrap_or_else(|_| panic!("{report}"));
    let text =
        |finding: &serde_json::Value, field: &str| finding[field].as_str().unwrap().to_lowercase();

    let findings = report["findings"].as_array().unwrap().iter();
    let objected =
        findings.filter(|finding| matches!(text(finding, "status").as_str(), "warn" | "fail"));
    let named =
        objected.map(|finding| format!("{} {}", text(finding, "status"), text(finding, "id")));
    named.filter(|name| !name.contains(" host.")).collect()
}
