//! A cluster with doppelganger protection, on a chain with epochs of four seconds, and the beacon node
//! that it asks.

use super::beacon::Beacon;
use super::site::history_until;
use super::threshold::cluster::{Cluster, IMPORT};
use consigner_dev::signing::{Chain, Signed, sign};
use consigner_rules::{Epoch, PublicKey};
use consigner_status::HoldsStatus;
use consigner_testkit::wait::{Deadline, until};
use consigner_wire::ClusterStatus;
use consigner_wire::cluster_health::ClusterHealth;
use serde_json::json;

pub const STATUS: &str = "cluster status --dir cluster";
pub const RESUME: &str = "cluster resume --dir cluster";

pub struct Watched {
    pub cluster: Cluster,
    pub beacon: Beacon,
    pub beacon_url: String,
}

impl Watched {
    /// Writes a directory that names no beacon node yet.
    pub fn unprotected(hosts: u16, flags: &str) -> Self {
        Self::with_slots(hosts, flags, (1_000, 4))
    }

    /// The same on a chain with slots of this many milliseconds, and this many in an epoch.
    pub fn with_slots(hosts: u16, flags: &str, slots: (u64, u64)) -> Self {
        let cluster = Cluster::init_with_slots(hosts, flags, slots);
        let beacon = Beacon {
            network: Some(cluster.chain.network().clone()),
            validators: cluster.keys().into(),
            ..Beacon::default()
        };
        Self {
            beacon_url: beacon.clone().serve(),
            cluster,
            beacon,
        }
    }

    pub fn formed(hosts: u16, flags: &str) -> Self {
        let mut watched = Self::unprotected(hosts, flags);
        watched.update(&format!("--beacon-url {}", watched.beacon_url));
        watched.cluster.form();
        watched
    }

    pub fn update(&self, flags: &str) {
        let line = format!("init update --dir cluster {flags}");
        self.cluster.site.ends(0, &line);
    }

    /// Imports these keys, and returns what the command says.
    #[track_caller]
    pub fn import(&self, code: i32, keys: &[PublicKey], flags: &str) -> String {
        let site = &self.cluster.site;
        site.write("keys.txt", &json!(keys).to_string());
        site.ends(code, &format!("{IMPORT} --pubkey-file keys.txt {flags}"))
    }

    /// Writes `history.json`, in which another signer has voted with the key until now.
    pub fn write_history(&self, key: PublicKey) {
        let root = |chain: &Chain| {
            chain
                .network()
                .genesis_validators_root()
                .unwrap()
                .to_string()
        };
        let history = history_until(&[key], self.cluster.epoch());
        let history = history.replace(&root(&crate::common::mainnet()), &root(&self.cluster.chain));
        self.cluster.site.write("history.json", &history);
    }

    /// `None` while no node answers.
    pub fn status(&self, dir: &str) -> Option<ClusterStatus> {
        let line = format!("cluster status --dir {dir} --json");
        let output = self.cluster.site.command(&line).output().unwrap();
        serde_json::from_slice(&output.stdout).ok()
    }

    pub fn holds(&self, dir: &str) -> Option<HoldsStatus> {
        ClusterHealth::of(&self.status(dir)?).holds.cloned()
    }

    pub async fn until_holds(&self, what: &str, matches: impl Fn(&HoldsStatus) -> bool) {
        let is_met = || self.holds("cluster").is_some_and(|holds| matches(&holds));
        until(what, async || is_met()).await;
    }

    /// Asks the first host once for a current vote.
    pub async fn vote(&self, key: PublicKey) -> Signed {
        let duty = self.cluster.vote(key, self.cluster.epoch(), 1);
        crate::common::patiently(&self.cluster.validator(1), &duty).await
    }

    /// Fails unless the key votes in every epoch from the next to `last`.
    pub async fn assert_votes_until(&self, key: PublicKey, last: Epoch) {
        let client = self.cluster.validator(1);
        for epoch in self.cluster.epoch() + 1..=last {
            self.until_epoch(epoch).await;
            let duty = self.cluster.vote(key, epoch, 1);
            let deadline = Deadline::default();
            loop {
                match sign(&client, &duty).await {
                    Ok(Signed::Signature(_)) => break,
                    Ok(Signed::Refused(reason)) => panic!("epoch {epoch}: {reason}"),
                    other => deadline.pause(format!("{other:?}")).await,
                }
            }
        }
    }

    pub async fn until_epoch(&self, epoch: Epoch) {
        until("the epoch", async || self.cluster.epoch() >= epoch).await;
    }
}
