//! The hosts of the nodes: their disks, their distances, and the faults of both.

use super::{Options, Victim};
use crate::fleet::Host;
use crate::namespaces::network::{self, CLIENTS, Link, Links, Network};
use crate::namespaces::switches::{Switch, Switches, compile_library};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) const HOSTS: RangeInclusive<u64> = 1..=4;
const API_PORT: u16 = 9000;

/// It carries a payload twice before its deadline, in hexadecimal and beside the votes.
const PAYLOAD_UPLINK_KILOBITS_PER_SECOND: u32 = 20_000;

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
    uplink_kilobits_per_second: Option<u32>,
    /// The host beside which the clients run.
    nearest: AtomicU64,
    disks: Vec<Switches>,
    network: Network,
}

impl Machines {
    pub async fn new(home: &Path, options: &Options) -> io::Result<Self> {
        compile_library(home).await?;
        let dirs: Vec<_> = HOSTS
            .map(|id| (id, home.join(format!("machine{id}"))))
            .collect();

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
            has_sites: options.sites,
            uplink_kilobits_per_second: options
                .payloads
                .then_some(PAYLOAD_UPLINK_KILOBITS_PER_SECOND),
            nearest: AtomicU64::new(1),
            disks,
            network,
        })
    }

    /// Until the next repair, there is no distance between the hosts.
    pub fn gather(&self) {
        self.network.set(&Links::new());
    }

    pub fn nearest(&self) -> u64 {
        self.nearest.load(Ordering::Relaxed)
    }

    pub fn move_clients(&self, nearest: u64) {
        self.nearest.store(nearest, Ordering::Relaxed);
        self.network.set(&self.intact_links());
    }

    /// The node that a fault strikes. Of the followers, it is the one that a sidecar asks first.
    pub fn victim(&self, victim: Option<Victim>, leader: u64) -> u64 {
        let followers = (1..=3).filter(|id| *id != leader);
        let nearest = followers.min_by_key(|id| round_trip(self.nearest(), *id));
        nearest
            .filter(|_| victim == Some(Victim::Follower))
            .unwrap_or(leader)
    }

    /// Changes both directions of the links between this host and the others.
    pub fn disturb_links(&self, id: u64, others: impl Iterator<Item = u64>, change: fn(&mut Link)) {
        let mut links = self.intact_links();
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
        self.network.set(&self.intact_links());
        self.delay_writes(HOSTS, 0)
    }

    fn intact_links(&self) -> Links {
        let mut links = if self.has_sites {
            links_between_sites(self.nearest())
        } else {
            Links::new()
        };
        for host in HOSTS {
            links
                .entry((CLIENTS, host))
                .or_default()
                .uplink_kilobits_per_second = self.uplink_kilobits_per_second;
        }
        links
    }
}

/// The hosts of the nodes, and that of the clients.
pub(super) fn all_hosts() -> impl Iterator<Item = u64> {
    HOSTS.chain([CLIENTS])
}

const fn round_trip(from: u64, to: u64) -> Duration {
    Duration::from_millis(ROUND_TRIPS_MS[from as usize - 1][to as usize - 1])
}

fn links_between_sites(nearest: u64) -> Links {
    let site = |host| if host == CLIENTS { nearest } else { host };
    let link = |from, to| Link {
        delay: round_trip(site(from), site(to)) / 2,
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
        let links = links_between_sites(1);
        let round_trip =
            |from, to| (links[&(from, to)].delay + links[&(to, from)].delay).as_millis();
        assert_eq!(
            HOSTS.map(|id| round_trip(CLIENTS, id)).collect::<Vec<_>>(),
            [0, 15, 150, 80]
        );
        assert_eq!(round_trip(2, 3), 80);
    }
}
