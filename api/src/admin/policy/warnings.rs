//! Warnings about what a policy probably allows or denies by mistake, as far as this node can tell.

use super::attesters::Attesters;
use crate::admission::recent::{Purpose, RecentCaller, WINDOW};
use crate::admission::source_rules::SourceRules;
use crate::app::{App, ClientPolicy};
use consigner_rules::policy::{KeyScope, KeyTags, Operation, Policy, PolicyClient};
use consigner_rules::{Network, State as Agreed};
use std::collections::{BTreeMap, BTreeSet};

/// How many callers get a warning of their own; the rest are only counted.
const CALLERS_NAMED_MAX: usize = 10;

/// One sentence per warning, for the operator who applies the policy.
pub(super) fn warnings(app: &App, state: &Agreed, policy: &Policy) -> Vec<String> {
    // Warnings about lost duties come first.
    let mut warnings = rejected_caller_warnings(app, policy);
    warnings.extend(balancer_warning(app, policy));
    warnings.extend(future_slots_warning(&app.network, policy));
    warnings.extend(uncovered_keys_warning(state, policy));
    warnings.extend(low_rate_warnings(&app.network, state, policy));
    warnings.extend(policy.warnings());
    warnings.extend(token_role_warnings(state, policy));
    warnings.extend(unlisted_client_warnings(app, policy));
    warnings.extend(unknown_key_warnings(state, policy));
    warnings
}

/// Warns about roles of existing tokens that this policy lacks, or that it newly defines.
fn token_role_warnings(state: &Agreed, policy: &Policy) -> Vec<String> {
    let mut warnings = Vec::new();
    for token in state.tokens() {
        for role in token
            .roles
            .iter()
            .filter(|role| !policy.roles.contains_key(*role))
        {
            warnings.push(format!(
                "token {} has role {role}, which this policy does not define",
                token.name
            ));
        }

        let current = state.policy();
        let is_added = |role: &&String| {
            policy.roles.contains_key(*role)
                && current.is_some_and(|current| !current.roles.contains_key(*role))
        };
        for role in token.roles.iter().filter(is_added) {
            warnings.push(format!(
                "token {} already has role {role}, which this policy adds, so the token will \
                 gain that role's permissions",
                token.name
            ));
        }
    }

    warnings
}

/// Warns about signing clients of the policy that this node's `api.clients` rejects or may reject.
fn unlisted_client_warnings(app: &App, policy: &Policy) -> Vec<String> {
    let ClientPolicy::Named(listed_names) = &app.clients else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    let unlisted = policy.clients.iter().filter_map(|client| {
        let name = client.certificate.as_ref()?.common_name.as_ref()?;
        let is_rejected =
            roles_allow_signing(policy, &client.roles) && !listed_names.contains(name);
        is_rejected.then_some((&client.name, name))
    });
    warnings.extend(unlisted.map(|(client, name)| {
        format!("client {client} may not sign through api.listen of this node: api.clients does not name {name:?}")
    }));

    let without_common_name = policy.clients.iter().filter(|client| {
        let certificate = client.certificate.as_ref();
        certificate.is_some_and(|certificate| certificate.common_name.is_none())
            && roles_allow_signing(policy, &client.roles)
    });
    warnings.extend(without_common_name.map(|PolicyClient { name, .. }| {
        format!("client {name} may sign through api.listen of this node only if api.clients lists its common name")
    }));

    warnings
}

/// Warns about recent callers of this node that the policy would reject.
fn rejected_caller_warnings(app: &App, policy: &Policy) -> Vec<String> {
    let Ok(source_rules) = SourceRules::parse(policy) else {
        return Vec::new();
    };

    let rejected = app.recent_callers.list().into_iter().filter_map(|recent| {
        let reason = rejection_reason(app, policy, &source_rules, &recent)?;
        let RecentCaller {
            purpose,
            caller,
            requests,
        } = recent;
        let request_kind = match purpose {
            Purpose::Duties => "validator client requests",
            Purpose::Health => "health checks",
        };
        Some(format!(
            "this policy shuts out {} at {}, which sent this node {requests} {request_kind} and \
             was seen within the last {} minutes: {reason}",
            caller.name(),
            caller.peer.addr.ip(),
            WINDOW.as_secs() / 60
        ))
    });

    let mut warnings: Vec<String> = rejected.collect();
    if warnings.len() > CALLERS_NAMED_MAX {
        let more = warnings.split_off(CALLERS_NAMED_MAX).len();
        warnings.push(format!(
            "this policy shuts out {more} other callers that recently used this node"
        ));
    }

    warnings
}

fn rejection_reason(
    app: &App,
    policy: &Policy,
    source_rules: &SourceRules,
    recent: &RecentCaller,
) -> Option<String> {
    let RecentCaller {
        purpose, caller, ..
    } = recent;

    if let Some(allowed_hosts) = source_rules.hosts()
        && let Some(host) = caller.hosts.iter().find(|host| !allowed_hosts.allows(host))
    {
        return Some(format!(
            "the `hosts` list does not include {host:?}, the host name that you connected to; add it"
        ));
    }

    let address = caller.peer.addr.ip();
    let is_balancer = app
        .balancers
        .as_ref()
        .is_some_and(|balancers| balancers.contains(address));
    let may_sign_from = source_rules.addresses(Operation::ListKeys).allows(address);

    match purpose {
        Purpose::Health if is_balancer || may_sign_from => None,
        Purpose::Health => Some(format!(
            "addresses.sign does not include {address}; if that is a balancer, either add it to \
             addresses.sign, or list it in api.balancers and configure the balancer to send PROXY \
             headers"
        )),
        Purpose::Duties if !may_sign_from => {
            Some(format!("addresses.sign does not include {address}; add it"))
        }
        Purpose::Duties => policy
            .rights(&caller.credentials(), &KeyTags::default())
            .and_then(|rights| rights.decide(Operation::ListKeys, None))
            .err()
            .map(|denial| denial.to_string()),
    }
}

/// Checks `addresses.sign` against this node's balancers, whether or not they have called yet.
fn balancer_warning(app: &App, policy: &Policy) -> Option<String> {
    let source_rules = SourceRules::parse(policy).ok()?;
    app.balancers.as_ref()?.allowlist_warning(
        source_rules.addresses(Operation::ListKeys),
        "addresses.sign",
        "api.balancers",
    )
}

fn future_slots_warning(network: &Network, policy: &Policy) -> Option<String> {
    let future_slots = policy.future_slots?;
    if network.genesis_time().is_none() {
        return Some(
            "future-slots: this node does not know the genesis time and will sign nothing that has a slot or an \
             epoch: set genesis-time"
                .to_owned(),
        );
    }

    let lookahead_slots = 2 * network.slots_per_epoch();
    let minimum = lookahead_slots + 2;
    (future_slots < minimum).then(|| {
        format!(
            "future-slots: {future_slots} may refuse duties: validator clients ask for selection proofs up to {lookahead_slots} slots \
             ahead (Lighthouse at the start of every slot), and clocks differ; set at least {minimum}, preferably {}",
            2 * lookahead_slots
        )
    })
}

/// Warns about keys of the cluster for which no client or token may request an attestation.
fn uncovered_keys_warning(state: &Agreed, policy: &Policy) -> Option<String> {
    let attesters = Attesters::all(policy, state);
    let cluster_keys = || state.keys().map(|key| &key.public_key);
    let mut uncovered_keys =
        cluster_keys().filter(|key| !attesters.cover(key, state.key_tags().of(key)));
    let first = uncovered_keys.next()?;
    let count = 1 + uncovered_keys.count();
    let total = cluster_keys().count();

    Some(format!(
        "no client or token may attest for {count} of the cluster's {total} keys (the first is \
         {first}): give a client or token a role with `duties` for these keys"
    ))
}

/// Warns about clients whose rate limit is below what their keys need in the long run.
fn low_rate_warnings(network: &Network, state: &Agreed, policy: &Policy) -> Vec<String> {
    let epoch_seconds = (network.epoch_duration_ms() / 1000).max(1);
    let mut counts = BTreeMap::new();
    for key in state.keys() {
        *counts
            .entry(state.key_tags().of(&key.public_key))
            .or_default() += 1;
    }

    let too_low = policy.clients.iter().filter_map(
        |PolicyClient {
             name, roles, rate, ..
         }| {
            let per_second = u64::from(rate.as_ref()?.per_second);
            let keys = Attesters::among(policy, roles).count(&counts) as u64;
            // One attestation and one selection proof for each key and epoch.
            let required_rate = (2 * keys).div_ceil(epoch_seconds);
            (per_second < required_rate).then(|| {
            format!(
                "client {name} is limited to {per_second} requests a second, but the {keys} keys \
                 that it may attest for need {required_rate} a second: raise its rate limit, \
                 unless it uses only some of these keys"
            )
        })
        },
    );
    too_low.collect()
}

/// Keys that the policy names but the cluster does not hold: not imported yet, or a typo.
fn unknown_key_warnings(state: &Agreed, policy: &Policy) -> Vec<String> {
    let tags = policy
        .tags
        .iter()
        .map(|(tag, keys)| (format!("tag {tag}"), keys));
    let roles = policy
        .roles
        .iter()
        .filter_map(|(role, definition)| match &definition.keys {
            Some(KeyScope::Keys(keys)) => Some((format!("role {role}"), keys)),
            Some(KeyScope::All | KeyScope::Tags(_) | KeyScope::Untagged) | None => None,
        });

    let unheld = tags.chain(roles).filter_map(|(owner, keys)| {
        let mut unheld = keys.iter().filter(|key| !state.holds(key));
        let first = unheld.next()?;
        let count = 1 + unheld.count();
        let total = keys.len();
        Some(format!(
            "{owner}: the cluster does not hold {count} of {total} keys (the first is {first})"
        ))
    });
    unheld.collect()
}

fn roles_allow_signing(policy: &Policy, roles: &BTreeSet<String>) -> bool {
    let mut roles = roles.iter().filter_map(|role| policy.roles.get(role));
    roles.any(|role| role.operations.iter().any(|grant| grant.signs()))
}
