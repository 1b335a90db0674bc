//! Decides which files are erased from the host of a node that has left the cluster.
//!
//! Its secrets are erased, but whatever may exist nowhere else stays: the audit log, the archive, a lost
//! cluster's history, and any file that the directory does not have.

use super::sealing::has_key_name;
use crate::facts::ServiceFacts;
use crate::remote::{OLD_FILES, RESTORE_FILES};
use consigner_base::tpm;
use consigner_directory::goal::{Goal, KEYHOLDER_FOLDER, NODE_FOLDER, NODE_SETTINGS};
use consigner_directory::{checksum, revisions, settings};
use consigner_safety::hosts::Occupant;
use std::collections::BTreeSet;
use std::path::Path;

const KEYHOLDER_DATA: &str = "/var/lib/consigner-keyholder";

/// The folders of a data directory that hold the replicated state, and so the sealed keys.
const STATE: [&str; 4] = ["log/", "snapshots/", "state/", "restoring/"];

/// The prefixes of the names of the files that hold the host's own credentials.
const CREDENTIALS: [&str; 3] = ["environment", "vault-token", "join-token"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Erasure {
    /// Whether the node is still installed on the host. If not, at most the files that were set aside remain.
    pub is_installed: bool,
    pub files: Vec<String>,
    /// The files and folders that stay although they may be secret, because they may be the only copy.
    pub kept: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Config,
    Data,
    Keyholder,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Erased,
    Kept,
    NoSecret,
}

impl Erasure {
    pub fn of(goal: &Goal, id: u64, found: &ServiceFacts) -> Self {
        let mut erasure = Self {
            is_installed: found.occupant(&goal.cluster, id) == Occupant::Node(id),
            ..Self::default()
        };
        for path in found.stored.keys() {
            if let Some(rest) = within(path, OLD_FILES) {
                erasure.add_former(goal, found, path, rest);
            } else if erasure.is_installed {
                erasure.add_installed(goal, found, path);
            }
        }
        erasure
    }

    fn add_installed(&mut self, goal: &Goal, found: &ServiceFacts, path: &str) {
        let places = [
            (NODE_FOLDER, Part::Config),
            (KEYHOLDER_FOLDER, Part::Config),
            (goal.data_dir.as_str(), Part::Data),
            (KEYHOLDER_DATA, Part::Keyholder),
        ];
        let mut places = places.into_iter();
        if let Some((name, part)) =
            places.find_map(|(place, part)| Some((within(path, place)?, part)))
        {
            self.add(path, name, fate(goal, found, path, name, part));
        } else if within(path, RESTORE_FILES).is_some() {
            self.files.push(path.to_owned());
        }
    }

    /// Decides on a file of a node that was set aside. `rest` is its path within `OLD_FILES`.
    fn add_former(&mut self, goal: &Goal, found: &ServiceFacts, path: &str, rest: &str) {
        let Some((folder, part, name)) = split_former(rest) else {
            return;
        };
        let folder = format!("{OLD_FILES}/{folder}");
        let owner = settings::identity(found.text(&format!("{folder}/config/{NODE_SETTINGS}")));
        let (has_left, is_lost) = owner.map_or((false, false), |(cluster, id)| {
            (
                cluster == goal.cluster && goal.node(id).is_none(),
                goal.former_clusters.contains(&cluster) && !goal.is_restore_unfinished,
            )
        });
        if !has_left && !self.is_installed {
            return;
        }

        // A lost cluster's history is kept, because the restore may not have read this disk.
        let is_history = part == Part::Data && STATE.iter().any(|prefix| name.starts_with(prefix));
        let is_known_key = goal.master_key(&found.stored[path]).is_some();
        if has_left || is_known_key || (is_lost && !is_history) {
            self.add(path, name, fate(goal, found, path, name, part));
        } else {
            self.kept.insert(folder);
        }
    }

    fn add(&mut self, path: &str, name: &str, fate: Fate) {
        match fate {
            Fate::Erased => self.files.push(path.to_owned()),
            Fate::Kept => drop(self.kept.insert(name.to_owned())),
            Fate::NoSecret => {}
        }
    }
}

fn fate(goal: &Goal, found: &ServiceFacts, path: &str, name: &str, part: Part) -> Fate {
    let content = &found.stored[path];
    if part == Part::Keyholder || goal.master_key(content).is_some() {
        return Fate::Erased;
    }
    if part == Part::Data {
        let is_secret =
            name.starts_with("keyholder-") || STATE.iter().any(|prefix| name.starts_with(prefix));
        return if is_secret {
            Fate::Erased
        } else {
            Fate::NoSecret
        };
    }

    let name = name.trim_start_matches(".former/");
    if let Some((key, _)) = name.split_once(tpm::SUFFIX) {
        let opened = path.strip_suffix(tpm::SUFFIX);
        let opened = opened.filter(|file| !found.is_locked_out(file));
        // A sealed file that cannot be opened is judged by its name. That is enough, because a key is sealed
        // only if the directory has it, and `init` never changes a key.
        let is_known = match opened.and_then(|file| found.sealed.get(file)) {
            Some(content) => goal.master_key(content).is_some(),
            None => goal
                .master_keys
                .iter()
                .any(|master| key.starts_with(&master.name)),
        };
        return if is_known { Fate::Erased } else { Fate::Kept };
    }

    let mut files = goal.targets.values().flat_map(|target| &target.files);
    let is_credential = CREDENTIALS.iter().any(|prefix| name.starts_with(prefix))
        || (name.starts_with("tls/") && name.contains(".key"));
    if *content == checksum("") {
        Fate::NoSecret
    } else if is_credential {
        Fate::Erased
    } else if name.starts_with("shared/") || has_key_name(name) {
        let is_copy = files.any(|(_, file)| checksum(&file.content) == *content);
        if is_copy { Fate::Erased } else { Fate::Kept }
    } else if name.starts_with("tls/")
        || [revisions::FILE, "credentials.conf"].contains(&name)
        || files.any(|(prefix, _)| name.starts_with(prefix))
    {
        Fate::NoSecret
    } else {
        Fate::Kept
    }
}

fn within<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    let rest = Path::new(path).strip_prefix(folder).ok()?;
    rest.to_str().filter(|_| !folder.is_empty())
}

/// Reads `FOLDER/[unfinished.X/]PART[.part]/NAME`.
fn split_former(path: &str) -> Option<(&str, Part, &str)> {
    let (folder, rest) = path.split_once('/')?;
    let (mut part, mut name) = rest.split_once('/')?;
    if part.starts_with("unfinished.") {
        (part, name) = name.split_once('/')?;
    }
    let part = match part.trim_end_matches(".part") {
        "config" => Part::Config,
        "data" => Part::Data,
        "keyholder" => Part::Keyholder,
        _ => return None,
    };
    Some((folder, part, name))
}
