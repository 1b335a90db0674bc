//! The commands that an operator's scripts run against a cluster, and what those scripts rely on:
//! the exit codes, and the fields of the JSON.

use crate::common::harness::{ATTACKED, BAIT, Harness, key};
use consigner_chaos::fleet::SEALING_KEY;
use consigner_chaos::storm::vote_for;
use consigner_keys::development::interop_secret;
use consigner_testkit::init::{IMPORT, Operator};
use consigner_testkit::process::output;
use serde_json::{Value, json};
use std::mem::discriminant;
use std::path::Path;

/// The cluster's directory, as seen from that of a round.
const DIR: &str = "../cluster";

/// The fields that are there only while a check warns, or a floor lasts.
const OCCASIONAL: [&str; 3] = ["fix", "problem", "floor"];

/// What one program has answered to a fixed series of commands. The series can be repeated.
pub struct Transcript {
    operator: Operator,
    answers: Vec<(String, Value)>,
}

impl Transcript {
    /// Runs the series, and asserts each exit code. Each `round` has its own files and its own key.
    pub async fn take(harness: &Harness, program: &Path, round: u64) -> Self {
        let home = harness.fleet.home().join(format!("round{round}"));
        std::fs::create_dir(&home).unwrap();
        let mut transcript = Self {
            operator: Operator::new(program, &home),
            answers: Vec::new(),
        };

        harness.until_voting(1).await;
        let epoch = harness.next_epoch();
        assert_eq!(harness.verdict(1, vote_for(epoch), 1).await, 200);

        transcript.cluster();
        transcript.backup(&harness.write("backup.pass", "six words that nobody would guess"));
        transcript.history(epoch, harness.chain.slots_per_epoch());
        transcript.policy(round);
        transcript.keys(BAIT + 1 + round);
        transcript.run(0, "cluster transfer-leader");
        transcript
    }

    /// Adds the doctor, which fails while the nodes' versions differ.
    pub fn with_doctor(mut self, is_mixed: bool) -> Self {
        self.run(is_mixed.into(), "doctor");
        self
    }

    /// What a script would miss here, if it was written against the `released` answers.
    pub fn breaks_of(&self, released: &Self) -> Vec<String> {
        let pairs = released.answers.iter().zip(&self.answers);
        pairs
            .flat_map(|((_, before), (line, now))| breaks(&format!("{line}: "), before, now))
            .collect()
    }

    fn cluster(&mut self) {
        let data = format!("--data-dir {DIR}/node1/data");
        self.run(0, "cluster status --wait 2min");
        self.run(0, "archive status");
        self.run(0, &format!("audit verify {data}"));
        self.run(1, "cluster remove --id 99");

        let token = self.run(0, "cluster join-token --id 99");
        self.run(0, "cluster join-token --list");
        self.run(0, &format!("cluster join-token --revoke {}", id(&token)));
    }

    fn backup(&mut self, passphrase: &str) {
        let file = format!("backup --passphrase-file {passphrase}");
        self.run(0, &format!("cluster backup --to {file}"));

        let master_key = format!("--key-file {DIR}/{SEALING_KEY}");
        self.run_alone(0, &format!("cluster backup verify {file} {master_key}"));
    }

    fn history(&mut self, epoch: u64, slots_per_epoch: u64) {
        let voter = key(ATTACKED - 1);
        let slot = epoch * slots_per_epoch;
        self.run(
            0,
            &format!("history explain --pubkey {voter} --epoch {epoch}"),
        );
        self.run(
            0,
            &format!("history export --pubkey {voter} --to history.json"),
        );
        self.run(0, "history export --complete --to complete.json");
        self.run(0, "history import --from history.json");

        let marks = format!("--slot {slot} --source {epoch} --target {epoch}");
        self.run(
            0,
            &format!(
                "history watermark raise --pubkey {} {marks} --yes",
                key(BAIT)
            ),
        );
        let high = format!("--epoch {} --slot {}", 2 * epoch, 2 * slot);
        self.run(0, &format!("history watermark set-high {high} --yes"));
        self.run(0, "history watermark show");
        self.run(0, "history watermark clear-high --yes");
    }

    fn policy(&mut self, round: u64) {
        let check = "policy check --as cn:guest --operation list-keys";
        self.run(0, "policy show");
        self.run(0, "policy apply --grant guest=validator");
        self.run(0, check);
        self.run(0, "policy apply --withdraw guest");
        self.run(1, check);

        let token = self.run(
            0,
            &format!("policy token create --name round{round} --role viewer"),
        );
        self.run(0, "policy token list");
        self.run(0, &format!("policy token revoke {}", id(&token)));
    }

    /// A key comes, goes, and comes back only if the operator accepts that.
    fn keys(&mut self, number: u64) {
        let secret = interop_secret(number);
        self.operator.write_keys([secret.expose_hex()]).unwrap();
        let pubkey = secret.public_key();
        let delete = format!("keys delete --pubkey {pubkey}");

        for (code, status, line) in [
            (0, "imported", IMPORT),
            (0, "duplicate", IMPORT),
            (
                0,
                "deleted",
                &format!("{delete} --slashing-protection-out deleted.json"),
            ),
            (
                0,
                "not_active",
                &format!("{delete} --without-slashing-protection"),
            ),
            (3, "error", IMPORT),
            (0, "imported", &format!("{IMPORT} --accept {pubkey}")),
        ] {
            let answer = self.run(code, line);
            assert_eq!(answer["data"][0]["status"], status, "{line}: {answer}");
        }

        self.run(0, "keys list");
        self.run(0, "keys list --idle");
        self.run(0, "keys rewrap --force-new-data-key");
    }

    fn run(&mut self, code: i32, line: &str) -> Value {
        self.run_alone(code, &format!("{line} --dir {DIR}"))
    }

    /// Runs a command that needs no cluster. Returns `null` if it fails and prints nothing.
    fn run_alone(&mut self, code: i32, line: &str) -> Value {
        let output = output(self.operator.command(line).arg("--json"));
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {stdout}{stderr}");

        let answer = if stdout.is_empty() && code != 0 {
            Value::Null
        } else {
            serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{line}: {stdout}"))
        };
        self.answers.push((line.to_owned(), answer.clone()));
        answer
    }
}

fn id(token: &Value) -> &str {
    token["id"].as_str().unwrap()
}

/// The fields of `before` that `now` lacks, or has with another type. Values may differ, and so may
/// the length of a list or of a table by id. Any value may be `null`.
fn breaks(path: &str, before: &Value, now: &Value) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let of_field = |(name, value): (&String, &Value)| {
                let path = format!("{path}.{name}");
                let may_lack = OCCASIONAL.contains(&name.as_str()) || is_id(name);
                match now.get(name) {
                    Some(now) => breaks(&path, value, now),
                    None if may_lack => Vec::new(),
                    None => vec![format!("{path} is missing")],
                }
            };
            before.iter().flat_map(of_field).collect()
        }
        (Value::Array(before), Value::Array(now)) => {
            let pairs = before.iter().zip(now);
            pairs
                .flat_map(|(before, now)| breaks(&format!("{path}[]"), before, now))
                .collect()
        }
        _ if before.is_null() || now.is_null() || discriminant(before) == discriminant(now) => {
            Vec::new()
        }
        _ => vec![format!("{path} was {before}, and is {now}")],
    }
}

/// Whether this names a node or a data key.
fn is_id(name: &str) -> bool {
    name.chars().all(|digit| digit.is_ascii_hexdigit())
}

#[test]
fn only_a_lost_field_or_another_type_is_a_break() {
    let before = json!({"data": [{"slot": "1", "held": true, "note": null}], "by_node": {"1": 5}});
    let breaks = |now| breaks("", &before, &now);

    let more = json!({"slot": "2", "held": false, "note": "new", "shared": true});
    assert_eq!(breaks(json!({"data": [more], "by_node": {}})), [""; 0]);
    assert_eq!(
        breaks(json!({"data": [{"slot": 1, "note": null}], "by_node": {}})),
        [
            ".data[].held is missing",
            ".data[].slot was \"1\", and is 1"
        ]
    );
}
