//! `GET /admin/v1/policy`: the policy that this node enforces, as YAML.
//!
//! There is no barrier: an operator who wonders why a node denies a call needs to see that node's
//! policy.

use crate::admission::Admin;
use crate::json::Json;
use consigner_wire::CurrentPolicy;

pub(crate) async fn get(admin: Admin) -> Json<CurrentPolicy> {
    let (version, since, policy) = admin.app.cluster.read(|state| {
        (
            state.cluster().policy_version,
            state.policy_since(),
            state.policy().cloned(),
        )
    });

    Json(CurrentPolicy {
        version,
        since,
        policy: policy.map(|policy| policy.to_yaml()),
    })
}
