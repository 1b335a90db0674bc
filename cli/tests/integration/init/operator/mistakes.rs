//! A site loses power, and the operator restores in a hurry: from any copy of the directory, with
//! attempts that it gives up, and with its word for hosts that then come back.

use super::fault::Fault;
use super::{NO_KEYS_ELSEWHERE, Operator, Said};
use crate::init::site::assert_says;
use crate::init::threshold::life::printed_commands;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::wait::until;
use std::collections::BTreeSet;

/// The place of the new cluster's second node. The first takes over the first old host.
const SPARE_PLACE: u16 = 5;

#[derive(Debug, Clone, Copy)]
enum SecondThoughts {
    None,
    GoesBack,
    StartsAgain,
    /// The power returns before the floor is set, and is cut once more.
    MeetsOldHosts,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_mistake_leaves_two_clusters_with_whole_keys() {
    play(3, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_mistake_leaves_two_clusters_with_shares() {
    play(4, true).await;
}

async fn play(hosts: u16, has_shares: bool) {
    let mut operator = Operator::install(hosts, has_shares).await;
    operator.has_liar = false;
    operator
        .cluster
        .site
        .shell("mkdir safe; tar -cf - -C cluster --exclude data . | tar -xpf - -C safe");
    operator.start_validators(NO_KEYS_ELSEWHERE).await;

    let uses_old_copy = operator.dice.below(2) == 0;
    if uses_old_copy {
        operator.replace(usize::from(hosts) - 1).await;
        operator.back_up().await;
    }
    let leaving = *operator.here.first().unwrap();
    operator.delete(leaving, Fault::default()).await;

    let mut blackout = Blackout::begin(operator, if uses_old_copy { "safe" } else { "lost" }).await;
    // It says this only once.
    blackout.restore(&format!("--deleted {leaving}")).await;
    blackout.finish_restore().await;
    assert_says(&blackout.restore("").await.text, &["has finished before"]);

    if blackout.operator.dice.below(2) == 0 {
        blackout.operator.until_all_vote().await;
    }
    blackout.switch_on();
    blackout.until_old_nodes_stop().await;
    assert_eq!(
        blackout.named.len(),
        blackout.dark.len(),
        "an old member was never named"
    );
    blackout.operator.until_all_vote().await;
    blackout.operator.try_to_slash().await;
}

struct Blackout {
    operator: Operator,
    /// The folders of the nodes without power.
    dark: Vec<String>,
    /// The hosts for which the restore has demanded the operator's word.
    named: BTreeSet<String>,
    /// The nodes of the present attempt that run.
    started: Vec<String>,
}

impl Blackout {
    async fn begin(mut operator: Operator, copy: &str) -> Self {
        println!("\n=== a blackout, and a restore from the directory {copy}");
        let nodes: Vec<_> = operator
            .nodes
            .values()
            .map(|id| format!("node{id}"))
            .collect();
        nodes.iter().for_each(|node| operator.cluster.kill(node));
        let site = &operator.cluster.site;
        site.shell(&format!(
            "mv cluster lost; mkdir dark; cd lost; mv {} ../dark",
            nodes[1..].join(" ")
        ));

        let mut hosts = vec![site.host(1), site.host(SPARE_PLACE)];
        hosts.resize_with(nodes.len(), || format!("127.0.0.1:{}", reserve_nodes(1)));
        operator
            .must(&format!(
                "init restore --dir {copy} --to cluster --host {}",
                hosts.join(",")
            ))
            .await;
        operator.judge.place = SPARE_PLACE;
        Self {
            operator,
            dark: nodes[1..]
                .iter()
                .map(|node| format!("dark/{node}"))
                .collect(),
            named: BTreeSet::new(),
            started: Vec::new(),
        }
    }

    /// Runs the restore once, and does what it asks for.
    async fn restore(&mut self, flags: &str) -> Said {
        let keys = if self.operator.has_shares {
            "--web3signer-config keys"
        } else {
            ""
        };
        let off: String = self
            .named
            .iter()
            .map(|host| format!(" --switched-off {host}"))
            .collect();
        let line = format!(
            "restore --dir cluster --yes --backup BACKUP --passphrase-file PASSPHRASE {keys}{off} {flags}"
        );
        let said = self.operator.run(&line, Fault::default()).await;

        let named = said
            .text
            .lines()
            .filter_map(|line| line.split_once("add --switched-off "));
        self.named.extend(named.map(|(_, host)| host.to_owned()));
        for command in printed_commands(&said.text).filter(|_| said.code == Some(3)) {
            let node = command.split('/').nth(1).unwrap();
            self.operator.start(node);
            self.started.push(node.to_owned());
        }
        self.started.iter().for_each(|node| self.until_runs(node));
        said
    }

    async fn finish_restore(&mut self) {
        // It stops once for the first node, and once for the others.
        let nodes = [1, self.operator.nodes.len()][self.operator.dice.below(2)];
        self.start_nodes(nodes).await;

        let choices = [
            SecondThoughts::None,
            SecondThoughts::GoesBack,
            SecondThoughts::StartsAgain,
            SecondThoughts::MeetsOldHosts,
        ];
        let thoughts = choices[self.operator.dice.below(choices.len())];
        println!("\n=== {thoughts:?}");
        match thoughts {
            SecondThoughts::None => {}
            SecondThoughts::GoesBack => {
                self.stop_attempt();
                assert_eq!(self.restore("--go-back").await.code, Some(0));
            }
            SecondThoughts::StartsAgain => {
                self.stop_attempt();
                self.operator.cluster.site.shell("mv cluster abandoned");
                self.operator
                    .must("init restore --dir abandoned --to cluster")
                    .await;
            }
            SecondThoughts::MeetsOldHosts => {
                self.switch_on();
                self.dark
                    .iter()
                    .for_each(|dark| self.until_runs(&process_name(dark)));
                assert_says(&self.restore("").await.text, &["is not switched off"]);
                self.dark
                    .iter()
                    .for_each(|dark| self.operator.cluster.kill(&process_name(dark)));
            }
        }

        self.start_nodes(self.operator.nodes.len()).await;
        assert_eq!(self.restore("").await.code, Some(0));
    }

    async fn start_nodes(&mut self, count: usize) {
        while self.started.len() < count {
            assert_eq!(self.restore("").await.code, Some(3));
        }
    }

    fn until_runs(&self, process: &str) {
        self.operator.cluster.site.until_started(process);
    }

    fn stop_attempt(&mut self) {
        for node in self.started.drain(..) {
            self.operator.cluster.kill(&node);
        }
    }

    fn switch_on(&mut self) {
        let site = &mut self.operator.cluster.site;
        for folder in &self.dark {
            site.spawn(
                &process_name(folder),
                &mut site.command(&format!("run --config {folder}/consigner.yaml")),
            );
        }
    }

    /// Meanwhile, a validator client at the old site asks for other votes than the one at the new.
    async fn until_old_nodes_stop(&mut self) {
        let Operator {
            cluster,
            judge,
            here,
            ..
        } = &mut self.operator;
        until("the end of the old nodes", async || {
            judge
                .try_two_clusters(cluster, *here.first().unwrap())
                .await;
            self.dark
                .iter()
                .all(|dark| cluster.site.has_ended(&process_name(dark)))
        })
        .await;
    }
}

fn process_name(folder: &str) -> String {
    folder.replace('/', "-")
}
