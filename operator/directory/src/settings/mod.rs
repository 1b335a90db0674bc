//! Compares and edits the nodes' configurations by their settings, whatever their layout.

pub mod exits;
pub mod overlay;
pub mod protection;

use consigner_base::error::Result;
use consigner_net::IpAllowlist;
use consigner_node::config;
use consigner_node::config::exits::SETTING as EXITS;
use consigner_node::config::keys::TABLE;
use consigner_node::config::tree::Tree;
use overlay::Overlay;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

const HIDDEN: &str = "(hidden)";
const SECRET_WORDS: [&str; 4] = ["password", "passphrase", "secret", "token"];

/// A setting that differs between two configurations. Values that may hold a secret are hidden.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    pub setting: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

/// Each setting of a configuration, with its value as YAML on one line.
pub fn values(text: &str) -> Result<BTreeMap<String, String>> {
    Ok(Overlay::new(Tree::parse(text)?).values())
}

/// The cluster and the node that a configuration names.
pub fn identity(text: &str) -> Option<(String, u64)> {
    let mut values = values(text).ok()?;
    let id = values.get("node.id")?.parse().ok()?;
    Some((values.remove("cluster.id")?, id))
}

/// Whether a node with this configuration lets another node call from `address`. An empty list admits all.
pub fn admits_peer(text: &str, address: IpAddr) -> bool {
    let Ok(tree) = Tree::parse(text) else {
        return false;
    };
    let entries = config::settings_in(Path::new(""), tree).texts("peer.ip-allowlist");
    entries.is_empty() || IpAllowlist::parse(&entries).is_ok_and(|list| list.allows(address))
}

/// The addresses on which a node with this configuration listens.
pub fn listeners(text: &str) -> Vec<SocketAddr> {
    let Ok(tree) = Tree::parse(text) else {
        return Vec::new();
    };
    let settings = config::settings_in(Path::new(""), tree);
    let names = ["api.listen", "peer.listen", "metrics.listen"];
    let texts = names.into_iter().flat_map(|name| settings.texts(name));
    texts
        .filter_map(|text| config::values::listen(&text))
        .collect()
}

/// Lists the settings that differ between two configurations. One that cannot be parsed counts as empty.
pub fn changes(installed: &str, wanted: &str) -> Vec<Change> {
    let [from, to] = [installed, wanted].map(|text| values(text).unwrap_or_default());
    let mut names: BTreeSet<_> = from.keys().chain(to.keys()).collect();
    names.retain(|name| from.get(*name) != to.get(*name));
    // Compare the exits by meaning, because an empty list may be written or left out.
    names.retain(|name| *name != EXITS || exits::list_in(installed) != exits::list_in(wanted));

    let change = |name: &String| Change {
        setting: name.clone(),
        from: from.get(name).map(|value| redact(name, value)),
        to: to.get(name).map(|value| redact(name, value)),
    };
    names.into_iter().map(change).collect()
}

/// Hides a value that may hold a secret. Settings normally name a secret by its file, but a URL can contain
/// one, and so can a setting that was written by mistake.
fn redact(name: &str, value: &str) -> String {
    let is_url = value.contains("://") || name.ends_with("url");
    // Providers of beacon nodes put a token into the path.
    let has_path = value.replace("://", "").contains('/');
    let may_hold_secret = (is_url && value.contains(['@', '?', '=']))
        || (name == TABLE.beacon.url.path && has_path)
        || SECRET_WORDS.iter().any(|word| name.ends_with(word));
    if may_hold_secret { HIDDEN } else { value }.to_owned()
}

impl Change {
    pub fn is_of_exits(&self) -> bool {
        self.setting == EXITS
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] =
            [&self.from, &self.to].map(|value| value.as_deref().unwrap_or("(not set)"));
        write!(formatter, "{}: {from} -> {to}", self.setting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_differ_and_no_secret_is_shown() {
        assert_eq!(
            changes(
                "keys.threshold: {admins: [a], exits: []}",
                "keys.threshold.admins: [a]"
            ),
            []
        );

        let installed = "log: {level: info}  # mine\r\narchive.postgres.password: sesame\r\n";
        let wanted = "log.level: \"info\"\nlog.format: json\nbeacon.url: [http://a/sesame]\n\
                      archive.postgres.url: postgres://me:sesame@db/x\n";

        assert_eq!(
            changes(installed, wanted)
                .iter()
                .map(Change::to_string)
                .collect::<Vec<_>>(),
            [
                "archive.postgres.password: (hidden) -> (not set)",
                "archive.postgres.url: (not set) -> (hidden)",
                "beacon.url: (not set) -> (hidden)",
                "log.format: (not set) -> json",
            ]
        );
    }
}
