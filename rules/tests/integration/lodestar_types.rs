//! Random requests of every type and fork have the signing roots that Lodestar's types give them.

use crate::message_support::{field, parse};
use consigner_rules::network::Fork;
use consigner_rules::{Network, SigningType};
use consigner_testkit::{need, seed::seed};
use serde_json::Value;
use std::collections::BTreeSet;

const GENERATOR: &str = include_str!("lodestar_types.mjs");

fn generate(preset: &str) -> Value {
    let output = need::command("node")
        .current_dir(need::npm_package("@lodestar/types"))
        .env("LODESTAR_PRESET", preset)
        .args([
            "--input-type=module",
            "--eval",
            GENERATOR,
            &seed().to_string(),
        ])
        .output()
        .unwrap();

    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
#[ignore = "needs Node.js and @lodestar/types"]
fn random_requests_have_the_signing_roots_of_lodestar() {
    for preset in ["mainnet", "minimal"] {
        let generated = generate(preset);
        let network = Network::from_yaml(&field(&generated, "network"), preset).unwrap();

        let mut types = BTreeSet::new();
        let mut forks = BTreeSet::new();
        for (number, case) in generated["requests"].as_array().unwrap().iter().enumerate() {
            let fork = field(case, "fork").to_uppercase();
            let name = format!(
                "{preset}, request {number}: {} in {fork}",
                case["body"]["type"]
            );

            let request =
                parse(&case["body"], &network).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(
                request.signing_root.to_string(),
                field(case, "signing_root"),
                "{name}"
            );
            types.insert(request.signing_type);
            forks.insert(fork);
        }

        // Lodestar knows nothing of Commit-Boost.
        let untried: Vec<_> = SigningType::ALL
            .iter()
            .filter(|kind| !types.contains(kind))
            .collect();
        assert_eq!(untried, [&SigningType::CommitBoost]);
        assert_eq!(
            forks,
            Fork::ALL
                .iter()
                .map(|fork| fork.name().to_owned())
                .collect()
        );
    }
}
