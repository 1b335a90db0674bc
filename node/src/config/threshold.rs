//! `keys.threshold.*`: this host holds shares of keys, and what it allows them to sign.

use super::Config;
use super::keys::TABLE;
use super::resolve::Resolver;
use consigner_rules::threshold::limits::Limits;
use consigner_signer::HolderSettings;

impl Resolver<'_> {
    pub(super) fn threshold(&mut self) -> Option<HolderSettings> {
        let section = &TABLE.keys.threshold;
        let admins = self.get_or_default(&section.admins);
        if admins.is_empty() {
            let limits = [&**section.exits, &**section.commit_boost];
            self.report_ineffective(&limits, &section.admins, "this node holds no shares");
            return None;
        }

        let limits = Limits {
            exits: self.get_or_default(&section.exits),
            allows_commitments: self.get_or_default(&section.commit_boost),
        };
        Some(HolderSettings { admins, limits })
    }
}

impl Config {
    /// The settings that do not go together with threshold keys, each with the reason.
    #[must_use]
    pub fn threshold_conflicts(&self, has_clock: bool) -> Vec<(&'static str, &'static str)> {
        let keys = &self.keys;
        if keys.threshold.is_none() {
            return Vec::new();
        }

        let admin_listener = self.admin.as_ref().unwrap_or(&self.api.listener);
        let conflicts = [
            (
                keys.keyholder
                    .as_ref()
                    .is_none_or(|keyholder| keyholder.enclave.is_some()),
                "keys.keyholder.address",
                "threshold keys need a keyholder with a file for its shares and watermarks, which \
                 an enclave lacks; set this to `child`, or to the socket of a keyholder",
            ),
            (
                !keys.source.is_empty(),
                "keys.source",
                "a key source would show this host whole keys; remove it, and use `consigner keys \
                 import`",
            ),
            (
                keys.import.interop_count > 0 || keys.import.raw_keys_file.is_some(),
                "keys.import",
                "a node cannot make threshold keys; remove this, and use `consigner keys import`",
            ),
            (
                admin_listener.tls.admin_ca.is_none(),
                "keys.threshold.admins",
                "a holder takes orders only from the administrators' own CA; set tls.admin-ca of \
                 the listener that serves /admin",
            ),
            (
                !has_clock && !self.is_development(),
                "genesis-time",
                "missing; a holder of threshold keys sets its floors by the chain's clock",
            ),
        ];

        let found = conflicts.into_iter().filter(|(is_found, ..)| *is_found);
        found.map(|(_, key, reason)| (key, reason)).collect()
    }
}
