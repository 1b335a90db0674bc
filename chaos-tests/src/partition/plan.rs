//! Which faults a seed plays, and in which order.

use super::Options;
use crate::rng::Rng;
use clap::ValueEnum;
use std::fmt;
use std::str::FromStr;

/// A kind of fault. The seed chooses its victims, its strength and its variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// The nodes fall into groups that cannot hear each other
    Split,
    /// Packets to or from one node are lost
    OneWay,
    /// A firewall lets connections be opened in one direction only
    ClosedPort,
    /// Each node reaches its two neighbours
    Ring,
    /// All reach one node and no other
    Star,
    /// A ring with one link cut
    Chain,
    /// Two groups that only one node connects
    Bridge,
    /// The leader reaches one other node, which the others need for a quorum
    LoneLeader,
    /// The links of one node come and go
    Flap,
    /// Up to 5 % of all packets are lost
    Loss,
    /// Round trips of 40 to 280 ms, with jitter
    Delay,
    /// One client holds more idle connections than a node takes
    IdleFlood,
    /// SIGKILL
    Kill,
    /// SIGKILL for keyholders, which their nodes replace (needs --threshold)
    KillKeyholder,
    /// SIGTERM
    Stop,
    /// SIGSTOP
    Freeze,
    /// A node is away until only a snapshot can bring it back
    Lag,
    /// A wall clock jumps by an hour or by decades
    Clock,
    /// A disk fills up
    FullDisk,
    /// Every fsync fails
    Fsync,
    /// All nodes die; all or a bare quorum come back
    Outage,
    /// All nodes die; one comes back and the operator vouches for it
    AcceptRestart,
    /// A node joins
    Add,
    /// A node leaves
    Remove,
    /// A node is replaced, often while others are away; then those that saw it may be lost
    Replace,
    /// All nodes but one leave, and that one is replaced
    Shrink,
    /// The nodes get new addresses, one after the other
    Move,
    /// Another machine is initialised or restored while the cluster runs
    SecondCluster,
    /// A node starts with an empty disk
    Wipe,
    /// A node starts with an older copy of its disk
    PutBack,
    /// A machine is reverted with its memory (needs CRIU)
    Revert,
    /// All disks return from snapshots of one moment
    Rewind,
    /// The chain stops justifying before or during a power cut
    Stall,
    /// All disks are lost, and `cluster init` runs again
    InitAgain,
    /// The cluster is lost, and restored from a stale disk by an operator who makes mistakes
    Restore,
}

impl Kind {
    /// Why the cluster of this run cannot play it.
    pub(super) fn obstacle(self, options: &Options) -> Option<&'static str> {
        if options.uses_threshold && matches!(self, Self::Shrink | Self::SecondCluster) {
            return Some("a cluster of one node cannot sign with shares; leave out --threshold");
        }
        if !options.uses_threshold && self == Self::KillKeyholder {
            return Some("`kill-keyholder` needs --threshold");
        }
        if options.uses_keyholder && self == Self::Revert {
            return Some(
                "CRIU cannot save a sandboxed keyholder; leave out --keyholder and --threshold",
            );
        }

        (self == Self::Ring && options.nodes < 4)
            .then_some("a ring of three nodes has every link; use --nodes 5")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().unwrap_or_default().get_name())
    }
}

/// Faults that pile up before anything is healed, written `delay+star+kill`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Episode(pub Vec<Kind>);

impl FromStr for Episode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let kind = |name: &str| {
            let unknown = |_| {
                format!(
                    "there is no fault {name:?}; choose from {}",
                    join(Kind::value_variants(), ", ")
                )
            };
            Kind::from_str(name.trim(), true).map_err(unknown)
        };
        text.split('+')
            .map(kind)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join(&self.0, "+"))
    }
}

pub(super) fn join(items: &[impl ToString], separator: &str) -> String {
    items
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(separator)
}

/// Endless episodes, dealt like cards: no kind repeats before every kind has come.
pub(super) fn draw(options: &Options) -> impl Iterator<Item = Episode> {
    let mut rng = Rng::new(options.seed);
    let mut deck = Vec::new();
    std::iter::repeat_with(move || {
        if deck.is_empty() {
            deck.extend(
                Kind::value_variants()
                    .iter()
                    .filter(|kind| kind.obstacle(options).is_none()),
            );
            rng.shuffle(&mut deck);
        }

        let mut kinds: Vec<Kind> = deck.split_off(deck.len().saturating_sub(1 + rng.index(3)));
        // Disasters come last, on top of the other faults.
        kinds.sort_by_key(|kind| (*kind).max(Kind::SecondCluster));
        Episode(kinds)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_episodes(seed: u64, nodes: u64, uses_threshold: bool) -> Vec<Episode> {
        let options = Options {
            seed,
            nodes,
            minutes: 1,
            faults: Vec::new(),
            uses_keyholder: uses_threshold,
            uses_threshold,
            binary: "consigner".into(),
        };
        draw(&options).take(100).collect()
    }

    #[test]
    fn a_seed_repeats_itself_and_plays_every_kind_before_any_twice() {
        let mut all = Kind::value_variants().to_vec();
        all.retain(|kind| *kind != Kind::KillKeyholder);
        let first = |seed| {
            first_episodes(seed, 5, false)
                .into_iter()
                .flat_map(|episode| episode.0)
                .take(all.len())
        };
        assert!(first(7).eq(first(7)) && first(7).ne(first(8)));

        let mut kinds: Vec<Kind> = first(7).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, all);
    }

    #[test]
    fn a_seed_plays_nothing_that_its_cluster_cannot() {
        for (episodes, kind) in [
            (first_episodes(7, 3, false), Kind::Ring),
            (first_episodes(7, 4, true), Kind::Revert),
        ] {
            assert!(
                episodes.iter().all(|episode| !episode.0.contains(&kind)),
                "{kind}"
            );
        }
    }

    #[test]
    fn an_episode_is_read_as_it_is_printed() {
        for episode in first_episodes(1, 5, true) {
            assert_eq!(episode.to_string().parse(), Ok(episode));
        }
    }
}
