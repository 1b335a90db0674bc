//! Tells a refusal that only comes of the order of two requests from one that means a fault of the cluster.
//!
//! Two messages of a validator that are under way at once may reach the keyholder in another order than the cluster
//! agreed on. It refuses the older one, as the cluster would have in that order.

use super::Refusal;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{PublicKey, Violation};
use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

/// The greatest log index that was sent to the keyholder, for each key and kind of duty.
#[derive(Default)]
pub(super) struct Order(HashMap<(PublicKey, Discriminant<AgreedDuty>), u64>);

impl Order {
    /// Notes a request that is sent now, and returns whether one that was agreed on with it or later went before it.
    pub(super) fn is_overtaken(&mut self, public_key: PublicKey, duty: &AgreedDuty, log_index: u64) -> bool {
        let greatest = self.0.entry((public_key, discriminant(duty))).or_default();
        let is_overtaken = log_index <= *greatest;
        *greatest = log_index.max(*greatest);
        is_overtaken
    }
}

/// Whether a later message explains this refusal. It never explains two messages for one slot or target.
pub(super) const fn comes_of_order(refusal: &Refusal) -> bool {
    use Violation::{BlockBelow, SourceBelow, TargetBelow};
    matches!(refusal, Refusal::Slashable(_, BlockBelow { .. } | SourceBelow { .. } | TargetBelow { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_message_of_the_same_key_and_kind_overtakes() {
        let [key, other] = [1, 2].map(|byte| PublicKey([byte; 48]));
        let block = AgreedDuty::Block { slot: 1 };
        let vote = AgreedDuty::Attestation { source_epoch: 0, target_epoch: 1 };
        let mut order = Order::default();
        let sent = [(key, vote, 7), (other, vote, 5), (key, block, 5), (key, vote, 6), (key, vote, 7), (key, vote, 8)];
        let overtaken = sent.map(|(key, duty, index)| order.is_overtaken(key, &duty, index));
        assert_eq!(overtaken, [false, false, false, true, true, false]);
        assert!(comes_of_order(&Refusal::Slashable(key, Violation::BlockBelow { asked: 1, stored: 2 })));
        assert!(!comes_of_order(&Refusal::Slashable(key, Violation::DoubleBlock { slot: 1 })));
    }
}
