//! Fuzzes the records of a snapshot or state store. Loading is all or nothing.
#![no_main]

use consigner_rules::{State, codec};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(records) = codec::decode::<Vec<(Vec<u8>, Vec<u8>)>>(bytes)
        && let Ok(state) = State::from_records(records)
    {
        assert_eq!(state.digest(), state.recomputed_digest());
    }
});
