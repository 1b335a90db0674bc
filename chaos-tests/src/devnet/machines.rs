//! The machines of the nodes and of the beacon nodes, and the links between them.

use super::role::Role;
use crate::namespaces::network::{Link, Links, Network};
use std::io;
use std::path::{Path, PathBuf};

/// The machine of the node by which a cluster grows.
pub(super) const SPARE: u64 = 5;

pub(super) struct Machines {
    network: Network,
}

impl Machines {
    /// Gives each machine a directory and a network namespace.
    pub async fn new(dir: &Path, roles: &[Role]) -> io::Result<Self> {
        let hosts = (1..=SPARE).chain(roles.iter().map(|role| role.host()));
        let machines: Vec<_> = hosts.map(|host| (host, machine_dir(dir, host))).collect();
        for (_, machine) in &machines {
            std::fs::create_dir(machine)?;
        }

        // No link loses packets at random, so the seed has no effect.
        let machines = machines.iter().map(|(host, dir)| (*host, dir.as_path()));
        Ok(Self {
            network: Network::new(0, machines).await?,
        })
    }

    /// Drops all packets between this machine and the others that are named. Clients still reach
    /// all of them.
    pub fn cut(&self, host: u64, others: &[u64]) {
        let cut = Link {
            is_cut: true,
            ..Link::default()
        };
        let others = others.iter().filter(|other| **other != host);
        let links = others.flat_map(|other| [((host, *other), cut), ((*other, host), cut)]);
        self.network.set(&links.collect());
    }

    pub fn reconnect(&self) {
        self.network.set(&Links::new());
    }
}

pub(super) fn machine_dir(dir: &Path, host: u64) -> PathBuf {
    dir.join(format!("machine{host}"))
}
