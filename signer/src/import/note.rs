//! Tells the operator when a new key starts signing.

use consigner_base::time::format_clock_time;
use consigner_rules::command::Floor;
use consigner_rules::network::SlotClock;
use consigner_rules::{Epoch, HistoryImport};

const AWAITS_RESUME: &str = "signs once `consigner cluster resume` has run";

const NO_GENESIS_TIME: &str = "signs at once, because the genesis time of the network is not known; set genesis-time in \
     the configuration";

const NOT_JUSTIFYING: &str = ", but attests only once the chain justifies again, or after `consigner cluster resume \
                              --justified-epoch EPOCH`";

/// What stands between a new key and its first duty.
pub(super) struct Outlook<'a> {
    /// The key's own floor, and the cluster's.
    pub(super) floors: [Option<Floor>; 2],
    pub(super) history: Option<&'a HistoryImport>,
    pub(super) came_with_history: bool,
    pub(super) is_awaiting_floor: bool,
    pub(super) needs_justified: bool,
}

impl Outlook<'_> {
    pub(super) fn describe(&self, clock: Option<SlotClock>, now_ms: u64) -> String {
        let preface = if self.came_with_history {
            ""
        } else {
            "without a history: "
        };
        let first_duty = self.describe_first_duty(clock, now_ms);
        let hint = if self.needs_justified {
            NOT_JUSTIFYING
        } else {
            ""
        };
        format!("{preface}{first_duty}{hint}")
    }

    fn describe_first_duty(&self, clock: Option<SlotClock>, now_ms: u64) -> String {
        if self.is_awaiting_floor {
            return AWAITS_RESUME.to_owned();
        }
        let Some(clock) = clock else {
            return NO_GENESIS_TIME.to_owned();
        };

        let epoch = self
            .last_target()
            .map_or(0, |target| target.saturating_add(1));
        let start_ms = clock.epoch_start_ms(epoch);
        if start_ms <= now_ms {
            return "signs at once".to_owned();
        }

        let start = format_clock_time(start_ms, now_ms);
        format!("signs from epoch {epoch} on, which begins at {start}")
    }

    fn last_target(&self) -> Option<Epoch> {
        let vote = self.history.and_then(|history| history.attestation);
        let floors = self.floors.iter().flatten().map(|floor| floor.target);
        floors.chain(vote.map(|vote| vote.max_target_epoch)).max()
    }
}
