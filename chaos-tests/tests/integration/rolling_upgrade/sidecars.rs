//! Sidecars of several versions in front of one cluster.

use crate::common::harness::{BAIT, key};
use consigner_chaos::fleet::Fleet;
use consigner_chaos::oracle::RequestRecorder;
use consigner_chaos::oracle::recorder::Address;
use consigner_rules::PublicKey;
use consigner_testkit::init::Operator;
use consigner_testkit::ports::reserve_port;
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// The recorder knows the sidecars as nodes, with ids from this one on.
const FIRST_ID: u64 = 101;

pub struct Sidecars {
    addresses: Vec<Address>,
    recorder: Arc<RequestRecorder>,
    _processes: Vec<Process>,
}

impl Sidecars {
    /// Starts one of each program with the validator client's files, and waits until it answers.
    pub async fn start(fleet: &Fleet, programs: &[&Path]) -> Self {
        let founders = fleet.founders().into_iter();
        let endpoints: Vec<_> = founders.map(|id| fleet.node_config(id).api_url()).collect();
        let files = fleet.signer();

        let (mut addresses, mut processes) = (Vec::new(), Vec::new());
        for (node, program) in (FIRST_ID..).zip(programs) {
            let listen = format!("127.0.0.1:{}", reserve_port());
            let line = format!(
                "connect --listen {listen} --endpoint {}",
                endpoints.join(",")
            );
            let mut command = Operator::new(program, fleet.home()).command(&line);
            command.arg("--ca").arg(&files.ca);
            command.arg("--cert").arg(&files.cert);
            command.arg("--key").arg(&files.key);

            println!("sidecar {node} is {}", program.display());
            processes.push(Process(command.spawn().unwrap()));
            let url = format!("http://{listen}");
            addresses.push(Address { node, url });
        }

        let sidecars = Self {
            recorder: Arc::new(fleet.recorder_for(&files, addresses.clone()).unwrap()),
            addresses,
            _processes: processes,
        };
        sidecars.list_all_keys().await;
        sidecars
    }

    pub fn ids(&self) -> Vec<u64> {
        self.addresses.iter().map(|address| address.node).collect()
    }

    /// A client of the nodes and the sidecars.
    pub fn recorder(&self) -> Arc<RequestRecorder> {
        self.recorder.clone()
    }

    /// Waits until each sidecar gives a list of keys, which must be complete.
    pub async fn list_all_keys(&self) {
        for Address { node, url } in &self.addresses {
            let mut list = None;
            until(&format!("the keys at sidecar {node}"), async || {
                let answer = self.recorder.look(url, "/api/v1/eth2/publicKeys").await;
                list = answer.ok().filter(|answer| answer.status == 200);
                list.is_some()
            })
            .await;

            let keys: BTreeSet<PublicKey> = serde_json::from_slice(&list.unwrap().body).unwrap();
            assert_eq!(keys, (0..=BAIT).map(key).collect(), "sidecar {node}");
        }
    }
}
