//! `consigner connect` as a validator client sees it: the real binary in front of a real cluster
//! that loses nodes.

use crate::common::{STOP, attestation, consigner, deployment, mainnet, output, start_dev};
use bytes::Bytes;
use consigner_dev::deployment::Deployment;
use consigner_dev::dev::signal_pid;
use consigner_dev::faults;
use consigner_dev::signing::{Chain, Duty, public_keys};
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::Kdf;
use consigner_keys::{Keystore, Password};
use consigner_net::HttpsClient;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_rules::{PublicKey, Signature};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::eventually;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The sidecar's deadline, long enough for a loaded machine; the default is 2.8 s.
const DEADLINE: Duration = Duration::from_secs(60);

/// The client's deadline, longer than the sidecar's.
const CLIENT_DEADLINE: Duration = Duration::from_secs(90);

/// A running `consigner connect`; killed if the test forgets it.
struct Sidecar {
    child: Process,
    url: String,
    key_manager: Option<String>,
}

impl Sidecar {
    fn start(dir: &Path) -> Self {
        Self::with(
            DEADLINE,
            &[
                "--dir",
                dir.to_str().unwrap(),
                "--keymanager-listen",
                "127.0.0.1:0",
            ],
        )
    }

    fn with(deadline: Duration, nodes: &[&str]) -> Self {
        Self::spawn(consigner(), deadline, nodes)
    }

    fn spawn(mut command: Command, deadline: Duration, nodes: &[&str]) -> Self {
        let deadline = format!("{}s", deadline.as_secs());
        command
            .args(["connect", "--deadline", &deadline])
            .args(nodes);
        if !nodes.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }

        let mut child = command.stdout(Stdio::piped()).spawn().map(Process).unwrap();

        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let line = lines.next().unwrap().unwrap();
        let url = line
            .strip_prefix("connect: listening on ")
            .and_then(|rest| rest.split_once(", "));
        let url = url
            .unwrap_or_else(|| panic!("it printed {line:?}"))
            .0
            .to_owned();

        let announced = nodes
            .contains(&"--keymanager-listen")
            .then(|| lines.next().unwrap().unwrap());
        let key_manager = announced.map(|line| {
            line.strip_prefix("connect: key manager on ")
                .unwrap()
                .to_owned()
        });

        Self {
            child,
            url,
            key_manager,
        }
    }

    fn ended(&mut self) -> Option<i32> {
        self.child
            .try_wait()
            .unwrap()
            .map(|status| status.code().unwrap_or(-1))
    }
}

/// A validator client that speaks plain HTTP and nothing else.
#[derive(Clone)]
struct Client {
    http: HttpsClient,
    url: String,
    chain: Chain,
}

impl Client {
    fn new(cluster: &Deployment, url: &str) -> Self {
        let (cert, key, ca) = (
            cluster.client_cert.clone(),
            cluster.client_key.clone(),
            cluster.ca.clone(),
        );
        let tls = client_config(&consigner_net::ClientTls { cert, key, ca }, ALPN_API).unwrap();
        // The certificate is never presented: the URL is http.
        Self {
            http: HttpsClient::new(tls, 4),
            url: url.to_owned(),
            chain: mainnet(),
        }
    }

    async fn post(&self, duty: &Duty) -> (StatusCode, String) {
        let url = format!("{}/api/v1/eth2/sign/{}", self.url, duty.public_key);
        let headers = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        let sent = self
            .http
            .request(
                Method::POST,
                &url,
                &headers,
                duty.body.clone(),
                CLIENT_DEADLINE,
            )
            .await;
        let answer = sent.unwrap();
        (
            answer.status,
            String::from_utf8(answer.body.to_vec()).unwrap(),
        )
    }

    async fn get(&self, path: &str) -> (StatusCode, Bytes) {
        let url = format!("{}{path}", self.url);
        let answer = self
            .http
            .request(Method::GET, &url, &[], Bytes::new(), CLIENT_DEADLINE)
            .await
            .unwrap();
        (answer.status, answer.body)
    }

    /// A call of the key manager API, as eth-docker makes it.
    async fn manage(&self, method: Method, body: &Value) -> (StatusCode, Value) {
        let url = format!("{}/eth/v1/keystores", self.url);
        let headers = [(AUTHORIZATION, HeaderValue::from_static("Bearer NIL"))];
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let answer = self
            .http
            .request(method, &url, &headers, body.into(), CLIENT_DEADLINE)
            .await
            .unwrap();
        (answer.status, serde_json::from_slice(&answer.body).unwrap())
    }

    /// Signs a new message and checks the signature, which came as bare text.
    async fn sign(&self, key: PublicKey, step: u64) {
        let duty = attestation(&self.chain, key, step, 1);
        let (status, body) = self.post(&duty).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        let signature: Signature = body.parse().unwrap();
        assert!(self.chain.verify(&duty, &signature).unwrap());
    }
}

/// Signs for one key after the other until told to stop.
struct Load {
    done: Arc<AtomicBool>,
    signed: Arc<AtomicU64>,
    longest_ms: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Load {
    fn start(client: Client, key: PublicKey, first_step: u64) -> Self {
        let (done, signed, longest_ms) =
            <(Arc<AtomicBool>, Arc<AtomicU64>, Arc<AtomicU64>)>::default();
        let (stop, count, longest) = (done.clone(), signed.clone(), longest_ms.clone());
        let task = tokio::spawn(async move {
            let mut step = first_step;
            while !stop.load(Ordering::Relaxed) {
                let begun = Instant::now();
                client.sign(key, step).await;
                longest.fetch_max(
                    u64::try_from(begun.elapsed().as_millis()).unwrap(),
                    Ordering::Relaxed,
                );
                count.fetch_add(1, Ordering::Relaxed);
                step += 1;
            }
        });
        Self {
            done,
            signed,
            longest_ms,
            task,
        }
    }

    /// Waits for this many more signatures.
    async fn goes_on(&self, further: u64) {
        let wanted = self.signed.load(Ordering::Relaxed) + further;
        let deadline = Deadline::default();
        while self.signed.load(Ordering::Relaxed) < wanted && !self.task.is_finished() {
            deadline.pause("nothing is signed any more").await;
        }
    }

    /// Every single request was signed.
    async fn end(self) -> (u64, u64) {
        self.done.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        (
            self.signed.load(Ordering::Relaxed),
            self.longest_ms.load(Ordering::Relaxed),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
#[expect(
    clippy::print_stderr,
    reason = "the longest wait is worth reading, and no test may depend on it"
)]
#[ignore = "slow"]
async fn a_plain_client_loses_no_request_while_nodes_die_and_freeze() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(3).to_string();
    let mut dev = start_dev(dir.path(), &["--base-port", &port, "--validators", "4"]);
    dev.until_ready();
    let cluster = deployment(dir.path());
    let mut sidecar = Sidecar::start(dir.path());
    let client = Client::new(&cluster, &sidecar.url);
    let admin = cluster.admin().unwrap();
    let keys = public_keys(&admin).await.unwrap();

    surface(&client, &keys).await;

    let manager = Client::new(&cluster, sidecar.key_manager.as_ref().unwrap());
    assert_eq!(
        manager.get("/api/v1/eth2/publicKeys").await.0,
        StatusCode::NOT_FOUND
    );

    let load = Load::start(client.clone(), keys[1], 0);
    load.goes_on(20).await;

    let leader = faults::leader(&admin).await.unwrap();
    let pid = cluster.node(leader).unwrap().pid;
    signal_pid(pid, Signal::KILL);
    load.goes_on(20).await;
    faults::wait_until_restarted(dir.path(), leader, pid)
        .await
        .unwrap();

    let (signed, longest) = load.end().await;
    eprintln!("leader killed: {signed} signed, none lost, the longest wait {longest} ms");

    // A frozen leader keeps its sockets open; a frozen follower may be the one that the sidecar
    // asks.
    let cluster = deployment(dir.path());
    for role in ["leader", "follower"] {
        let leader = faults::leader(&admin).await.unwrap();
        let frozen = if role == "leader" {
            leader
        } else {
            leader % 3 + 1
        };
        let pid = cluster.node(frozen).unwrap().pid;
        let (key, steps) = if role == "leader" {
            (keys[2], 0)
        } else {
            (keys[3], 0)
        };

        let load = Load::start(client.clone(), key, steps);
        load.goes_on(20).await;
        signal_pid(pid, Signal::STOP);
        load.goes_on(50).await;

        let (status, listed) = manager.manage(Method::GET, &Value::Null).await;
        assert_eq!(
            (status, listed["data"].as_array().map(Vec::len)),
            (StatusCode::OK, Some(keys.len())),
            "{listed}"
        );

        signal_pid(pid, Signal::CONT);
        load.goes_on(20).await;
        let (signed, longest) = load.end().await;
        eprintln!("{role} frozen: {signed} signed, none lost, the longest wait {longest} ms");
    }

    signal_pid(sidecar.child.id(), Signal::HUP);
    client.sign(keys[0], 100).await;
    signal_pid(sidecar.child.id(), Signal::TERM);
    assert_eq!(eventually("the end of the sidecar", || sidecar.ended()), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_vote_of_a_burst_gets_the_answer_that_it_gets_alone() {
    const KEYS: u64 = 40;
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1).to_string();
    let count = KEYS.to_string();
    let mut dev = start_dev(
        dir.path(),
        &["--nodes=1", "--base-port", &port, "--validators", &count],
    );
    dev.until_ready();
    let cluster = deployment(dir.path());
    let sidecar = Sidecar::start(dir.path());
    let client = Client::new(&cluster, &sidecar.url);

    // The last keys are unknown, and every fifth has voted otherwise.
    let keys: Vec<_> = (0..KEYS + 4)
        .map(|index| interop_secret(index).public_key())
        .collect();
    for key in keys[..keys.len() - 4].iter().step_by(5) {
        client.sign(*key, 0).await;
    }
    let duties: Vec<_> = keys
        .iter()
        .map(|key| attestation(&client.chain, *key, 0, 2))
        .collect();

    // While the node is frozen, the first requests stay under way, so the others are merged.
    let pid = cluster.nodes[0].pid;
    signal_pid(pid, Signal::STOP);
    let thaw = async {
        // Not synchronisation: its length is part of the fault.
        tokio::time::sleep(Duration::from_millis(300)).await;
        signal_pid(pid, Signal::CONT);
    };
    let burst = futures::future::join_all(duties.iter().map(|duty| client.post(duty)));
    let (answers, ()) = tokio::join!(burst, thaw);

    let count = |status| answers.iter().filter(|(got, _)| *got == status).count();
    assert_eq!([200, 412, 404].map(count), [32, 8, 4]);
    for (duty, answer) in duties.iter().zip(&answers) {
        assert_eq!(*answer, client.post(duty).await);
    }
}

/// `cluster init` was run twice: both clusters hold the keys, and neither knows what the other
/// signed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn of_two_clusters_behind_one_sidecar_only_one_signs() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = |dir: &Path, nodes: &str| {
        let port = reserve_nodes(3).to_string();
        let mut dev = start_dev(
            dir,
            &["--nodes", nodes, "--base-port", &port, "--validators", "1"],
        );
        dev.until_ready();
        (dev, deployment(dir))
    };
    let (mut dev, our_cluster) = start(ours.path(), "3");

    // One CA has issued the certificates of all.
    std::fs::create_dir(theirs.path().join("certs")).unwrap();
    for file in [
        "ca.pem",
        "ca-key.pem",
        "client.pem",
        "client-key.pem",
        "admin.pem",
        "admin-key.pem",
    ] {
        std::fs::copy(
            ours.path().join("certs").join(file),
            theirs.path().join("certs").join(file),
        )
        .unwrap();
    }
    let (_dev, their_cluster) = start(theirs.path(), "1");

    let nodes = their_cluster.nodes.iter().chain(&our_cluster.nodes);
    let endpoints = nodes
        .map(|node| node.api_url.as_str())
        .collect::<Vec<_>>()
        .join(",");
    let certs = |name: &str| {
        ours.path()
            .join("certs")
            .join(name)
            .to_str()
            .unwrap()
            .to_owned()
    };
    let access = |name: &str| {
        let (cert, key) = (
            certs(&format!("{name}.pem")),
            certs(&format!("{name}-key.pem")),
        );
        [
            "--endpoint".to_owned(),
            endpoints.clone(),
            "--ca".to_owned(),
            certs("ca.pem"),
            "--cert".to_owned(),
            cert,
            "--key".to_owned(),
            key,
        ]
    };

    let admin = access("admin");
    let status: Vec<&str> = ["cluster", "status"]
        .into_iter()
        .chain(admin.iter().map(String::as_str))
        .collect();
    let (code, text) = eventually("an instance of every cluster", || {
        let (code, text, _) = output(&status);
        (text.matches(", instance 0x").count() == 4).then_some((code, text))
    });
    assert!(
        code == 3 && text.contains("DIFFERENT CLUSTERS"),
        "{code}: {text}"
    );

    let client = access("client");
    let sidecar = Sidecar::with(
        Duration::from_secs(5),
        &client.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    let client = Client::new(&our_cluster, &sidecar.url);
    let key = public_keys(&our_cluster.admin().unwrap()).await.unwrap()[0];

    client.sign(key, 0).await;

    let rival = attestation(&client.chain, key, 0, 2);
    // Long enough for the sidecar to poll every endpoint again, including the other cluster's
    // leader.
    let until = Instant::now() + Duration::from_secs(5);
    while Instant::now() < until {
        assert_eq!(client.post(&rival).await.0, StatusCode::PRECONDITION_FAILED);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    dev.signal(Signal::TERM);
    dev.ended(STOP);
    let (status, body) = client.post(&rival).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{body}");
}

/// As SSV's signer works: one base URL for everything. The node has a listener for the key manager,
/// which takes a token and one call a second.
#[tokio::test(flavor = "multi_thread")]
async fn a_plain_tool_imports_signs_and_deletes_on_one_address() {
    let dir = tempfile::tempdir().unwrap();
    let files = tempfile::tempdir().unwrap();
    // The ports of a second node are for the two listeners.
    let port = reserve_nodes(2);
    let own = format!("127.0.0.1:{}", port + 10);
    let plain = format!("127.0.0.1:{}", port + 11);
    let token = files.path().join("token");
    let overlay = files.path().join("overlay.yaml");
    consigner_base::durable::create(
        &token,
        b"0123456789abcdef0123456789abcdef\n",
        consigner_base::durable::SECRET,
    )
    .unwrap();
    let settings = json!({
        "listen": own, "token-file": token, "tls": {"client-certificate": "optional"}, "rate": {"per-second": 1, "burst": 2},
    });
    std::fs::write(&overlay, format!("keymanager: {settings}\n")).unwrap();

    let port = port.to_string();
    let overlay = overlay.to_str().unwrap();
    let flags = [
        "--nodes",
        "1",
        "--base-port",
        &port,
        "--validators",
        "1",
        "--config-overlay",
        overlay,
    ];
    let mut dev = start_dev(dir.path(), &flags);
    dev.until_ready();

    let own = format!("https://{own}");
    let flags = [
        ["--dir", dir.path().to_str().unwrap()],
        ["--listen", &plain],
        ["--keymanager-listen", &plain],
        ["--keymanager-endpoint", &own],
        ["--keymanager-token-file", token.to_str().unwrap()],
    ];
    let sidecar = Sidecar::with(DEADLINE, flags.as_flattened());
    assert_eq!(sidecar.key_manager.as_ref(), Some(&sidecar.url));
    let client = Client::new(&deployment(dir.path()), &sidecar.url);

    let secret = interop_secret(7);
    let key = secret.public_key();
    let keystore = Keystore::encrypt(&secret, &Password::new("secret"), "", Kdf::Pbkdf2 { c: 2 })
        .unwrap()
        .to_json();
    let import = json!({"keystores": [keystore], "passwords": ["secret"]});

    let (status, response) = client.manage(Method::POST, &import).await;
    assert_eq!(
        (status, &response["data"][0]["status"]),
        (StatusCode::OK, &json!("imported")),
        "{response}"
    );
    assert_eq!(
        client.manage(Method::GET, &Value::Null).await.1["data"]
            .as_array()
            .map(Vec::len),
        Some(2)
    );

    client.sign(key, 0).await;

    let mut histories = Vec::new();
    for expected in ["deleted", "not_active"] {
        let (status, response) = client
            .manage(Method::DELETE, &json!({"pubkeys": [key]}))
            .await;
        assert_eq!(
            (status, &response["data"][0]["status"]),
            (StatusCode::OK, &json!(expected)),
            "{response}"
        );
        histories.push(
            serde_json::from_str::<Value>(response["slashing_protection"].as_str().unwrap())
                .unwrap(),
        );
    }

    assert_eq!(
        histories[0]["data"][0]["signed_attestations"]
            .as_array()
            .map(Vec::len),
        Some(1),
        "{histories:?}"
    );
    assert_eq!(histories[0], histories[1]);

    assert_eq!(
        client.post(&attestation(&client.chain, key, 1, 1)).await.0,
        StatusCode::NOT_FOUND
    );

    let (status, response) = client
        .manage(Method::DELETE, &json!({"pubkeys": ["0x12"]}))
        .await;
    assert_eq!(
        (status, &response["code"]),
        (StatusCode::BAD_REQUEST, &json!(400)),
        "{response}"
    );
}

/// Checks which requests the sidecar passes on to a real node, and which it refuses.
async fn surface(client: &Client, keys: &[PublicKey]) {
    assert_eq!(
        client.get("/upcheck").await,
        (StatusCode::OK, Bytes::from("OK"))
    );

    let (status, body) = client.get("/healthcheck").await;
    assert!(
        status == StatusCode::OK && body.starts_with(b"{"),
        "{body:?}"
    );

    let (status, body) = client.get("//api/v1/eth2/publicKeys").await;
    let listed: Vec<PublicKey> = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, listed.len()), (StatusCode::OK, keys.len()));

    for path in [
        "/admin/v1/cluster/status",
        "/admin/v1/keys",
        "/eth/v1/keystores",
        "/leader",
    ] {
        assert_eq!(client.get(path).await.0, StatusCode::NOT_FOUND, "{path}");
    }

    client.sign(keys[0], 0).await;
    let conflict = attestation(&client.chain, keys[0], 0, 2);
    assert_eq!(
        client.post(&conflict).await.0,
        StatusCode::PRECONDITION_FAILED,
        "a verdict is passed on"
    );

    let unknown = Duty {
        public_key: PublicKey([7; 48]),
        body: conflict.body,
    };
    assert_eq!(client.post(&unknown).await.0, StatusCode::NOT_FOUND);
}

#[test]
fn what_makes_no_sense_is_said_with_exit_code_2() {
    let files = ["--ca", "ca.pem", "--cert", "vc.pem", "--key", "vc-key.pem"];
    let endpoint = ["--endpoint", "https://127.0.0.1:1"];
    let cases: &[(&[&str], &str)] = &[
        (&[], "no cluster specified"),
        (&["--endpoint", "https://127.0.0.1:1"], "--ca"),
        (
            &["--listen", "0.0.0.0:9900"],
            "can be reached from other machines",
        ),
        (
            &["--metrics-listen", "0.0.0.0:9901"],
            "can be reached from other machines",
        ),
        (
            &["--keymanager-listen", "127.0.0.1:0"],
            "needs a credential of its own",
        ),
        (
            &[
                "--keymanager-listen",
                "0.0.0.0:9900",
                "--keymanager-token-file",
                "token",
            ],
            "can import and delete keys",
        ),
        (
            &[
                "--keymanager-listen",
                "127.0.0.1:0",
                "--keymanager-cert",
                "admin.pem",
            ],
            "--keymanager-key",
        ),
        (&["--keymanager-token-file", "token"], "--keymanager-listen"),
        (&["--listen", "9900"], "expected IP:PORT or unix:PATH"),
        (&["--try-timeout", "3s"], "--try-timeout must be shorter"),
        (&["--deadline", "3"], "expected a duration with a unit"),
        (&["--host-allowlist", "http://a"], "host allowlist"),
    ];

    for (position, (flags, message)) in cases.iter().enumerate() {
        let mut arguments = vec!["connect"];
        arguments.extend(*flags);
        if position > 1 {
            arguments.extend(endpoint.iter().chain(&files));
        }

        let (code, stdout, stderr) = output(&arguments);
        assert_eq!((code, stdout.as_str()), (2, ""), "{arguments:?}: {stderr}");
        assert!(stderr.contains(message), "{arguments:?}: {stderr}");
    }

    let (code, _, stderr) = output(&["connect", "--dir", "/nonexistent"]);
    assert_eq!(code, 1, "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrators_certificate_is_used_only_if_a_flag_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(1).to_string();
    let mut dev = start_dev(
        dir.path(),
        &["--nodes", "1", "--base-port", &port, "--validators", "1"],
    );
    dev.until_ready();
    let cluster = deployment(dir.path());

    let flag = ["--cert", cluster.admin_cert.to_str().unwrap()];
    for (cert, key, flags, expected) in [
        (
            &cluster.client_cert,
            &cluster.client_key,
            &[][..],
            StatusCode::OK,
        ),
        (
            &cluster.admin_cert,
            &cluster.admin_key,
            &[],
            StatusCode::FORBIDDEN,
        ),
        (
            &cluster.admin_cert,
            &cluster.admin_key,
            &flag,
            StatusCode::OK,
        ),
    ] {
        let mut command = consigner();
        command.env("CONSIGNER_ENDPOINT", cluster.endpoints().join(","));
        command.envs([
            ("CONSIGNER_CA", &cluster.ca),
            ("CONSIGNER_CERT", cert),
            ("CONSIGNER_KEY", key),
        ]);
        let sidecar = Sidecar::spawn(command, DEADLINE, flags);

        let client = Client::new(&cluster, &sidecar.url);
        let (status, body) = client
            .post(&attestation(
                &client.chain,
                interop_secret(0).public_key(),
                1,
                1,
            ))
            .await;
        assert_eq!(status, expected, "{cert:?} with {flags:?}: {body}");
    }
}
