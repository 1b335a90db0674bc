//! The entry point of `fuzz/`: a holder's decisions, without its file and its signatures.

use super::ShareHolder;
use consigner_keys::development::interop_secret;
use consigner_rules::primitives::OrderId;
use consigner_rules::threshold::ShareId;
use consigner_rules::threshold::holder::{Holder, Record};
use consigner_rules::{PublicKey, Signable};
use std::sync::Arc;

/// Those of `messages` that a new holder signs if it has a share of `key` alone.
#[must_use]
pub fn signed(
    me: &Holder,
    key: PublicKey,
    mut messages: Vec<(PublicKey, Signable)>,
) -> Vec<(PublicKey, Signable)> {
    let id = ShareId {
        dealing: OrderId([1; 16]),
        holders: 4,
        position: 1,
    };
    let record = Record {
        share: Some(id),
        accepted_as: Some(me.id),
        ..Record::default()
    };
    let holder = ShareHolder::new(Arc::default());
    holder.commit(key, record, Some(holder.signer.keep(&interop_secret(0))));

    messages.retain(|(key, message)| holder.judge(me, key, message).is_ok());
    messages
}
