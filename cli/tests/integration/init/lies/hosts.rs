//! The jobs of several commands, between which nodes stop and start.

use super::lab::{Lab, Said};
use crate::init::threshold::life::printed_commands;
use consigner_testkit::wait::until;
use consigner_wire::path;

impl Lab {
    /// Stops the host at this place for good, and prepares its successor. Returns the printed steps.
    pub async fn lose_host(&mut self, place: u16) -> String {
        // That saves an election.
        let transfer = "cluster transfer-leader --dir cluster --to 2";
        until(transfer, async || self.run(transfer).is_success()).await;

        let new = self.ids.iter().max().unwrap() + 1;
        let old = std::mem::replace(&mut self.ids[usize::from(place) - 1], new);
        self.kill(&format!("node{old}"));
        let site = &self.cluster.site;
        let host = site.host(place);
        site.ends(
            0,
            &format!("init node --dir cluster {host} --replaces {old}"),
        )
    }

    pub async fn is_member(&self, id: u64) -> bool {
        // The first node is the only member when a restore begins.
        let place = if self.ids[0] == 1 { 1 } else { 2 };
        let status = self.get(place, path::CLUSTER_STATUS).await;
        status["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .any(|node| node["id"] == id)
    }

    /// Takes those of these steps that are left, until one fails.
    pub async fn replace_host(&mut self, steps: &str, wait: &str) -> Said {
        let new = *self.ids.iter().max().unwrap();
        let node = format!("node{new}");
        let has_joined = self.is_member(new).await;
        if !has_joined {
            self.kill(&node);
            self.cluster
                .site
                .shell(&format!("rm -rf cluster/{node}/{{data,join-token}}"));
        }

        let mut said = Said::default();
        for line in printed_commands(steps).filter(|line| !has_joined || line.starts_with("keys "))
        {
            if line.starts_with("run ") {
                self.start(&node);
                continue;
            }
            said = self.run(&format!("{} --json", line.replace("--wait 2m", wait)));
            if !said.is_success() {
                break;
            }
        }
        said
    }

    /// Takes a backup, stops all nodes, and writes the directory of their successors.
    pub fn lose_cluster(&mut self) {
        let site = &self.cluster.site;
        site.write("PASSPHRASE", "a passphrase for the test");
        site.shell("rm -f BACKUP");
        site.ends(
            0,
            "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
        );

        self.kill_all();
        self.restores += 1;
        let site = &self.cluster.site;
        let lost = format!("lost{}", self.restores);
        site.shell(&format!("mv cluster {lost}"));
        site.ends(0, &format!("init restore --dir {lost} --to cluster"));
    }

    /// Repeats `consigner restore` for as long as it asks for further nodes to be started.
    pub fn restore(&mut self, line: &str) -> Said {
        loop {
            let said = self.run(line);
            let starts = printed_commands(&said.text).filter(|line| line.starts_with("run "));
            let nodes = starts.map(|line| line.split('/').nth(1).unwrap().to_owned());
            let nodes: Vec<_> = nodes.filter(|node| !self.running.contains(node)).collect();
            if nodes.is_empty() {
                return said;
            }
            nodes.iter().for_each(|node| self.start(node));
        }
    }
}
