//! The harness notices a node that runs in another mode than the test has asked for.

use crate::common::harness::Harness;
use consigner_chaos::fleet::{FleetError, Mode, Setup};

#[tokio::test]
async fn a_node_without_the_gap_rule_is_not_taken_for_one_from_init() {
    let harness = Harness::idle(Setup::new(1, 0)).await;
    harness.start_at(
        &harness
            .node_config(1)
            .with("cluster.clock-protection", false),
    );

    let wrong = Mode {
        has_gap_rule: false,
        ..Mode::OF_INIT
    };
    let formed = harness.fleet.form().await;
    assert!(
        matches!(formed, Err(FleetError::Mode { found, .. }) if found == wrong),
        "{formed:?}"
    );
}
