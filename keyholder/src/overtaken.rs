//! Allows signing a message that arrives out of order, after a later message of the same validator.
//!
//! The watermarks alone would refuse the earlier message. Signing it is safe if the watermark rule
//! would have allowed both messages had they arrived in order.

use consigner_rules::slashing::{AgreedDuty, History};
use consigner_rules::{PublicKey, Root};
use std::collections::VecDeque;
use std::mem::discriminant;

/// Four times the requests that a node has in flight by default; about 4 MB.
const STEPS_MAX: usize = 16_384;

/// The most recent steps by which watermarks have advanced.
#[derive(Default)]
pub(crate) struct RecentSteps(VecDeque<Step>);

/// One advance of a validator's watermarks: the message that was signed, and the history that
/// preceded it. The validator signed no other message of the same kind in between.
pub(crate) struct Step {
    pub(crate) public_key: PublicKey,
    pub(crate) history_before: History,
    pub(crate) duty: AgreedDuty,
    pub(crate) root: Root,
}

impl RecentSteps {
    pub(crate) fn push(&mut self, step: Step) {
        if self.0.len() == STEPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(step);
    }

    pub(crate) fn forget(&mut self, public_key: &PublicKey) {
        self.0.retain(|step| step.public_key != *public_key);
    }

    /// Looks for a step that would still be valid if this message had been signed just before it.
    /// If there is one, records the message there and returns the history that precedes the
    /// message.
    pub(crate) fn insert_out_of_order(
        &mut self,
        public_key: PublicKey,
        duty: AgreedDuty,
        root: Root,
    ) -> Option<History> {
        let is_same_kind = |step: &&mut Step| {
            step.public_key == public_key && discriminant(&step.duty) == discriminant(&duty)
        };

        let history_before = self
            .0
            .iter_mut()
            .rev()
            .filter(is_same_kind)
            .find_map(|step| {
                let mut with_late_message = step.history_before;
                with_late_message.judge(&duty, &root, None).ok()?;

                let mut with_both_messages = with_late_message;
                with_both_messages
                    .judge(&step.duty, &step.root, None)
                    .ok()?;
                Some(std::mem::replace(
                    &mut step.history_before,
                    with_late_message,
                ))
            })?;

        self.push(Step {
            public_key,
            history_before,
            duty,
            root,
        });
        Some(history_before)
    }
}
