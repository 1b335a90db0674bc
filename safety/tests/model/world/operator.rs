//! The operator's commands.

use super::*;

impl World {
    pub(super) fn resume(&self, scenario: &Scenario, log: &mut Log, now_ms: u64, justified: Epoch) {
        let signed_source = log
            .signed_source(now_ms)
            .filter(|_| !scenario.has(OldRule::UncheckedJustifiedEpoch));
        if check_justified(justified, Some(clock().epoch_at(now_ms)), signed_source).is_err() {
            return;
        }

        let correction = Correction {
            asked_at_ms: now_ms,
            limit: Floor::before(clock(), earliest_resumption(clock(), now_ms)).unwrap(),
            justified: Some(justified),
        };
        let limit = log
            .timeline
            .resume((now_ms, Edition::Current), &correction, false)
            .unwrap();
        log.key_floor = (log.key_floor).map(|floor| floor.corrected(limit, Some(justified)));

        // The message of a paused cluster tells the operator to do this first.
        log.is_deleted |= self.elsewhere.is_some();
    }

    pub(super) fn resume_with_old_epoch(&self, scenario: &Scenario, log: &mut Log, now_ms: u64) {
        let epoch = log.history.attestation.map_or(0, |mark| mark.max_source);
        let is_disproved = log.signed_source(now_ms) > Some(epoch);
        if is_disproved || !scenario.keeps(Limit::OperatorKnowsJustifiedEpoch) {
            self.resume(scenario, log, now_ms, epoch);
        }
    }

    pub(super) fn delete_key(&mut self, log: &mut Log) {
        if log.is_deleted {
            return;
        }

        let mut export = self.elsewhere.unwrap_or(log.history);
        if let Some(floor) = log.floor() {
            export.merge(&floor.marks.as_import(PublicKey([0; 48])));
        }
        (log.is_deleted, self.elsewhere) = (true, Some(export));
    }

    pub(super) fn import(
        &mut self,
        scenario: &Scenario,
        log: &mut Log,
        now_ms: u64,
        stops_signer: bool,
    ) {
        if !log.is_deleted || (stops_signer && self.elsewhere.is_none()) {
            return;
        }

        let mut history = self.file;
        if let Some(mut elsewhere) = self.elsewhere.take() {
            let epoch = clock().epoch_at(self.true_ms);
            let slot = clock().slot_at(self.true_ms);
            let last_duties = [AgreedDuty::Block { slot }, vote(epoch - 1, epoch)];
            let signs = |duty: &AgreedDuty| elsewhere.judge(duty, &Root([1; 32]), None).is_ok();
            self.released.extend(last_duties.into_iter().filter(signs));
            if stops_signer {
                history = elsewhere;
            }
        }

        let (block, last_vote) = (history.block.unwrap(), history.attestation.unwrap());
        let maxima = Floor {
            slot: block.max_slot,
            source: last_vote.max_source,
            target: last_vote.max_target,
        };
        log.history.merge(&maxima.as_import(PublicKey([0; 48])));
        log.is_deleted = false;

        let is_recent = clock().epoch_at(now_ms) <= maxima.target + 10;
        let key = NewKey {
            last_signed: Some(maxima.target),
            is_signer_stopped: stops_signer || (scenario.has(OldRule::TenEpochs) && is_recent),
            justified: self.stalled_at,
        };
        if let Some(marks) = key.floor(clock(), now_ms) {
            let floor = ActiveFloor {
                marks,
                cause: FloorCause::NewKey,
                set_at_ms: now_ms,
            };
            log.key_floor = Some(floor.replacing(log.key_floor));
        }
    }
}
