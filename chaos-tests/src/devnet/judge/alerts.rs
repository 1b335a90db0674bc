//! Checks that no alert fires without a cause.

use super::Observations;
use crate::devnet::faults::Fault;
use crate::devnet::prometheus::{Alert, EXIT_SIGNED, IDLE, REFUSES};
use crate::invariants::Violation;
use std::time::Duration;

const QUIET: &str = "quiet";

/// How many slots an alert's condition may begin after its cause: one to scrape, one to evaluate a
/// recording rule, and one to evaluate the alert.
const LAG_SLOTS: u64 = 3;

impl Observations {
    pub(super) fn false_alarms(&self) -> Option<Violation> {
        // These two warnings say that duties are missed. The others may be true of any fault, such
        // as that a node is down.
        let is_judged = |alert: &&Alert| {
            alert.severity == "critical" || [REFUSES, IDLE].contains(&alert.name.as_str())
        };
        let alarms: Vec<String> = self
            .alerts
            .iter()
            .filter(is_judged)
            .filter(|alert| !self.has_cause(alert))
            .map(Alert::to_string)
            .collect();

        let what = format!("{} alerts fired although no duty was lost", alarms.len());
        (!alarms.is_empty()).then(|| Violation::new(QUIET, what, alarms))
    }

    fn has_cause(&self, alert: &Alert) -> bool {
        let chain = &self.calendar.chain;
        let time =
            self.calendar.start_of(0) + Duration::from_secs(alert.since.max(0).cast_unsigned());
        let epoch = chain.epoch_of(self.calendar.slot_at(time));

        let has_exited = self
            .periods
            .iter()
            .any(|period| period.fault == Fault::Exit && period.epochs.start <= epoch);
        if has_exited && [EXIT_SIGNED, IDLE].contains(&alert.name.as_str()) {
            return true;
        }
        if self.fault_in(epoch) == Some(Fault::PowerCut) {
            return true;
        }

        // Whether these requests were allowed to go unsigned is another check.
        let recently =
            time.saturating_sub(chain.length_of(LAG_SLOTS))..time + Duration::from_secs(1);
        self.exchanges.iter().any(|exchange| {
            exchange
                .answered_at()
                .is_some_and(|at| recently.contains(&at))
                && !exchange.is_ok()
                && !self.has_signed_rival(&exchange.message)
        })
    }
}
