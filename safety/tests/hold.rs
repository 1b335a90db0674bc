//! A model of a running signer and a second one that imports its keys, with no route between them.
//!
//! Power cuts, losses of the keys or of the time, the import, failovers and restarts of beacon nodes come
//! between any two slots. The decisions are those of the nodes' code. A beacon node sees every vote while it runs.
#![allow(clippy::unwrap_used, reason = "tests")]

use consigner_safety::clock::SlotClock;
use consigner_safety::hold::outage::{EarlyVotes, KeyReport, Outage, signs_nothing};
use consigner_safety::hold::watch::{Conclusion, Evidence, Streak};
use consigner_safety::hold::{Hold, HoldCause, HoldState, KeyKind};
use consigner_safety::primitives::{Epoch, Root, Slot};
use consigner_safety::slashing::{ActiveFloor, AgreedDuty, FloorCause, History, Ruling};
use consigner_safety::timeline::operator::NewKey;
use consigner_safety::timeline::{Edition, KeyBounds, TimeNote, TimeRules, Timeline};
use stateright::{Checker as _, Model, Property};
use std::collections::BTreeSet;

const ONE_SIGNER: &str = "two signers vote in one epoch only within the stated limits";
const KEEPS_RUNNING: &str = "a signer that never lost power votes in every epoch";
const STARTS_ALONE: &str = "a lone signer without further faults starts within four epochs";
const STARTS_EARLY: &str = "with a prompt beacon node, a hold ends before its epoch's first duty";
const TAKES_OVER: &str = "the second signer votes, and the first is blocked on its return";
const SHORT_OUTAGE: &str = "an outage that is too short for a hold gives two signers";

const SLOT_MS: u64 = 12_000;
const SLOTS: u64 = 4;
const FIRST_SLOT: Slot = 100 * SLOTS;
const LAST_SLOT: Slot = FIRST_SLOT + 10 * SLOTS;

/// [`STARTS_EARLY`] stands for the keys whose duties come sooner.
const DUTY: Slot = 2;

fn clock() -> SlotClock {
    SlotClock::new(0, SLOT_MS, SLOTS).unwrap()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Real,
    /// Floors alone, as in rules version 7.
    NoHold,
    /// New and returning keys start in the same epochs.
    NoTurns,
    /// Trusts a beacon node that has restarted.
    NoStreak,
    /// Forgets an outage when its kind changes.
    NoSum,
    /// Takes the hold after an outage for a time in which the keys could vote.
    NoHeldTime,
    /// Counts a holder whatever its clock says.
    NoClocks,
    /// Learns nothing from a vote that is ahead of all its clocks.
    NoEarlyVote,
    /// Ends a hold while every vote is early.
    NoEarlyBar,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Condition {
    #[default]
    Healthy,
    /// The log runs, but no key can sign: the clock of a holder that is needed is two epochs behind.
    WithoutKeys,
    /// All its clocks are two epochs behind, without a jump. To it, its client is ahead, and so is its beacon
    /// node, which it therefore does not use.
    Behind,
    /// Only its client's clock is two epochs ahead, so its beacon node can end a hold.
    ClientAhead,
    Off,
}

impl Condition {
    const fn has_early_votes(self) -> bool {
        matches!(self, Self::Behind | Self::ClientAhead)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    NextSlot,
    Import,
    /// Of the first signer. Two that return together start together, the second limit.
    Enter(Condition),
    Failover(usize),
    RestartBeaconNode(usize),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Signer {
    condition: Condition,
    timeline: Timeline,
    outage: Option<Outage>,
    early_votes: EarlyVotes,
    key_floor: Option<ActiveFloor>,
    hold: Option<Hold>,
    last_vote: Option<Epoch>,
    // The leader's memory.
    streak: Streak,
    last_seen: Option<Epoch>,
    /// The epochs, of the last two, in which its beacon node has seen a vote.
    live: BTreeSet<Epoch>,
}

impl Signer {
    fn has_power(&self) -> bool {
        self.condition != Condition::Off
    }

    fn key_reports(&self, now_ms: u64) -> [KeyReport; 3] {
        let holder = |lag_ms| KeyReport {
            serves: lag_ms == 0,
            now_ms: Some(now_ms - lag_ms),
            shares: 1,
            ..KeyReport::default()
        };
        let is_behind = self.condition == Condition::WithoutKeys;
        [0, 0, u64::from(is_behind) * 2 * SLOTS * SLOT_MS].map(holder)
    }

    fn write_entry(&mut self, rule: Rule, now_ms: u64) {
        let note = TimeNote {
            rules: Some(TimeRules {
                clock: clock(),
                pauses: false,
            }),
            quiet_since_ms: None,
            term: 1,
        };
        let silence = self.timeline.silence(now_ms, Some(note));
        self.timeline
            .advance((now_ms, Edition::Current), Some(note), |_| None);

        if let Some(silence) = silence {
            let current = clock().epoch_at(now_ms);
            self.hold = self.hold.map(|hold| hold.after_silence(current));
            let last = self.outage.filter(|_| rule != Rule::NoSum);
            let (outage, holds) = Outage::after_silence(last, silence);
            self.outage = (rule != Rule::NoSum).then_some(outage);
            if holds && self.hold.is_none() {
                self.begin_hold(rule, self.early_votes.hold_cause(), now_ms);
            }
        }

        if rule != Rule::NoEarlyVote
            && let Some(early_votes) = self.early_votes.holding_keys(clock(), now_ms)
        {
            self.early_votes = early_votes;
            if self.hold.is_none() {
                self.begin_hold(rule, early_votes.hold_cause(), now_ms);
            }
        }

        let known_clock = (rule != Rule::NoClocks).then(clock);
        if signs_nothing(KeyKind::Shared, &self.key_reports(now_ms), 3, known_clock) {
            let (outage, holds) = Outage::after_report(self.outage, clock(), now_ms);
            self.outage = Some(outage);
            if holds && self.hold.is_none() {
                self.begin_hold(rule, self.early_votes.hold_cause(), now_ms);
            }
        } else if let Some(outage) = self.outage.filter(|outage| outage.is_reported()) {
            let floor_target = self.timeline.floor().map(|floor| floor.marks.target);
            self.outage = Some(outage.ended(floor_target, clock(), now_ms));
        }
    }

    fn begin_hold(&mut self, rule: Rule, cause: HoldCause, now_ms: u64) {
        let cause = match rule {
            Rule::NoHold => return,
            Rule::NoTurns => HoldCause::Import,
            Rule::Real
            | Rule::NoStreak
            | Rule::NoSum
            | Rule::NoHeldTime
            | Rule::NoClocks
            | Rule::NoEarlyVote
            | Rule::NoEarlyBar => cause,
        };
        self.hold = Some(Hold::renewed(self.hold, clock().epoch_at(now_ms), cause));
    }

    fn watch(&mut self, rule: Rule, slot: Slot) {
        let has_beacon_node = self.condition != Condition::Behind;
        let Some(hold) = self
            .hold
            .filter(|hold| has_beacon_node && !hold.is_blocked())
        else {
            return self.forget();
        };
        let now_ms = slot * SLOT_MS;
        let last_epoch = slot / SLOTS - 1;
        self.streak.extend(slot, clock(), now_ms);
        self.last_seen = self.last_seen.max(self.live.last().copied());

        let evidence = Evidence {
            last_seen: self.last_seen,
            watched: Some(last_epoch).filter(|epoch| self.streak.covers(*epoch, clock(), now_ms)),
        };
        let floor = self.timeline.floor_with(self.key_floor);
        let by_outage = self
            .outage
            .and_then(|outage| outage.barred_through(clock(), now_ms));
        let is_barred = rule != Rule::NoEarlyBar && self.early_votes.keeps_holds_in(slot / SLOTS);
        let by_early_votes = is_barred.then_some(slot / SLOTS);
        let barred_through = by_outage
            .max(by_early_votes)
            .max(floor.map(|floor| floor.marks.target));
        match evidence.conclude(hold.group, clock(), now_ms) {
            Conclusion::Wait => {}
            Conclusion::Block => {
                let standing = HoldState::Blocked;
                self.hold = Some(Hold { standing, ..hold });
            }
            Conclusion::End(epoch) => {
                if !hold.group.may_start(epoch, barred_through, clock(), now_ms) {
                    return;
                }
                self.hold = None;
                if rule != Rule::NoHeldTime {
                    self.outage = Outage::after_start(hold.group, clock(), now_ms).or(self.outage);
                }
            }
        }
    }

    fn forget(&mut self) {
        self.streak = Streak::default();
        self.last_seen = None;
    }

    fn votes(&mut self, slot: Slot) -> bool {
        let epoch = slot / SLOTS + u64::from(self.condition.has_early_votes()) * 2;
        let vote = AgreedDuty::Attestation {
            source_epoch: epoch - 1,
            target_epoch: epoch,
        };
        let bounds = KeyBounds {
            floor: self.key_floor,
            hold: self.hold,
        };
        let ruling = self.timeline.judge(
            (slot * SLOT_MS, Edition::Current),
            (&mut History::default(), bounds),
            (&vote, &Root([0; 32])),
            None,
        );
        self.early_votes = self
            .early_votes
            .after_ruling((&vote, &ruling), clock(), slot * SLOT_MS);
        ruling == Ruling::Safe && self.condition == Condition::Healthy
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct World {
    slot: Slot,
    signers: Vec<Signer>,
    changes_of_condition: u8,
    has_lost_keys: bool,
    had_early_votes: bool,
    /// The slots in which the first signer could not sign, whatever the cause.
    slots_lost: u64,
    other_faults: u8,
    last_event: Slot,
    has_signed_twice: bool,
    has_lost_a_duty: bool,
    has_started_late: bool,
}

impl World {
    fn next_slot(&mut self, rule: Rule) {
        self.slot += 1;
        let slot = self.slot;
        let epoch = slot / SLOTS;

        let mut votes = 0;
        for (index, signer) in self.signers.iter_mut().enumerate() {
            signer.live.retain(|seen| seen + 1 >= epoch);
            self.slots_lost += u64::from(signer.condition != Condition::Healthy);
            if !signer.has_power() {
                continue;
            }
            signer.write_entry(rule, slot * SLOT_MS);
            let was_held = signer.hold.is_some();
            signer.watch(rule, slot);
            self.has_started_late |=
                was_held && signer.hold.is_none() && !slot.is_multiple_of(SLOTS);

            if slot % SLOTS == DUTY && signer.votes(slot) {
                signer.last_vote = Some(epoch);
                votes += 1;
            } else if slot % SLOTS == DUTY && index == 0 && self.changes_of_condition == 0 {
                self.has_lost_a_duty = true;
            }
        }

        self.has_signed_twice |= votes > 1;
        for signer in &mut self.signers {
            signer
                .live
                .extend((votes > 0 && signer.has_power()).then_some(epoch));
        }
    }

    fn import(&mut self, rule: Rule) {
        let now_ms = self.slot * SLOT_MS;
        let mut signer = Signer {
            key_floor: Some(ActiveFloor {
                marks: NewKey::default().floor(clock(), now_ms).unwrap(),
                cause: FloorCause::NewKey,
                set_at_ms: now_ms,
            }),
            ..Signer::default()
        };
        signer.write_entry(rule, now_ms);
        signer.begin_hold(rule, HoldCause::Import, now_ms);
        self.signers.push(signer);
    }

    /// The first signer has one outage, of one or two parts. To keep the model small, one with a loss of
    /// the keys or of the time begins in the first four epochs, has its second part soon, and meets no
    /// other fault.
    /// After a long one, it may lose power again before its first vote.
    fn next_conditions(&self) -> Vec<Condition> {
        let may_lose_keys = self.other_faults == 0
            && self.slots_lost <= SLOTS + 1
            && self.slot - self.slots_lost < FIRST_SLOT + 4 * SLOTS;
        let first = &self.signers[0];
        let is_about_to_vote = self.other_faults == 0
            && self.slots_lost > SLOTS + 1
            && first.hold.is_none()
            && first.outage.is_some()
            && first.last_vote < Some(self.slot / SLOTS - 1);
        match (self.changes_of_condition, first.condition, may_lose_keys) {
            (0, _, true) => vec![
                Condition::Off,
                Condition::WithoutKeys,
                Condition::Behind,
                Condition::ClientAhead,
            ],
            (0, _, false) => vec![Condition::Off],
            (2, Condition::Healthy, _) if is_about_to_vote => vec![Condition::Off],
            (_, Condition::Healthy, _) => Vec::new(),
            (1, Condition::Off, true) => vec![Condition::WithoutKeys, Condition::Healthy],
            (1, Condition::WithoutKeys, true) => vec![Condition::Off, Condition::Healthy],
            (
                _,
                Condition::Off
                | Condition::WithoutKeys
                | Condition::Behind
                | Condition::ClientAhead,
                _,
            ) => {
                vec![Condition::Healthy]
            }
        }
    }

    /// The first limit. An outage of the keys is dated by the reports within it, so it seems a slot shorter.
    /// Early votes need the wait for the next vote, and two epochs after it.
    fn had_short_outage(&self) -> bool {
        let longest = if self.had_early_votes {
            3 * SLOTS - 1
        } else {
            SLOTS + 1
        };
        (1..=longest).contains(&self.slots_lost)
    }

    /// Whether a lone signer has been left in peace for four epochs, and still waits.
    fn has_stuck_signer(&self) -> bool {
        let mut running = self.signers.iter().filter(|signer| signer.has_power());
        let (Some(signer), None) = (running.next(), running.next()) else {
            return false;
        };
        self.slot > self.last_event + 4 * SLOTS
            && signer.condition == Condition::Healthy
            && signer.hold.is_some_and(|hold| !hold.is_blocked())
    }
}

impl Model for Rule {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut first = Signer::default();
        first.write_entry(*self, FIRST_SLOT * SLOT_MS);
        vec![World {
            slot: FIRST_SLOT,
            signers: vec![first],
            ..World::default()
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.slot == LAST_SLOT || world.has_signed_twice {
            return;
        }
        actions.push(Action::NextSlot);
        actions.extend((world.signers.len() == 1).then_some(Action::Import));
        actions.extend(world.next_conditions().into_iter().map(Action::Enter));
        let may_fail =
            world.other_faults == 0 && !world.has_lost_keys && world.changes_of_condition <= 2;
        for (index, signer) in world.signers.iter().enumerate() {
            if may_fail && signer.has_power() && signer.hold.is_some() {
                actions.extend([Action::Failover(index), Action::RestartBeaconNode(index)]);
            }
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::NextSlot => {
                world.next_slot(*self);
                return Some(world);
            }
            Action::Import => world.import(*self),
            Action::Enter(condition) => {
                let signer = &mut world.signers[0];
                signer.condition = condition;
                if condition == Condition::Off {
                    signer.live.clear();
                    signer.forget();
                }
                world.changes_of_condition += 1;
                world.had_early_votes |= condition.has_early_votes();
                world.has_lost_keys |= condition == Condition::WithoutKeys || world.had_early_votes;
            }
            Action::Failover(index) => {
                world.signers[index].forget();
                world.other_faults += 1;
            }
            Action::RestartBeaconNode(index) => {
                let signer = &mut world.signers[index];
                signer.live.clear();
                if *self != Self::NoStreak {
                    signer.streak = Streak::default();
                }
                world.other_faults += 1;
            }
        }
        world.last_event = world.slot;
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::<Self>::always(ONE_SIGNER, |_, world| {
            !world.has_signed_twice || world.had_short_outage()
        })];
        if *self != Self::Real {
            return properties;
        }

        properties.extend([
            Property::<Self>::always(KEEPS_RUNNING, |_, world| !world.has_lost_a_duty),
            Property::<Self>::always(STARTS_ALONE, |_, world| !world.has_stuck_signer()),
            Property::<Self>::always(STARTS_EARLY, |_, world| !world.has_started_late),
            Property::<Self>::sometimes(TAKES_OVER, |_, world| {
                let [first, second] = &world.signers[..] else {
                    return false;
                };
                second.last_vote.is_some() && first.hold.is_some_and(Hold::is_blocked)
            }),
            Property::<Self>::sometimes(SHORT_OUTAGE, |_, world| world.has_signed_twice),
        ]);
        properties
    }
}

#[test]
fn a_hold_leaves_one_signer_and_stops_no_running_key() {
    Rule::Real.checker().spawn_dfs().join().assert_properties();
}

#[test]
fn each_weaker_rule_gives_two_signers() {
    for rule in [
        Rule::NoHold,
        Rule::NoTurns,
        Rule::NoStreak,
        Rule::NoSum,
        Rule::NoHeldTime,
        Rule::NoClocks,
        Rule::NoEarlyVote,
        Rule::NoEarlyBar,
    ] {
        let checker = rule.checker().spawn_dfs().join();
        assert!(checker.discovery(ONE_SIGNER).is_some(), "{rule:?}");
    }
}
