//! The jobs of several commands, between which nodes stop and start.

use super::lab::{Lab, PLACES, Said};
use crate::init::threshold::life::printed_commands;
use consigner_testkit::wait::until;
use consigner_wire::path;
use std::collections::BTreeSet;

impl Lab {
    /// Stops the host at this place for good, and prepares its successor. Returns the printed steps.
    pub async fn lose_host(&mut self, place: u16) -> String {
        // That saves an election.
        let transfer = "cluster transfer-leader --dir cluster --to 2";
        until(transfer, async || self.run(transfer).is_success()).await;

        let old = self.ids[usize::from(place) - 1];
        if self.cluster.site.has_machines {
            self.wipe(place);
        }
        self.kill(&format!("node{old}"));
        let steps = self.add_node(place, &format!("--replaces {old}"));
        self.ids[usize::from(place) - 1] = self.last_id;
        steps
    }

    /// Runs `init node`, and returns the printed steps.
    fn add_node(&mut self, place: u16, flags: &str) -> String {
        self.last_id += 1;
        let site = &self.cluster.site;
        let line = format!("init node --dir cluster {} {flags}", site.host(place));
        site.ends(0, &line)
    }

    /// Takes the last machine out of the cluster, and prepares a new node on it.
    pub fn prepare_addition(&mut self) {
        self.dismiss(self.ids[3]);
        self.apply();
        self.add_node(4, "");
        self.ids[3] = self.last_id;
    }

    /// Adds a fifth machine to the cluster, and prepares its removal.
    pub fn prepare_removal(&mut self) {
        self.add_node(5, "");
        self.apply();
        self.dismiss(self.last_id);
    }

    fn dismiss(&self, id: u64) {
        let line = format!("init update --dir cluster --remove {id}");
        self.cluster.site.ends(0, &line);
    }

    /// Whether the nodes of the four places run, and are the members.
    pub async fn has_all_hosts(&self) -> bool {
        let runs = |(place, id): (u16, u64)| match self.cluster.site.has_machines {
            true => self.on(place, "systemctl is-active consigner"),
            false => self.running.contains(&format!("node{id}")),
        };
        PLACES.into_iter().zip(self.ids).all(runs) && self.members().await == self.ids.into()
    }

    async fn members(&self) -> BTreeSet<u64> {
        let status = self.get(3, path::CLUSTER_STATUS).await;
        let nodes = status["nodes"].as_array().unwrap().iter();
        nodes.map(|node| node["id"].as_u64().unwrap()).collect()
    }

    /// Takes those of these steps that are left, until one fails.
    pub async fn replace_host(&mut self, steps: &str, wait: &str) -> Said {
        let new = self.last_id;
        let node = format!("node{new}");
        let has_joined = self.members().await.contains(&new);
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
            said = self.run(&format!(
                "{} --json",
                line.replace("--wait 2m", &format!("--wait {wait}"))
            ));
            if !said.is_success() {
                break;
            }
        }
        said
    }

    /// Takes a backup, stops all nodes, and writes the directory of their successors. On machines, the last disk is lost.
    pub fn lose_cluster(&mut self) {
        let site = &self.cluster.site;
        site.shell("rm -f BACKUP");
        site.ends(
            0,
            "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
        );

        self.kill_all();
        if self.cluster.site.has_machines {
            self.wipe(4);
        }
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
