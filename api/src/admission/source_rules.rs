//! The policy's lists of hosts and addresses, parsed once per policy.
//!
//! A list that does not parse allows nobody. `policy apply` refuses such a list, so it can only
//! have been stored by a newer release.

use consigner_base::error::one_line;
use consigner_net::{HostAllowlist, IpAllowlist};
use consigner_raft::Cluster;
use consigner_rules::State;
use consigner_rules::policy::{Operation, Policy};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;

/// The groups of endpoints that a policy has address lists for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressGroup {
    /// Signing, and listing the public keys.
    Sign,
    KeyManager,
    Admin,
    Metrics,
}

/// The addresses that may connect to a listener that serves these groups: the union of the groups'
/// lists, or every address if one group has no list. This is checked before the TLS handshake; each
/// request is then checked against the list of its own group.
#[must_use]
pub fn policy_addresses(state: &State, groups: &[AddressGroup]) -> IpAllowlist {
    let Some(policy) = state.policy() else {
        return IpAllowlist::default();
    };

    let mut entries: Vec<&str> = Vec::new();
    for group in groups {
        match address_entries(policy, *group) {
            Some(list) => entries.extend(list.iter().map(String::as_str)),
            None => return IpAllowlist::default(),
        }
    }

    IpAllowlist::parse(&entries).unwrap_or_else(|error| {
        tracing::error!(why = %error, "cannot parse the policy's addresses; refusing all connections");
        empty_allowlist()
    })
}

fn empty_allowlist() -> IpAllowlist {
    // An empty list always parses.
    IpAllowlist::parse::<&str>(&[]).unwrap_or_default()
}

/// The hosts and source addresses that a policy allows.
#[derive(Debug, Default)]
pub(crate) struct SourceRules {
    hosts: Option<HostAllowlist>,
    sign: IpAllowlist,
    keymanager: IpAllowlist,
    admin: IpAllowlist,
}

impl SourceRules {
    /// Parses the lists of a policy.
    pub(crate) fn parse(policy: &Policy) -> Result<Self, String> {
        let hosts = policy
            .hosts
            .as_deref()
            .map(HostAllowlist::parse)
            .transpose();
        let hosts = hosts.map_err(|error| format!("hosts: {}", one_line(&error)))?;

        let parse_list = |group: AddressGroup, name: &str| match address_entries(policy, group) {
            None => Ok(IpAllowlist::default()),
            Some(entries) => IpAllowlist::parse(entries)
                .map_err(|error| format!("addresses: {name}: {}", one_line(&error))),
        };
        // The metrics list is only validated here: no API listener serves metrics.
        parse_list(AddressGroup::Metrics, "metrics")?;

        Ok(Self {
            hosts,
            sign: parse_list(AddressGroup::Sign, "sign")?,
            keymanager: parse_list(AddressGroup::KeyManager, "keymanager")?,
            admin: parse_list(AddressGroup::Admin, "admin")?,
        })
    }

    /// The hosts that requests may name; `None` if only the node's own allowlist applies.
    pub(crate) const fn hosts(&self) -> Option<&HostAllowlist> {
        self.hosts.as_ref()
    }

    /// The addresses that may request this operation.
    pub(crate) const fn addresses(&self, operation: Operation) -> &IpAllowlist {
        match operation {
            Operation::Sign(_) | Operation::ListKeys => &self.sign,
            Operation::KeyManager(_) => &self.keymanager,
            Operation::Admin(_) => &self.admin,
        }
    }

    pub(super) fn check_address(
        &self,
        operation: Operation,
        address: IpAddr,
    ) -> Result<(), String> {
        if self.addresses(operation).allows(address) {
            return Ok(());
        }

        Err(format!(
            "the policy does not allow this request from the address {address}"
        ))
    }

    /// Allows nobody; used when a list does not parse.
    fn deny_all() -> Self {
        let hosts = HostAllowlist::parse::<&str>(&[]).ok();
        Self {
            hosts,
            sign: empty_allowlist(),
            keymanager: empty_allowlist(),
            admin: empty_allowlist(),
        }
    }
}

fn address_entries(policy: &Policy, group: AddressGroup) -> Option<&[String]> {
    let addresses = &policy.addresses;
    let list = match group {
        AddressGroup::Sign => &addresses.sign,
        AddressGroup::KeyManager => &addresses.keymanager,
        AddressGroup::Admin => &addresses.admin,
        AddressGroup::Metrics => &addresses.metrics,
    };
    list.as_deref()
}

/// The parsed rules of the most recently used policy.
pub(crate) struct SourceRulesCache {
    cluster: Cluster,
    cached: Mutex<CachedRules>,
}

#[derive(Default)]
struct CachedRules {
    policy: Option<Arc<Policy>>,
    source_rules: Arc<SourceRules>,
}

impl SourceRulesCache {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            cached: Mutex::default(),
        }
    }

    /// The rules of the newest policy that this node knows.
    pub(crate) fn current(&self) -> Arc<SourceRules> {
        self.cached_or_parsed(self.cluster.read(|state| state.policy().cloned()))
    }

    /// The rules of `policy`. Safe to call under the state's lock.
    pub(crate) fn for_policy(&self, policy: &Arc<Policy>) -> Arc<SourceRules> {
        self.cached_or_parsed(Some(Arc::clone(policy)))
    }

    fn cached_or_parsed(&self, requested_policy: Option<Arc<Policy>>) -> Arc<SourceRules> {
        let mut cached = self.cached.lock();
        let is_other_policy =
            cached.policy.as_ref().map(Arc::as_ptr) != requested_policy.as_ref().map(Arc::as_ptr);
        if is_other_policy {
            let parsed = match &requested_policy {
                Some(policy) => SourceRules::parse(policy),
                None => Ok(SourceRules::default()),
            };
            let rules = parsed.unwrap_or_else(|error| {
                tracing::error!(
                    why = error,
                    "cannot parse the policy's hosts or addresses; refusing all requests"
                );
                SourceRules::deny_all()
            });
            *cached = CachedRules {
                policy: requested_policy,
                source_rules: Arc::new(rules),
            };
        }

        Arc::clone(&cached.source_rules)
    }
}
