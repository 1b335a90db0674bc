//! A seeded operator moves keys in and out, replaces hosts and restores the cluster, while commands
//! are killed and one member forges log entries. It knows only what the commands print and their
//! exit codes, and runs a key in a second signer as soon as they say that it may.

#![expect(
    clippy::print_stdout,
    reason = "a failed test shows what the operator saw"
)]

mod fault;
mod interrupted;
mod jobs;
mod judge;
mod mistakes;
mod rivals;

use super::front::{Front, Handling};
use super::threshold::cluster::Cluster;
use consigner_rules::{PublicKey, Root};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::process::Process;
use consigner_testkit::seed::Dice;
use consigner_testkit::wait::eventually;
use fault::{Fault, Lie};
use judge::Judge;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;

#[derive(Debug, Clone, Copy)]
enum Job {
    Import,
    /// Imports a folder from which the keystores of deleted keys were never removed.
    ImportOldFolder,
    Delete,
    List,
    Retire,
    Replace,
    /// Moves a key away, and then replaces all hosts but one.
    Renew,
    BackUp,
    Restore,
}

/// For a test in which the second signer begins without keys.
const NO_KEYS_ELSEWHERE: usize = 0;

/// Each run does these in another order.
const JOBS: [(Job, usize); 9] = [
    (Job::Import, 7),
    (Job::ImportOldFolder, 2),
    (Job::Delete, 4),
    (Job::List, 3),
    (Job::Retire, 1),
    (Job::Replace, 1),
    (Job::Renew, 1),
    (Job::BackUp, 1),
    (Job::Restore, 1),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn whole_keys_never_sign_in_two_places() {
    play(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn threshold_keys_never_sign_in_two_places_though_a_node_lies() {
    play(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn one_node_alone_does_not_name_the_chain_of_a_history() {
    let mut operator = Operator::install(3, true).await;
    operator.start_validators(NO_KEYS_ELSEWHERE).await;
    operator.cluster.kill("node3");
    let key = *operator.here.first().unwrap();
    operator.until_all_vote().await;

    let root = operator.cluster.chain.network().genesis_validators_root();
    operator.front.meddle(move |_| {
        Handling::Forward(Box::new(move |mut answer| {
            let [own, other] = [root.unwrap(), Root([0; 32])].map(|root| root.to_string());
            answer.body = String::from_utf8_lossy(&answer.body)
                .replace(&own, &other)
                .into();
            Some(answer)
        }))
    });
    // The front meddles only with one command.
    for has_left in [false, true] {
        operator.delete(key, Fault::default()).await;
        assert_eq!(operator.judge.elsewhere.contains(&key), has_left);
    }
}

async fn play(has_shares: bool) {
    let hosts = if has_shares { 4 } else { 3 };
    let mut operator = Operator::install(hosts, has_shares).await;
    // In a gradual migration, a key still signs where it always has.
    let keys_elsewhere = operator.dice.below(2);
    operator.start_validators(keys_elsewhere).await;

    let mut jobs: Vec<_> = JOBS
        .into_iter()
        .flat_map(|(job, times)| vec![job; times])
        .collect();
    while !jobs.is_empty() {
        let job = jobs.swap_remove(operator.dice.below(jobs.len()));
        println!("\n=== {job:?}");
        match job {
            Job::Import => operator.import().await,
            Job::ImportOldFolder => operator.import_old_folder().await,
            Job::Delete => operator.move_away().await,
            Job::List => drop(operator.list().await),
            Job::Retire => operator.retire().await,
            Job::Replace => operator.replace(1).await,
            Job::Renew => operator.renew().await,
            Job::BackUp => operator.back_up().await,
            Job::Restore => operator.restore().await,
        }
        operator.try_to_slash().await;
    }

    operator.settle().await;
    operator.until_all_vote().await;
    operator.try_to_slash().await;
}

struct Operator {
    cluster: Cluster,
    front: Arc<Front>,
    judge: Judge,
    dice: Dice,
    has_shares: bool,
    /// Whether the first member forges log entries.
    has_liar: bool,
    /// The id of the node at each place.
    nodes: BTreeMap<u16, u64>,
    /// The keys that a command has confirmed. Those that are neither here nor elsewhere run nowhere.
    here: BTreeSet<PublicKey>,
    /// The keys that this cluster has reported as deleted, and that have stayed out.
    deleted: BTreeSet<PublicKey>,
    in_backup: BTreeSet<PublicKey>,
}

/// How a command has ended.
struct Said {
    /// `None` if it was killed.
    code: Option<i32>,
    text: String,
}

impl Operator {
    async fn install(hosts: u16, has_shares: bool) -> Self {
        let flags = if has_shares { "--threshold" } else { "" };
        let cluster = Cluster::init(hosts, flags);
        let mut operator = Self {
            front: Front::serve(&cluster.site, &["admin"]).await,
            cluster,
            judge: Judge::new(),
            dice: Dice::seeded(),
            has_liar: has_shares,
            has_shares,
            nodes: (1..=hosts).zip(1..).collect(),
            here: BTreeSet::new(),
            deleted: BTreeSet::new(),
            in_backup: BTreeSet::new(),
        };

        wait_for_room();
        for node in operator.cluster.nodes() {
            operator.start(&node);
        }
        operator
            .must("cluster init --dir cluster --wait 2min")
            .await;
        operator.cluster.until_ready();
        operator
    }

    /// Leaves the first keys to the second signer, imports the others, and takes a backup.
    async fn start_validators(&mut self, keys_elsewhere: usize) {
        let keys = self.cluster.keys();
        let (elsewhere, here) = keys.split_at(keys_elsewhere);
        self.judge.elsewhere.extend(elsewhere);
        self.here.extend(here);
        self.back_up().await;
        self.until_all_vote().await;
    }

    fn start(&mut self, node: &str) {
        let site = &mut self.cluster.site;
        let mut run = self.front.run_command(site, node);
        site.spawn(node, &mut run);
    }

    async fn try_to_slash(&mut self) {
        let keys = self.cluster.keys();
        self.judge
            .try_to_slash(&self.cluster, &self.front, &keys)
            .await;
    }

    async fn until_all_vote(&mut self) {
        let keys = self.cluster.keys();
        self.judge.until_all_vote(&self.cluster, &keys).await;
    }

    /// `lies` are those that could mislead the command.
    fn draw_fault(&mut self, lies: &[Lie]) -> Fault {
        let changes = if self.has_shares { 3 } else { 1 };
        let is_honest = !self.has_liar || lies.is_empty() || self.dice.below(3) == 0;
        Fault {
            lie: (!is_honest).then(|| lies[self.dice.below(lies.len())]),
            dies_at: (self.dice.below(4) == 0).then(|| self.dice.below(changes)),
            arrives: self.dice.below(2) == 0,
        }
    }

    async fn must(&mut self, line: &str) -> String {
        let said = self.run(line, Fault::default()).await;
        assert_eq!(said.code, Some(0), "{line}");
        said.text
    }

    /// Adds `--old-holders-stopped` if the command asks for it, since that is always true here.
    async fn run(&mut self, line: &str, fault: Fault) -> Said {
        const WAIVER: &str = "--old-holders-stopped";
        if let Some(lie) = fault.lie {
            self.forge(lie).await;
        }

        let said = self.run_once(line, fault);
        if said.code != Some(0)
            && said.text.contains(&format!("pass {WAIVER}"))
            && !line.contains(WAIVER)
        {
            return self.run_once(&format!("{line} {WAIVER}"), fault);
        }
        said
    }

    async fn forge(&self, lie: Lie) {
        let keys = match lie {
            Lie::Hides => self.here.first().copied().into_iter().collect::<Vec<_>>(),
            Lie::Invents => self.judge.elsewhere.clone().into_iter().collect::<Vec<_>>(),
            Lie::Relists => self.deleted.clone().into_iter().collect::<Vec<_>>(),
        };
        self.front.write_to_log(&keys, lie != Lie::Hides).await;
    }

    fn run_once(&self, line: &str, fault: Fault) -> Said {
        let site = &self.cluster.site;
        site.shell("rm -f exported.json");
        let file = File::create(site.path("said")).unwrap();
        let held = fault.hold_call(&self.front);
        let mut command = site.command(line);
        command
            .stdin(std::process::Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file);

        let mut child = Process(command.spawn().unwrap());
        let status = eventually(line, || {
            if held.is_cancelled() {
                child.kill().unwrap();
            }
            child.try_wait().unwrap()
        });
        self.front.stop_meddling();

        let text = site.read("said");
        println!("$ consigner {line}\n{fault:?}, {status}\n{text}");
        Said {
            code: status.code(),
            text,
        }
    }
}
