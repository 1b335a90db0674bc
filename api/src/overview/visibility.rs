//! Which names a caller may see in an overview: `admin.status` alone shows no key, client or
//! slashing record.

use super::reports_mut;
use crate::admission::Admin;
use crate::admission::key_access::KeyAccess;
use consigner_rules::PublicKey;
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_status::GroupState;
use consigner_wire::{ClusterStatus, Refusal, TagCount};
use std::sync::OnceLock;

const NOT_GRANTED: &str = "Some details are hidden: you need admin.keys-list to see keys, admin.policy-read to see \
     clients, and additionally admin.history-export to see full reasons.";
const NOT_CURRENT: &str =
    "Keys and clients are hidden: without a quorum, this node may not have the latest policy.";

/// Removes the keys and clients that the caller may not see from the members' reports.
pub(crate) fn hide_names(admin: &Admin, status: &mut ClusterStatus) {
    hide_seen_keys(admin, status);
    if Visibility::of(admin).sees_clients() {
        return;
    }
    let probes = reports_mut(status).flat_map(|report| &mut report.description.probes);
    for prober in probes.flat_map(|probes| &mut probes.probers) {
        prober.name = None;
    }
}

/// A blocked group's text names keys, which a caller must not see unless its `admin.status` covers all.
fn hide_seen_keys(admin: &Admin, status: &mut ClusterStatus) {
    let groups = reports_mut(status).flat_map(|report| &mut report.description.holds.groups);
    let blocked: Vec<_> = groups
        .filter(|group| group.state == GroupState::Blocked)
        .collect();
    let access = KeyAccess::new(admin.authorizer(), Operation::Admin(AdminVerb::Status));
    if blocked.is_empty() || access.allows_every_key() {
        return;
    }
    for group in blocked {
        "blocked, because a beacon node has seen another signer".clone_into(&mut group.why);
    }
}

/// What one caller may see in an overview: only what it could also read from other endpoints.
pub(super) struct Visibility<'a> {
    admin: &'a Admin,
    /// Whether this node is in contact with a quorum, and so has a current policy. The other
    /// endpoints ensure that with a barrier, which an overview cannot wait for.
    is_current: bool,
    sees_every_key: OnceLock<bool>,
}

impl<'a> Visibility<'a> {
    pub(super) fn of(admin: &'a Admin) -> Self {
        Self {
            admin,
            is_current: admin.app.cluster.is_in_contact(),
            sees_every_key: OnceLock::new(),
        }
    }

    /// Why something is left out.
    pub(super) const fn withheld_reason(&self) -> &'static str {
        if self.is_current {
            NOT_GRANTED
        } else {
            NOT_CURRENT
        }
    }

    /// Filters `keys` to those that the caller may list.
    pub(super) fn visible_keys(&self, keys: Vec<PublicKey>) -> Vec<PublicKey> {
        let access = KeyAccess::new(
            self.admin.authorizer(),
            Operation::Admin(AdminVerb::KeysList),
        );
        if self.is_current {
            access.filter_allowed(keys)
        } else {
            Vec::new()
        }
    }

    /// Leaves out the tags that the caller's `admin.status` does not cover.
    pub(super) fn retain_tags(&self, counts: &mut Vec<TagCount>) {
        let access = KeyAccess::new(self.admin.authorizer(), Operation::Admin(AdminVerb::Status));
        counts.retain(|count| access.allows_tag(count.tag.as_deref()));
    }

    pub(super) fn sees_clients(&self) -> bool {
        self.may(AdminVerb::PolicyRead, None)
    }

    /// Removes from a refusal what the caller may not see. The reason may quote the key, the client
    /// and the slashing record; the reason for a malformed batch may quote any key.
    pub(super) fn redacted(&self, refusal: &Refusal) -> Refusal {
        let is_allowed = |verb| self.may(verb, refusal.pubkey.as_ref());
        let sees_key = is_allowed(AdminVerb::KeysList);
        let sees_client = sees_key && self.sees_clients();
        let sees_reason = sees_client
            && is_allowed(AdminVerb::HistoryExport)
            && (refusal.pubkey.is_some() || self.sees_every_key());

        Refusal {
            pubkey: refusal.pubkey.filter(|_| sees_key),
            epoch: refusal.epoch.filter(|_| sees_reason),
            client: refusal.client.clone().filter(|_| sees_client),
            reason: refusal.reason.clone().filter(|_| sees_reason),
            ..refusal.clone()
        }
    }

    fn sees_every_key(&self) -> bool {
        let access = KeyAccess::new(
            self.admin.authorizer(),
            Operation::Admin(AdminVerb::KeysList),
        );
        *self
            .sees_every_key
            .get_or_init(|| access.allows_every_key())
    }

    fn may(&self, verb: AdminVerb, key: Option<&PublicKey>) -> bool {
        let authorizer = self.admin.authorizer();
        self.is_current
            && self
                .admin
                .app
                .cluster
                .read(|state| authorizer.may(state, Operation::Admin(verb), key).is_ok())
    }
}
