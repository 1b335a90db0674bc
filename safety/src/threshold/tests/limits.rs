//! What a host's configuration allows.

use super::*;
use crate::threshold::limits::{Exits, Forbidden, Limits, Purpose};

#[test]
fn settings_allow_exits_and_commitments_and_nothing_else() {
    let strict = Limits {
        exits: Exits::Only(BTreeSet::new()),
        allows_commitments: false,
    };
    let lax = Limits {
        exits: Exits::All,
        allows_commitments: true,
    };
    let ahead = |seconds| Purpose::Registration {
        timestamp: NOW_MS / 1_000 + seconds,
    };
    let future = Err(Forbidden::FutureRegistration);

    for (purpose, expected) in [
        (Purpose::Duty, [Ok(()); 2]),
        (Purpose::Exit, [Err(Forbidden::Exit), Ok(())]),
        (Purpose::Commitment, [Err(Forbidden::Commitment), Ok(())]),
        (Purpose::Other, [Err(Forbidden::Other); 2]),
        (ahead(4), [Ok(()); 2]),
        (ahead(5), [future; 2]),
        (
            Purpose::Registration {
                timestamp: u64::MAX,
            },
            [future; 2],
        ),
    ] {
        let results = [&strict, &lax].map(|limits| limits.check(&KEY, purpose, NOW_MS));
        assert_eq!(results, expected, "{purpose:?}");
    }
}

#[test]
fn only_a_listed_validator_exits() {
    let limits = Limits {
        exits: Exits::Only([KEY].into()),
        allows_commitments: true,
    };
    let exit = |key| limits.check(&key, Purpose::Exit, NOW_MS);

    assert_eq!(exit(KEY), Ok(()));
    assert_eq!(exit(PublicKey([2; 48])), Err(Forbidden::Exit));
}
