//! Fuzzes request bodies. Parsing never panics and is deterministic.
#![no_main]

use consigner_rules::{Network, PublicKey, SignBatch, SignRequest};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

static NETWORK: LazyLock<Option<Network>> = LazyLock::new(|| Network::by_name("mainnet"));

fuzz_target!(|body: &[u8]| {
    if let Some(network) = NETWORK.as_ref() {
        let once = SignRequest::parse(PublicKey([7; 48]), body, network);
        assert_eq!(once, SignRequest::parse(PublicKey([7; 48]), body, network));
        assert_eq!(
            SignBatch::parse(body, network),
            SignBatch::parse(body, network)
        );
    }
});
