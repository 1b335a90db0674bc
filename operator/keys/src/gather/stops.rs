//! Finds the imports and deletions that the old holders' files record. A restore's new holders may have none of those
//! files, and then only the log would decide which keys come back.

use super::host::read_files;
use super::read_answer;
use consigner_base::error::Result;
use consigner_rules::PublicKey;
use consigner_rules::threshold::census::{LastStop, is_import_standing, standing_deletions};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// What begins the line with a host's answer. A login script may print other lines.
const ANSWER_MARK: &str = "consigner-stops: ";

/// Returns the last order for each key in those of the holders' `files` that exist, as one line.
pub fn send_stops(files: &[PathBuf]) -> Result<String> {
    let files = read_files(files)?.into_iter();
    let stops: Vec<_> = files.flat_map(|stored| stored.last_stops).collect();
    Ok(format!("{ANSWER_MARK}{}", serde_json::to_string(&stops)?))
}

/// The latest order for each key on each host.
#[derive(Default)]
pub struct LastStops {
    by_key: BTreeMap<PublicKey, BTreeMap<String, LastStop>>,
    distrusted: BTreeSet<String>,
}

impl LastStops {
    /// Takes what [`send_stops`] has printed on this host.
    pub fn add(&mut self, host: &str, is_distrusted: bool, output: &str) {
        self.distrusted
            .extend(is_distrusted.then(|| host.to_owned()));
        let sent = read_answer::<Vec<(PublicKey, LastStop)>>(output, ANSWER_MARK);
        for (key, stop) in sent.into_iter().flatten() {
            let hosts = self.by_key.entry(key).or_default();
            let latest = hosts.entry(host.to_owned()).or_insert(stop);
            *latest = stop.max(*latest);
        }
    }

    /// The keys that the holders have, or had when they were stopped.
    pub fn imports(&self) -> BTreeSet<PublicKey> {
        let stands = |hosts: &BTreeMap<String, LastStop>| {
            is_import_standing(&hosts.values().copied().collect::<Vec<_>>())
        };
        let keys = self.by_key.iter().filter(|(_, hosts)| stands(hosts));
        keys.map(|(key, _)| *key).collect()
    }

    /// The deleted keys, each with the hosts that say so. One distrusted host is not enough.
    pub fn deletions(&self) -> BTreeMap<PublicKey, Vec<String>> {
        let deleting = |hosts: &BTreeMap<String, LastStop>| -> Vec<String> {
            let names: Vec<_> = hosts.keys().collect();
            let stops = hosts
                .iter()
                .map(|(host, stop)| (*stop, !self.distrusted.contains(host)));
            let positions = standing_deletions(&stops.collect::<Vec<_>>()).into_iter();
            positions.map(|position| names[position].clone()).collect()
        };
        let keys = self
            .by_key
            .iter()
            .map(|(key, hosts)| (*key, deleting(hosts)));
        keys.filter(|(_, hosts)| !hosts.is_empty()).collect()
    }
}
