//! Fuzzes policy documents. Parsing never panics and errors carry a position. An accepted policy
//! survives round trips through YAML, the codec and the state, and admits no caller that it does
//! not name.
#![no_main]

use consigner_rules::policy::{Caller, Denial, KeyTags, Operation, diff};
use consigner_rules::{Policy, codec};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    match Policy::parse(text) {
        Ok(policy) => {
            let written = policy.to_yaml();
            assert_eq!(Policy::parse(&written).as_ref(), Ok(&policy), "{written}");
            assert_eq!(
                codec::decode::<Policy>(&codec::encode(&policy))
                    .ok()
                    .as_ref(),
                Some(&policy)
            );
            assert!(diff(Some(&policy), &policy).is_empty());
            let _warnings = policy.warnings();
            for operation in Operation::all() {
                let decided = policy
                    .rights(&Caller::default(), &KeyTags::default())
                    .and_then(|rights| rights.decide(operation, None));
                assert!(matches!(decided, Err(Denial::UnknownCaller { .. })));
            }
        }
        Err(error) => assert!(error.line >= 1 && error.column >= 1 && !error.what.is_empty()),
    }
});
