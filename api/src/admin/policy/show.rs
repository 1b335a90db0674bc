//! `GET /admin/v1/policy`: the policy that this node acts by, as YAML.
//!
//! Without a barrier: whoever wonders why a node denies wants to see that node's.

use crate::admission::Admin;
use crate::json::Json;
use crate::wire::CurrentPolicy;

pub(crate) async fn get(admin: Admin) -> Json<CurrentPolicy> {
    let (version, since, policy) =
        admin.app.cluster.read(|state| (state.cluster().policy_version, state.policy_since(), state.policy().cloned()));
    Json(CurrentPolicy { version, since, policy: policy.map(|policy| policy.to_yaml()) })
}
