//! Fuzzes what a dishonest member can ask a holder. Nothing that it signs may be slashable or
//! outlast the intrusion.
#![no_main]

use consigner_keyholder::fuzzing::signed;
use consigner_keys::keyholder::shares::Questions;
use consigner_rules::clock::SlotClock;
use consigner_rules::primitives::HolderId;
use consigner_rules::threshold::holder::Holder;
use consigner_rules::threshold::limits::{Exits, Limits};
use consigner_rules::{PublicKey, Signable, SignedObject, codec};
use libfuzzer_sys::fuzz_target;
use std::collections::BTreeSet;

const KEY: PublicKey = PublicKey([1; 48]);

/// The holder's time, in the middle of an epoch.
const EPOCH: u64 = 100;
const SLOT: u64 = EPOCH * 32 + 16;
const SECONDS: u64 = SLOT * 12;

const LIMITS: Limits = Limits {
    exits: Exits::Only(BTreeSet::new()),
    allows_commitments: false,
};

fuzz_target!(|bytes: &[u8]| {
    let Ok(Questions { mut messages, .. }) = codec::decode(bytes) else {
        return;
    };
    let holder = Holder {
        id: HolderId([2; 16]),
        clock: SlotClock::new(0, 12_000, 32),
        now_ms: SECONDS * 1000,
    };
    messages.retain(|(key, message)| LIMITS.check(key, message.purpose(), holder.now_ms).is_ok());

    let signed = signed(&holder, KEY, messages);
    for (key, message) in &signed {
        assert_eq!(*key, KEY);
        assert!(is_harmless(message), "{message:?}");
        for (_, other) in &signed {
            assert!(!is_slashable(message, other), "{message:?} and {other:?}");
        }
    }
});

/// Judges by the domain, as the chain does, and not by the form that the member has chosen.
fn is_harmless(message: &Signable) -> bool {
    match (&message.domain.0[..4], message.object) {
        ([0, 0, 0, 0], SignedObject::Block { slot, .. }) => slot <= SLOT + 1,
        ([1, 0, 0, 0], SignedObject::Attestation { source, target, .. }) => {
            source.0 <= target.0 && target.0 <= EPOCH
        }
        ([0, 0, 0, 1], SignedObject::Registration { timestamp, .. }) => timestamp <= SECONDS + 4,
        // One of those in disguise, a deposit, an exit or a commitment.
        ([0 | 1 | 3 | 4, 0, 0, 0] | [0, 0, 0, 1] | b"mmoC", _) => false,
        (_, object) => matches!(object, SignedObject::Other(_)),
    }
}

fn is_slashable(one: &Signable, other: &Signable) -> bool {
    use SignedObject::{Attestation, Block};

    match (one.object, other.object) {
        _ if one == other => false,
        (Block { slot, .. }, Block { slot: rival, .. }) => slot == rival,
        (
            Attestation { source, target, .. },
            Attestation {
                source: inner_source,
                target: inner_target,
                ..
            },
        ) => target.0 == inner_target.0 || (source.0 < inner_source.0 && inner_target.0 < target.0),
        _ => false,
    }
}
