//! The floor of `cluster resume`, through every short series of the operator's commands.
//!
//! The liar chooses its own report, and what the log says about a pause and a floor. One honest
//! holder may miss the orders of a resume.

#![allow(
    clippy::disallowed_types,
    reason = "the order of the states does not matter"
)]

use consigner_safety::clock::SlotClock;
use consigner_safety::primitives::{Epoch, HolderId};
use consigner_safety::slashing::{ActiveFloor, Floor, History};
use consigner_safety::threshold::command::Report;
use consigner_safety::threshold::holder::{Holder, Record};
use consigner_safety::threshold::resume::{Bounds, corrected};
use consigner_safety::threshold::threshold;
use std::collections::HashSet;

const HONEST: usize = 3;
const NOW: Epoch = 100;
const SOON: Epoch = 105;
const LATER: Epoch = 110;

fn holder() -> Holder {
    Holder {
        id: HolderId([1; 16]),
        clock: SlotClock::new(0, 12_000, 32),
        now_ms: NOW * 384_000,
    }
}

/// The floors that the liar shows, or puts into the log.
fn forged_floors() -> [Option<Floor>; 4] {
    [0, NOW - 9, LATER, LATER + 99].map(|epoch| Floor::before(holder().clock.unwrap(), epoch))
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    floors: [Option<ActiveFloor>; HONEST],
    /// Whether a holder has yet to get its share.
    is_new: [bool; HONEST],
    /// The epoch before which a command with exit code 0 has said that nothing is signed.
    promised: Epoch,
    /// The latest epoch that the operator has ever named.
    latest_named: Epoch,
}

impl World {
    fn reports(&self, claim: Option<Floor>, silent: Option<usize>) -> Vec<Option<Report>> {
        let forged = Bounds {
            at_least: claim,
            at_most: None,
        };
        let floors = self
            .floors
            .into_iter()
            .chain([forged.apply(&holder(), None)]);
        let report = |(position, floor)| {
            (silent != Some(position)).then(|| Report {
                holder: holder(),
                record: Record {
                    floor,
                    ..Record::default()
                },
                watermarks: History::default(),
            })
        };
        floors.enumerate().map(report).collect()
    }

    /// Returns whether the command finds its order followed. The liar says that it has.
    fn order(&mut self, bounds: Bounds, silent: Option<usize>) -> bool {
        for position in (0..HONEST).filter(|position| silent != Some(*position)) {
            self.floors[position] = bounds.apply(&holder(), self.floors[position]);
        }
        let reports = self.reports(bounds.at_least, silent);
        bounds.are_reached(&reports) && bounds.exceeded_by(&reports).is_empty()
    }

    fn resume(mut self, epoch: Option<Epoch>, bounds: Bounds, silent: Option<usize>) -> Self {
        let is_followed = self.order(bounds, silent);
        if is_followed {
            // Whatever an earlier resume has left, no vote surrounds one under the floor.
            let is_tight = |floor: &&ActiveFloor| floor.marks.source + 2 >= bounds.first_epoch();
            let tight = self.floors.iter().flatten().filter(is_tight).count();
            assert!(
                bounds.at_least.is_none() || tight + 1 >= threshold(HONEST + 1),
                "{self:?}"
            );
        }
        self.floors = self.floors.map(|floor| corrected(floor, Some(NOW - 1)));
        if let Some(epoch) = epoch {
            self.latest_named = self.latest_named.max(epoch);
            self.promised = if is_followed && silent.is_none() && bounds.first_epoch() >= epoch {
                epoch
            } else {
                self.promised.min(epoch)
            };
        }
        self
    }

    fn repair(mut self, claim: Option<Floor>, passes_floor_on: bool) -> Self {
        let bounds = Bounds::before_dealing(&self.reports(claim, None));
        if !passes_floor_on || bounds.is_none_or(|bounds| self.order(bounds, None)) {
            self.is_new = [false; HONEST];
        }
        self
    }

    /// Only one host may be down, so a repair comes before the next one is replaced.
    fn replace(mut self, position: usize) -> Option<Self> {
        let is_repaired = !self.is_new.contains(&true);
        self.floors[position] = None;
        self.is_new[position] = true;
        is_repaired.then_some(self)
    }

    fn signs_early(&self) -> bool {
        let is_early = |position: &usize| {
            !self.is_new[*position] && self.first_epoch(*position) < self.promised
        };
        (0..HONEST).filter(is_early).count() + 1 >= threshold(HONEST + 1)
    }

    fn first_epoch(&self, position: usize) -> Epoch {
        self.floors[position].map_or(0, |floor| floor.marks.target + 1)
    }

    fn successors(self, passes_floor_on: bool) -> Vec<Self> {
        let mut next: Vec<_> = (0..HONEST)
            .filter_map(|position| self.replace(position))
            .collect();
        for claim in forged_floors() {
            next.push(self.repair(claim, passes_floor_on));
            for silent in [None, Some(0)] {
                let reports = self.reports(claim, silent);
                for epoch in [None, Some(0), Some(SOON), Some(LATER)] {
                    for (is_paused, logged) in [false, true]
                        .into_iter()
                        .flat_map(|is_paused| forged_floors().map(|logged| (is_paused, logged)))
                    {
                        let bounds = Bounds::of_resume(&reports, epoch, is_paused, logged);
                        next.push(self.resume(epoch, bounds, silent));
                    }
                }
            }
        }
        next
    }
}

fn explore(passes_floor_on: bool) -> HashSet<World> {
    let mut seen = HashSet::from([World::default()]);
    let mut open = vec![World::default()];
    while let Some(world) = open.pop() {
        let next = world.successors(passes_floor_on).into_iter();
        open.extend(next.filter(|world| seen.insert(*world)));
    }
    seen
}

#[test]
fn nothing_signs_before_the_operators_epoch_and_no_liar_puts_that_off() {
    for world in explore(true) {
        assert!(!world.signs_early(), "{world:?}");
        let latest = world.latest_named.max(NOW + 2);
        assert!(
            (0..HONEST).all(|position| world.first_epoch(position) <= latest),
            "{world:?}"
        );
    }
}

#[test]
fn new_holders_sign_early_unless_the_repair_passes_the_floor_on() {
    assert!(explore(false).iter().any(World::signs_early));
}
