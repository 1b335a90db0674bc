//! The ordinary accidents that give a key a second signer, with seeded timings: an import of a key that
//! still runs, a return beside a replacement, and a restore beside a site that was only out of reach.

use crate::init::beacon::Beacon;
use crate::init::threshold::life::{printed_commands, restore_by_hand};
use crate::init::watched::{RESUME, Watched};
use consigner_base::time::now_ms;
use consigner_client::ClusterClient;
use consigner_dev::signing::{Chain, Duty, Signed, Vote, sign};
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::seed::Dice;
use consigner_testkit::wait::{Deadline, until};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;

const RESUME_RESTORED: &str = "cluster resume --dir restored --at-epoch now";

/// How often a validator client asks for the votes of the current epoch.
const ASK_EVERY: Duration = Duration::from_millis(700);

/// An outage of this many epochs is longer than a gap, and so sets a hold.
const OUTAGE_EPOCHS: u64 = 5;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_accident_gives_whole_keys_two_signers() {
    play(3, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_accident_gives_shares_two_signers() {
    play(4, "--threshold").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_accident_gives_two_signers_without_the_hold() {
    let mut watched = Watched::unprotected(3, "");
    watched.cluster.form();
    let mut story = Story::begin(watched).await;

    story.import_a_live_key();
    story.until_double_vote().await;

    story.return_beside_a_replacement().await;
    story.until_double_vote().await;

    story.restore_beside_a_dark_site().await;
    story.until_double_vote().await;
}

async fn play(hosts: u16, flags: &str) {
    let mut story = Story::begin(Watched::formed(hosts, flags)).await;

    story.import_a_live_key();
    story.until_blocked().await;
    story.stop_other_signer().await;

    story.return_beside_a_replacement().await;
    story.until_blocked().await;
    story.stop_other_signer().await;

    if story.dice.below(2) == 0 {
        story.restore_beside_a_dark_site().await;
        until("a blocked cluster", async || {
            ["cluster", "restored"]
                .iter()
                .any(|dir| story.is_blocked(dir))
        })
        .await;
    } else {
        story.restore_beside_a_broken_link().await;
    }
    story.until_votes().await;
    story.pass_epochs(3).await;
    story.assert_one_signer();
}

/// Which signers have voted, by key and epoch. Any two vote for different heads.
type Votes = Arc<Mutex<BTreeMap<(PublicKey, Epoch), BTreeSet<Signer>>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Signer {
    First = 1,
    Restored = 2,
    /// Another program, which has its own copy of the keys.
    Other = 3,
}

/// Asks for every vote, until it is dropped.
struct ValidatorClient(JoinHandle<()>);

impl Drop for ValidatorClient {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn keep_voting(
    (signer, client): (Signer, Option<ClusterClient>),
    keys: Vec<PublicKey>,
    beacon: Beacon,
    votes: Votes,
) {
    let network = beacon.network.clone().unwrap();
    let chain = Chain::new(network.clone(), network.genesis_validators_root().unwrap());
    let mut ticks = tokio::time::interval(ASK_EVERY);
    loop {
        ticks.tick().await;
        for key in keys.iter().copied() {
            let target = network.epoch_at_time(now_ms()).unwrap();
            let voters = votes.lock().unwrap().get(&(key, target)).cloned();
            if voters.is_some_and(|voters| voters.contains(&signer)) {
                continue;
            }

            let duty = Duty {
                public_key: key,
                body: chain.attestation(&Vote {
                    slot: chain.first_slot(target),
                    source: target - 1,
                    target,
                    head: signer as u64,
                }),
            };
            if let Some(client) = &client
                && !matches!(sign(client, &duty).await, Ok(Signed::Signature(_)))
            {
                continue;
            }
            beacon.votes.lock().unwrap().insert((key, target));
            let mut votes = votes.lock().unwrap();
            votes.entry((key, target)).or_default().insert(signer);
        }
    }
}

struct Story {
    watched: Watched,
    dice: Dice,
    votes: Votes,
    clients: BTreeMap<Signer, ValidatorClient>,
    /// The names of the restored cluster's nodes.
    restored: Vec<String>,
}

impl Story {
    /// The cluster signs with all keys but the first.
    async fn begin(watched: Watched) -> Self {
        let mut story = Self {
            watched,
            dice: Dice::seeded(),
            votes: Votes::default(),
            clients: BTreeMap::new(),
            restored: Vec::new(),
        };
        let keys = story.watched.cluster.keys();
        story.start_client(Signer::Other, None, &keys[..1]);
        story.watched.import(0, &keys[1..], "");
        story.start_client(
            Signer::First,
            Some(story.watched.cluster.validator(1)),
            &keys,
        );
        story.until_votes().await;
        story
    }

    fn start_client(&mut self, signer: Signer, client: Option<ClusterClient>, keys: &[PublicKey]) {
        let beacon = self.watched.beacon.clone();
        let votes = self.votes.clone();
        let voting = keep_voting((signer, client), keys.to_vec(), beacon, votes);
        self.clients
            .insert(signer, ValidatorClient(tokio::spawn(voting)));
    }

    fn import_a_live_key(&mut self) {
        let [key, ..] = self.watched.cluster.keys();
        self.watched.write_history(key);
        let flags = ["", "--slashing-protection history.json"][self.dice.below(2)];
        self.watched.import(0, &[key], flags);
    }

    /// The replacement has some or all of the keys, and starts at least an epoch before the return.
    async fn return_beside_a_replacement(&mut self) {
        self.cut_power();
        let began = 2 + self.dice.below(3) as u64;
        self.pass_epochs(began).await;
        let keys = self.watched.cluster.keys();
        let moved = 1 + self.dice.below(keys.len());
        self.start_client(Signer::Other, None, &keys[..moved]);
        self.pass_epochs(OUTAGE_EPOCHS - began).await;
        self.return_power().await;
    }

    /// The power returns before, during or after the new cluster's hold.
    async fn restore_beside_a_dark_site(&mut self) {
        self.back_up();
        self.cut_power();
        let cut_in = self.watched.cluster.epoch();
        self.restore_without_a_route().await;
        let more = self.dice.below(8) as u64;
        self.watched
            .until_epoch(cut_in + OUTAGE_EPOCHS + more)
            .await;
        self.return_power().await;
    }

    /// The old site runs on, cut off from the chain and from the operator, and so is never held.
    async fn restore_beside_a_broken_link(&mut self) {
        self.back_up();
        self.clients.remove(&Signer::First);
        self.restore_without_a_route().await;
        self.until_votes().await;

        let first = self.restored[0].clone();
        self.watched.cluster.kill(&first);
        let site = &self.watched.cluster.site;
        site.shell(&format!("mv record restored/{first}/data/restored"));
        self.start_restored(&first);
        until("the pause", async || {
            let status = self.watched.status("restored");
            status.is_some_and(|status| {
                let mut reasons = status.reports().flat_map(|node| &node.not_ready);
                reasons.any(|reason| reason.contains("paused itself"))
            })
        })
        .await;

        // Until the pause, the limits allow two signers.
        self.pass_epochs(1).await;
        let client = self.watched.cluster.validator(1);
        self.start_client(Signer::First, Some(client), &self.watched.cluster.keys());
    }

    fn back_up(&self) {
        let site = &self.watched.cluster.site;
        site.write("PASSPHRASE", "a passphrase for the test");
        site.ends(
            0,
            "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
        );
    }

    /// Without its record, a restored cluster calls no old node, as if a firewall were in the way.
    async fn restore_without_a_route(&mut self) {
        let cluster = &self.watched.cluster;
        let hosts = cluster.nodes().into_iter();
        let hosts: Vec<_> = hosts
            .map(|_| format!("127.0.0.1:{}", reserve_nodes(1)))
            .collect();
        let line = format!(
            "init restore --dir cluster --to restored --host {}",
            hosts.join(",")
        );

        cluster.site.ends(0, &line);
        for line in printed_commands(&restore_by_hand(&cluster.site, "restored")) {
            let site = &self.watched.cluster.site;
            if let Some(path) = line.strip_prefix("run --config restored/") {
                let (node, _) = path.split_once('/').unwrap();
                if self.restored.is_empty() {
                    site.shell(&format!("mv restored/{node}/data/restored record"));
                }
                self.start_restored(node);
                self.restored.push(node.to_owned());
            } else if line.starts_with("cluster status") {
                // With shares it reports a failure too, until the other holders have joined.
                until("the resume", async || {
                    let output = site.command(RESUME_RESTORED).output().unwrap();
                    String::from_utf8_lossy(&output.stdout).contains("the cluster signs from")
                })
                .await;
            } else if line.starts_with("keys repair") {
                self.until_succeeds(RESUME_RESTORED).await;
                self.until_succeeds(&line).await;
            } else {
                self.until_succeeds(&line.replace("--resume-at-epoch now", ""))
                    .await;
            }
        }

        let cluster = &self.watched.cluster;
        let client = cluster
            .site
            .client("../restored/clients/validator", &hosts[0]);
        self.start_client(Signer::Restored, Some(client), &cluster.keys());
    }

    /// A command fails while the node that it asks is starting.
    async fn until_succeeds(&self, line: &str) {
        let deadline = Deadline::default();
        loop {
            let output = self.watched.cluster.site.command(line).output().unwrap();
            if output.status.success() {
                return;
            }
            let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            deadline.pause(format!("{line}: {said}")).await;
        }
    }

    fn start_restored(&mut self, node: &str) {
        let site = &mut self.watched.cluster.site;
        let line = format!("run --config restored/{node}/consigner.yaml");
        site.spawn(node, &mut site.command(&line));
    }

    fn cut_power(&mut self) {
        let cluster = &mut self.watched.cluster;
        cluster.nodes().iter().for_each(|node| cluster.kill(node));
    }

    /// The delay waits for nothing: it is the seeded moment of the return, in any part of an epoch.
    async fn return_power(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.dice.below(4_000) as u64)).await;
        let cluster = &mut self.watched.cluster;
        cluster
            .nodes()
            .iter()
            .for_each(|node| cluster.site.start(node));
    }

    /// The operator stops the other signer, and resumes at once or a little later.
    async fn stop_other_signer(&mut self) {
        self.clients.remove(&Signer::Other);
        let delay = self.dice.below(3) as u64;
        self.pass_epochs(delay).await;
        self.assert_one_signer();
        self.watched.cluster.site.ends(0, RESUME);
        self.until_votes().await;
    }

    fn is_blocked(&self, dir: &str) -> bool {
        self.assert_one_signer();
        self.watched
            .holds(dir)
            .is_some_and(|holds| holds.blocked > 0)
    }

    async fn until_blocked(&self) {
        until("the block", async || self.is_blocked("cluster")).await;
    }

    async fn pass_epochs(&self, epochs: u64) {
        self.watched
            .until_epoch(self.watched.cluster.epoch() + epochs)
            .await;
    }

    /// Waits until every key has voted after this epoch.
    async fn until_votes(&self) {
        let next = self.watched.cluster.epoch() + 1;
        until("a vote of every key", async || {
            let votes = self.votes.lock().unwrap();
            let has_voted =
                |key: &PublicKey| votes.range((*key, next)..=(*key, Epoch::MAX)).count() > 0;
            self.watched.cluster.keys().iter().all(has_voted)
        })
        .await;
    }

    /// Waits for a double vote. Then it stops the other program, and forgets the votes so far.
    async fn until_double_vote(&mut self) {
        let has_double = || {
            self.votes
                .lock()
                .unwrap()
                .values()
                .any(|signers| signers.len() > 1)
        };
        until("a double vote", async || has_double()).await;
        self.clients.remove(&Signer::Other);
        self.pass_epochs(2).await;
        self.votes.lock().unwrap().clear();
    }

    fn assert_one_signer(&self) {
        let votes = self.votes.lock().unwrap();
        let doubles: Vec<_> = votes
            .iter()
            .filter(|(_, signers)| signers.len() > 1)
            .collect();
        assert!(doubles.is_empty(), "double votes: {doubles:?}");
    }
}
