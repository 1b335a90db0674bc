//! Runs a test on machines, where the front also gets each task that the first host is given over SSH.

use crate::common::binary;
use crate::init::front::{Call, Front, Handling};
use crate::init::machines::Machines;
use crate::init::site::VARIABLES;
use consigner_base::output::shell_word;
use consigner_net::Response;
use consigner_testkit::process::command;
use http::{HeaderMap, StatusCode};
use serde_json::json;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The file to which `ssh.sh` writes the folder of each call. It exists only on the machines.
const CALLS: &str = "/mnt/calls";

/// Each script of the hosts, with the number of its arguments that come before the task's name.
const SCRIPTS: [(&str, usize); 2] = [(" service.sh ", 1), (" on-host.sh ", 2)];

/// The flag that names the package of [`Machines`].
pub const PACKAGE: &str = "--package /mnt/consigner_0.1.0_amd64.deb";

/// The front of the present cluster.
static FRONT: Mutex<Option<Arc<Front>>> = Mutex::new(None);

pub fn is_on_machines() -> bool {
    Path::new(CALLS).exists()
}

/// Runs this test again on machines, with these variables, and returns its output. It runs in the first host's
/// network, so that the front can take that host's address.
pub fn rerun_on_machines(variables: &[(&str, String)]) -> String {
    let variables = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    let test = std::env::current_exe().unwrap().display().to_string();
    let name = std::thread::current().name().unwrap().to_owned();
    let words = variables.chain([format!("CONSIGNER_BIN={}", binary()), test, name]);
    let line: Vec<_> = words.map(|word| shell_word(&word).to_string()).collect();

    let machines = Machines::new();
    machines.site.write("ssh.sh", include_str!("ssh.sh"));
    let script = format!(
        "install -D ssh.sh front/ssh; mkfifo {CALLS}
        PATH=$PWD/front:$PATH nsenter --net --target $(cat machines/10.0.0.1.pid) env {} --exact --ignored --nocapture",
        line.join(" ")
    );
    let output = machines.run_within(119, &script);
    assert!(output.contains("1 passed"), "{output}");
    output
}

/// Passes the first host's tasks through this front from now on.
pub fn serve(front: &Arc<Front>) {
    if FRONT.lock().unwrap().replace(Arc::clone(front)).is_some() {
        return;
    }
    // Opened for writing too, so that it does not end with the first caller.
    let calls = File::options().read(true).write(true).open(CALLS).unwrap();
    std::thread::spawn(move || {
        for folder in BufReader::new(calls).lines() {
            let front = FRONT.lock().unwrap().clone().unwrap();
            answer(&front, Path::new(&folder.unwrap()));
        }
    });
}

fn answer(front: &Front, folder: &Path) {
    let line = fs::read_to_string(folder.join("line")).unwrap();
    let errors = File::create(folder.join("errors")).unwrap();
    let call = Call {
        uri: format!("/ssh/{}", task_of(&line)).parse().unwrap(),
        body: json!({}),
    };

    let answer = match front.handle(call) {
        Handling::Answer(answer) => answer,
        Handling::Forward(edit) => {
            let mut ssh = command("/mnt/bin/ssh");
            ssh.args(["10.0.0.1", &line]).envs(VARIABLES);
            ssh.env("CONSIGNER_RAFT_LEASE", "5s").envs(front.variable());
            let input = File::open(folder.join("input")).unwrap();
            let output = ssh.stdin(input).stderr(errors).output().unwrap();
            edit(Response {
                status: match output.status.success() {
                    true => StatusCode::OK,
                    false => StatusCode::INTERNAL_SERVER_ERROR,
                },
                headers: HeaderMap::new(),
                body: without_listeners(&output.stdout).into(),
            })
        }
    };

    let Response { status, body, .. } = answer.unwrap();
    fs::write(folder.join("output"), body).unwrap();
    let code = if status.is_success() { "0" } else { "1" };
    fs::write(folder.join("code"), code).unwrap();
}

/// The front has the node's port, which a survey would take for another program's.
fn without_listeners(output: &[u8]) -> Vec<u8> {
    let lines = output.split_inclusive(|byte| *byte == b'\n');
    lines
        .filter(|line| !line.starts_with(b"fact listens "))
        .collect::<Vec<_>>()
        .concat()
}

/// The script and the task of a command line, such as `service.sh/restart`.
fn task_of(line: &str) -> String {
    // A script's own text comes before its name, and may name the other script.
    let found = SCRIPTS.map(|(name, skipped)| (line.rfind(name), name, skipped));
    let (start, name, skipped) = found.into_iter().max().unwrap();
    let task = line[start.unwrap()..].split_whitespace().nth(1 + skipped);
    format!("{}/{}", name.trim(), task.unwrap())
}
