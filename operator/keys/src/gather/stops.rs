//! Finds the deletions that the files of the old holders record. A restore's new holders may have none of those
//! files, and then only the log would decide which keys come back.

use super::host::read_files;
use consigner_base::error::Result;
use consigner_rules::PublicKey;
use consigner_rules::threshold::census::{LastStop, standing_deletions};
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

/// The latest order for some keys on each host.
pub struct LastStops(BTreeMap<PublicKey, BTreeMap<String, LastStop>>);

impl LastStops {
    pub fn new(keys: &BTreeSet<PublicKey>) -> Self {
        Self(keys.iter().map(|key| (*key, BTreeMap::new())).collect())
    }

    /// Takes what [`send_stops`] has printed on this host.
    pub fn add(&mut self, host: &str, output: &str) {
        let answer = output.rsplit_once(ANSWER_MARK);
        let line = answer.and_then(|(_, answer)| answer.lines().next());
        let sent: Option<Vec<(PublicKey, LastStop)>> =
            line.and_then(|line| serde_json::from_str(line).ok());
        for (key, stop) in sent.into_iter().flatten() {
            if let Some(hosts) = self.0.get_mut(&key) {
                let latest = hosts.entry(host.to_owned()).or_insert(stop);
                *latest = stop.max(*latest);
            }
        }
    }

    /// The deleted keys, each with the hosts that say so. One of the `distrusted` hosts is not enough.
    pub fn deletions(&self, distrusted: &[&str]) -> BTreeMap<PublicKey, Vec<String>> {
        let deleting = |hosts: &BTreeMap<String, LastStop>| -> Vec<String> {
            let names: Vec<_> = hosts.keys().collect();
            let stops = hosts
                .iter()
                .map(|(host, stop)| (*stop, !distrusted.contains(&host.as_str())));
            let positions = standing_deletions(&stops.collect::<Vec<_>>()).into_iter();
            positions.map(|position| names[position].clone()).collect()
        };
        let keys = self.0.iter().map(|(key, hosts)| (*key, deleting(hosts)));
        keys.filter(|(_, hosts)| !hosts.is_empty()).collect()
    }
}
