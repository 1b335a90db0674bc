//! Decides which master keys a host seals with its TPM, and when their plain copies are removed.
//!
//! A plain key is removed only if the directory has the same key. If a systemd unit reads the key, the change
//! is treated like a change of settings: the plain copy stays until the node has restarted without it.

use super::files::Differences;
use super::{Action, Delivery, Planner};
use crate::facts::{ServiceFacts, Tpm};
use crate::findings::Remark;
use crate::remote::{OLD_FILES, RESTORE_FILES};
use consigner_base::tpm;
use consigner_directory::checksum;
use consigner_directory::goal::{
    Goal, KEYHOLDER_FOLDER, KEYHOLDER_KEY, NODE_FOLDER, NODE_SETTINGS, Service,
};
use std::path::Path;

/// The file that the operator puts into a node's folder to keep its master keys in plain files.
const NO_TPM: &str = "no-tpm";

/// How a host keeps its master keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyStorage {
    Sealed,
    Plain,
    /// The keys are sealed, and the TPM fails to unseal them. The failure may be temporary, so a run does not
    /// fall back to plain files by itself.
    BrokenTpm,
}

/// What becomes of a plain copy of a master key that nothing reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    Seal,
    Erase,
}

impl KeyStorage {
    pub fn of(found: &ServiceFacts) -> Self {
        let has_sealed_keys = !found.sealed.is_empty();
        let is_too_old = found.program.is_some() && !found.program_unseals;
        if is_too_old || found.has(NO_TPM) {
            Self::Plain
        } else if found.tpm == Tpm::Works {
            Self::Sealed
        } else if found.sealed.keys().any(|path| found.is_locked_out(path)) {
            Self::BrokenTpm
        } else if has_sealed_keys {
            Self::Sealed
        } else {
            Self::Plain
        }
    }
}

/// The message for a host whose TPM has failed. A step uses it too, if the TPM has broken since the plan was made.
pub fn describe_broken_tpm() -> String {
    format!(
        "its TPM does not work, so the node cannot open its master key at the next start. Mend the \
         TPM, or create the file {NODE_FOLDER}/{NO_TPM} there to keep the key in a plain file. Then \
         repeat this"
    )
}

/// The files of a node that a host with a TPM gets only sealed.
pub(crate) fn key_files(goal: &Goal, id: u64, found: &ServiceFacts) -> Vec<String> {
    // Only simple names qualify, because the name is used for a systemd credential, and written into a unit file.
    let is_simple = |c: char| c.is_ascii_alphanumeric() || "./_-".contains(c);
    let files = goal.targets[&Service::Node(id)].files.iter();
    let keys = files.filter(|(name, file)| {
        let is_key = goal.master_key(&checksum(&file.content)).is_some()
            || found.sealed.contains_key(&path_of(name));
        is_key && name.chars().all(is_simple)
    });
    keys.map(|(name, _)| name.clone()).collect()
}

/// The plain copies of the directory's master keys that can go without a restart.
pub(crate) fn spare_copies(goal: &Goal, found: &ServiceFacts) -> Vec<(Disposal, String)> {
    if KeyStorage::of(found) != KeyStorage::Sealed {
        return Vec::new();
    }
    let copies = found.stored.iter();
    copies
        .filter(|(_, content)| goal.master_key(content).is_some())
        .filter_map(|(path, _)| Some((disposal(found, path)?, path.clone())))
        .collect()
}

/// Whether `init` or `apply` would give this name to a master key, or to a former version of one.
pub(super) fn has_key_name(path: &str) -> bool {
    let name = file_name(path);
    name.starts_with("sealing.key") || (name.starts_with("master-") && name.contains(".key"))
}

fn disposal(found: &ServiceFacts, path: &str) -> Option<Disposal> {
    let file = Path::new(path);
    let folder = file.parent()?.to_str()?;
    let is_installed = [NODE_FOLDER, &path_of("shared"), KEYHOLDER_FOLDER].contains(&folder);
    let is_spare = is_installed && path != KEYHOLDER_KEY && !is_in_use(found, path);
    let name = file_name(path);
    let is_former = name.ends_with(".old") || name.contains(".old.~");

    if file.starts_with(RESTORE_FILES) || (is_spare && is_former) {
        return Some(Disposal::Erase);
    }
    // A former node's keys are sealed and not erased, because a restore that is taken back starts that node again.
    (is_spare || file.starts_with(OLD_FILES)).then_some(Disposal::Seal)
}

fn is_in_use(found: &ServiceFacts, path: &str) -> bool {
    found.text(NODE_SETTINGS).contains(file_name(path))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn path_of(name: &str) -> String {
    format!("{NODE_FOLDER}/{name}")
}

impl Planner<'_> {
    pub(super) fn key_storage(&self, found: &ServiceFacts) -> KeyStorage {
        let package = self.options.package.as_ref();
        // An older program may not open a sealed key. If it does, the next plan seals again.
        if self.needs_package(found) && package.is_some_and(|package| package.may_downgrade) {
            return KeyStorage::Plain;
        }
        KeyStorage::of(found)
    }

    /// Adds the keys that must change their form, and marks those that arrive sealed.
    pub(super) fn compare_keys(
        &self,
        id: u64,
        found: &ServiceFacts,
        differences: &mut Differences,
    ) {
        let storage = self.key_storage(found);
        let files = &self.goal.targets[&Service::Node(id)].files;

        for name in key_files(self.goal, id, found) {
            let path = path_of(&name);
            let is_same = found.has_content(&name, &files[&name].content);
            let is_sealed = found.sealed.contains_key(&path);
            let is_plain = !is_sealed && found.stored.contains_key(&path);

            if storage == KeyStorage::BrokenTpm {
                differences.remove(&name);
            } else if found.is_locked_out(&path)
                || (storage == KeyStorage::Plain && is_sealed && is_same)
            {
                // No restart is needed, because a running node has the key in memory.
                differences.remove(&name);
                differences.at_once.files.push(name.clone());
            } else if storage == KeyStorage::Sealed
                && is_plain
                && is_same
                && is_in_use(found, &path)
            {
                differences.with_restart.files.push(name.clone());
            }

            for delivery in [&mut differences.at_once, &mut differences.with_restart] {
                if storage == KeyStorage::Sealed && delivery.files.contains(&name) {
                    delivery.sealed.push(name.clone());
                }
            }
        }
        self.compare_keyholder_key(found, storage, differences);
    }

    /// Plans the sealing or unsealing of the master key of a keyholder that has its own unit. The operator has
    /// installed that key, so only its form changes, unless the TPM can no longer unseal it.
    fn compare_keyholder_key(
        &self,
        found: &ServiceFacts,
        storage: KeyStorage,
        all: &mut Differences,
    ) {
        let goal = self.goal;
        let key_in = |content: Option<&String>| goal.master_key(content?);
        let (delivery, key): (&mut Delivery, _) = match storage {
            KeyStorage::BrokenTpm => return,
            KeyStorage::Sealed | KeyStorage::Plain if found.is_locked_out(KEYHOLDER_KEY) => {
                (&mut all.at_once, goal.master_keys.first())
            }
            KeyStorage::Sealed => (
                &mut all.with_restart,
                key_in(found.stored.get(KEYHOLDER_KEY)),
            ),
            KeyStorage::Plain => (&mut all.at_once, key_in(found.sealed.get(KEYHOLDER_KEY))),
        };

        delivery.keyholder_key = key.map(|key| key.name.clone());
        if key.is_some() && storage == KeyStorage::Sealed {
            delivery.sealed.push(KEYHOLDER_KEY.to_owned());
        }
    }

    /// Plans the removal of the plain copies that nothing reads, and reports each key that stays plain although
    /// the host has a TPM.
    pub(super) fn seal_spare_copies(&mut self, id: u64, found: &ServiceFacts) {
        let goal = self.goal;
        let host = goal.host_of(id);
        match self.key_storage(found) {
            KeyStorage::Sealed => {}
            KeyStorage::BrokenTpm => return self.plan.left.push(Remark::BrokenTpm(id)),
            KeyStorage::Plain => return self.report_unusable_tpm(id, found),
        }

        let copies = spare_copies(goal, found);
        let spare: Vec<_> = copies.into_iter().map(|(_, path)| path).collect();
        let delivered: Vec<_> = key_files(goal, id, found)
            .iter()
            .map(|name| path_of(name))
            .collect();
        let nothing = checksum("");
        for (path, content) in &found.stored {
            let is_known = goal.master_key(content).is_some();
            let is_handled = spare.contains(path)
                || delivered.contains(path)
                || (is_known && path == KEYHOLDER_KEY)
                || path.contains("/.former/");
            let is_key = has_key_name(path) && !path.contains(tpm::SUFFIX) && *content != nothing;
            if (is_known || is_key) && !is_handled {
                self.plan.notes.push(Remark::UnsealedKey {
                    node: id,
                    path: path.clone(),
                });
            }
        }
        if !spare.is_empty() {
            self.on(host, Action::Seal(id, spare));
        }
    }

    fn report_unusable_tpm(&mut self, id: u64, found: &ServiceFacts) {
        let mut contents = found.stored.values();
        let has_key = contents.any(|content| self.goal.master_key(content).is_some());
        if has_key && found.tpm == Tpm::Unusable && found.program_unseals && !found.has(NO_TPM) {
            self.plan.notes.push(Remark::UnusableTpm(id));
        }
    }
}
