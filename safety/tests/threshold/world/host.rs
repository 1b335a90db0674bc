//! An honest holder: the shipped functions, with a dropped rule undone around each call.

use super::{KEY, vote};
use crate::scenario::{Rule, Scenario};
use consigner_safety::clock::CLOCKS_APART_MAX_MS;
use consigner_safety::primitives::{Epoch, HolderId, Root};
use consigner_safety::slashing::{AgreedDuty, History, RecentSteps, Step};
use consigner_safety::threshold::command::Report;
use consigner_safety::threshold::holder::{
    FloorTerms, Holder, MISDATED_MS, OrderRefusal, Record, Waivers, merge_history,
};
use consigner_safety::threshold::{ShareId, Stop};
use std::mem::discriminant;
use std::time::Duration;

/// The monotonic clock stands still, because a step that expires only allows less.
const UPTIME: Duration = Duration::ZERO;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Host {
    pub id: HolderId,
    pub record: Record,
    watermarks: History,
    watermarks_of_other_key: History,
    recent: RecentSteps,
}

impl Host {
    pub fn new(id: HolderId) -> Self {
        Self {
            id,
            record: Record::default(),
            watermarks: History::default(),
            watermarks_of_other_key: History::default(),
            recent: RecentSteps::default(),
        }
    }

    /// Everything else is on disk before the holder answers.
    pub fn restart(&mut self) {
        self.recent = RecentSteps::default();
    }

    pub fn share(&self) -> Option<ShareId> {
        self.record.share_of(self.id)
    }

    pub fn report(&self, holder: Holder) -> Report {
        Report {
            holder,
            record: self.record.clone(),
            watermarks: self.watermarks,
        }
    }

    /// Returns the share that has signed.
    pub fn sign(
        &mut self,
        scenario: &Scenario,
        mut holder: Holder,
        duty: AgreedDuty,
        root: Root,
    ) -> Option<ShareId> {
        if scenario.drops(Rule::Ceiling) {
            holder.clock = None;
        }

        let share = self.share()?;
        self.record.check_bounds(&holder, &duty).ok()?;

        for step in &mut self.recent.0 {
            widen(scenario, step, duty);
        }
        let watermarks_before = self.watermarks;
        let unsplit = scenario
            .drops(Rule::LateMessageSplitsStep)
            .then(|| self.recent.clone());

        self.recent
            .judge(KEY, &mut self.watermarks, duty, root, UPTIME)
            .ok()?;

        if let Some(unsplit) = unsplit.filter(|_| self.watermarks == watermarks_before) {
            self.recent = unsplit;
        }
        Some(share)
    }

    pub fn sign_overtaker(&mut self, scenario: &Scenario, holder: Holder) -> Option<()> {
        let (key, duty) = scenario.overtaker?;
        let root = Root([8; 32]);
        if key == KEY {
            return self.sign(scenario, holder, duty, root).map(drop);
        }

        // Hosts that take no part would only multiply the states.
        self.share()?;
        let watermarks = &mut self.watermarks_of_other_key;
        self.recent.judge(key, watermarks, duty, root, UPTIME).ok()
    }

    pub fn accept(
        &mut self,
        scenario: &Scenario,
        holder: Holder,
        (order, mut merged): (&Stop, History),
        terms: FloorTerms,
    ) -> Result<(), OrderRefusal> {
        if scenario.drops(Rule::AcceptFollowsItsStop) {
            self.record.last_stop = Some(order.clone());
        }
        if scenario.drops(Rule::AcceptMerges) {
            merged = History::default();
        }

        let recent = if scenario.drops(Rule::AcceptForgetsSteps) {
            &mut RecentSteps::default()
        } else {
            &mut self.recent
        };

        let merged = merged.as_import(KEY);
        let floor = self.record.floor;
        self.record
            .accept(&holder, order, &mut self.watermarks, recent, &merged, terms)?;

        if scenario.drops(Rule::OnlySignersKeepFloors) {
            self.record.floor = floor.or(self.record.floor);
        }
        if scenario.drops(Rule::Floor) {
            self.record.floor = None;
        }
        if scenario.drops(Rule::FloorHasSource) {
            self.record.floor.as_mut().unwrap().marks.source = 0;
        }
        Ok(())
    }

    pub fn raise(&mut self, history: History) {
        merge_history(
            &mut self.watermarks,
            &mut self.recent,
            &history.as_import(KEY),
        );
    }

    pub fn correct_floor(
        &mut self,
        scenario: &Scenario,
        holder: Holder,
        at_ms: u64,
        justified: Option<Epoch>,
    ) -> Result<(), OrderRefusal> {
        let record = &mut self.record;
        if let Some(last) = &mut record.last_stop
            && last.at_ms > holder.now_ms.max(at_ms) + CLOCKS_APART_MAX_MS
        {
            if scenario.drops(Rule::Redating) {
                return Ok(());
            }
            if scenario.drops(Rule::RedatingHasMargin) {
                last.at_ms += MISDATED_MS;
            }
        }
        let hidden = record
            .last_stop
            .take_if(|_| scenario.drops(Rule::NoOlderCorrection));

        let result = record.correct_floor(&holder, at_ms, justified);

        if hidden.is_some() {
            record.last_stop = hidden;
        }
        result
    }
}

/// Makes a step meet the dropped condition for this late message.
fn widen(scenario: &Scenario, step: &mut Step, late: AgreedDuty) {
    if scenario.drops(Rule::StepIsOfSameKey) {
        step.public_key = KEY;
    }
    if scenario.drops(Rule::LateMessageFollowsHistory) {
        step.history_before = History::default();
    }

    let upper_bound = if discriminant(&step.duty) == discriminant(&late) {
        Rule::LateMessagePrecedesStep
    } else {
        Rule::StepIsOfSameKind
    };
    if scenario.drops(upper_bound) {
        step.duty = if matches!(late, AgreedDuty::Block { .. }) {
            AgreedDuty::Block { slot: u64::MAX }
        } else {
            vote(u64::MAX, u64::MAX)
        };
    }
}

/// Takes a record, because a command's dry run stops the one in a report.
pub fn stop(
    scenario: &Scenario,
    record: &mut Record,
    mut holder: Holder,
    order: &Stop,
    mut waivers: Waivers,
) -> Result<(), OrderRefusal> {
    if scenario.drops(Rule::NoOlderOrder) {
        // A deletion stays, or rule (i) would be dropped too.
        record.last_stop.take_if(|last| last.next.is_some());
    }
    if scenario.drops(Rule::NoFutureOrder) {
        holder.now_ms = order.at_ms;
    }
    if scenario.drops(Rule::DeletionOutlastsImport) {
        waivers.deleted_at_ms = record.deleted_at_ms();
    }
    if scenario.drops(Rule::WaiverIsExact) {
        waivers.deleted_at_ms = waivers.deleted_at_ms.min(record.deleted_at_ms());
    }
    let share = record.share;
    let accepted_as = record.accepted_as;
    let sets = scenario
        .drops(Rule::StopRecordsSet)
        .then(|| record.sets.clone());

    record.stop(&holder, order, waivers)?;

    if scenario.drops(Rule::StopErasesShare) {
        record.share = share;
    }
    if scenario.drops(Rule::ShareBeforeDeletionIsVoid) {
        record.accepted_as = accepted_as;
    }
    if let Some(sets) = sets {
        record.sets = sets;
    }
    Ok(())
}
