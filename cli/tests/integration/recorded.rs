//! Replays the recorded traffic of real validator clients and a real Web3Signer against a node.

use crate::common::{START, deployment, start_dev};
use bytes::Bytes;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{ClientTls, HttpsClient};
use consigner_testkit::cluster::Dev;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_nodes;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{HeaderName, HeaderValue};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// The recordings mark where version 0.2.0 answered otherwise than Web3Signer. In these, it no
/// longer does. `docs/reference/api.md` lists the rest.
const MENDED: [&str; 3] = [
    "accept/api/v1/eth2/publicKeys/",
    "km-delete-spellings/2",
    "km-delete-good-and-bad/3",
];

/// Deletions that now succeed as in Web3Signer, but report a malformed key as `error`.
const DELETED_IN_PART: [(&str, [&str; 2]); 2] = [
    ("km-delete/unknown-and-short", ["not_found", "error"]),
    ("km-delete-good-and-bad/2", ["deleted", "error"]),
];

/// The administrator of a new node of `consigner dev`.
struct Caller {
    http: HttpsClient,
    url: String,
    _node: Dev,
    _dir: TempDir,
}

impl Caller {
    fn start(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = format!("--base-port={}", reserve_nodes(1));
        let mut node = start_dev(dir.path(), &[&["--nodes=1", &port], flags].concat());
        node.until_ready();

        let cluster = deployment(dir.path());
        let url = cluster.nodes[0].api_url.clone();
        let tls = ClientTls {
            cert: cluster.admin_cert,
            key: cluster.admin_key,
            ca: cluster.ca,
        };
        let http = HttpsClient::new(client_config(&tls, ALPN_API).unwrap(), 1);
        Self {
            http,
            url,
            _node: node,
            _dir: dir,
        }
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: String,
    ) -> (u64, String) {
        let url = format!("{}{path}", self.url);
        let request = self.http.request(
            method.parse().unwrap(),
            &url,
            headers,
            Bytes::from(body),
            START,
        );
        let answer = request.await.unwrap();
        let text = String::from_utf8(answer.body.to_vec()).unwrap();
        (answer.status.as_u16().into(), text)
    }
}

fn json_lines(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

fn text<'a>(line: &'a Value, field: &str) -> &'a str {
    line[field].as_str().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Prysm"]
async fn prysm_gets_the_signatures_that_its_chain_accepted() {
    let folder = need::vectors("prysm-requests");
    let genesis = &json_lines(&folder.join("genesis.json"))[0];
    let network = folder.join("config.yaml");
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (USER_AGENT, HeaderValue::from_static("Go-http-client/1.1")),
    ];

    // The two files are from the same epochs, so each needs a history of its own.
    for (file, count) in [("electra-fulu", 205), ("rivals", 24)] {
        let root = text(genesis, "genesis_validators_root");
        let caller = Caller::start(&[
            "--validators=64",
            &format!("--network={}", network.display()),
            &format!("--genesis-validators-root={root}"),
        ]);

        let lines = json_lines(&folder.join(format!("prysm-7.1.6-{file}.jsonl")));
        assert_eq!(lines.len(), count);
        for line in lines {
            let body = line["body"].to_string();
            let (status, answer) = caller
                .send("POST", text(&line, "path"), &headers, body)
                .await;
            assert_eq!(line["status"], status, "{line}: {answer}");
            if status == 200 {
                assert_eq!(line["signature"], answer, "{line}");
            }
        }
    }
}

/// Replays a client's requests on Hoodi. `answer_of` gives the answer that carries a signature.
async fn replay_on_hoodi(
    file: &str,
    headers: &[(&'static str, &'static str)],
    answer_of: fn(&str) -> String,
) {
    let recording = std::fs::read_to_string(need::vectors(file)).unwrap();
    assert_eq!(recording.lines().count(), 45);

    let caller = Caller::start(&["--network=hoodi", "--validators=384"]);
    let headers = [("content-type", "application/json")].iter().chain(headers);
    let headers: Vec<_> = headers
        .map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        })
        .collect();
    for raw in recording.lines() {
        // Cut out rather than parsed, to keep the client's order of fields.
        let (_, rest) = raw.split_once(r#""body":"#).unwrap();
        let (body, _) = rest.rsplit_once(r#","status":"#).unwrap();
        let line: Value = serde_json::from_str(raw).unwrap();

        let answer = caller
            .send("POST", text(&line, "path"), &headers, body.to_owned())
            .await;
        assert_eq!(answer, (200, answer_of(text(&line, "signature"))), "{raw}");
    }
}

fn as_json(signature: &str) -> String {
    format!(r#"{{"signature":"{signature}"}}"#)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Lighthouse"]
async fn lighthouse_gets_the_recorded_signatures_as_json() {
    let headers = [("accept", "application/json")];
    replay_on_hoodi(
        "lighthouse-requests/lighthouse-8.1.3-fulu.jsonl",
        &headers,
        as_json,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Teku"]
async fn teku_gets_the_recorded_signatures_as_text() {
    let headers = [("user-agent", "Java-http-client/25.0.3")];
    replay_on_hoodi(
        "teku-requests/teku-26.8.0-fulu.jsonl",
        &headers,
        str::to_owned,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Nimbus"]
async fn nimbus_gets_the_recorded_signatures_as_json() {
    let headers = [
        ("accept", "application/json"),
        ("user-agent", "nim-presto/0.0.3 (amd64/linux)"),
    ];
    replay_on_hoodi(
        "nimbus-requests/nimbus-26.6.2-fulu.jsonl",
        &headers,
        as_json,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Lodestar"]
async fn lodestar_gets_the_recorded_signatures_as_json() {
    let headers = [
        ("accept", "application/json"),
        ("user-agent", "node"),
        ("sec-fetch-mode", "cors"),
    ];
    replay_on_hoodi(
        "lodestar-requests/lodestar-1.39.1-fulu.jsonl",
        &headers,
        as_json,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Vero"]
async fn vero_gets_the_recorded_signatures_as_text() {
    let headers = [
        ("accept", "text/plain"),
        ("user-agent", "io.serenita.vero/v1.4.1"),
    ];
    replay_on_hoodi(
        "vero-requests/vero-1.4.1-fulu.jsonl",
        &headers,
        str::to_owned,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Grandine"]
async fn grandine_gets_the_recorded_signatures_as_json() {
    let headers = [("accept", "*/*")];
    replay_on_hoodi(
        "grandine-requests/grandine-2.0.0-fulu.jsonl",
        &headers,
        as_json,
    )
    .await;
}

fn recorded_headers(line: &Value) -> Vec<(HeaderName, HeaderValue)> {
    let Some(headers) = line["headers"].as_object() else {
        let json = HeaderValue::from_static("application/json");
        return vec![(CONTENT_TYPE, json.clone()), (ACCEPT, json)];
    };

    let parse = |(name, value): (&String, &Value)| {
        (
            name.parse().unwrap(),
            value.as_str().unwrap().parse().unwrap(),
        )
    };
    headers.iter().map(parse).collect()
}

/// What a caller acts on in a successful answer: the signature as it is written, or the status of
/// each key, of the node or of the reload.
fn meaning(path: &str, answer: &str) -> Value {
    let Ok(json) = serde_json::from_str::<Value>(answer) else {
        return answer.into();
    };

    match json["data"].as_array() {
        _ if path.contains("/sign/") => json,
        Some(items) => items
            .iter()
            .filter_map(|item| item.get("status"))
            .cloned()
            .collect(),
        // The recorded reload has also read the odd keystores of earlier imports.
        None if json["status"] == "completed_with_errors" => "completed".into(),
        None => json["status"].clone(),
    }
}

/// The status that the line must get, and the meaning of the answer where the recording has it.
fn expected(line: &Value) -> (&Value, Option<Value>) {
    let id = text(line, "id");
    if let Some((_, statuses)) = DELETED_IN_PART.iter().find(|(known, _)| *known == id) {
        return (&line["status"], Some(statuses.as_slice().into()));
    }

    let source = line
        .get("differs")
        .filter(|_| !MENDED.contains(&id))
        .unwrap_or(line);
    let is_success = source["status"].as_u64().is_some_and(|status| status < 300);
    let answer = source["answer"].as_str().filter(|_| is_success);
    (
        &source["status"],
        answer.map(|answer| meaning(text(line, "path"), answer)),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded answers of Web3Signer"]
async fn answers_are_web3signers_but_for_the_listed_differences() {
    let lines = json_lines(&need::vectors("web3signer-answers").join("answers.jsonl"));
    assert_eq!(lines.len(), 838);

    let caller = Caller::start(&["--validators=160"]);

    let mut wrong = Vec::new();
    for line in &lines {
        tokio::time::sleep(Duration::from_secs_f64(
            line["wait"].as_f64().unwrap_or(0.0),
        ))
        .await;
        let path = text(line, "path");
        let body = text(line, "body").to_owned();
        let (status, answer) = caller
            .send(text(line, "method"), path, &recorded_headers(line), body)
            .await;

        let (expected_status, expected_meaning) = expected(line);
        if *expected_status != status
            || expected_meaning.is_some_and(|expected| expected != meaning(path, &answer))
        {
            wrong.push(format!("{}: {status} {answer:.200}", line["id"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded requests of Teku"]
async fn teku_gets_the_signatures_that_its_chain_accepted_in_gloas() {
    let folder = need::vectors("teku-gloas-requests");
    let genesis = std::fs::read_to_string(folder.join("genesis.json")).unwrap();
    let genesis: Value = genesis.parse().unwrap();
    let caller = Caller::start(&[
        "--validators=64",
        &format!("--network={}", folder.join("config.yaml").display()),
        &format!(
            "--genesis-validators-root={}",
            text(&genesis, "genesis_validators_root")
        ),
    ]);
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (
            USER_AGENT,
            HeaderValue::from_static("Java-http-client/25.0.3"),
        ),
    ];

    let lines = json_lines(&folder.join("teku-90ed09b-fulu-gloas.jsonl"));
    assert_eq!(lines.len(), 64);
    for line in lines {
        let body = line["body"].to_string();
        let answer = caller
            .send("POST", text(&line, "path"), &headers, body)
            .await;
        assert_eq!(answer, (200, text(&line, "signature").to_owned()), "{line}");
    }
}
