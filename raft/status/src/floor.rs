//! Tells the operator what a floor in force means, and what to do.

use consigner_base::time::format_clock_time;
use consigner_rules::clock::SlotClock;
use consigner_rules::slashing::{ActiveFloor, FloorCause};
use consigner_rules::timeline::operator::earliest_resumption;
use consigner_rules::timeline::outlook::FloorEnd;
use serde::{Deserialize, Serialize};

/// A floor that refuses duties.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloorStatus {
    /// How many keys wait for an epoch. 0 if votes are refused only for their source.
    pub waiting_keys: u64,
    /// When attestations resume, if they do so by themselves.
    pub until: Option<String>,
    /// Why the floor refuses duties.
    pub why: String,
    /// What to do.
    pub cure: String,
}

impl FloorStatus {
    /// For a floor that holds back this many keys.
    #[must_use]
    pub fn of(
        floor: ActiveFloor,
        end: FloorEnd,
        waiting_keys: u64,
        clock: SlotClock,
        now_ms: u64,
    ) -> Self {
        let cause = floor.cause;
        let (until, why, cure) = match end {
            FloorEnd::ByItself { epoch, at_ms } => {
                let until = format!("{} (epoch {epoch})", format_clock_time(at_ms, now_ms));
                let advice = if cause == FloorCause::Resume
                    && epoch > earliest_resumption(clock, now_ms)
                {
                    "If that is later than you meant, run `consigner cluster resume --at-epoch now`."
                } else {
                    "Do nothing."
                };
                let cure = format!("Votes resume by themselves at {until}. {advice}");
                (Some(until), format!("a floor was set {cause}"), cure)
            }
            FloorEnd::AheadOfClock { current_epoch } => (
                None,
                format!(
                    "the floor is at epoch {}, but the clock shows epoch {current_epoch}",
                    floor.marks.target
                ),
                "If the clocks and genesis-time are now correct, run `consigner cluster resume \
                 --at-epoch now`."
                    .to_owned(),
            ),
            FloorEnd::AwaitsJustification { asked } => (
                None,
                format!(
                    "attestations with source epoch {asked} are refused only because of a floor"
                ),
                "If the chain is not justifying, run `consigner cluster resume --beacon-url URL` \
                 with your beacon nodes, or give their highest justified epoch with \
                 `--justified-epoch EPOCH`."
                    .to_owned(),
            ),
            FloorEnd::BeaconNodeBehind { asked, signed } => (
                None,
                format!(
                    "a beacon node is behind: a floor refuses its votes with source epoch {asked}, \
                     and others were signed with source epoch {signed}"
                ),
                "Sync or replace that beacon node, and leave the floor alone.".to_owned(),
            ),
        };

        Self {
            waiting_keys,
            until,
            why,
            cure,
        }
    }
}

impl std::fmt::Display for FloorStatus {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}. {}", self.why, self.cure)
    }
}
