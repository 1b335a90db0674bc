//! Tells the operator when a new key starts signing.

use consigner_base::time::format_clock_time;
use consigner_rules::command::Floor;
use consigner_rules::hold::protection::Wish;
use consigner_rules::hold::{Hold, HoldCause};
use consigner_rules::network::SlotClock;
use consigner_rules::{Epoch, HistoryImport, PublicKey, State};

const AWAITS_RESUME: &str = "signs once `consigner cluster resume` has run";

const NO_GENESIS_TIME: &str = "signs at once, because the genesis time of the network is not known; set genesis-time in \
     the configuration";

const NOT_JUSTIFYING: &str = ", but attests only once the chain justifies again, or after `consigner cluster resume \
                              --justified-epoch EPOCH`";

const UNWATCHED: &str = ". Nothing looks for another signer of this key, because doppelganger protection needs rules \
     version 8: upgrade every member, and remove raft.rules-max";

const BLOCKED: &str =
    "stays blocked, because another signer was seen: see `consigner cluster status`";

/// What doppelganger protection does about a key that is being imported.
#[derive(Clone, Copy)]
pub(super) enum Watch {
    Nothing,
    /// The node asks for it, but the cluster's rules cannot hold a key.
    NeedsRules,
    Held(Hold),
}

impl Watch {
    /// Foresees what the log will do with a key that gets this floor.
    pub(super) fn of(
        state: &State,
        key: &PublicKey,
        wish: Wish,
        floor: Option<Floor>,
        clock: Option<SlotClock>,
        now_ms: u64,
    ) -> Self {
        if state.signs_with(key) {
            return state.hold_of(key).map_or(Self::Nothing, Self::Held);
        }
        match clock.filter(|clock| floor.is_some() && clock.has_begun(now_ms)) {
            Some(clock) if state.is_protected() => Self::Held(Hold::renewed(
                None,
                clock.epoch_at(now_ms),
                HoldCause::Import,
            )),
            Some(_) if wish == Wish::On => Self::NeedsRules,
            Some(_) | None => Self::Nothing,
        }
    }
}

/// What stands between a new key and its first duty.
pub(super) struct Outlook<'a> {
    /// The key's own floor, and the cluster's.
    pub(super) floors: [Option<Floor>; 2],
    pub(super) history: Option<&'a HistoryImport>,
    /// The target of the last vote that the cluster has on record already.
    pub(super) recorded_target: Option<Epoch>,
    pub(super) came_with_history: bool,
    pub(super) is_awaiting_floor: bool,
    pub(super) needs_justified: bool,
    pub(super) watch: Watch,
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
        let warning = match self.watch {
            Watch::NeedsRules => UNWATCHED,
            Watch::Nothing | Watch::Held(_) => "",
        };
        format!("{preface}{first_duty}{hint}{warning}")
    }

    fn describe_first_duty(&self, clock: Option<SlotClock>, now_ms: u64) -> String {
        if self.is_awaiting_floor {
            return AWAITS_RESUME.to_owned();
        }
        let Some(clock) = clock else {
            return NO_GENESIS_TIME.to_owned();
        };

        if let Watch::Held(hold) = self.watch {
            return self.describe_hold(hold, clock, now_ms);
        }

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

    fn describe_hold(&self, hold: Hold, clock: SlotClock, now_ms: u64) -> String {
        if hold.is_blocked() {
            return BLOCKED.to_owned();
        }
        let epoch = hold.group.earliest_start(self.last_target(), clock, now_ms);
        let start = format_clock_time(clock.epoch_start_ms(epoch), now_ms);
        format!(
            "is held until a beacon node has watched an epoch without seeing it (doppelganger \
             protection), and signs from epoch {epoch} on at the earliest, which begins at {start}. Stop \
             any other signer of this key now; `consigner cluster status` follows the hold"
        )
    }

    fn last_target(&self) -> Option<Epoch> {
        let vote = self.history.and_then(|history| history.attestation);
        let floors = self.floors.iter().flatten().map(|floor| floor.target);
        let votes = vote
            .map(|vote| vote.max_target_epoch)
            .max(self.recorded_target);
        floors.chain(votes).max()
    }
}
