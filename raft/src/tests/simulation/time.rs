//! The clocks of a node, and the time that it gives its entries.

use super::ms;
use super::node::Node;
use crate::clock::millis;
use crate::election::messages::Now;
use consigner_safety::clock::SlotClock;
use consigner_safety::lineage::must_trust_rollback_claim;
use consigner_safety::proposal::{Delay, LeaderView};
use consigner_safety::timeline::{Edition, TimeNote, TimeRules, Timeline};
use consigner_safety::witness::Report;
use std::time::Duration;

/// True time when a simulation starts.
pub const START: Now = ms(10_000);

/// The wall clock at true time zero, in seconds. It is far above any term, like the real one.
const GENESIS: u64 = 1_000_000;

/// A time service keeps a drifting wall clock this close to true time.
const ERROR_MAX: Duration = ms(1_000);

pub fn true_wall(at: Now) -> Duration {
    Duration::from_secs(GENESIS) + at
}

/// Slots and epochs last a millisecond, so that a duty is named by its true time.
fn rules() -> Option<TimeRules> {
    Some(TimeRules {
        clock: SlotClock::new(GENESIS, 1, 1)?,
        pauses: false,
    })
}

/// Of a cluster that has just been formed.
pub fn first_timeline() -> Timeline {
    let mut timeline = Timeline::default();
    timeline.advance(
        (millis(true_wall(START)), Edition::Current),
        Some(TimeNote {
            rules: rules(),
            quiet_since_ms: None,
            term: 2,
        }),
        |_| None,
    );
    timeline
}

impl Node {
    pub fn advance_clocks(&mut self, at: Now) {
        let passed = (at - self.stepped) * self.speed / 100;
        self.stepped = at;
        self.now += passed;
        self.wall += passed;

        if self.speed != 100 {
            self.wall = self
                .wall
                .clamp(true_wall(at) - ERROR_MAX, true_wall(at) + ERROR_MAX);
        }
    }

    pub fn report(&mut self) -> Report {
        self.witness.report(millis(self.wall), millis(self.now))
    }

    pub fn quiet_for_ms(&mut self) -> u64 {
        let report = self.report();
        report.quiet_for_ms(report.clock_ms)
    }

    pub fn believes(&self, node: u64) -> bool {
        must_trust_rollback_claim(
            self.disk.log_term(),
            self.disk.term(),
            self.peers[node as usize].log_term,
        )
    }

    pub fn time_note(&mut self) -> Result<Option<TimeNote>, Delay> {
        let own = self.report();
        self.reports.insert(self.id, own);

        let view = LeaderView {
            now_ms: own.clock_ms,
            term: self.disk.term(),
            rules: rules(),
            timeline: &self.disk.timeline,
            has_validators: true,
            outvoted_clock: None,
            voters: &self.voters,
            reports: &self.reports,
        };
        // The gap rule is on from the start, so no entry needs the floor that turns it on.
        Ok(self.proposer.step(self.now, view)?.note)
    }
}
