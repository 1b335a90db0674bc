//! The callers that `init update --retire` has removed. Each node's folder lists them, so that a
//! restore with that folder takes them out of an older policy.

use crate::batch;
use consigner_base::error::{Context as _, Result};
use consigner_rules::Policy;
use consigner_rules::policy::PolicyClient;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The common name of each retired caller, with the SHA-256 fingerprints of its certificates in hexadecimal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Retired(pub BTreeMap<String, BTreeSet<String>>);

impl Retired {
    pub const FILE: &str = "retired.json";

    /// Reads the list beside a node's configuration, if there is one.
    pub fn beside(config: &Path) -> Result<Self> {
        let file = config.with_file_name(Self::FILE);
        if !file.try_exists()? {
            return Ok(Self::default());
        }
        serde_json::from_str(&batch::read(&file)?).with_context(|| {
            format!(
                "{} is damaged; `consigner init update` writes it again",
                file.display()
            )
        })
    }

    /// Removes the retired callers' entries from the policy, and returns the names of those entries.
    pub fn withdraw_from(&self, policy: &mut Policy) -> Vec<String> {
        let withdrawn = policy.clients.extract_if(.., |client| self.has(client));
        withdrawn.map(|client| client.name).collect()
    }

    fn has(&self, client: &PolicyClient) -> bool {
        let Some(certificate) = &client.certificate else {
            return false;
        };
        // Use the entry's own name only as a last resort, because the entry may now be for a new certificate.
        match (&certificate.common_name, certificate.fingerprint) {
            (Some(name), _) => self.0.contains_key(name),
            (None, Some(fingerprint)) => {
                let fingerprint = hex::encode(fingerprint);
                self.0.values().any(|known| known.contains(&fingerprint))
            }
            (None, None) => self.0.contains_key(&client.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_goes_if_it_is_for_a_retired_certificate() {
        let [old, new] = ["ab", "cd"].map(|byte| byte.repeat(32));
        let retired = Retired([("teku".to_owned(), [old.clone()].into())].into());

        for (name, certificate, goes) in [
            ("teku", "common-name: teku".to_owned(), true),
            ("vc", "common-name: teku".to_owned(), true),
            ("vc", format!("fingerprint: \"{old}\""), true),
            ("teku", "dns: teku.example".to_owned(), true),
            ("teku", "common-name: teku-2".to_owned(), false),
            ("teku", format!("fingerprint: \"{new}\""), false),
            ("vc", "dns: vc.example".to_owned(), false),
        ] {
            let mut policy = Policy::parse(&format!(
                "version: 1\nroles: {{v: {{keys: all, operations: [duties]}}}}\n\
                 clients: [{{name: {name}, certificate: {{{certificate}}}, roles: [v]}}]\n"
            ))
            .unwrap();

            let withdrawn = retired.withdraw_from(&mut policy);

            assert_eq!(withdrawn == [name], goes, "{name}, {certificate}");
            assert_eq!(policy.clients.is_empty(), goes, "{name}, {certificate}");
        }
    }
}
