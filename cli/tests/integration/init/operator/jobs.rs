//! What the operator does, and what it concludes from each command.

use super::Operator;
use super::fault::{Fault, Lie};
use crate::init::threshold::life::{printed_commands, restore_by_hand};
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_testkit::wait::until;
use std::collections::BTreeSet;

const LIST: &str = "keys list --dir cluster";

impl Operator {
    pub async fn import(&mut self) {
        let Some(key) = self.draw_key(&self.here.clone()) else {
            return;
        };
        let was_elsewhere = self.judge.elsewhere.contains(&key);
        let flags = match self.judge.stop_elsewhere(key, &self.cluster) {
            Some(history) => {
                self.cluster.site.write("history.json", &history);
                "--slashing-protection history.json --yes".to_owned()
            }
            None => format!("--accept {key}"),
        };
        self.deleted.remove(&key);

        let import = self.import_command(&[key].into());
        let fault = self.draw_fault(&[]);
        let said = self.run(&format!("{import} {flags}"), fault).await;
        match said.code {
            Some(0) => drop(self.here.insert(key)),
            // The help says that this run has added no key.
            Some(1) if was_elsewhere => self.judge.start_elsewhere(key, None),
            _ => {}
        }
    }

    /// The manual says that a deleted key stays out unless it comes with its history.
    pub async fn import_old_folder(&mut self) {
        let import = self.import_command(&(&self.here | &self.deleted));
        let fault = self.draw_fault(&[Lie::Invents]);
        self.run(&import, fault).await;
    }

    pub async fn move_away(&mut self) {
        if let Some(key) = self.draw_key(&self.judge.elsewhere.clone()) {
            let fault = self.draw_fault(&[Lie::Hides]);
            self.delete(key, fault).await;
        }
    }

    /// Returns the listed keys. If the command succeeds, the others are not here.
    pub async fn list(&mut self) -> Vec<PublicKey> {
        let fault = self.draw_fault(&[Lie::Hides]);
        let said = self.run(LIST, fault).await;
        let (listed, absent): (Vec<_>, Vec<_>) = self
            .cluster
            .keys()
            .into_iter()
            .partition(|key| said.text.contains(&key.to_string()));
        for key in absent.into_iter().filter(|_| said.code == Some(0)) {
            self.here.remove(&key);
            self.judge.start_elsewhere(key, None);
        }
        listed
    }

    pub async fn retire(&mut self) {
        for key in self.list().await {
            let fault = self.draw_fault(&[]);
            self.delete(key, fault).await;
        }
        self.list().await;
    }

    /// The first host stays, since it is the one that lies.
    pub async fn replace(&mut self, count: usize) {
        let others: Vec<_> = self.nodes.keys().copied().skip(1).collect();
        let first = self.dice.below(others.len());
        for place in others.into_iter().cycle().skip(first).take(count) {
            // A host is taken away only while the status allows it.
            if self
                .run("cluster status --dir cluster", Fault::default())
                .await
                .code
                != Some(0)
            {
                self.settle().await;
            }

            let new = self.nodes.values().max().unwrap() + 1;
            let old = self.nodes.insert(place, new).unwrap();
            self.cluster.kill(&format!("node{old}"));
            let host = self.cluster.site.host(place);
            let steps = self
                .must(&format!("init node --dir cluster {host} --replaces {old}"))
                .await;
            self.follow(&steps, &[Lie::Invents, Lie::Hides]).await;
        }
    }

    pub async fn renew(&mut self) {
        self.move_away().await;
        self.replace(self.nodes.len() - 1).await;
        self.import_old_folder().await;
    }

    pub async fn back_up(&mut self) {
        self.settle().await;
        self.cluster
            .site
            .write("PASSPHRASE", "a passphrase for the test");
        self.cluster.site.shell("rm -f BACKUP");
        self.must("cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE")
            .await;
        self.in_backup = self.here.clone();
    }

    /// Returns the steps of a restore by hand.
    async fn lose_cluster(&mut self) -> String {
        for id in self.nodes.values() {
            self.cluster.kill(&format!("node{id}"));
        }
        self.cluster.site.shell("mv cluster lost");
        self.must("init restore --dir lost --to cluster").await;
        let mut steps = restore_by_hand(&self.cluster.site, "cluster");
        for key in &self.in_backup - &self.here {
            steps = steps.replace(
                "--resume-at-epoch",
                &format!("--deleted {key} --resume-at-epoch"),
            );
        }
        steps
    }

    pub async fn restore(&mut self) {
        let steps = self.lose_cluster().await;
        let are_disks_left = self.has_shares && self.dice.below(2) == 0;
        for id in self.nodes.values().skip(1).filter(|_| are_disks_left) {
            self.cluster.site.shell(&format!(
                "mkdir -m 700 cluster/node{id}/data; cp -p lost/node{id}/data/keyholder-watermarks cluster/node{id}/data"
            ));
        }
        // Holders without their files must believe the log, which is why the manual has the operator
        // check it.
        let lies: &[Lie] = if are_disks_left {
            &[Lie::Relists, Lie::Hides]
        } else {
            &[]
        };
        self.follow(&steps, lies).await;
        self.deleted.clear();
        self.settle().await;
    }

    /// Brings every key to where the operator wants it, while no fault happens.
    pub async fn settle(&mut self) {
        let listed = self.run(LIST, Fault::default()).await.text;
        for key in self.cluster.keys() {
            let has_left =
                self.judge.elsewhere.contains(&key) && !listed.contains(&key.to_string());
            if !self.here.contains(&key) && !has_left {
                self.delete(key, Fault::default()).await;
            }
        }

        if !self.here.is_empty() {
            let accept: String = self
                .here
                .iter()
                .map(|key| format!(" --accept {key}"))
                .collect();
            self.must(&(self.import_command(&self.here) + &accept + " --yes"))
                .await;
        }
        self.cluster.until_ready();
    }

    /// Runs the commands that `init` has printed. The one about keys gets all keystores, and a fault.
    async fn follow(&mut self, steps: &str, lies: &[Lie]) {
        for line in printed_commands(steps) {
            if let Some(path) = line.strip_prefix("run --config cluster/") {
                self.start(path.split_once('/').unwrap().0);
            } else if line.starts_with("keys ") {
                let fault = self.draw_fault(lies);
                self.run(&line, fault).await;
                self.try_to_slash().await;
            } else if line.starts_with("cluster status") {
                // The column READY of the only node. The headline differs if no key was restored.
                self.cluster.until_status_says("  yes\n").await;
            } else if line.starts_with("cluster join-token") {
                // It fails while the others elect a leader in place of the lost host.
                until(&line, async || {
                    self.run(&line, Fault::default()).await.code == Some(0)
                })
                .await;
            } else {
                self.must(&line).await;
            }
        }
    }

    pub async fn delete(&mut self, key: PublicKey, fault: Fault) {
        let line =
            format!("keys delete --dir cluster {key} --slashing-protection-out exported.json");
        let said = self.run(&line, fault).await;
        let was_here = self.here.remove(&key);

        let row = said
            .text
            .lines()
            .find_map(|line| line.strip_prefix(&key.to_string()));
        let Some(status @ ("deleted" | "not_active" | "not_found")) =
            row.and_then(|row| row.split_whitespace().next())
        else {
            return;
        };
        self.deleted
            .extend((was_here && status == "deleted").then_some(key));
        let file = Interchange::parse(self.cluster.site.read("exported.json")).unwrap();
        file.check_genesis(
            &self
                .cluster
                .chain
                .network()
                .genesis_validators_root()
                .unwrap(),
        )
        .unwrap();
        self.judge.start_elsewhere(key, file.reduce().first());
    }

    fn draw_key(&mut self, except: &BTreeSet<PublicKey>) -> Option<PublicKey> {
        let keys = &BTreeSet::from(self.cluster.keys()) - except;
        keys.iter().nth(self.dice.below(keys.len().max(1))).copied()
    }

    /// Fills a folder with just these keys.
    fn import_command(&self, keys: &BTreeSet<PublicKey>) -> String {
        let chosen = (0..)
            .zip(self.cluster.keys())
            .filter(|(_, key)| keys.contains(key));
        let copies: String = chosen
            .map(|(number, _)| format!("; cp -p keys/{number}.yaml chosen"))
            .collect();
        self.cluster
            .site
            .shell(&format!("rm -rf chosen; mkdir chosen{copies}"));
        "keys import --dir cluster --web3signer-config chosen".to_owned()
    }
}
