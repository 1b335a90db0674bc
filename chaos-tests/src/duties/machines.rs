//! The hosts of the nodes: their disks, their distances, and the faults of both.

use crate::fleet::Host;
use crate::namespaces::network::{self, CLIENTS, Link, Links, Network};
use crate::namespaces::switches::{Switch, Switches, compile_library};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

pub(super) const HOSTS: RangeInclusive<u64> = 1..=4;
const API_PORT: u16 = 9000;

/// The host beside which the clients run.
pub(super) const NEAREST: u64 = 1;

/// Between the hosts, if each has a site of its own. Only threshold keys use the fourth: with two of
/// their holders, one site could stop them.
const ROUND_TRIPS_MS: [[u64; 4]; 4] = [
    [0, 15, 150, 80],
    [15, 0, 80, 80],
    [150, 80, 0, 80],
    [80, 80, 80, 0],
];

/// The network namespaces and disks of the nodes, numbered from 1.
pub(super) struct Machines {
    pub hosts: Vec<Host>,
    pub has_sites: bool,
    disks: Vec<Switches>,
    network: Network,
}

impl Machines {
    pub async fn new(home: &Path, has_sites: bool) -> io::Result<Self> {
        compile_library(home).await?;
        let dirs = Vec::from_iter(HOSTS.map(|id| (id, home.join(format!("machine{id}")))));

        let (mut hosts, mut disks) = (Vec::new(), Vec::new());
        for (id, dir) in &dirs {
            std::fs::create_dir(dir)?;
            disks.push(Switches::create(dir)?);
            hosts.push(Host {
                name: network::address(*id),
                port: API_PORT,
                launcher: vec![
                    "nsenter".to_owned(),
                    format!("--net={}/net", dir.display()),
                    "env".to_owned(),
                    format!("LD_PRELOAD={}/preload.so", home.display()),
                    format!("CHAOS_SWITCHES={}/switches", dir.display()),
                    "CHAOS_CHILDREN=1".to_owned(),
                ],
            });
        }

        let network = Network::new(0, dirs.iter().map(|(id, dir)| (*id, dir.as_path()))).await?;
        Ok(Self {
            hosts,
            has_sites,
            disks,
            network,
        })
    }

    /// Until the next repair, there is no distance between the hosts.
    pub fn gather(&self) {
        self.network.set(&intact_links(false));
    }

    /// Changes both directions of the links between this host and the others.
    pub fn disturb_links(&self, id: u64, others: impl Iterator<Item = u64>, change: fn(&mut Link)) {
        let mut links = intact_links(self.has_sites);
        for ends in others.flat_map(|other| [(id, other), (other, id)]) {
            change(links.entry(ends).or_default());
        }
        self.network.set(&links);
    }

    pub fn delay_writes(
        &self,
        ids: impl IntoIterator<Item = u64>,
        delay_ms: u32,
    ) -> io::Result<()> {
        ids.into_iter()
            .try_for_each(|id| self.disks[id as usize - 1].set(Switch::FsyncDelay, delay_ms.into()))
    }

    pub fn can_delay_writes(&self) -> io::Result<bool> {
        self.disks[0].are_obeyed()
    }

    pub fn repair(&self) -> io::Result<()> {
        self.network.set(&intact_links(self.has_sites));
        self.delay_writes(HOSTS, 0)
    }
}

/// The hosts of the nodes, and that of the clients.
pub(super) fn all_hosts() -> impl Iterator<Item = u64> {
    HOSTS.chain([CLIENTS])
}

fn intact_links(has_sites: bool) -> Links {
    if !has_sites {
        return Links::new();
    }
    let site = |host| if host == CLIENTS { NEAREST } else { host } as usize - 1;
    let link = |from, to| Link {
        delay: Duration::from_millis(ROUND_TRIPS_MS[site(from)][site(to)]) / 2,
        ..Link::default()
    };
    all_hosts()
        .flat_map(|from| all_hosts().map(move |to| ((from, to), link(from, to))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_are_as_far_from_each_node_as_the_nearest_is() {
        let links = intact_links(true);
        let round_trip =
            |from, to| (links[&(from, to)].delay + links[&(to, from)].delay).as_millis();
        assert_eq!(
            Vec::from_iter(HOSTS.map(|id| round_trip(CLIENTS, id))),
            [0, 15, 150, 80]
        );
        assert_eq!(round_trip(2, 3), 80);
    }
}
