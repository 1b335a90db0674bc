//! Allows signing a message that arrives out of order, after a later message of the same validator.
//!
//! Requests can overtake each other on their way from the log to a keyholder, the process that has
//! the keys and its own watermarks. Those alone would refuse the earlier message. Signing it is
//! safe if the watermark rule would have allowed both messages had they arrived in order.

use super::{AgreedDuty, Allowed, History, Violation};
use crate::primitives::{PublicKey, Root};
use std::collections::VecDeque;
use std::mem::{discriminant, replace};
use std::time::Duration;

/// How many steps are kept: four times the requests that a node has in flight by default. They take
/// about 4 MB.
const STEPS_MAX: usize = 16_384;

/// How long a step allows late messages, which is longer than a request waits.
///
/// Steps must expire, because the first step after a rollback spans messages that the keyholder has
/// signed and forgotten.
const STEP_LIFETIME: Duration = Duration::from_secs(60);

/// The most recent steps by which a keyholder's watermarks have advanced.
///
/// They need be neither stored nor exported: any message they allow lies below the watermarks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct RecentSteps(pub VecDeque<Step>);

/// One advance of a validator's watermarks: the message that was signed, and the history that
/// preceded it. The keyholder signed no other message of the same kind in between.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Step {
    pub public_key: PublicKey,
    pub history_before: History,
    pub duty: AgreedDuty,
    pub root: Root,
    pub expires_at: Duration,
}

impl RecentSteps {
    /// Like [`History::judge`], but also allows a message that fits into a recent step. `now` is
    /// the reading of a monotonic clock.
    pub fn judge(
        &mut self,
        public_key: PublicKey,
        watermarks: &mut History,
        duty: AgreedDuty,
        root: Root,
        now: Duration,
    ) -> Result<(), Violation> {
        let history_before = *watermarks;
        if let Err(violation) = watermarks.judge(&duty, &root, None) {
            return self
                .insert_late(public_key, duty, root, now)
                .ok_or(violation);
        }

        if *watermarks != history_before {
            self.push(Step {
                public_key,
                history_before,
                duty,
                root,
                expires_at: now.saturating_add(STEP_LIFETIME),
            });
        }
        Ok(())
    }

    pub(crate) fn forget(&mut self, public_key: &PublicKey) {
        self.0.retain(|step| step.public_key != *public_key);
    }

    /// Looks for a step that would still be valid if this message had been signed just before it,
    /// and splits that step in two. Both parts expire when the whole would have.
    fn insert_late(
        &mut self,
        public_key: PublicKey,
        duty: AgreedDuty,
        root: Root,
        now: Duration,
    ) -> Option<()> {
        let mut steps = self.0.iter_mut().rev().filter(|step| {
            step.public_key == public_key
                && discriminant(&step.duty) == discriminant(&duty)
                && now < step.expires_at
        });
        let (step, between, is_new) = steps.find_map(|step| {
            let mut between = step.history_before;
            let late = between.judge(&duty, &root, None).ok()?;

            let mut after = between;
            let overtaker = after.judge(&step.duty, &step.root, None).ok()?;
            let is_new = late == Allowed::New && overtaker == Allowed::New;
            Some((step, between, is_new))
        })?;

        // A repeat adds no step, or repeats would push out the steps of other validators.
        if is_new {
            let history_before = replace(&mut step.history_before, between);
            let expires_at = step.expires_at;
            self.push(Step {
                public_key,
                history_before,
                duty,
                root,
                expires_at,
            });
        }
        Some(())
    }

    fn push(&mut self, step: Step) {
        if self.0.len() == STEPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A keyholder that says whether it signs the block of a slot at a time.
    fn keyholder() -> impl FnMut(u64, Duration) -> bool {
        let mut recent = RecentSteps::default();
        let mut watermarks = History::default();
        move |slot, now| {
            let duty = AgreedDuty::Block { slot };
            let verdict = recent.judge(
                PublicKey([1; 48]),
                &mut watermarks,
                duty,
                Root([1; 32]),
                now,
            );
            verdict.is_ok()
        }
    }

    #[test]
    fn a_step_expires_even_if_it_is_split() {
        let mut signs = keyholder();
        let last_moment = STEP_LIFETIME.saturating_sub(Duration::from_nanos(1));
        assert!(signs(10, Duration::ZERO) && signs(20, last_moment));
        assert!(signs(5, last_moment));

        assert!(!signs(4, STEP_LIFETIME) && !signs(6, STEP_LIFETIME));
        assert!(signs(15, STEP_LIFETIME), "the step to 20 is younger");
        assert!(signs(20, Duration::MAX), "the newest message needs no step");
    }

    #[test]
    fn only_new_messages_push_out_the_oldest_step() {
        let mut keyholder = keyholder();
        let mut signs = |slot| keyholder(slot, Duration::ZERO);
        assert!((10..).take(STEPS_MAX).all(&mut signs));

        assert!(signs(10) && signs(11), "late repeats");
        assert!(signs(5), "the step to 10 is still there");
        assert!(!signs(6), "the step from 5 to 10 has made room");
    }
}
