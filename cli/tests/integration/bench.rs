//! `consigner bench` alone, beside a real Postgres and beside another program.

use crate::common::{STOP, binary, consigner, deployment, output, start_dev};
use consigner_node::config::tree::Tree;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::settings::with_test_defaults;
use consigner_testkit::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// `consigner bench` where no cluster runs.
fn bench(empty: &Path, arguments: &[&str]) -> Command {
    let mut command = consigner();
    command
        .arg("bench")
        .args(arguments)
        .current_dir(empty)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Writes the program `other`, and returns its path.
fn script(dir: &Path, commands: &str) -> String {
    let path = dir.join("other");
    std::fs::write(&path, format!("#!/bin/sh\n{commands}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// The temporary directory, from the line that says what is started in it.
fn scratch(progress: &str) -> String {
    let path = progress
        .split_whitespace()
        .find(|word| word.contains("/consigner-bench-"))
        .expect(progress);
    path.rsplit_once('/').unwrap().0.to_owned()
}

/// The command lines that name this directory.
fn processes_in(dir: &str) -> Vec<String> {
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|entry| std::fs::read_to_string(entry.path().join("cmdline")).ok());
    lines.filter(|line| line.contains(dir)).collect()
}

fn assert_nothing_is_left(dir: &str) {
    assert_eq!(processes_in(dir), Vec::<String>::new());
    assert!(!Path::new(dir).exists(), "{dir}");
}

/// Three nodes on a busy machine may lose their leader for a moment, and the benchmark repeats
/// nothing.
fn is_late(error: &str) -> bool {
    ["503 ", "no answer within"]
        .iter()
        .any(|words| error.contains(words))
}

fn assert_signed_or_late(duty: &Value, requests: u64) {
    let count = |field: &str| duty[field].as_u64().unwrap();
    assert_eq!(count("count") + count("errors"), requests, "{duty}");
    assert!(duty["first_error"].as_str().is_none_or(is_late), "{duty}");
}

fn assert_measured_as_users_run_it(results: &Value) {
    assert_eq!(
        results["conditions"],
        json!({"keyholder": true, "policy": true, "at_leader": true})
    );
    assert_signed_or_late(&results["lone_vote"], 5);
}

#[test]
fn a_named_directory_without_a_cluster_is_an_error() {
    let empty = tempfile::tempdir().unwrap();
    let ended = bench(empty.path(), &["--dir", "./consigner-dev"])
        .output()
        .unwrap();

    assert_eq!(ended.status.code(), Some(1));
    let complaint = String::from_utf8(ended.stderr).unwrap();
    assert!(complaint.contains("running there?"), "{complaint}");
}

#[test]
#[ignore = "slow"]
fn without_a_running_cluster_one_from_init_is_measured() {
    let empty = tempfile::tempdir().unwrap();
    // Settings for the user's own cluster must not reach this one.
    let ended = bench(
        empty.path(),
        &["--validators", "4", "--slots", "1", "--json"],
    )
    .env("CONSIGNER_CA", empty.path().join("missing.pem"))
    .output()
    .unwrap();

    let progress = String::from_utf8(ended.stderr).unwrap();
    let report: Value = serde_json::from_slice(&ended.stdout).expect(&progress);
    assert_measured_as_users_run_it(&report);
    assert_signed_or_late(&report["duties"]["attestation"], 1);
    assert_nothing_is_left(&scratch(&progress));
}

#[test]
#[ignore = "slow"]
fn another_program_runs_with_every_setting_that_its_init_writes() {
    let dir = tempfile::tempdir().unwrap();
    let keep_configs = r#"touch "ran-$1"
        case $3 in */node1/*) cp "$3" used; cp "${3%/*}/consigner.yaml" written; esac"#;
    let flags = ["--real-slots", "1", "--compare-sidecar"];

    for column in columns_against(dir.path(), keep_configs, &flags) {
        assert_measured_as_users_run_it(&column);
        assert!(
            column["real_slot"]["idle_ratio"].as_f64() > Some(0.0),
            "{column}"
        );
    }

    let config = |name| {
        let text = std::fs::read_to_string(dir.path().join(name)).unwrap();
        json!(Tree::parse(&text).unwrap())
    };
    let mut expected = config("written");
    expected["limits"]["identity"]["per-second"] = json!("1000000");
    assert_eq!(config("used"), expected);
    assert!(dir.path().join("ran-connect").exists(), "its own sidecar");
}

/// Our column, and that of a program that runs `prelude` before it does what ours does.
fn columns_against(dir: &Path, prelude: &str, flags: &[&str]) -> [Value; 2] {
    let other = script(dir, &format!("{prelude}\nexec '{}' \"$@\"", binary()));
    let ended = bench(dir, &["--against", &other])
        .args("--validators 4 --slots 1 --kills 0 --json".split(' '))
        .args(flags)
        .output()
        .unwrap();

    let progress = String::from_utf8(ended.stderr).unwrap();
    let report: Value = serde_json::from_slice(&ended.stdout).expect(&progress);
    let columns = report["comparison"]["columns"].as_array().unwrap();
    ["one_head", "against"].map(|name| {
        columns
            .iter()
            .find(|column| column["name"] == name)
            .unwrap()
            .clone()
    })
}

/// The run itself fails unless Postgres refuses a double vote and both kinds of surround vote.
#[test]
#[ignore = "needs Postgres"]
fn one_command_compares_with_postgres_and_leaves_nothing() {
    let empty = tempfile::tempdir().unwrap();
    let arguments = [
        "--compare-postgres",
        "--validators",
        "128",
        "--slots",
        "2",
        "--kills",
        "0",
        "--json",
    ];

    // Settings for the user's own databases must not reach these.
    let ended = bench(empty.path(), &arguments)
        .env("PGSSLMODE", "require")
        .output()
        .unwrap();

    let progress = String::from_utf8(ended.stderr).unwrap();
    if progress.contains("needs initdb") || progress.contains("built without Postgres") {
        assert_eq!(ended.status.code(), Some(1));
        need::missing("postgres", progress.trim());
    }

    let report: Value = serde_json::from_slice(&ended.stdout).expect(&progress);
    let columns = report["comparison"]["columns"].as_array().unwrap();
    assert_eq!(
        report["duties"]["attestation"], columns[0]["attestation"],
        "the fields of the plain benchmark stay"
    );
    let names: Vec<&str> = columns
        .iter()
        .map(|column| column["name"].as_str().unwrap())
        .collect();
    assert_eq!(
        names,
        [
            "one_head",
            "distinct_roots",
            "batches",
            "postgres",
            "postgres_standby",
            "spread"
        ]
    );

    for column in columns {
        assert_signed_or_late(&column["attestation"], 8);
        assert!(
            column["first_error"].as_str().is_none_or(is_late),
            "{column}"
        );
        assert!(
            column["attestation"]["count"] == 0
                || column["attestation_ratio"].as_f64().unwrap() > 0.0,
            "{column}"
        );
    }

    assert_eq!(columns[4]["attestation"]["count"], 8);
    let failed = columns.iter().any(|column| column["errors"] != 0);
    assert_eq!(
        ended.status.code(),
        Some(if failed { 3 } else { 0 }),
        "{progress}"
    );

    assert_nothing_is_left(&scratch(&progress));
    assert_eq!(std::fs::read_dir(empty.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn a_real_slot_is_counted_once_for_a_cluster_with_the_time_between_its_duties() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1).to_string();
    let mut dev = start_dev(
        dir.path(),
        &["--base-port", &port, "--nodes", "1", "--validators", "32"],
    );
    dev.until_ready();

    let bench = [
        "bench",
        "--dir",
        dir.path().to_str().unwrap(),
        "--slots",
        "1",
        "--real-slots",
        "1",
        "--json",
    ];
    let (code, json, progress) = output(&bench);

    assert_eq!(code, 0, "{json}{progress}");
    let report: Value = serde_json::from_str(&json).unwrap();
    let [first, others @ ..] = report["comparison"]["columns"]
        .as_array()
        .unwrap()
        .as_slice()
    else {
        panic!("{json}")
    };
    for figure in ["idle_ratio", "with_duties_ratio"] {
        assert!(first["real_slot"][figure].as_f64() > Some(0.0), "{first}");
    }
    assert_eq!(
        first["attestation"]["count"], 1,
        "the figures of the bursts do not include the real slot"
    );
    assert!(
        others
            .iter()
            .all(|column| column.get("real_slot").is_none()),
        "{json}"
    );
}

#[test]
#[ignore = "slow"]
fn a_running_cluster_is_measured_alone_and_beside_another_program() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1).to_string();
    let mut dev = start_dev(
        dir.path(),
        &["--base-port", &port, "--nodes", "1", "--validators", "96"],
    );
    dev.until_ready();
    let before = deployment(dir.path());
    let bench = [
        "bench",
        "--dir",
        dir.path().to_str().unwrap(),
        "--slots",
        "2",
    ];

    let (code, json, complaints) = output(&[&bench[..], &["--batch", "2", "--json"]].concat());
    assert_eq!(code, 0, "{json}{complaints}");
    let report: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(report["duties"]["attestation"]["count"], 6);
    assert_eq!(report["batch"], 2);
    assert_eq!(
        report["conditions"],
        json!({"keyholder": false, "policy": false, "at_leader": false})
    );

    let overlay = dir.path().join("overlay.yaml");
    std::fs::write(&overlay, with_test_defaults("")).unwrap();
    let patient = script(
        dir.path(),
        &format!(
            "exec '{}' \"$@\" --config-overlay '{}'",
            binary(),
            overlay.display()
        ),
    );

    let (code, table, progress) = output(&[&bench[..], &["--against", &patient]].concat());
    assert_eq!(code, 0, "{table}{progress}");
    assert!(
        table.starts_with("96 validators, 2 slots, 1 nodes"),
        "{table}"
    );
    assert!(
        table.contains("| `other` |\n|---|") && table.contains("times its attestation p99"),
        "{table}"
    );
    assert_nothing_is_left(&scratch(&progress));
    assert_eq!(deployment(dir.path()), before, "no node was killed");

    let other = script(dir.path(), "echo no such command\nexit 2");
    let (code, _, progress) = output(&[&bench[..], &["--against", &other]].concat());
    assert_eq!(code, 1);
    assert!(
        progress.contains("ended with exit status: 2: no such command"),
        "{progress}"
    );
    assert_nothing_is_left(&scratch(&progress));
}

#[test]
#[ignore = "slow"]
fn a_keyholder_is_counted_and_compared_whichever_form_runs() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1).to_string();
    let bench = [
        "bench",
        "--dir",
        dir.path().to_str().unwrap(),
        "--slots",
        "2",
        "--compare-keyholder",
    ];
    let cluster = ["--base-port", &port, "--nodes", "1", "--validators", "32"];

    let mut dev = start_dev(dir.path(), &cluster);
    dev.until_ready();

    let (code, json, progress) = output(&[&bench[..], &["--json"]].concat());
    assert_eq!(code, 0, "{json}{progress}");

    let comparison = &serde_json::from_str::<Value>(&json).unwrap()["comparison"];
    for (number, name) in ["one_head", "distinct_roots", "batches"]
        .into_iter()
        .enumerate()
    {
        let [without, with] = [0, 1].map(|side| &comparison["columns"][2 * number + side]);
        assert_eq!(
            [&without["name"], &with["name"]],
            [name, &format!("{name}_keyholder")]
        );
        assert_eq!(
            [
                &without["attestation"]["count"],
                &with["attestation"]["count"]
            ],
            [2, 2]
        );

        let cpu = |column: &Value| column["cpu_us_per_attestation"].as_f64().unwrap();
        let in_keyholder = with["keyholder_cpu_us_per_attestation"].as_f64().unwrap();
        assert!(0.0 < in_keyholder && in_keyholder < cpu(with), "{with}");
        assert!(
            without.get("keyholder_cpu_us_per_attestation").is_none(),
            "{without}"
        );

        let added = comparison["keyholder"][number]["added_cpu_us"]
            .as_f64()
            .unwrap();
        assert!(
            (cpu(without) + added - cpu(with)).abs() < 0.01,
            "{comparison}"
        );
    }

    assert_nothing_is_left(&scratch(&progress));
    dev.signal(Signal::TERM);
    dev.ended(STOP);

    let mut dev = start_dev(dir.path(), &[&cluster[..], &["--keyholder"]].concat());
    dev.until_ready();

    let (code, table, progress) = output(&[&bench[..], &["--compare-sidecar"]].concat());
    assert_eq!(code, 0, "{table}{progress}");
    for expected in [
        "| one head | one head, no keyholder |",
        "| of it in keyholders, µs |",
        "With a keyholder (batches",
        "| one head, sidecar | one head, no keyholder, sidecar |",
        "| measured with | keyholder, no policy, load at the leader |",
        "Through a sidecar (one head): ",
    ] {
        assert!(table.contains(expected), "{table}");
    }

    let processes = processes_in(dir.path().to_str().unwrap());
    assert!(
        !processes.iter().any(|line| line.contains("\0connect\0")),
        "{processes:?}"
    );
}

#[test]
fn no_server_outlives_a_comparison_that_is_interrupted_or_killed() {
    for signal in [Signal::INT, Signal::KILL] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("progress");
        let mut command = bench(
            dir.path(),
            &[
                "--against",
                binary(),
                "--validators",
                "4",
                "--slots",
                "1000000",
            ],
        );
        let mut running = command
            .stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .map(Process)
            .unwrap();

        let line = || {
            std::fs::read_to_string(&log)
                .ok()
                .filter(|progress| progress.ends_with('\n'))
        };
        let scratch = scratch(&eventually("the first line", line));
        eventually("the nodes", || {
            (processes_in(&scratch).len() > 3).then_some(())
        });

        kill_process(Pid::from_child(&running), signal).unwrap();
        let status = running.wait().unwrap();

        if signal == Signal::KILL {
            eventually("the end of the servers", || {
                processes_in(&scratch).is_empty().then_some(())
            });
            std::fs::remove_dir_all(&scratch).unwrap();
        } else {
            assert_eq!(status.code(), Some(1));
            assert_nothing_is_left(&scratch);
        }
    }
}

#[test]
#[ignore = "slow"]
fn threshold_keys_are_compared_with_whole_keys_in_keyholders() {
    let dir = tempfile::tempdir().unwrap();
    let flags =
        "--threshold --compare-sidecar --validators 32 --slots 2 --connections 2 --kills 1 --json";
    let result = bench(dir.path(), &flags.split(' ').collect::<Vec<_>>())
        .output()
        .unwrap();
    assert!(result.status.success(), "{result:?}");

    let report: Value = serde_json::from_slice(&result.stdout).unwrap();
    let columns = &report["comparison"]["columns"];
    let threshold = &report["comparison"]["threshold"];
    assert_eq!(
        [&report["kills"]["count"], &threshold["kills"]["count"]],
        [1, 1]
    );

    for (number, name) in ["one_head", "distinct_roots", "batches"]
        .into_iter()
        .enumerate()
    {
        let pair = [0, 1].map(|side| &columns[2 * number + side]);
        assert_eq!(
            pair.map(|column| &column["name"]),
            [name, &format!("{name}_threshold")]
        );

        let figures = |field| pair.map(|column| column[field].as_f64().unwrap());
        assert!(
            figures("keyholder_cpu_us_per_attestation")
                .iter()
                .all(|cpu| *cpu > 0.0)
        );
        let [whole, shared] = figures("median_slot_burst_us");
        let ratio = threshold["loads"][number]["burst_ratio"].as_f64().unwrap();
        assert!((ratio - shared / whole).abs() < 1e-6, "{report}");
    }

    for (number, name) in ["one_head", "one_head_threshold"].into_iter().enumerate() {
        let ratios = &report["comparison"]["sidecar"][number];
        assert_eq!(ratios["name"], name);
        assert_compared_with_sidecar(&columns[number], &columns[7 + number], ratios);
    }
    assert_nothing_is_left(&scratch(&String::from_utf8(result.stderr).unwrap()));
}

fn assert_compared_with_sidecar(direct: &Value, through: &Value, ratios: &Value) {
    let name = direct["name"].as_str().unwrap();
    assert_eq!(through["name"], format!("{name}_sidecar"));
    assert_eq!(through["conditions"]["sidecar"], true);
    assert_eq!(
        through["attestation"]["count"],
        direct["attestation"]["count"]
    );

    let figure = |column: &Value, field| column[field].as_f64().unwrap();
    let in_sidecar = figure(through, "sidecar_cpu_us_per_attestation");
    let in_keyholders = figure(through, "keyholder_cpu_us_per_attestation");
    assert!(in_sidecar > 0.0, "{through}");
    assert!(
        in_sidecar + in_keyholders < figure(through, "cpu_us_per_attestation"),
        "{through}"
    );
    assert!(
        direct.get("sidecar_cpu_us_per_attestation").is_none(),
        "{direct}"
    );

    let ratio = figure(through, "median_slot_burst_us") / figure(direct, "median_slot_burst_us");
    assert!(
        (figure(ratios, "burst_ratio") - ratio).abs() < 1e-6,
        "{ratios}"
    );
}
