//! Adds a pool to the directory: the folders of its client and its tool, and what `apply` gives them in the policy.

use crate::extend::{Extended, batch_for_new_principals, write_changes};
use crate::fee_recipients::FeeRecipient;
use crate::plan::Plan;
use crate::principal::Principal;
use crate::shared;
use crate::sidecar::{self, Client};
use crate::warning::Warn;
use consigner_client::job::{JobResult, usage};
use consigner_keys::generate;
use consigner_rules::policy::Pool;
use consigner_rules::primitives::Root;
use std::path::Path;

/// A role's name has at most 64 characters, and a pool's roles add up to ten to its tag.
const TAG_LENGTH_MAX: usize = 54;

pub struct NewPool {
    /// Its name is also the pool's tag.
    pub client: Client,
    pub fee_recipients: Vec<FeeRecipient>,
    pub tool: Option<String>,
    /// Where the tool's deposits may withdraw to.
    pub withdrawal_addresses: Vec<generate::Address>,
}

pub fn add_pool(dir: &Path, new: &NewPool, warn: Warn<'_>) -> JobResult<(Extended, Pool)> {
    let (old_plan, lock) = Plan::open(dir)?;
    check(&old_plan, new)?;
    FeeRecipient::require_choice(&new.fee_recipients, &old_plan.load_network(dir)?)?;

    let name = &new.client.name;
    let addresses = new.withdrawal_addresses.iter();
    let credentials = addresses.flat_map(generate::Address::withdrawal_credentials);
    let pool = Pool {
        tag: name.clone(),
        client: name.clone(),
        fee_recipients: FeeRecipient::pinned(&new.fee_recipients)?,
        tool: new.tool.clone(),
        withdrawal_credentials: credentials.map(Root).collect(),
    };

    let mut plan = old_plan.clone();
    plan.clients.push(name.clone());
    let mut principals = vec![Principal::client(name)];
    if let Some(tool) = &pool.tool {
        // Only the administrators' CA issues certificates for the key manager API.
        plan.further_admins.push(tool.clone());
        plan.limited_roles.insert(tool.clone(), pool.tool_role());
        principals.push(Principal::admin(&plan, tool));
    }
    plan.pools.push(pool.clone());
    plan.check().map_err(usage)?;
    sidecar::set_hosts(&mut plan, std::slice::from_ref(&new.client), warn)?;

    let batch = batch_for_new_principals(&plan, dir, &principals, warn)?;
    let extended = write_changes((old_plan, lock), plan, principals, batch, warn)?;
    Ok((extended, pool))
}

fn check(plan: &Plan, new: &NewPool) -> JobResult<()> {
    if !shared::admits_by_policy(plan) {
        return Err(usage(
            "only a policy can keep pools apart. First move to one (docs/reference/access.md#move-to-a-policy)",
        ));
    }
    if new.client.name.len() > TAG_LENGTH_MAX {
        return Err(usage(format!(
            "a pool's name has at most {TAG_LENGTH_MAX} characters"
        )));
    }
    if plan.has_threshold_keys && !new.withdrawal_addresses.is_empty() {
        return Err(usage(
            "threshold keys sign no deposits, so leave out --withdrawal-address",
        ));
    }
    Ok(())
}
