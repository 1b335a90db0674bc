//! Third-party clients against all listeners: curl, openssl, Java's `HttpClient`, Node's `fetch`.

use crate::common::callers::LISTS;
use crate::common::harness::{Harness, LONG_LEASE, NODES, key};
use consigner_chaos::fleet::Setup;
use consigner_chaos::oracle::Message;
use consigner_chaos::perimeter::credentials::CLIENT;
use consigner_chaos::perimeter::{Authority, Identity, Subject, Tool};
use consigner_keys::bls;
use consigner_rules::Signature;
use consigner_testkit::wait::until;
use futures::future::join_all;
use std::path::{Path, PathBuf};

/// A password used only by this test.
const PASSWORD: &str = "a password";

/// A whole request; the empty line ends it, and the connection ends with the answer.
const REQUEST: &str =
    "GET /api/v1/eth2/publicKeys HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java, Node.js, curl and openssl"]
async fn programs_of_others_are_served_and_refused_as_our_own() {
    let [java, node, curl, openssl] = ["java", "node", "curl", "openssl"].map(Tool::need);
    let scene = Scene::start().await;

    scene.java_signs_through_a_follower(&java).await;
    scene.fetch_follows_the_redirect(&node).await;
    scene.curl(&curl).await;
    scene.openssl(&openssl).await;
    scene.nothing_is_resumed_after_a_revocation(&openssl).await;
}

/// A running cluster and callers of every kind.
struct Scene {
    harness: Harness,
    good: Identity,
    unlisted: Identity,
    expired: Identity,
    early: Identity,
    servers_only: Identity,
    revoked: Identity,
    foreign: Identity,
}

impl Scene {
    async fn start() -> Self {
        let settings =
            format!("api: {{follower-requests: auto, tls: {{crl: {LISTS}}}}}\n{LONG_LEASE}");
        let harness = Harness::idle(Setup::new(3, 2).with_settings(&settings)).await;
        let revoked = harness.identity("revoked", &Subject::client(CLIENT));
        harness.revoke(&[revoked.leaf.serial]);
        harness.form(|config| config).await;
        harness.until_floors_pass(1).await;

        let strangers = Authority::new("strangers");
        let stranger = strangers.issue(&Subject::client(CLIENT));
        let foreign = harness.identity_of("foreign", stranger);

        Self {
            good: harness.identity("good", &Subject::client(CLIENT)),
            unlisted: harness.identity("unlisted", &Subject::client("nobody")),
            expired: harness.identity("expired", &Subject::client(CLIENT).expired()),
            early: harness.identity("early", &Subject::client(CLIENT).early()),
            servers_only: harness
                .identity("servers-only", &Subject::client(CLIENT).for_servers_only()),
            revoked,
            foreign,
            harness,
        }
    }

    /// A vote that was not asked for before.
    fn vote(&self) -> Message {
        let vote = self.harness.next_vote();
        self.harness.chain.message(key(0), vote, 1).unwrap()
    }

    /// The vote as a file.
    fn body(&self, vote: &Message) -> PathBuf {
        let body = std::str::from_utf8(&vote.body).unwrap();
        self.harness.write("vote.json", body).into()
    }

    fn url(&self, node: u64, path: &str) -> String {
        format!("https://{}{path}", self.harness.api(node))
    }

    fn sign_url(&self, node: u64) -> String {
        self.url(node, &format!("/api/v1/eth2/sign/{}", key(0)))
    }

    async fn java_signs_through_a_follower(&self, java: &Tool) {
        let openssl = Tool::need("openssl");
        let store = self.harness.shelf("identities/good.p12");
        let files = &self.good.files;
        let password = format!("pass:{PASSWORD}");
        let arguments = [
            "pkcs12",
            "-export",
            "-in",
            text(&files.cert),
            "-inkey",
            text(&files.key),
        ];
        let arguments = [
            &arguments[..],
            &["-out", text(&store), "-passout", &password],
        ]
        .concat();
        let exported = openssl.run(&arguments, "").await.unwrap();
        assert_eq!(exported.code, Some(0), "{}", exported.text);

        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/outside/Signer.java");
        let vote = self.vote();
        let url = self.sign_url(self.harness.follower(&NODES).await);
        let body = self.body(&vote);
        let arguments = [
            text(&program),
            &url,
            text(&store),
            PASSWORD,
            text(&files.ca),
            text(&body),
        ];

        let output = java.run(&arguments, "").await.unwrap();
        assert!(output.text.starts_with("TLSv1.2\n200\n"), "{}", output.text);
        holds_a_signature(&vote, &output.text);
    }

    async fn fetch_follows_the_redirect(&self, node: &Tool) {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/outside/fetch.mjs");
        let files = &self.good.files;
        let files = [text(&files.cert), text(&files.key), text(&files.ca)];
        let vote = self.vote();
        let url = self.sign_url(self.harness.follower(&NODES).await);
        let body = self.body(&vote);

        let arguments = [
            text(&program),
            &url,
            files[0],
            files[1],
            files[2],
            text(&body),
        ];
        let output = node.run(&arguments, "").await.unwrap();
        assert!(
            output.text.starts_with("redirected\n200\n"),
            "{}",
            output.text
        );
        holds_a_signature(&vote, &output.text);
    }

    async fn curl(&self, curl: &Tool) {
        for node in NODES {
            for version in ["1.2", "1.3"] {
                let vote = self.vote();
                let body = format!("@{}", text(&self.body(&vote)));
                let more = [
                    "-H",
                    "Content-Type: application/json",
                    "-H",
                    "Accept: application/json",
                    "-d",
                    &body,
                ];

                let output = self
                    .curled(curl, version, Some(&self.good), &self.sign_url(node), &more)
                    .await;
                assert_eq!(
                    output.0,
                    Some(0),
                    "node {node}, TLS {version}: {}",
                    output.1
                );
                assert!(
                    output.1.ends_with("200"),
                    "node {node}, TLS {version}: {}",
                    output.1
                );
                holds_a_signature(&vote, &output.1);
                self.curl_is_refused(curl, node, version).await;
            }

            let output = self
                .curled(
                    curl,
                    "1.1",
                    Some(&self.good),
                    &self.url(node, "/upcheck"),
                    &[],
                )
                .await;
            assert_ne!(
                output.0,
                Some(0),
                "node {node} speaks TLS 1.1: {}",
                output.1
            );
        }
    }

    async fn curl_is_refused(&self, curl: &Tool, node: u64, version: &str) {
        let url = self.url(node, "/api/v1/eth2/publicKeys");
        let all = self.outsiders().map(async |(kind, identity)| {
            let output = self.curled(curl, version, identity, &url, &[]).await;
            assert_ne!(
                output.0,
                Some(0),
                "node {node}, TLS {version}, {kind}: {}",
                output.1
            );
        });
        join_all(all).await;

        let vote = self.vote();
        let body = format!("@{}", text(&self.body(&vote)));
        let more = ["-H", "Content-Type: application/json", "-d", &body];
        let output = self
            .curled(
                curl,
                version,
                Some(&self.unlisted),
                &self.sign_url(node),
                &more,
            )
            .await;

        assert!(
            output.0 == Some(0) && output.1.ends_with("403"),
            "node {node}, TLS {version}: {}",
            output.1
        );
        assert!(
            output.1.contains("nobody"),
            "the answer names the identity that the node saw: {}",
            output.1
        );
    }

    /// Callers whose handshake must fail.
    fn outsiders(&self) -> [(&'static str, Option<&Identity>); 6] {
        [
            ("no certificate", None),
            ("foreign CA", Some(&self.foreign)),
            ("expired", Some(&self.expired)),
            ("not yet valid", Some(&self.early)),
            ("for servers only", Some(&self.servers_only)),
            ("revoked", Some(&self.revoked)),
        ]
    }

    /// Returns the exit code, and the body followed by the status.
    async fn curled(
        &self,
        curl: &Tool,
        version: &str,
        identity: Option<&Identity>,
        url: &str,
        more: &[&str],
    ) -> (Option<i32>, String) {
        let (at_least, at_most) = (format!("--tlsv{version}"), version.to_owned());
        let ca = self.harness.fleet.signer().ca;
        let mut arguments = vec![
            "-sS",
            "--max-time",
            "60",
            "-w",
            "%{http_code}",
            &at_least,
            "--tls-max",
            &at_most,
        ];
        arguments.extend(["--cacert", text(&ca)]);
        if let Some(Identity { files, .. }) = identity {
            arguments.extend(["--cert", text(&files.cert), "--key", text(&files.key)]);
        }
        arguments.extend(more);
        arguments.push(url);

        let output = curl.run(&arguments, "").await.unwrap();
        (output.code, output.text)
    }

    async fn openssl(&self, openssl: &Tool) {
        for node in NODES {
            for version in ["-tls1_2", "-tls1_3"] {
                let output = self
                    .shaken(openssl, node, version, Some(&self.good), &[])
                    .await;
                assert!(
                    output.contains("HTTP/1.1 200 "),
                    "node {node}, {version}: {output}"
                );

                let all = self.outsiders().map(async |(kind, identity)| {
                    let output = self.shaken(openssl, node, version, identity, &[]).await;
                    assert!(
                        !output.contains("HTTP/1.1"),
                        "node {node}, {version}, {kind}: {output}"
                    );
                });
                join_all(all).await;
            }

            let output = self
                .shaken(openssl, node, "-tls1_1", Some(&self.good), &[])
                .await;
            assert!(
                !output.contains("HTTP/1.1"),
                "node {node} speaks TLS 1.1: {output}"
            );
        }
    }

    /// Saves a TLS session, revokes its client, and tries to resume the session.
    async fn nothing_is_resumed_after_a_revocation(&self, openssl: &Tool) {
        let leaver = self.harness.identity("leaver", &Subject::client(CLIENT));
        let mut sessions = Vec::new();
        for node in NODES {
            for version in ["-tls1_2", "-tls1_3"] {
                let file = self.harness.shelf(&format!("session{node}{version}"));
                let output = self
                    .shaken(
                        openssl,
                        node,
                        version,
                        Some(&leaver),
                        &["-sess_out", text(&file)],
                    )
                    .await;
                assert!(
                    output.contains("HTTP/1.1 200 "),
                    "node {node}, {version}: {output}"
                );
                sessions.push((node, version, file));
            }
        }

        let serials = [self.revoked.leaf.serial, leaver.leaf.serial];
        self.harness.revoke(&serials);
        for node in NODES {
            until("the revoked client is out", async || {
                !self
                    .shaken(openssl, node, "-tls1_3", Some(&leaver), &[])
                    .await
                    .contains("HTTP/1.1")
            })
            .await;
        }

        for (node, version, file) in sessions {
            // With TLS 1.2 the server issues no session, so only the certificate is presented
            // again.
            let shown: &[&str] = if file.is_file() {
                &["-sess_in", text(&file)]
            } else {
                &[]
            };
            for identity in [Some(&leaver), None] {
                let output = self.shaken(openssl, node, version, identity, shown).await;
                assert!(
                    !output.contains("HTTP/1.1"),
                    "node {node}, {version}: a session outlived its client: {output}"
                );
                assert!(
                    !output.contains("Reused,"),
                    "node {node}, {version}: {output}"
                );
            }
        }
    }

    async fn shaken(
        &self,
        openssl: &Tool,
        node: u64,
        version: &str,
        identity: Option<&Identity>,
        more: &[&str],
    ) -> String {
        let listener = self.harness.api(node).to_string();
        let ca = self.harness.fleet.signer().ca;
        let mut arguments = vec![
            "s_client",
            "-connect",
            &listener,
            version,
            "-CAfile",
            text(&ca),
            "-ign_eof",
        ];
        if let Some(Identity { files, .. }) = identity {
            arguments.extend(["-cert", text(&files.cert), "-key", text(&files.key)]);
        }
        arguments.extend(more);
        openssl.run(&arguments, REQUEST).await.unwrap().text
    }
}

/// Asserts that the answer contains the validator's signature of the vote.
fn holds_a_signature(vote: &Message, answer: &str) {
    let runs = answer.split(|character: char| !character.is_ascii_hexdigit());
    let signature: Option<Signature> = runs
        .filter(|run| run.len() == 2 * Signature::LENGTH)
        .find_map(|run| run.parse().ok());
    let signature = signature.unwrap_or_else(|| panic!("no signature in {answer}"));
    assert!(
        bls::verify(&vote.validator, &vote.root, &signature),
        "a signature of something else: {answer}"
    );
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
