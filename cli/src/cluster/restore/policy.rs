//! Who will administrate the new cluster. Tokens are left behind, and a policy may have let in only them.

use crate::policy::read;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::time::now_ms;
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_rules::{Command, CommandBatch, Outcome, State};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;

/// Who may resume the cluster and change its policy, and from where.
#[derive(Debug, Serialize)]
pub(super) struct Administrators {
    /// Names of the policy's clients.
    clients: Vec<String>,
    /// The only names by which nodes may be called.
    hosts: Option<Vec<String>>,
    /// The only addresses from which administrators may call.
    addresses: Option<Vec<String>>,
}

impl Administrators {
    pub(super) fn describe(&self) -> String {
        let limit = |what: &str, only: &Option<Vec<String>>| {
            only.as_ref().map_or_else(String::new, |only| format!(", {what} {}", only.join(", ")))
        };
        let hosts = limit("if they call a node by", &self.hosts);
        let addresses = limit("from", &self.addresses);
        format!("administrated by {}{hosts}{addresses}; another policy: --policy", self.clients.join(", "))
    }
}

/// Puts the policy of the file in place of the one that came with the sources. `None`: there is none, and the configuration
/// of each node says who administrates.
pub(super) fn settle(state: &mut State, file: Option<&Path>) -> Result<Option<Administrators>> {
    if let Some(file) = file {
        let (_, policy) = read(file).map_err(Error::new).context("--policy")?;
        let command = Command::SetPolicy { policy: Box::new(policy), replaces: state.cluster().policy_version };
        let batch = CommandBatch { proposed_at_ms: now_ms(), checkpoint: None, commands: vec![command] };
        let applied = state.apply(&batch);
        if !matches!(applied.outcomes.first(), Some(Outcome::PolicyRenewed(_))) {
            bail!("--policy: {} was not taken: {:?}", file.display(), applied.outcomes);
        }
    }
    let Some(policy) = state.policy() else { return Ok(None) };
    let needed = [AdminVerb::Cluster, AdminVerb::PolicyWrite];
    let mut clients = BTreeSet::new();
    for verb in needed {
        let able = policy.clients.iter().filter(|client| policy.grants(&client.roles, Operation::Admin(verb)));
        let able: Vec<String> = able.map(|client| client.name.clone()).collect();
        if able.is_empty() {
            bail!(
                "the policy does not give admin.cluster and admin.policy-write to any client, and the old cluster's tokens are \
                 left behind: nobody could resume the new cluster. Name a policy that lets somebody in with --policy FILE"
            );
        }
        clients.extend(able);
    }
    let clients = clients.into_iter().collect();
    Ok(Some(Administrators { clients, hosts: policy.hosts.clone(), addresses: policy.addresses.admin.clone() }))
}
