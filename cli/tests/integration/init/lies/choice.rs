//! Which lies a run tries.

use super::change::Change;
use super::liar::{Lie, Scope};
use super::scenes::{SCENES, Scene};
use super::text::LINES;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

const AMOUNT: &str = "CONSIGNER_LIES";
const PREFIXES: &str = "CONSIGNER_LIES_ONLY";

/// The lies for each scene, unless [`AMOUNT`] says otherwise.
const SAMPLE: usize = 1;

/// That sample has one in so many of the scenes, and one of those on machines, which take minutes.
const SCENE_DIVISOR: usize = 3;

/// How many other trials cost as much as one that changes hosts, which takes up to a minute.
const HOSTS_COST: usize = 100;

enum Amount {
    Sample(usize),
    /// One of so many pieces of all lies, counted from 1. Those that change hosts would take hours, so
    /// the seed picks among them, unless there is only one piece.
    Piece(u64, u64),
}

pub struct Choice {
    seed: u64,
    amount: Amount,
    /// The beginnings of the names of the only trials to run.
    prefixes: Vec<String>,
}

impl Choice {
    pub fn from_environment() -> Self {
        let amount = std::env::var(AMOUNT).unwrap_or_else(|_| SAMPLE.to_string());
        let prefixes = std::env::var(PREFIXES).unwrap_or_default();
        let choice = Self {
            seed: consigner_testkit::seed::seed_of_commit(),
            amount: match amount.split_once('/') {
                Some((piece, pieces)) => {
                    Amount::Piece(piece.parse().unwrap(), pieces.parse().unwrap())
                }
                None => Amount::Sample(amount.parse().unwrap()),
            },
            prefixes: prefixes.split('|').map(str::to_owned).collect(),
        };
        let names_a_scene = SCENES.iter().any(|scene| choice.includes(scene));
        assert!(names_a_scene, "{PREFIXES} names no scene");
        choice
    }

    /// The variables with which another process makes the same choice.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let given = [AMOUNT, PREFIXES].map(|name| Some((name, std::env::var(name).ok()?)));
        let seed = ("CONSIGNER_TEST_SEED", self.seed.to_string());
        given.into_iter().flatten().chain([seed]).collect()
    }

    pub fn scenes(&self, on_machines: bool) -> Vec<&'static Scene> {
        let mut scenes: Vec<_> = SCENES.iter().collect();
        scenes.retain(|scene| scene.is_on_machines() == on_machines && self.includes(scene));
        if matches!(self.amount, Amount::Sample(SAMPLE)) {
            scenes.sort_by_key(|scene| hash(self.seed, scene.name));
            scenes.truncate(if on_machines {
                1
            } else {
                scenes.len().div_ceil(SCENE_DIVISOR)
            });
        }
        scenes
    }

    fn includes(&self, scene: &Scene) -> bool {
        let name = format!("{}:", scene.name);
        self.prefixes
            .iter()
            .any(|prefix| prefix.starts_with(&name) || name.starts_with(prefix))
    }

    /// Goes by the names of the lies, so that one more call in a run leaves the others' lot alone.
    pub fn among(&self, scene: &Scene, mut lies: Vec<Lie>) -> Vec<Lie> {
        let name = |lie: &Lie| format!("{}: {lie}", scene.name);
        lies.retain(|lie| {
            self.prefixes
                .iter()
                .any(|prefix| name(lie).starts_with(prefix))
        });

        let count = match self.amount {
            Amount::Piece(piece, pieces) => {
                lies.retain(|lie| hash(0, &name(lie)) % pieces == piece - 1);
                if scene.changes_hosts() && pieces > 1 {
                    lies.retain(|lie| {
                        hash(self.seed, &name(lie)).is_multiple_of(HOSTS_COST as u64)
                    });
                }
                return lies;
            }
            Amount::Sample(count) if scene.changes_hosts() => count.div_ceil(HOSTS_COST),
            Amount::Sample(count) => count,
        };

        // The families take turns, or the many edits of single values would crowd out the rest.
        lies.sort_by_cached_key(|lie| hash(self.seed, &name(lie)));
        let mut turns = BTreeMap::new();
        let mut drawn: Vec<_> = lies
            .into_iter()
            .map(|lie| {
                let family = family(&lie);
                let turn = *turns
                    .entry(family)
                    .and_modify(|count| *count += 1)
                    .or_insert(0);
                (
                    (turn, hash(self.seed, &format!("{} {family}", scene.name))),
                    lie,
                )
            })
            .collect();
        drawn.sort_by_key(|(rank, _)| *rank);
        drawn.into_iter().take(count).map(|(_, lie)| lie).collect()
    }
}

fn family(lie: &Lie) -> &'static str {
    match &lie.change {
        _ if lie.lasts() => "lasting",
        Change::Edited(path, _) if path.contains(LINES) => "lines",
        Change::Lost(_) | Change::Refused(_) => "errors",
        Change::Feigned => "orders",
        Change::Outdated | Change::Emptied => "answers",
        Change::Dropped(_) | Change::Likened(..) if lie.scope == Scope::All => "keys",
        Change::Dropped(_) | Change::Likened(..) => "entries",
        Change::Edited(..) => "values",
    }
}

fn hash(seed: u64, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, name).hash(&mut hasher);
    hasher.finish()
}
