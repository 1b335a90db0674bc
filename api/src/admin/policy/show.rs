//! `GET /admin/v1/policy`: the policy that this node enforces, as YAML.
//!
//! There is no barrier: an operator who wonders why a node denies a call needs to see that node's
//! policy.

use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_wire::CurrentPolicy;

pub(crate) async fn get(admin: Admin) -> Result<Json<CurrentPolicy>, ApiError> {
    let (version, since, policy, may_write) = admin.app.cluster.read(|state| {
        let write = Operation::Admin(AdminVerb::PolicyWrite);
        (
            state.cluster().policy_version,
            state.policy_since(),
            state.policy().cloned(),
            admin.authorizer().may(state, write, None).is_ok(),
        )
    });

    // Whoever may write the policy must be able to read it, and could give itself every key anyway.
    if let Some(policy) = policy.as_ref().filter(|_| !may_write) {
        let listed: Vec<_> = policy.key_lists().flatten().copied().collect();
        if !admin.key_access()?.denied(&listed).is_empty() {
            return Err(ApiError::Forbidden(
                "the policy lists keys that your role does not cover: ask with a role that has `keys: all`".to_owned(),
            ));
        }
    }

    Ok(Json(CurrentPolicy {
        version,
        since,
        policy: policy.map(|policy| policy.to_yaml()),
    }))
}
