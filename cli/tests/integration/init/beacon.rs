//! A beacon node that answers what nodes and commands ask.

use crate::common::mainnet;
use consigner_base::time::now_ms;
use consigner_rules::network::Fork;
use consigner_rules::{Network, PublicKey, Signable};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

const POOL: &str = "/eth/v1/beacon/pool/voluntary_exits";

/// What the node reports. The default is a synced node on a healthy chain.
#[derive(Clone, Default)]
pub struct Beacon {
    /// Mainnet, if not set.
    pub network: Option<Network>,
    pub other_root: Option<String>,
    pub genesis_later_s: u64,
    pub is_syncing: bool,
    pub slots_ahead: i64,
    pub sync_distance: u64,
    pub stalled_at: Option<u64>,
    /// The version and the epoch of a fork that its network lacks.
    pub further_fork: Option<(&'static str, u64)>,
    /// The validators, by index.
    pub validators: Vec<PublicKey>,
    /// The keys that are live in every epoch. Clones share them, as they do the next two fields.
    pub other_signer: Arc<Mutex<BTreeSet<PublicKey>>>,
    /// The other votes that it has seen, by key and epoch.
    pub votes: Arc<Mutex<BTreeSet<(PublicKey, u64)>>>,
    /// Whether its head is long past.
    pub has_no_blocks: Arc<AtomicBool>,
    pub lacks_post: bool,
    /// By index, a field in which a validator differs from one that can exit.
    pub oddities: BTreeMap<usize, (&'static str, Value)>,
    pub withdrawing: Option<usize>,
    /// The source and the target of a pending consolidation.
    pub consolidating: Option<(usize, usize)>,
    /// The status with which it turns exits away.
    pub refuses_exits: Option<u16>,
    /// The exits that it has taken. Clones share them.
    pub pool: Arc<Mutex<Vec<Value>>>,
}

impl Beacon {
    /// Serves until the test ends, and returns the URL.
    pub fn serve(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _caller_has_left = self.answer(&stream.unwrap());
            }
        });
        url
    }

    /// Serves on a socket file, which can be reached from another network namespace.
    pub fn serve_at(self, socket: &Path) {
        let listener = UnixListener::bind(socket).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _caller_has_left = self.answer(&stream.unwrap());
            }
        });
    }

    pub fn exits(&self) -> Vec<Value> {
        self.pool.lock().unwrap().clone()
    }

    fn take_exit(&self, body: &str) -> (u16, String) {
        if let Some(status) = self.refuses_exits {
            return (status, json!({"message": "not today"}).to_string());
        }
        self.pool.lock().unwrap().push(body.parse().unwrap());
        (200, String::new())
    }

    fn entry(&self, index: usize, key: &PublicKey) -> Value {
        let mut validator = json!({
            "pubkey": key, "slashed": false, "activation_epoch": "0", "exit_epoch": u64::MAX.to_string(),
            "withdrawal_credentials": format!("0x02{}{}", "00".repeat(11), "12".repeat(20)),
        });
        if let Some((field, value)) = self.oddities.get(&index) {
            validator[field] = value.clone();
        }
        json!({"index": index.to_string(), "status": "active_ongoing", "balance": "1900050000000", "validator": validator})
    }

    fn answer(&self, mut stream: impl Read + Write) -> io::Result<()> {
        let mut reader = BufReader::new(&mut stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;

        let request = head.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let path = request.split(' ').nth(1).unwrap();
        let body = String::from_utf8(body).unwrap();
        let (status, body) = match self.data(path, &body) {
            Some(_) if path == POOL && !body.is_empty() => self.take_exit(&body),
            Some(data) => (200, json!({ "data": data }).to_string()),
            None => (400, json!({"message": "not served"}).to_string()),
        };
        let length = body.len();
        let head = format!("HTTP/1.1 {status} \r\ncontent-length: {length}\r\nconnection: close");
        write!(stream, "{head}\r\n\r\n{body}")
    }

    fn data(&self, path: &str, body: &str) -> Option<Value> {
        let chain = mainnet();
        let network = self.network.as_ref().unwrap_or(chain.network());
        let slot = network.slot_at_time(now_ms()).unwrap();
        let validators = || self.validators.iter().enumerate();

        if let Some(epoch) = path.strip_prefix("/eth/v1/validator/liveness/") {
            let epoch: u64 = epoch.parse().unwrap();
            let always = self.other_signer.lock().unwrap();
            let votes = self.votes.lock().unwrap();
            let is_live = |key: &PublicKey| always.contains(key) || votes.contains(&(*key, epoch));
            let asked: Vec<String> = serde_json::from_str(body).unwrap();
            let answers = asked.into_iter().map(|index| {
                let key = self.validators.get(index.parse::<usize>().unwrap());
                json!({"index": index, "is_live": key.is_some_and(is_live)})
            });
            return Some(answers.collect());
        }

        if let Some(query) = path.strip_prefix("/eth/v1/beacon/states/head/validators") {
            // As Lodestar 1.5.1 does, it takes only one key for each `id`.
            let in_query = query
                .split(['?', '&'])
                .filter_map(|part| part.strip_prefix("id="));
            let ids = in_query.chain(body.split('"'));
            let ids: BTreeSet<PublicKey> = ids.filter_map(|id| id.parse().ok()).collect();
            let asked = validators().filter(|(_, key)| ids.contains(key));
            let answers = asked.map(|(index, key)| self.entry(index, key));
            return (!self.lacks_post || body.is_empty()).then(|| answers.collect());
        }

        let has_no_blocks = self.has_no_blocks.load(Ordering::Relaxed);
        let sync_distance = if has_no_blocks {
            100
        } else {
            self.sync_distance
        };
        Some(match path {
            "/eth/v1/beacon/genesis" => {
                let root = network.genesis_validators_root().unwrap().to_string();
                json!({
                    "genesis_time": (network.genesis_time().unwrap() + self.genesis_later_s).to_string(),
                    "genesis_validators_root": self.other_root.clone().unwrap_or(root),
                })
            }
            "/eth/v1/node/syncing" => json!({
                "head_slot": (slot - sync_distance).saturating_add_signed(self.slots_ahead).to_string(),
                "sync_distance": sync_distance.to_string(),
                "is_syncing": self.is_syncing,
            }),
            "/eth/v1/beacon/states/head/finality_checkpoints" => {
                let epoch = self.stalled_at.unwrap_or(network.epoch_at_slot(slot) - 1);
                json!({"current_justified": {"epoch": epoch.to_string()}})
            }
            "/eth/v1/config/fork_schedule" => {
                let fork = |version: String, epoch: u64| json!({"current_version": version, "epoch": epoch.to_string()});
                let known = Fork::ALL.iter().filter_map(|known| {
                    Some(fork(
                        network.fork_version(*known)?.to_string(),
                        network.fork_epoch(*known),
                    ))
                });
                let further = self
                    .further_fork
                    .map(|(version, epoch)| fork(version.to_owned(), epoch));
                known.chain(further).collect()
            }
            "/eth/v1/config/spec" => json!({
                "SLOTS_PER_EPOCH": network.slots_per_epoch().to_string(),
                "SHARD_COMMITTEE_PERIOD": "256",
                "CAPELLA_FORK_VERSION": network.fork_version(Fork::Capella)?.to_string(),
                "DENEB_FORK_EPOCH": network.fork_epoch(Fork::Deneb).to_string(),
                "ELECTRA_FORK_EPOCH": network.fork_epoch(Fork::Electra).to_string(),
                "BLOB_SCHEDULE": [],
            }),
            "/eth/v1/beacon/states/head/pending_partial_withdrawals" => {
                let pending = self.withdrawing.iter();
                pending
                    .map(|index| json!({"validator_index": index.to_string()}))
                    .collect()
            }
            "/eth/v1/beacon/states/head/pending_consolidations" => {
                let pending = self.consolidating.iter();
                pending.map(|(from, to)| json!({"source_index": from.to_string(), "target_index": to.to_string()})).collect()
            }
            POOL => self.exits().into(),
            _ => return None,
        })
    }
}

/// Checks a signed exit as a chain after Deneb does: in Capella's domain (EIP-7044).
pub fn assert_valid_exit(network: &Network, key: &PublicKey, exit: &Value) {
    let number = |field: &str| exit["message"][field].as_str().unwrap().parse().unwrap();
    let message = Signable::exit(
        number("epoch"),
        number("validator_index"),
        network.fork_version(Fork::Capella).unwrap(),
        &network.genesis_validators_root().unwrap(),
    );

    let signature = exit["signature"].as_str().unwrap().parse().unwrap();
    assert!(
        consigner_keys::verify(key, &message.signing_root(), &signature),
        "{exit}"
    );
    assert!(Some(number("epoch")) <= network.epoch_at_time(now_ms()));
}
