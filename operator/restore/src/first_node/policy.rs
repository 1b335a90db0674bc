//! Settles the policy of the restored cluster.
//!
//! The policy must admit no retired caller, and must let somebody administer the new cluster. The latter needs
//! a check, because tokens are not restored, and the old policy may admit only tokens.

use crate::problem::{Notice, Notify};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::time::now_ms;
use consigner_directory::retired::Retired;
use consigner_operator_cluster::policy::{fit_to_rules, read};
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_rules::{Command, CommandBatch, Outcome, Policy, State};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;

/// The clients that may resume the cluster and change its policy, and from where.
#[derive(Debug, Serialize)]
pub struct Administrators {
    /// Names of the policy's clients.
    pub clients: Vec<String>,
    /// The host names that nodes accept, if restricted.
    pub hosts: Option<Vec<String>>,
    /// The addresses that administrators may call from, if restricted.
    pub addresses: Option<Vec<String>>,
    /// The entries that were taken out of the policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
}

/// Replaces the restored policy with the one in `file`, if given, takes the retired callers out, and
/// returns the administrators. Returns `None` if there is no policy; each node's configuration then
/// names all callers.
pub(super) fn replace_and_check(
    state: &mut State,
    file: Option<&Path>,
    retired: &Retired,
    notify: Notify<'_>,
) -> Result<Option<Administrators>> {
    let mut policy = match (file, state.policy()) {
        (Some(file), _) => read(file).map_err(Error::new).context("--policy")?.1,
        (None, Some(policy)) => Policy::clone(policy),
        (None, None) => return Ok(None),
    };
    fit_to_rules(&mut policy, state.rules_version(), &|notice| {
        notify(Notice::Policy(notice))
    });
    let retired = retired.withdraw_from(&mut policy);
    if file.is_some() || !retired.is_empty() {
        set_policy(state, policy.clone())?;
    }

    let required_verbs = [AdminVerb::Cluster, AdminVerb::PolicyWrite];
    let mut clients = BTreeSet::new();
    for verb in required_verbs {
        let allowed = policy
            .clients
            .iter()
            .filter(|client| policy.grants(&client.roles, Operation::Admin(verb)));
        let allowed: Vec<String> = allowed.map(|client| client.name.clone()).collect();
        if allowed.is_empty() {
            bail!(
                "the policy does not give admin.cluster and admin.policy-write to any client \
                 that is not retired, and the old cluster's tokens are not restored: nobody could resume the new \
                 cluster. Use --policy FILE with a policy that grants both permissions, such as the \
                 directory's admin/policy.yaml"
            );
        }
        clients.extend(allowed);
    }

    let clients = clients.into_iter().collect();
    Ok(Some(Administrators {
        clients,
        hosts: policy.hosts.clone(),
        addresses: policy.addresses.admin.clone(),
        retired,
    }))
}

fn set_policy(state: &mut State, policy: Policy) -> Result<()> {
    let command = Command::SetPolicy {
        policy: Box::new(policy),
        replaces: state.cluster().policy_version,
    };
    let applied = state.apply(&CommandBatch {
        proposed_at_ms: now_ms(),
        checkpoint: None,
        commands: vec![command],
    });

    if !matches!(applied.outcomes.first(), Some(Outcome::PolicyRenewed(_))) {
        bail!("the policy was rejected: {:?}", applied.outcomes);
    }
    Ok(())
}
