//! A beacon node of mainnet that answers what `--beacon-url` asks.

use crate::common::mainnet;
use consigner_base::time::now_ms;
use consigner_rules::PublicKey;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

/// What the node reports. The default is a synced node on a healthy chain.
#[derive(Clone, Default)]
pub struct Beacon {
    pub other_root: Option<String>,
    pub genesis_later_s: u64,
    pub is_syncing: bool,
    pub slots_ahead: i64,
    pub sync_distance: u64,
    pub stalled_at: Option<u64>,
    /// The validators, by index, each with the last epoch in which it was live.
    pub validators: Vec<(PublicKey, u64)>,
    pub lacks_liveness: bool,
    pub lacks_post: bool,
}

impl Beacon {
    /// Serves until the test ends, and returns the URL.
    pub fn serve(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                self.answer(&stream.unwrap());
            }
        });
        url
    }

    fn answer(&self, mut stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();

        let path = head[0].split(' ').nth(1).unwrap();
        let (status, body) = match self.data(path, &String::from_utf8(body).unwrap()) {
            Some(data) => (200, json!({ "data": data }).to_string()),
            None => (400, json!({"message": "not served"}).to_string()),
        };
        let length = body.len();
        let head = format!("HTTP/1.1 {status} \r\ncontent-length: {length}\r\nconnection: close");
        write!(stream, "{head}\r\n\r\n{body}").unwrap();
    }

    fn data(&self, path: &str, body: &str) -> Option<Value> {
        let chain = mainnet();
        let network = chain.network();
        let slot = network.slot_at_time(now_ms()).unwrap();
        let validators = || self.validators.iter().enumerate();

        if let Some(epoch) = path.strip_prefix("/eth/v1/validator/liveness/") {
            let epoch: u64 = epoch.parse().unwrap();
            let asked = validators().filter(|(index, _)| body.contains(&format!("\"{index}\"")));
            let answers = asked.map(
                |(index, (_, last))| json!({"index": index.to_string(), "is_live": epoch <= *last}),
            );
            return (!self.lacks_liveness).then(|| answers.collect());
        }

        if let Some(query) = path.strip_prefix("/eth/v1/beacon/states/head/validators") {
            // As Lodestar 1.5.1 does, it takes only one key for each `id`.
            let ids = Vec::from_iter(
                query
                    .split(['?', '&'])
                    .filter_map(|it| it.strip_prefix("id=")),
            );
            let asked = validators().filter(|(_, (key, _))| {
                let key = key.to_string();
                ids.contains(&key.as_str()) || body.contains(&key)
            });
            let answers = asked.map(
                |(index, (key, _))| json!({"index": index.to_string(), "validator": {"pubkey": key}}),
            );
            return (!self.lacks_post || body.is_empty()).then(|| answers.collect());
        }

        Some(match path {
            "/eth/v1/beacon/genesis" => {
                let root = network.genesis_validators_root().unwrap().to_string();
                json!({
                    "genesis_time": (network.genesis_time().unwrap() + self.genesis_later_s).to_string(),
                    "genesis_validators_root": self.other_root.clone().unwrap_or(root),
                })
            }
            "/eth/v1/node/syncing" => json!({
                "head_slot": (slot - self.sync_distance).saturating_add_signed(self.slots_ahead).to_string(),
                "sync_distance": self.sync_distance.to_string(),
                "is_syncing": self.is_syncing,
            }),
            "/eth/v1/beacon/states/head/finality_checkpoints" => {
                let epoch = self.stalled_at.unwrap_or(network.epoch_at_slot(slot) - 1);
                json!({"current_justified": {"epoch": epoch.to_string()}})
            }
            _ => return None,
        })
    }
}
