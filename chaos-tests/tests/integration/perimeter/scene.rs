//! The cluster that the table runs against, its callers and its audit logs.

use super::document::{SETTINGS, policy};
use super::row::{Ask, CUT, Line, Listener, Row, Shows};
use crate::common::harness::{Harness, NODES, key};
use crate::common::policy::apply;
use bytes::Bytes;
use consigner_chaos::fleet::{NodeConfig, Setup};
use consigner_chaos::oracle::Content;
use consigner_chaos::perimeter::credentials::{self, ADMIN};
use consigner_chaos::perimeter::jwt::{AUDIENCE, ISSUER, Issuer};
use consigner_chaos::perimeter::{Authority, Call, CallOutcome, Caller, Identity, Subject, Tool};
use consigner_rules::SigningType;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Interop validators; the last one is for loads beside the table.
pub const VALIDATORS: u64 = 4;

/// Port offsets of the dedicated listeners from the API port.
const METRICS_OFFSET: u16 = 2;
const KEYMANAGER_OFFSET: u16 = 3;
const ADMIN_OFFSET: u16 = 4;
const TOKEN_OFFSET: u16 = 5;

/// Checking a node stops after this many differences.
const DIFFERENCES_MAX: usize = 12;

/// Audit lines are written by another thread, so they may lag the answer.
const LINE_DEADLINE: Duration = Duration::from_secs(60);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// Callers whose certificates are outside their validity period.
const UNTIMELY: [&str; 2] = ["early", "expired"];

/// A slot of centuries ahead.
const FAR_AHEAD: u64 = 1 << 40;

/// Whether there is a policy yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The nodes' own configuration decides.
    Before,
    /// The policy does.
    After,
}

/// The cluster and its callers.
pub struct Scene {
    /// The cluster.
    pub harness: Harness,
    callers: BTreeMap<&'static str, Caller>,
    /// Callers that need curl.
    untimely: BTreeMap<&'static str, Identity>,
    texts: BTreeMap<&'static str, String>,
    curl: Tool,
    /// The fingerprint of the pinned certificate.
    pinned: String,
    steps: AtomicU64,
}

impl Scene {
    /// Starts the cluster with listeners of their own for key managers, operators and tokens.
    pub async fn start() -> Self {
        let issuer = Issuer::new("first").unwrap();
        let setup = Setup::new(3, VALIDATORS)
            .with_settings(SETTINGS)
            .without_policy("the table compares the answers before and after the first one");
        let harness = Harness::idle(setup).await;
        harness.write("jwks.json", &issuer.jwks());

        let (identities, revoked) = identities(&harness);
        harness.revoke(&[revoked]);
        harness.form(|config| config).await;
        harness.until_floors_pass(1).await;

        // One at a time, so that no outage sets a floor.
        for node in NODES {
            harness.stop(node).await;
            harness.start_at(&with_listeners(harness.node_config(node)));
            harness.until_ready(&NODES).await;
        }

        let pinned = identities["vc-pinned"].leaf.fingerprint.clone();
        let (untimely, timely): (BTreeMap<_, _>, BTreeMap<_, _>) = identities
            .into_iter()
            .partition(|(stem, _)| UNTIMELY.contains(stem));
        let mut callers: BTreeMap<&'static str, Caller> = timely
            .into_iter()
            .map(|(stem, identity)| (stem, Caller::new(&identity.files).unwrap()))
            .collect();
        callers.insert("main-client", Caller::new(&harness.fleet.signer()).unwrap());
        callers.insert("main-admin", harness.admin());

        let curl = Tool::need("curl");
        Self {
            harness,
            callers,
            untimely,
            texts: texts(&issuer),
            curl,
            pinned,
            steps: AtomicU64::new(1),
        }
    }

    /// The address of a listener.
    pub fn address(&self, node: u64, listener: Listener) -> SocketAddr {
        let offset = match listener {
            Listener::Api => 0,
            Listener::KeyManager => KEYMANAGER_OFFSET,
            Listener::Admin => ADMIN_OFFSET,
            Listener::Token => TOKEN_OFFSET,
            Listener::Metrics => METRICS_OFFSET,
        };
        self.harness.node_config(node).listener(offset)
    }

    /// Applies the policy of the table through a node.
    pub async fn apply(&self, node: u64) {
        let keys: Vec<_> = (0..VALIDATORS).map(key).collect();
        apply(
            &self.harness,
            self.address(node, Listener::Admin),
            &policy(&keys, &self.pinned),
        )
        .await;
    }

    /// Makes the tokens of the table, one of which is revoked.
    pub async fn make_tokens(&mut self, node: u64) {
        for name in ["signer", "revoked"] {
            let body = json!({"name": name, "roles": ["validator"]}).to_string();
            let issued = self.operate(node, "/admin/v1/policy/tokens", body).await;
            self.texts
                .insert(name, issued["token"].as_str().unwrap().to_owned());
            if name == "revoked" {
                let body = json!({"id": issued["id"]}).to_string();
                self.operate(node, "/admin/v1/policy/tokens/revoke", body)
                    .await;
            }
        }
    }

    async fn operate(&self, node: u64, path: &str, body: String) -> Value {
        let outcome = self
            .harness
            .admin()
            .call(self.address(node, Listener::Admin), &Call::post(path, body))
            .await;
        assert_eq!(outcome.status(), Some(200), "{path}: {outcome}");
        serde_json::from_str(&outcome.text()).unwrap()
    }

    /// Runs every row against one node, and returns the differences from the table.
    pub async fn differences(&self, node: u64, phase: Phase, rows: &[&Row]) -> Vec<String> {
        let mut differences = Vec::new();
        for row in rows {
            // Each missing audit line costs a timeout, and this many differences are no accident.
            if differences.len() >= DIFFERENCES_MAX {
                break;
            }
            if let Some(difference) = self.difference(node, phase, row).await {
                differences.push(difference);
            }
        }
        differences
    }

    async fn difference(&self, node: u64, phase: Phase, row: &Row) -> Option<String> {
        let ((before, after), (line_before, line_after)) = (row.status, row.line);
        let (expected, line) = match phase {
            Phase::Before => (before, line_before),
            Phase::After => (after, line_after),
        };

        let known = self.audit(node).len();
        let outcome = self.asked(node, row).await;
        let place = format!("node {node}, {phase:?}: {}", row.name);
        if outcome.status().unwrap_or(CUT) != expected {
            return Some(format!("{place}: expected {expected}, came {outcome}"));
        }

        let line = line?;
        let seen = self.line_since(node, known, line).await.err()?;
        Some(format!(
            "{place}: no line of the audit like {line:?}, but\n  {}",
            seen.join("\n  ")
        ))
    }

    async fn asked(&self, node: u64, row: &Row) -> CallOutcome {
        let address = self.address(node, row.listener);
        let call = self.call(row);
        if row.listener == Listener::Metrics {
            return self.callers["main-client"]
                .call_plainly(address, &call)
                .await;
        }

        if let Some(caller) = self.callers.get(row.who) {
            return caller.call(address, &call).await;
        }

        let ca = self.harness.fleet.signer().ca;
        let own = self.untimely.get(row.who).map(|identity| &identity.files);
        assert!(own.is_some() || row.who.is_empty(), "nobody is {}", row.who);
        call.by_curl(&self.curl, address, &ca, own).await
    }

    fn call(&self, row: &Row) -> Call {
        let call = match row.ask {
            Ask::Get(path) => Call::get(path),
            Ask::Post(path) => Call::post(path, "{}"),
            Ask::DeleteNothing => Call::new(
                Method::DELETE,
                "/eth/v1/keystores",
                Bytes::from_static(b"{\"pubkeys\":[]}"),
            ),
            Ask::Vote(_)
            | Ask::Block(_)
            | Ask::Sync(_)
            | Ask::Ahead(_)
            | Ask::Exit(_)
            | Ask::Deposit(_)
            | Ask::Registration(_)
            | Ask::ForeignRegistration(_) => self.signing(row.ask),
        };

        let authorization = match row.shows {
            Shows::Nothing => None,
            Shows::Token(name) | Shows::Text(name) => Some(format!("Bearer {}", self.texts[name])),
            Shows::Password(name) => Some(credentials::basic("anybody", &self.texts[name])),
        };

        let host = row.host.map(str::to_owned);
        Call {
            authorization,
            host,
            from: row.from,
            on_behalf_of: row.on_behalf_of,
            ..call
        }
    }

    /// Each message is new, so that none is treated as a repeat.
    fn signing(&self, ask: Ask) -> Call {
        let step = self.steps.fetch_add(1, Ordering::Relaxed);
        let chain = &self.harness.chain;
        let unslashable = |kind| Content::Unslashable { kind };
        let (number, content, head) = match ask {
            Ask::Vote(number) => (number, self.harness.next_vote(), step),
            Ask::Block(number) => (number, self.harness.next_block(), step),
            Ask::Sync(number) => (number, unslashable(SigningType::SyncCommitteeMessage), step),
            Ask::Ahead(number) => (
                number,
                unslashable(SigningType::SyncCommitteeMessage),
                FAR_AHEAD + step,
            ),
            Ask::Exit(number) => (number, unslashable(SigningType::VoluntaryExit), step),
            Ask::Deposit(number) => (number, unslashable(SigningType::Deposit), step),
            Ask::Registration(number) | Ask::ForeignRegistration(number) => (
                number,
                unslashable(SigningType::ValidatorRegistration),
                step,
            ),
            Ask::Get(_) | Ask::Post(_) | Ask::DeleteNothing => unreachable!("nothing to sign"),
        };

        let message = chain.message(key(number), content, head).unwrap();
        let mut body = String::from_utf8(message.body.to_vec()).unwrap();
        if matches!(ask, Ask::ForeignRegistration(_)) {
            body = body.replace(
                super::document::FEE_RECIPIENT,
                &format!("0x{}", "66".repeat(20)),
            );
        }

        Call::post(&format!("/api/v1/eth2/sign/{}", key(number)), body)
    }

    /// The event lines of a node's audit log.
    pub fn audit(&self, node: u64) -> Vec<String> {
        let dir = self.harness.disk(node).join("audit");
        let Ok(entries) = std::fs::read_dir(dir) else {
            return Vec::new();
        };

        let mut files: Vec<PathBuf> = entries
            .filter_map(Result::ok)
            .map(|entry| entry.path())
            .collect();
        files.retain(|file| {
            file.extension()
                .is_some_and(|extension| extension == "jsonl")
        });
        files.sort();

        let lines = files
            .iter()
            .map(|file| std::fs::read_to_string(file).unwrap_or_default());
        // The last line may be half-written.
        let whole = lines.flat_map(|text| {
            let whole = text.rfind('\n').map_or(0, |end| end + 1);
            text[..whole].lines().map(str::to_owned).collect::<Vec<_>>()
        });
        whole
            .filter(|line| line.contains("\"kind\":\"event\""))
            .collect()
    }

    /// Waits for a line after the first `known` ones; the error lists the lines that came instead.
    async fn line_since(&self, node: u64, known: usize, line: Line) -> Result<(), Vec<String>> {
        let until = Instant::now() + LINE_DEADLINE;
        loop {
            let new: Vec<String> = self.audit(node).into_iter().skip(known).collect();
            if new.iter().any(|text| is_like(text, line)) {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(new);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Gives a node listeners of their own for key managers, operators and tokens.
fn with_listeners(config: NodeConfig) -> NodeConfig {
    config
        .clone()
        .with("keymanager.listen", config.listener(KEYMANAGER_OFFSET))
        .with("admin.listen", config.listener(ADMIN_OFFSET))
        .with("token-door.listen", config.listener(TOKEN_OFFSET))
}

fn is_like(text: &str, line: Line) -> bool {
    let Ok(seen) = serde_json::from_str::<Value>(text) else {
        return false;
    };

    let names = |field: &str| {
        seen[field]
            .as_str()
            .unwrap_or_default()
            .contains(line.names)
    };
    seen["operation"] == line.operation
        && seen["outcome"] == line.outcome
        && (names("identity") || names("reason"))
}

/// All identities, and the serial number of the revoked one.
fn identities(harness: &Harness) -> (BTreeMap<&'static str, Identity>, u64) {
    let client = Subject::client;
    let subjects = [
        ("vc-cn", client("vc-cn")),
        ("vc-dns", client("vc-dns").dns("vc.example")),
        ("vc-spiffe", client("vc-spiffe").uri("spiffe://example/vc")),
        ("vc-pinned", client("vc-pinned")),
        ("vc-impostor", client("vc-pinned")),
        ("vc-unlisted", client("vc-unlisted")),
        ("vc-votes", client("vc-votes")),
        ("vc-exits", client("vc-exits")),
        ("viewer", client("viewer")),
        ("nobody", client("nobody")),
        ("false-admin", client(ADMIN)),
        ("expired", client("vc-cn").expired()),
        ("early", client("vc-cn").early()),
        ("servers-only", client("vc-cn").for_servers_only()),
        ("revoked", client("vc-cn")),
    ];

    let mut identities: BTreeMap<&'static str, Identity> = subjects
        .into_iter()
        .map(|(stem, subject)| (stem, harness.identity(stem, &subject)))
        .collect();
    let admins = harness.authority("admins");
    for stem in ["old-admin", "auditor", "keeper", "visitor"] {
        let leaf = admins.issue(&client(stem));
        identities.insert(stem, harness.identity_of(stem, leaf));
    }

    let stranger = Authority::new("strangers").issue(&client("vc-cn"));
    identities.insert("foreign", harness.identity_of("foreign", stranger));

    let revoked = identities["revoked"].leaf.serial;
    (identities, revoked)
}

/// The tokens; those of the cluster are dummies until real ones exist.
fn texts(issuer: &Issuer) -> BTreeMap<&'static str, String> {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = |audience: &str, group: &str, ends: u64| {
        let begun = now - 7200;
        json!({"iss": ISSUER, "aud": audience, "sub": "somebody", "groups": [group], "iat": begun, "exp": ends})
    };
    let (day, ago) = (now + 86_400, now - 3600);
    let token = |issuer: &Issuer, claims: &Value| issuer.token(claims).unwrap();

    // A key of the same name.
    let forger = Issuer::new("first").unwrap();
    let shaped = format!("cst_{}_{}", "1".repeat(16), "2".repeat(64));
    BTreeMap::from([
        ("signer", shaped.clone()),
        ("revoked", shaped.clone()),
        ("forged", shaped),
        (
            "jwt",
            token(issuer, &claims(AUDIENCE, "consigner-ops", day)),
        ),
        ("jwt-guest", token(issuer, &claims(AUDIENCE, "guests", day))),
        (
            "jwt-expired",
            token(issuer, &claims(AUDIENCE, "consigner-ops", ago)),
        ),
        (
            "jwt-audience",
            token(issuer, &claims("others", "consigner-ops", day)),
        ),
        (
            "jwt-forged",
            token(&forger, &claims(AUDIENCE, "consigner-ops", day)),
        ),
    ])
}
