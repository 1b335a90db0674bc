//! Admits a message that a later one of the same validator has overtaken on its way from the
//! cluster.
//!
//! The watermarks alone would refuse it. It is safe if the usual rule would have signed both in the
//! right order.

use consigner_rules::slashing::{AgreedDuty, History};
use consigner_rules::{PublicKey, Root};
use std::collections::VecDeque;
use std::mem::discriminant;

/// Four times the requests that a node has in flight by default; about 4 MB.
const STEPS_MAX: usize = 16_384;

/// The most recent steps by which watermarks have advanced.
#[derive(Default)]
pub(crate) struct RecentSteps(VecDeque<Step>);

/// A signed message. The validator has signed nothing of its kind between `before` and it.
pub(crate) struct Step {
    pub(crate) public_key: PublicKey,
    pub(crate) before: History,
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

    /// Records a message inside a step that has room for it, and returns the history just before
    /// the message.
    pub(crate) fn insert(
        &mut self,
        public_key: PublicKey,
        duty: AgreedDuty,
        root: Root,
    ) -> Option<History> {
        let is_same_kind = |step: &&mut Step| {
            step.public_key == public_key && discriminant(&step.duty) == discriminant(&duty)
        };

        let before = self
            .0
            .iter_mut()
            .rev()
            .filter(is_same_kind)
            .find_map(|step| {
                let mut between = step.before;
                between.judge(&duty, &root, None).ok()?;

                let mut after = between;
                after.judge(&step.duty, &step.root, None).ok()?;
                Some(std::mem::replace(&mut step.before, between))
            })?;

        self.push(Step {
            public_key,
            before,
            duty,
            root,
        });
        Some(before)
    }
}
