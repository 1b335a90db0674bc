//! Reads the flags that the restore script of release 0.4.0 saved in a directory, so that they stay in force.

use super::RememberedFlags;
use std::collections::BTreeSet;

/// Parses the line that the script of 0.4.0 wrote: quoted pairs of a flag and its value, and then the hosts
/// whose disks are ignored.
pub(super) fn flags_of_script(line: &str) -> RememberedFlags {
    let (quoted, ignored) = line.split_once("--ignore-disk").unwrap_or((line, ""));
    let words = quoted.trim().trim_matches('\'').split("' '");
    let words: Vec<_> = words.map(|word| word.replace("'\\''", "'")).collect();
    let values = |flag: &'static str| {
        words
            .windows(2)
            .filter(move |pair| pair[0] == flag)
            .map(|pair| &pair[1])
    };
    let paths = |flag| values(flag).flat_map(std::path::absolute);
    let deleted: BTreeSet<_> = values("--deleted")
        .flat_map(|word| word.split(','))
        .flat_map(str::parse)
        .collect();
    RememberedFlags {
        deleted_by_operator: deleted.clone(),
        deleted,
        policy: paths("--policy").next(),
        interchanges: paths("--interchange").collect(),
        archive: values("--archive").next().is_some(),
        ignored_disks: ignored.split_whitespace().map(str::to_owned).collect(),
        former_clusters: BTreeSet::new(),
    }
}
