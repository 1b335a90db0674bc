//! The addresses from which each listener may be reached: the node's own lists, narrowed by the
//! policy's.
//!
//! The rules are created before the cluster is opened, because the cluster already reports its
//! policy while it is opening.

use crate::config::{Config, ListenerName};
use consigner_api::{AddressGroup, policy_addresses};
use consigner_net::AddressRules;
use consigner_rules::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The address rules of all listeners, by name, each with the groups of requests that it serves.
pub(super) struct ListenerRules(BTreeMap<ListenerName, (Arc<AddressRules>, Vec<AddressGroup>)>);

impl ListenerRules {
    pub(super) fn new(config: &Config) -> Arc<Self> {
        let with_tls = config
            .listeners()
            .into_iter()
            .map(|listener| (listener.section, &listener.ip_allowlist));
        let lists = with_tls.chain(
            config
                .metrics
                .iter()
                .map(|metrics| (ListenerName::Metrics, &metrics.ip_allowlist)),
        );

        let rules_by_listener = lists.map(|(name, allowlist)| {
            let rules = AddressRules::new(allowlist.clone());
            (name, (rules, request_groups(config, name)))
        });
        Arc::new(Self(rules_by_listener.collect()))
    }

    pub(super) fn for_listener(&self, listener: ListenerName) -> Option<Arc<AddressRules>> {
        self.0.get(&listener).map(|(rules, _)| rules.clone())
    }

    /// Applies the address lists of the policy in `state`, and closes open connections from
    /// addresses that are no longer allowed. Called while the state is locked.
    pub(super) fn apply_policy(&self, state: &State) {
        for (rules, groups) in self.0.values().filter(|(_, groups)| !groups.is_empty()) {
            rules.set_policy(policy_addresses(state, groups));
        }
    }
}

/// The request groups that a listener serves. An address that is allowed for any of these groups
/// may connect; each request is later checked against its own group.
fn request_groups(config: &Config, listener: ListenerName) -> Vec<AddressGroup> {
    use AddressGroup::{Admin, KeyManager, Metrics, Sign};
    match listener {
        ListenerName::Api => {
            let has_keymanager = config
                .keymanager
                .as_ref()
                .is_some_and(|keymanager| keymanager.listener.is_none());
            let mut groups = vec![Sign];
            groups.extend(has_keymanager.then_some(KeyManager));
            groups.extend(config.admin.is_none().then_some(Admin));
            groups
        }
        ListenerName::KeyManager => vec![KeyManager],
        ListenerName::Admin => vec![Admin],
        ListenerName::Token => vec![Sign],
        ListenerName::Metrics => vec![Metrics],
        // The policy never restricts the peer listener, so that no policy can cut the nodes off
        // from each other.
        ListenerName::Peer => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{MINIMAL, loaded};
    use AddressGroup::{Admin, KeyManager, Metrics, Sign};

    fn groups_with(extra_yaml: &str) -> Vec<(&'static str, Vec<AddressGroup>)> {
        let config = loaded(&format!("{MINIMAL}{extra_yaml}\n"), &[], &[]).unwrap();
        ListenerRules::new(&config)
            .0
            .iter()
            .map(|(name, (_, groups))| (name.as_str(), groups.clone()))
            .collect()
    }

    #[test]
    fn the_policy_narrows_every_listener_but_that_of_the_peers() {
        let shared = [
            ("api", vec![Sign, KeyManager, Admin]),
            ("peer", vec![]),
            ("metrics", vec![Metrics]),
        ];
        assert_eq!(groups_with("keymanager: {enabled: true}"), shared);

        let lines = "keymanager: {enabled: true, listen: 127.0.0.1:9003}\nadmin: {listen: 127.0.0.1:9004}\n\
                     token-door: {listen: 127.0.0.1:9005}";
        let separate = [
            ("api", vec![Sign]),
            ("keymanager", vec![KeyManager]),
            ("admin", vec![Admin]),
            ("token-door", vec![Sign]),
            ("peer", vec![]),
            ("metrics", vec![Metrics]),
        ];
        assert_eq!(groups_with(lines), separate);
    }
}
