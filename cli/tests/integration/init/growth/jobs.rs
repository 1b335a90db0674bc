//! The jobs of the benchmark, on clusters as `init` writes them.

use super::meter::Meter;
use crate::history::moves::{create_database, create_moves_table};
use crate::history::web3signer::DATABASE;
use crate::init::beacon::Beacon;
use crate::init::site::Site;
use crate::init::threshold::cluster::{Cluster, IMPORT};
use crate::init::threshold::life::follow;
use bytes::Bytes;
use consigner_client::ClusterClient;
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_net::HttpsClient;
use consigner_rules::interchange::{Interchange, SignedAttestation};
use consigner_rules::{PublicKey, Root};
use consigner_testkit::postgres::{OWNER, Postgres, READER, ROLE, WRITER};
use consigner_testkit::process::Process;
use consigner_testkit::wait::{eventually, until};
use consigner_wire::path;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use rustix::process::Signal;
use serde_json::json;
use std::time::Duration;

/// An epoch lasts 4 s, so the chain is old enough for exits, and for histories that end in the past.
const SLOTS: (u64, u64) = (1_000, 4);

/// How many votes of each key a history has.
const EPOCHS: u64 = 50;

/// How often a cheap call is repeated, so that its cost stands out.
const CALLS: usize = 20;

const KEYSTORES: &str = "/eth/v1/keystores";

struct Bench<'a> {
    meter: &'a mut Meter,
    cluster: Cluster,
    keys: Vec<PublicKey>,
    runtime: tokio::runtime::Runtime,
}

pub fn on_whole_keys(meter: &mut Meter, count: usize) {
    let server = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(server.path());
    let mut bench = Bench::new(meter, Cluster::init_with_slots(3, "", SLOTS), count);
    let archive = |role| {
        format!(
            "--url {} {}",
            postgres.url(role, "archive"),
            credentials(&postgres, role)
        )
    };
    postgres.archive("archive");
    bench.site().ends(
        0,
        &format!(
            "archive migrate --writer {WRITER} --reader {READER} {}",
            archive(OWNER)
        ),
    );
    let settings = json!({"keymanager": {"enabled": true}, "archive": {"postgres": {
        "url": postgres.url(WRITER, "archive"),
        "ca": postgres.path("ca.pem"),
        "cert": postgres.path(&format!("{WRITER}.pem")),
        "key": postgres.path(&format!("{WRITER}-key.pem")),
        "password-file": postgres.path("password"),
    }}});
    bench.site().succeeds(
        bench
            .site()
            .operator
            .configure(&settings.to_string())
            .unwrap(),
    );
    bench.form();

    bench.command("keys import", IMPORT);
    bench.jobs_of_both_kinds();
    bench.calls();

    let one = bench.keys[0];
    eventually("the archive", || {
        let verify = format!("archive verify {} --dir cluster", archive(READER));
        bench
            .site()
            .command(&verify)
            .output()
            .unwrap()
            .status
            .success()
            .then_some(())
    });
    for (name, line) in [
        (
            "archive show --pubkey",
            format!("archive show --pubkey {one}"),
        ),
        ("archive verify", "archive verify".to_owned()),
        ("archive export", "archive export --to all.json".to_owned()),
        (
            "archive export --pubkey",
            format!("archive export --pubkey {one} --to one.json"),
        ),
    ] {
        bench.command(name, &format!("{line} {}", archive(READER)));
    }
    let data = "--data-dir cluster/node1/data";
    bench.command("audit verify", &format!("audit verify {data}"));
    bench.command(
        "audit show --last 10",
        &format!("audit show {data} --last 10"),
    );
    bench.command(
        "audit show --pubkey",
        &format!("audit show {data} --pubkey {one}"),
    );

    let generate = format!(
        "keys generate --count {} --kdf pbkdf2 --out generated --network hoodi --password-file passphrase \
         --mnemonic-out mnemonic",
        count / 100
    );
    bench.command("keys generate, a hundredth", &generate);

    bench.add_node();
    bench.tag_and_delete_all();
    bench.restore();
}

pub fn on_shares(meter: &mut Meter, count: usize) {
    meter.prefix = "shares: ";
    let mut bench = Bench::new(
        meter,
        Cluster::init_with_slots(4, "--threshold", SLOTS),
        count,
    );
    let exits = json!({"keys": {"threshold": {"exits": bench.keys[..count / 10]}}});
    bench
        .site()
        .succeeds(bench.site().operator.configure(&exits.to_string()).unwrap());
    bench.form();

    bench.command("keys import", IMPORT);
    bench.jobs_of_both_kinds();
    bench.command(
        "keys repair --fresh-shares",
        "keys repair --dir cluster --web3signer-config keys --fresh-shares --yes",
    );

    std::fs::remove_dir_all(bench.site().path("keys")).unwrap();
    bench.site().write_keys(&[interop_secret(count as u64)]);
    bench.command("keys import of one", IMPORT);
    bench.tag_and_delete_all();
}

pub fn beside_web3signer(meter: &mut Meter, count: usize) {
    let server = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(server.path());
    let mut bench = Bench::new(meter, Cluster::init_with_slots(3, "", SLOTS), count);
    let network = bench.cluster.chain.network().clone();
    create_database(
        &postgres,
        network.genesis_validators_root().unwrap(),
        &bench.keys,
    );
    postgres.sql(DATABASE, &create_moves_table());
    let epoch = bench.cluster.epoch() - 1;
    postgres.sql(
        DATABASE,
        &format!("CALL attest({}, {epoch}, sha256('theirs'))", epoch - 1),
    );
    bench.form();

    let flags = format!(
        "--dir cluster --yes --web3signer-db {} {}",
        postgres.url(ROLE, DATABASE),
        credentials(&postgres, "signer")
    );
    bench.command(
        "keys take-over",
        &format!("keys take-over --web3signer-config keys {flags}"),
    );
    bench.command(
        "keys hand-back",
        &format!("keys hand-back --pubkey-file all.txt {flags}"),
    );
    for node in bench.cluster.nodes() {
        bench.cluster.kill(&node);
    }

    bench.meter.learn_idle_use();
    bench.start_stand_in("stand-in: first start");
    bench.start_stand_in("stand-in: restart");
}

fn credentials(postgres: &Postgres, name: &str) -> String {
    let dir = postgres.dir.display();
    format!(
        "--db-ca {dir}/ca.pem --db-cert {dir}/{name}.pem --db-key {dir}/{name}-key.pem \
         --db-password-file {dir}/password"
    )
}

impl<'a> Bench<'a> {
    /// Writes the files of `count` keys, and lists of all and of a tenth.
    fn new(meter: &'a mut Meter, cluster: Cluster, count: usize) -> Self {
        let secrets: Vec<_> = (0..count as u64).map(interop_secret).collect();
        let keys: Vec<_> = secrets.iter().map(SecretKey::public_key).collect();
        let site = &cluster.site;
        site.write_keys(&secrets);
        site.write("passphrase", "a passphrase for the benchmark");
        for (file, keys) in [("all.txt", &keys[..]), ("tenth.txt", &keys[..count / 10])] {
            site.write(
                file,
                &keys
                    .iter()
                    .map(|key| format!("{key}\n"))
                    .collect::<Vec<_>>()
                    .concat(),
            );
        }
        Self {
            meter,
            cluster,
            keys,
            runtime: tokio::runtime::Runtime::new().unwrap(),
        }
    }

    const fn site(&self) -> &Site {
        &self.cluster.site
    }

    fn form(&mut self) {
        self.site()
            .ends(0, "init pool --dir cluster pool --fee-recipient any");
        self.cluster.form();
        self.meter.learn_idle_use();
    }

    fn command(&mut self, name: &str, line: &str) {
        self.meter.measure(name, || self.cluster.site.ends(0, line));
    }

    fn jobs_of_both_kinds(&mut self) {
        self.cluster.until_ready();
        self.meter.learn_idle_use();
        let one = self.keys[0];
        let epoch = self.cluster.epoch();
        self.site()
            .write("history.json", &self.history(epoch - 2 * EPOCHS));
        let beacon = Beacon {
            network: Some(self.cluster.chain.network().clone()),
            validators: self.keys.clone(),
            ..Beacon::default()
        };
        let exit = format!(
            "--beacon-url {} --pubkey-file tenth.txt --out exits --yes",
            beacon.serve()
        );

        for (name, flags) in [
            ("keys list", ""),
            ("cluster status", ""),
            ("cluster status --may-stop 2", "--wait 2min"),
            ("policy apply", "--grant other=validator"),
            ("history import", "--from history.json"),
            ("history export", "--to minimal.json"),
            ("history export --complete", "--to complete.json"),
            (
                "history explain",
                &format!("--pubkey {one} --epoch {epoch}"),
            ),
            (
                "history watermark raise",
                &format!("--all --source {} --target {epoch} --yes", epoch - 1),
            ),
            ("keys rewrap", "--force-new-data-key"),
            ("cluster backup", "--to backup --passphrase-file passphrase"),
        ] {
            self.command(name, &format!("{name} --dir cluster {flags}"));
        }
        let verify = "cluster backup verify backup --passphrase-file passphrase --key-file cluster/sealing.key";
        self.command("cluster backup verify", verify);
        // The doctor's exit code depends on the machine.
        let mut doctor = self.site().command("doctor --dir cluster");
        self.meter.measure("doctor", || doctor.output().unwrap());

        self.command(
            "keys exit, a tenth",
            &format!("keys exit --dir cluster {exit}"),
        );

        let nodes = self.cluster.nodes();
        for node in &nodes {
            self.cluster.kill(node);
        }
        self.meter.measure("restart of all nodes", || {
            for node in &nodes {
                self.cluster.site.start(node);
            }
            self.cluster.until_ready();
        });
    }

    fn calls(&mut self) {
        let count = self.keys.len();
        let admin = self.cluster.admin();
        let client = self.cluster.validator(1);
        for (name, caller, path) in [
            ("publicKeys", &client, "/api/v1/eth2/publicKeys"),
            ("healthcheck", &client, "/healthcheck"),
            ("key manager: list", &admin, KEYSTORES),
            ("status page", &admin, "/admin/status"),
        ] {
            self.call(
                &format!("{name}, {CALLS} times"),
                caller,
                &Method::GET,
                path,
                &vec![Bytes::new(); CALLS],
            );
        }

        let history = self.history(self.cluster.epoch() - EPOCHS - 1);
        self.call(
            "history import",
            &admin,
            &Method::POST,
            path::HISTORY_IMPORT,
            &[history.into()],
        );

        let password = Password::new("secret");
        let keystore = |secret: &SecretKey| {
            Keystore::encrypt(secret, &password, "", Kdf::Pbkdf2 { c: 2 })
                .unwrap()
                .to_json()
        };
        let mut numbers = count as u64..;
        for (name, calls, size) in [
            (format!("one, {CALLS} times"), CALLS, 1),
            ("a tenth".to_owned(), 1, count / 10),
        ] {
            let mut imports = Vec::new();
            let mut deletions = Vec::new();
            for _ in 0..calls {
                let secrets: Vec<_> = numbers.by_ref().take(size).map(interop_secret).collect();
                let keystores: Vec<_> = secrets.iter().map(keystore).collect();
                let keys: Vec<_> = secrets.iter().map(SecretKey::public_key).collect();
                imports.push(
                    json!({"keystores": keystores, "passwords": vec!["secret"; keys.len()]})
                        .to_string()
                        .into(),
                );
                deletions.push(json!({"pubkeys": keys}).to_string().into());
            }
            self.call(
                &format!("key manager: import {name}"),
                &admin,
                &Method::POST,
                KEYSTORES,
                &imports,
            );
            self.call(
                &format!("key manager: delete {name}"),
                &admin,
                &Method::DELETE,
                KEYSTORES,
                &deletions,
            );
        }
    }

    /// Sends one request for each of `bodies`.
    fn call(
        &mut self,
        name: &str,
        caller: &ClusterClient,
        method: &Method,
        path: &str,
        bodies: &[Bytes],
    ) {
        let headers = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        self.meter.measure(&format!("HTTP: {name}"), || {
            for body in bodies {
                let call = caller.call(
                    method.clone(),
                    path,
                    &headers,
                    body.clone(),
                    Duration::from_mins(5),
                );
                let answer = self.runtime.block_on(call).unwrap().ok().unwrap();
                let text = String::from_utf8_lossy(&answer.response.body);
                assert!(!text.contains(r#""status":"error""#), "{name}: {text}");
            }
        });
    }

    /// A vote of each key in each of [`EPOCHS`] epochs.
    fn history(&self, first: u64) -> String {
        let vote = |target_epoch: u64| SignedAttestation {
            source_epoch: target_epoch - 1,
            target_epoch,
            signing_root: Some(Root([1; 32])),
        };
        let mut file = Interchange::new(
            self.cluster
                .chain
                .network()
                .genesis_validators_root()
                .unwrap(),
        );
        for key in &self.keys {
            file.records_mut(*key).attestations = (first..first + EPOCHS).map(vote).collect();
        }
        file.to_json()
    }

    fn add_node(&mut self) {
        let host = self.site().host(4);
        let steps = self
            .site()
            .ends(0, &format!("init node --dir cluster {host}"));
        self.meter
            .measure("cluster add", || follow(&mut self.cluster, &steps));
    }

    fn tag_and_delete_all(&mut self) {
        self.command(
            "keys tag",
            "keys tag --dir cluster --pubkey-file all.txt --to pool",
        );
        self.command("keys list --tag", "keys list --dir cluster --tag pool");
        let delete = "keys delete --dir cluster --pubkey-file all.txt --slashing-protection-out deleted.json";
        self.command("keys delete", delete);
    }

    fn restore(&mut self) {
        for node in ["node1", "node2", "node3", "node4"] {
            self.cluster.kill(node);
        }
        self.site()
            .ends(0, "init restore --dir cluster --to restored");
        self.meter.learn_idle_use();
        let sources = "--backup backup --passphrase-file passphrase";
        self.command(
            "cluster restore",
            &format!("cluster restore --config restored/node1/consigner.yaml {sources} --yes"),
        );
    }

    /// Starts the stand-in with the keys' YAML files, waits until it is healthy, and stops it.
    fn start_stand_in(&mut self, name: &str) {
        let site = &self.cluster.site;
        let mut start = site.command(
            "--key-store-path=keys eth2 --network=hoodi --slashing-protection-enabled=false",
        );
        start.envs([
            ("CONSIGNER_STAND_IN", "true"),
            ("CONSIGNER_STAND_IN_DIR", "volume"),
            ("CONSIGNER_CONFIG", "absent.yaml"),
            ("CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION", "false"),
            ("WEB3SIGNER_HTTP_LISTEN_HOST", "127.0.0.1"),
            (
                "WEB3SIGNER_HTTP_LISTEN_PORT",
                &site.host(1).replace("127.0.0.1:", ""),
            ),
        ]);
        start.stderr(std::fs::File::create(site.path("stand-in.log")).unwrap());
        let upcheck = format!("http://{}/upcheck", site.host(1));

        let mut process = self.meter.measure(name, || {
            let process = Process(start.spawn().unwrap());
            let http = HttpsClient::plain(1).unwrap();
            self.runtime.block_on(until("all keys", async || {
                let answer = http.request(
                    Method::GET,
                    &upcheck,
                    &[],
                    Bytes::new(),
                    Duration::from_secs(5),
                );
                answer.await.is_ok_and(|answer| answer.status == 200)
            }));
            process
        });
        process.signal(Signal::TERM);
        assert_eq!(process.ended(), Some(0));
    }
}
