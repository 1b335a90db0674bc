//! The addresses from which each listener may be reached: the node's own lists, narrowed by the policy's.
//!
//! The rules exist before the cluster does, because the cluster reports its policy while it starts.

use crate::config::Config;
use consigner_api::{AddressGroup, policy_addresses};
use consigner_net::AddressRules;
use consigner_rules::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The address rules of all listeners, by name, each with the groups of requests that it serves.
pub(super) struct ListenerRules(BTreeMap<&'static str, (Arc<AddressRules>, Vec<AddressGroup>)>);

impl ListenerRules {
    pub(super) fn new(config: &Config) -> Arc<Self> {
        let with_tls = config.listeners().into_iter().map(|listener| (listener.section, &listener.ip_allowlist));
        let lists = with_tls.chain(config.metrics.iter().map(|metrics| ("metrics", &metrics.ip_allowlist)));
        Arc::new(Self(
            lists.map(|(name, own)| (name, (AddressRules::new(own.clone()), groups(config, name)))).collect(),
        ))
    }

    pub(super) fn of(&self, listener: &str) -> Option<Arc<AddressRules>> {
        self.0.get(listener).map(|(rules, _)| rules.clone())
    }

    /// Applies the lists of this state's policy; open connections from other addresses are cut. Runs under the lock of the
    /// state.
    pub(super) fn follow(&self, state: &State) {
        for (rules, groups) in self.0.values().filter(|(_, groups)| !groups.is_empty()) {
            rules.set_policy(policy_addresses(state, groups));
        }
    }
}

/// An address that may reach one of a listener's groups may connect; its requests are told apart later.
fn groups(config: &Config, listener: &str) -> Vec<AddressGroup> {
    use AddressGroup::{Admin, KeyManager, Metrics, Sign};
    match listener {
        "api" => {
            let has_keymanager = config.keymanager.as_ref().is_some_and(|keymanager| keymanager.listener.is_none());
            let mut groups = vec![Sign];
            groups.extend(has_keymanager.then_some(KeyManager));
            groups.extend(config.admin.is_none().then_some(Admin));
            groups
        }
        "keymanager" => vec![KeyManager],
        "admin" => vec![Admin],
        "token-door" => vec![Sign],
        "metrics" => vec![Metrics],
        // No policy narrows the peer listener: the nodes must find each other whatever it says.
        _ => Vec::new(),
    }
}
