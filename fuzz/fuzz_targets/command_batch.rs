//! Fuzzes log entry payloads. A batch that decodes must apply without a panic, and the incremental
//! digest must match the state.
#![no_main]

use consigner_rules::{CommandBatch, State, codec};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(batch) = codec::decode::<CommandBatch>(bytes) {
        let mut state = State::default();
        let applied = state.apply(&batch);
        assert_eq!(applied.outcomes.len(), batch.commands.len());
        assert_eq!(state.digest(), state.recomputed_digest());
    }
});
