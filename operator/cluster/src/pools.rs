//! Adds the directory's pools to the policy of a running cluster.

use crate::policy::{apply, current};
use consigner_base::error::Result;
use consigner_client::CheckedClient;
use consigner_client::cross_check::{self, Checked};
use consigner_client::keys;
use consigner_rules::policy::{Pool, diff};
use consigner_wire::ApplyPolicy;

/// A change of the policy that the operator has yet to confirm.
pub struct Addition {
    request: ApplyPolicy,
    /// What it changes, a line for each entry. Empty if the policy has all the pools.
    pub changes: Vec<String>,
    /// The callers that it leaves without access although their roles exist, each with its role.
    pub not_admitted: Vec<(String, String)>,
}

impl Addition {
    pub async fn plan(client: &CheckedClient, pools: &[Pool]) -> Result<Self> {
        let (version, before) = current(client).await?;
        let mut policy = before.clone();
        let missing: Vec<_> = pools.iter().filter(|pool| !pool.is_in(&before)).collect();

        // Once keys have tags, a role that covers all is the operator's choice, and may be what signs with them.
        let has_tags = cross_check::read(client, async |node| {
            Ok(keys::list(node).await?.iter().any(|key| key.tag.is_some()))
        });
        if !missing.is_empty() && !has_tags.await.and_then(Checked::certain)? {
            policy.confine_to_untagged();
        }
        for pool in missing {
            pool.add_to(&mut policy)?;
        }

        let callers = pools.iter().flat_map(Pool::callers);
        let not_admitted =
            callers.filter(|(name, _)| !policy.clients.iter().any(|client| client.has_name(name)));
        Ok(Self {
            not_admitted: not_admitted
                .map(|(name, role)| (name.clone(), role))
                .collect(),
            changes: diff(Some(&before), &policy),
            request: ApplyPolicy {
                policy: policy.to_yaml(),
                dry_run: false,
                replaces: Some(version),
            },
        })
    }

    /// Fails if the policy has changed since the plan.
    pub async fn make(&self, client: &CheckedClient) -> Result<()> {
        apply(client, &self.request).await.map(drop)
    }
}
