//! Chooses the fault of each minute.

use crate::duties::event::{Event, Victim};
use crate::duties::play::THIRD_OF_A_SLOT;
use crate::duties::{Error, Options, or_all};
use crate::rng::Rng;
use std::ops::Range;
use std::time::Duration;

/// A fault begins this many milliseconds before a burst of duties or in it. Between the bursts, most
/// faults would be over for the client before it asks again.
const BEFORE_BURST_MS: u64 = 1_000;
const WITHIN_BURST_MS: u64 = 200;

/// From shorter than the gap rule's limit to well above it. The node is back before the next fault.
const LASTS_MS: Range<u64> = 3_000..30_000;

/// The faults of a soak. They are the same for both kinds of key.
pub(in crate::duties) struct Plan {
    pub(super) seed: u64,
    /// In the order of the report's rows.
    pub(super) kinds: Vec<(Event, Option<Victim>)>,
    pub(super) minutes: Vec<Fault>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// An index into [`Plan::kinds`].
    pub kind: usize,
    /// Counted from the start of its minute.
    pub begins: Duration,
    pub lasts: Duration,
}

impl Plan {
    pub fn new(options: &Options, minutes: u8, seed: u64) -> Result<Self, Error> {
        let events = or_all(&options.events).iter().filter(|event| {
            event.strikes_one_node() || (**event == Event::None && !options.events.is_empty())
        });
        if events.clone().count() < options.events.len() {
            return Err(Error::Failed(
                "with --soak, --events takes only the sudden faults of one node, and `none`"
                    .to_owned(),
            ));
        }

        let kinds: Vec<_> = events
            .flat_map(|event| {
                let victims = event.victims(or_all(&options.victims)).into_iter();
                victims.map(|victim| (*event, victim))
            })
            .collect();
        Ok(Self {
            seed,
            minutes: draw(kinds.len(), minutes, Rng::new(seed)),
            kinds,
        })
    }
}

/// No kind comes again before all others have come.
fn draw(kinds: usize, minutes: u8, mut rng: Rng) -> Vec<Fault> {
    let mut order: Vec<_> = (0..kinds).collect();
    let mut faults = Vec::new();
    for minute in 0..usize::from(minutes) {
        if minute % kinds == 0 {
            rng.shuffle(&mut order);
        }

        let burst = THIRD_OF_A_SLOT * [1, 2, 3][rng.index(3)];
        let earliest = burst.saturating_sub(Duration::from_millis(BEFORE_BURST_MS));
        faults.push(Fault {
            kind: order[minute % kinds],
            begins: earliest + Duration::from_millis(rng.below(BEFORE_BURST_MS + WITHIN_BURST_MS)),
            lasts: Duration::from_millis(LASTS_MS.start + rng.below(LASTS_MS.end - LASTS_MS.start)),
        });
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Args {
        #[command(flatten)]
        options: Options,
    }

    fn plan(flags: &str, seed: u64) -> Result<Plan, Error> {
        let line = format!("duties --soak 44 {flags}");
        Plan::new(&Args::parse_from(line.split_whitespace()).options, 44, seed)
    }

    #[test]
    fn every_fault_of_one_node_comes_equally_often_and_ends_within_its_minute() {
        let Plan { kinds, minutes, .. } = plan("", 1).unwrap();
        assert_eq!(kinds.len(), 22);
        for (kind, name) in kinds.iter().enumerate() {
            let times = minutes.iter().filter(|fault| fault.kind == kind).count();
            assert_eq!(times, 2, "{name:?}");
        }

        let ends = minutes.iter().map(|fault| fault.begins + fault.lasts);
        assert!(ends.max().unwrap() < Duration::from_secs(45));
        assert_eq!(minutes, plan("", 1).unwrap().minutes);
        assert_ne!(minutes, plan("", 2).unwrap().minutes);
    }

    #[test]
    fn a_soak_may_be_calm_but_has_no_storm() {
        assert_eq!(
            plan("--events none", 1).unwrap().kinds,
            [(Event::None, None)]
        );
        assert!(plan("--events killed,registrations", 1).is_err());
    }
}
