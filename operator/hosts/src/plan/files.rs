//! Finds the files of a service that differ from the directory's.
//!
//! A service loads some files while it runs, and others only at its start, so each difference is delivered
//! either at once or with a restart.

use super::Delivery;
use crate::facts::ServiceFacts;
use consigner_directory::goal::{FileKind, NODE_SETTINGS, Target};
use consigner_directory::settings::{self, exits, protection};

#[derive(Default)]
pub(super) struct Differences {
    pub at_once: Delivery,
    pub with_restart: Delivery,
}

impl Differences {
    pub fn between(target: &Target, found: &ServiceFacts) -> Self {
        let mut differences = Self::default();
        for (name, file) in &target.files {
            let awaits_reload = found.awaits_reload && file.kind == FileKind::Reloaded;
            if found.has_content(name, &file.content) && !awaits_reload {
                continue;
            }
            if name == NODE_SETTINGS {
                differences.compare_settings(&target.text(name), found);
                continue;
            }

            let delivery = match file.kind {
                FileKind::ReadAtStart if found.has(name) => &mut differences.with_restart,
                // An empty file is replaced, because a power cut during an installation can leave one behind.
                FileKind::InstalledOnce if !found.has_content(name, b"") => continue,
                FileKind::Irreplaceable if found.has(name) && !found.has_content(name, b"") => {
                    continue;
                }
                FileKind::Reloaded
                | FileKind::ReadAtStart
                | FileKind::InstalledOnce
                | FileKind::Irreplaceable => &mut differences.at_once,
            };
            delivery.files.push(name.clone());
        }
        differences
    }

    pub fn remove(&mut self, name: &str) {
        self.at_once.files.retain(|file| file != name);
        self.with_restart.files.retain(|file| file != name);
    }

    /// Drops the changes that add settings of doppelganger protection, for a node whose program is too old to
    /// accept them.
    pub fn leave_out_protection(&mut self) {
        let delivery = &mut self.with_restart;
        delivery
            .changes
            .retain(|change| !protection::is_new(&change.setting) || change.to.is_none());
        if delivery.changes.is_empty() {
            delivery.files.retain(|file| file != NODE_SETTINGS);
        }
    }

    fn compare_settings(&mut self, wanted: &str, found: &ServiceFacts) {
        let installed = found.text(NODE_SETTINGS);
        let reloads_exits = !found.version.starts_with("0.3.") && !found.runs_old_program;

        for change in settings::changes(installed, wanted) {
            let is_reloaded =
                change.is_of_exits() && reloads_exits && exits::merge(installed, wanted).is_ok();
            let delivery = if is_reloaded {
                &mut self.at_once
            } else {
                &mut self.with_restart
            };
            if delivery.changes.is_empty() {
                delivery.files.push(NODE_SETTINGS.to_owned());
            }
            delivery.changes.push(change);
        }
    }
}
