//! Web3Signer's command line starts a node, and so does its conversion by `config from-web3signer`.

use super::common::{consigner, output};
use consigner_rules::policy::{Operation, Policy};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;

const PASSWORD: &str = "hunter2";

fn command_line(port: u16, hosts: &str) -> Vec<String> {
    let line = format!(
        "--http-listen-port {port} --http-host-allowlist={hosts} --metrics-port={} --metrics-enabled eth2 --network=hoodi \
         --slashing-protection-db-url=jdbc:postgresql://db/w3s?password={PASSWORD} \
         --slashing-protection-db-password={PASSWORD} --slashing-protection-pruning-enabled=true",
        port + 1
    );
    line.split_whitespace().map(str::to_owned).collect()
}

fn convert(flags: &[&str], line: &[String]) -> (i32, String, String) {
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    output(
        &[
            &["config", "from-web3signer"],
            flags,
            &["--", "/opt/web3signer/bin/web3signer"],
            &line,
        ]
        .concat(),
    )
}

/// The command in the notes that has this prefix.
fn step<'n>(notes: &'n str, beginning: &str) -> Vec<&'n str> {
    let command = notes
        .split('`')
        .find(|part| part.starts_with(beginning))
        .unwrap_or_else(|| panic!("{notes}"));
    command.split(' ').skip(1).collect()
}

#[test]
fn paths_in_the_printed_steps_are_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("new signer").display().to_string();

    let (code, _, notes) = convert(&["--to", &to], &command_line(reserve_nodes(1), "*"));

    assert_eq!(code, 0, "{notes}");
    let commands = notes.split('`').skip(1).step_by(2);
    let with_path: Vec<_> = commands.filter(|command| command.contains(&to)).collect();
    assert!(with_path.len() > 1, "{notes}");
    for command in with_path {
        let quoted = command.matches(&format!("'{to}")).count();
        assert_eq!(quoted, command.matches(&to).count(), "{command}");
    }
}

#[test]
fn what_is_written_starts_by_its_own_steps_and_beside_the_old_command_line() {
    // The second list shuts out the administrator, who then gets a listener of its own.
    for hosts in ["*", "signer.example"] {
        let dir = tempfile::tempdir().unwrap();
        let keys = tempfile::tempdir().unwrap();
        let mut key = tempfile::Builder::new()
            .prefix("key")
            .suffix(".yaml")
            .tempfile_in(&keys)
            .unwrap();
        write!(key, "type: file-raw\nprivateKey: \"0x{}\"", "11".repeat(32)).unwrap();
        let port = reserve_nodes(1);
        let mut line = command_line(port, hosts);
        line.insert(0, format!("--key-store-path={}", keys.path().display()));

        let (code, yaml, notes) = convert(&["--to", dir.path().to_str().unwrap()], &line);
        assert_eq!(code, 0, "{notes}");
        assert!(!notes.contains("fix this before"), "{notes}");
        assert_eq!(
            std::fs::read_to_string(dir.path().join("consigner.yaml")).unwrap(),
            yaml
        );

        let log = dir.path().join("log");
        let mut run = consigner();
        run.args(step(&notes, "consigner run"))
            .env("CONSIGNER_DISK_STOP_PERCENT", "99");
        let mut web3signer = Vec::new();
        if hosts == "*" {
            run.args(&line);
        } else {
            let listen = |port| TcpListener::bind(("127.0.0.1", port)).unwrap();
            web3signer.extend([port, port + 1].map(listen));
        }
        let _node = Process(
            run.stderr(std::fs::File::create(&log).unwrap())
                .spawn()
                .unwrap(),
        );

        let init = step(&notes, "consigner cluster init");
        eventually("a cluster", || (output(&init).0 == 0).then_some(()));

        let read = || std::fs::read_to_string(&log).unwrap();
        let warning = "consigner keys take-over --web3signer-db postgres://USER@db:5432/w3s";
        assert!(yaml.contains(warning), "{yaml}");
        eventually("the warning", || {
            (hosts != "*" || read().contains(warning)).then_some(())
        });

        let last_step = notes.lines().rfind(|line| line.contains(": step "));
        assert!(last_step.unwrap().contains("retire Web3Signer"), "{notes}");

        // Neither start enables the key.
        assert!(
            notes.contains(&format!(
                "--web3signer-config {} --web3signer-db",
                keys.path().display()
            )),
            "{notes}"
        );
        assert!(!yaml.contains("source:"), "{yaml}");

        let waiting = "its history is still in Web3Signer's database";
        eventually("the key to wait", || {
            (hosts != "*" || read().contains(waiting)).then_some(())
        });
        assert!(![yaml, notes, read()].concat().contains(PASSWORD));
    }
}

#[test]
fn a_converted_cluster_lets_its_clients_sign_duties_but_no_exits() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().to_str().unwrap();
    let address = format!("0x{}", "11".repeat(20));
    let line = command_line(reserve_nodes(1), "*");
    let (code, _, notes) = convert(&["--to", to, "--fee-recipient", &address], &line);
    assert_eq!(code, 0, "{notes}");

    let mut run = consigner();
    run.args(step(&notes, "consigner run"))
        .env("CONSIGNER_DISK_STOP_PERCENT", "99")
        .stderr(std::fs::File::create(dir.path().join("log")).unwrap());
    let _node = Process(run.spawn().unwrap());

    // Flags in place of the printed `--profile` must not lose the policy.
    let member = *step(&notes, "consigner cluster init").last().unwrap();
    let profile = std::fs::read_to_string(dir.path().join("profile.yaml")).unwrap();
    let endpoint = profile.lines().next().unwrap().replace(": ", "=");
    let init = format!(
        "cluster init --wait=2m --member={member} --{endpoint} --ca={to}/certs/ca.pem \
         --cert={to}/certs/admin.pem --key={to}/certs/admin-key.pem"
    );
    let (code, _, stderr) = output(&init.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{stderr}");

    let (_, shown, _) = output(&["policy", "show", "--profile", &format!("{to}/profile.yaml")]);
    assert_eq!(validators_of(&shown), ["client"]);
    assert!(shown.contains(&address), "{shown}");

    let other = format!("0x{}", "22".repeat(20));
    let (code, _, stderr) = convert(&["--to", to, "--fee-recipient", &other], &line);
    assert!(code == 2 && stderr.contains("policy.yaml"), "{stderr}");
}

/// The clients that may sign attestations. Checks that nobody may sign an exit.
fn validators_of(document: &str) -> Vec<String> {
    let policy = Policy::parse(document).unwrap();
    let allowed = |name| {
        let operation = Operation::parse(name).unwrap();
        let clients = policy.clients.iter();
        let allowed = clients.filter(|client| policy.grants(&client.roles, operation));
        allowed
            .map(|client| client.name.clone())
            .collect::<Vec<_>>()
    };

    assert!(allowed("VOLUNTARY_EXIT").is_empty(), "{document}");
    allowed("ATTESTATION")
}

#[test]
fn the_policy_names_the_known_clients_once_their_file_can_be_read() {
    let dir = tempfile::tempdir().unwrap();
    let known = dir.path().join("known");
    let policy = dir.path().join("policy.yaml");
    let to = ["--to", dir.path().to_str().unwrap()];
    let mut line = command_line(9000, "localhost");
    line.insert(0, format!("--tls-known-clients-file={}", known.display()));

    let (code, _, notes) = convert(&to, &line);
    assert!(
        code == 0 && notes.contains("Repeat this command"),
        "{notes}"
    );
    assert!(!policy.exists());

    let first = "AA".repeat(32);
    let second = "bb".repeat(32);
    let lines = format!("Teku One {first}\nadmin {second}\nadmin {second}\n");
    std::fs::write(&known, lines).unwrap();
    assert_eq!(convert(&to, &line).0, 0);
    let document = std::fs::read_to_string(policy).unwrap();
    assert_eq!(
        validators_of(&document),
        ["known-1-teku-one", "known-2-admin"]
    );
    assert!(document.contains(&second), "{document}");
}

#[test]
fn what_was_printed_gets_its_files_and_nothing_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let to = ["--to", dir.path().to_str().unwrap()];
    let file = dir.path().join("consigner.yaml");
    let line = command_line(9000, "localhost");

    let (code, yaml, notes) = convert(&[], &line);
    assert!(
        code == 0 && notes.contains("--to DIR") && yaml.contains("127.0.0.1:9006"),
        "{yaml}{notes}"
    );

    std::fs::write(&file, &yaml).unwrap();
    assert_eq!(convert(&to, &line).0, 0);
    let (code, _, stderr) = output(&["config", "check", "--config", file.to_str().unwrap()]);
    assert_eq!(code, 0, "{stderr}");

    let kept = || {
        ["consigner.yaml", "master.key", "certs/ca.pem"]
            .map(|name| std::fs::read(dir.path().join(name)).unwrap())
    };
    let before = kept();
    assert_eq!(convert(&to, &line).0, 0);

    let (code, stdout, stderr) = convert(&to, &command_line(9500, "localhost"));
    assert!(
        code == 2 && stdout.is_empty() && stderr.contains("already exists with different settings"),
        "{stderr}"
    );
    assert_eq!(kept(), before);

    // Only if the machine has a file system in memory.
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    if mounts.contains(" /dev/shm tmpfs ")
        && let Ok(memory) = tempfile::tempdir_in(Path::new("/dev/shm"))
    {
        let data = memory.path().join("data");
        let run = [
            "run",
            "--dry-run",
            "--config",
            file.to_str().unwrap(),
            "--node-data-dir",
            data.to_str().unwrap(),
        ];
        let (code, _, stderr) = output(&run);
        assert!(
            code == 0 && stderr.contains("is on an in-memory file system"),
            "{stderr}"
        );
    }
}

#[test]
fn what_starts_no_node_names_our_counterpart() {
    for (line, counterpart) in [
        ("eth2 --network hoodi", "consigner config from-web3signer"),
        (
            "--logging=INFO eth2 --slashing-protection-db-url=x export --to f",
            "consigner history export",
        ),
        ("eth2 import --from f", "consigner history import"),
        (
            "run eth2 watermark-repair --epoch 1 --slot 32",
            "consigner history watermark",
        ),
        (
            "--key-store-path=k eth1 --chain-id 1",
            "only validator signing",
        ),
        (
            "config from-web3signer -- eth2 --netwrok=hoodi",
            "did you mean --network?",
        ),
    ] {
        let (code, stdout, stderr) = output(&line.split(' ').collect::<Vec<_>>());
        assert!(
            code == 2 && stdout.is_empty() && stderr.contains(counterpart),
            "{line}: {code}: {stderr}"
        );
    }
}
