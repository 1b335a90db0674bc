//! Every directed graph of three and five nodes, with the leader in every place, played with the
//! real driver.

use crate::tests::simulation::{Sim, ms};
use std::collections::BTreeMap;

/// Only every n-th five-node network with one-way loss is played, unless `CONSIGNER_ALL_NETWORKS`
/// is set.
const STRIDE: usize = 151;

/// The links that work, one bit for each direction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    nodes: u64,
    links: usize,
}

impl Network {
    fn ids(self) -> impl Iterator<Item = u64> {
        1..=self.nodes
    }

    fn pairs(self) -> impl Iterator<Item = (u64, u64)> {
        self.ids().flat_map(move |from| {
            self.ids()
                .filter(move |to| *to != from)
                .map(move |to| (from, to))
        })
    }

    fn bit(self, from: u64, to: u64) -> usize {
        1 << ((from - 1) * (self.nodes - 1) + (to - 1) - u64::from(to > from))
    }

    fn has(self, from: u64, to: u64) -> bool {
        from == to || self.links & self.bit(from, to) != 0
    }

    fn with(self, works: impl Fn(u64, u64) -> bool) -> Self {
        let links = self
            .pairs()
            .filter(|(from, to)| works(*from, *to))
            .map(|(from, to)| self.bit(from, to))
            .sum();
        Self { links, ..self }
    }

    /// Who can call whom if a missing link loses all packets: TCP needs both directions.
    fn both_ways(self) -> Self {
        self.with(|from, to| self.has(from, to) && self.has(to, from))
    }

    /// Who can call whom if a missing link is a closed port: the other side lends a connection.
    fn either_way(self) -> Self {
        self.with(|from, to| self.has(from, to) || self.has(to, from))
    }

    fn through_one_member(self) -> Self {
        self.with(|from, to| {
            self.ids()
                .any(|between| self.has(from, between) && self.has(between, to))
        })
    }

    fn reaches_quorum(self, id: u64) -> bool {
        self.ids().filter(|other| self.has(id, *other)).count() > self.ids().count() / 2
    }
}

fn permutations(items: &[u64]) -> Vec<Vec<u64>> {
    if items.is_empty() {
        return vec![Vec::new()];
    }

    let with_first = |first: &u64| {
        let rest: Vec<u64> = items.iter().copied().filter(|item| item != first).collect();
        permutations(&rest)
            .into_iter()
            .map(|tail| std::iter::once(*first).chain(tail).collect())
            .collect::<Vec<_>>()
    };
    items.iter().flat_map(with_first).collect()
}

/// A cluster with a leader, and that leader.
fn led(nodes: u64) -> (Sim, u64) {
    let all: Vec<u64> = (1..=nodes).collect();
    let mut sim = Sim::new(nodes);
    sim.until_led(&all);
    sim.run(ms(300));
    let leader = sim.leader_of(&all).unwrap();
    (sim, leader)
}

/// All networks that differ by more than the names of the followers.
fn networks(nodes: u64) -> Vec<Network> {
    let (_, leader) = led(nodes);
    let name = |renaming: &[u64], id: u64| renaming[usize::try_from(id - 1).unwrap()];
    let mut renamings = permutations(&(1..=nodes).collect::<Vec<_>>());
    renamings.retain(|renaming| name(renaming, leader) == leader);

    let mut seen = vec![false; 1 << (nodes * (nodes - 1))];
    let mut found = Vec::new();
    for links in 0..seen.len() {
        if !seen[links] {
            let network = Network { nodes, links };
            for renaming in &renamings {
                seen[network
                    .with(|from, to| network.has(name(renaming, from), name(renaming, to)))
                    .links] = true;
            }
            found.push(network);
        }
    }

    found
}

/// Cuts all links but these. If any node reaches a quorum, one node must become leader and stay
/// leader.
fn play(network: Network) -> Option<u64> {
    let (mut sim, _) = led(network.nodes);
    sim.cut = network
        .pairs()
        .filter(|(from, to)| !network.has(*from, *to))
        .collect();
    sim.run(ms(4_000));

    let leads = |sim: &Sim, id: u64| sim.nodes[&id].leads && !sim.nodes[&id].driver.lacks_quorum();
    let leaders: Vec<u64> = network.ids().filter(|id| leads(&sim, *id)).collect();
    let has_quorum = network
        .ids()
        .any(|id| network.both_ways().reaches_quorum(id));
    assert_eq!(
        leaders.len(),
        usize::from(has_quorum),
        "without {:?}: {leaders:?}, stood: {:?}",
        sim.cut,
        sim.stood
    );

    let leader = *leaders.first()?;
    let elections = sim.stood.len();
    sim.run(ms(3_000));
    assert!(leads(&sim, leader), "without {:?}: it leads on", sim.cut);
    assert_eq!(
        sim.stood.len(),
        elections,
        "without {:?}: nobody stands against it",
        sim.cut
    );

    Some(leader)
}

#[test]
#[ignore = "slow"]
fn whoever_reaches_a_quorum_directly_or_through_one_member_can_call_a_leader() {
    // Many networks come down to the same calls.
    let mut played = BTreeMap::new();
    let mut is_led = |direct: Network| {
        // A tunnel may lead through other tunnels.
        let tunnelled = direct.through_one_member().through_one_member();
        let [before, leader] =
            [direct, tunnelled].map(|calls| *played.entry(calls).or_insert_with(|| play(calls)));
        assert_eq!(
            before.is_some(),
            leader.is_some(),
            "no election waits for tunnels"
        );

        let near = direct.through_one_member();
        for id in direct.ids().filter(|id| near.reaches_quorum(*id)) {
            assert!(
                leader.is_some_and(|leader| tunnelled.has(id, leader)),
                "{:b}: node {id}",
                direct.links
            );
        }

        leader.is_some()
    };

    for (nodes, expected) in [(3, (36, 21, 35)), (5, (45_960, 30_381, 45_945))] {
        let all = networks(nodes);
        let led_without_packets = all
            .iter()
            .filter(|network| is_led(network.both_ways()))
            .count();
        let led_with_closed_ports = all
            .iter()
            .filter(|network| is_led(network.either_way()))
            .count();

        assert_eq!(
            (all.len(), led_without_packets, led_with_closed_ports),
            expected
        );
    }
}

/// Worse than TCP has it for long: a request arrives, and its answer never does.
#[test]
#[ignore = "slow"]
fn messages_that_pass_one_way_only_change_nothing() {
    let stride = if std::env::var_os("CONSIGNER_ALL_NETWORKS").is_some() {
        1
    } else {
        STRIDE
    };

    for network in networks(3)
        .into_iter()
        .chain(networks(5).into_iter().step_by(stride))
    {
        play(network);
    }
}
