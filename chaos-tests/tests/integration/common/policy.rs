//! Policy documents of the tests, and how they are applied.

use super::harness::Harness;
use consigner_chaos::perimeter::Call;
use consigner_chaos::perimeter::credentials::ADMIN;
use consigner_testkit::wait::Deadline;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The call that applies a document.
pub const APPLY: &str = "/admin/v1/policy/apply";

/// Lets clients with these common names sign everything for every key; the administrator does
/// the rest.
pub fn everybody(names: &[&str]) -> String {
    let client = |name: &&str| {
        format!("  - {{name: {name}, certificate: {{common-name: {name}}}, roles: [validator]}}\n")
    };
    format!(
        "version: 1\n\
         roles:\n  \
           validator: {{keys: all, operations: [duties, VOLUNTARY_EXIT, DEPOSIT, VALIDATOR_REGISTRATION]}}\n  \
           operator: {{operations: [\"admin.*\", \"keymanager.*\"]}}\n\
         clients:\n  \
           - {{name: ops, certificate: {{common-name: {ADMIN}}}, roles: [operator]}}\n{}",
        names.iter().map(client).collect::<String>()
    )
}

/// Applies a document through an admin listener, and returns the response.
///
/// Retries while no leader confirms; applying the same document twice is one change.
pub async fn apply(harness: &Harness, listener: SocketAddr, policy: &str) -> Value {
    let call = Call::post(
        APPLY,
        json!({"policy": policy, "dry_run": false}).to_string(),
    );

    let deadline = Deadline::default();
    loop {
        let outcome = harness.admin().call(listener, &call).await;
        match outcome.status() {
            Some(200) => return serde_json::from_str(&outcome.text()).unwrap(),
            Some(503) => {
                deadline
                    .pause(format!("apply through {listener}: {outcome}"))
                    .await
            }
            _ => panic!("apply through {listener}: {outcome}\n{policy}"),
        }
    }
}
