//! The options of one run of `apply`, as the command line has set them.

use crate::package::{Content, Package};
use consigner_base::error::Error;
use consigner_safety::hosts::Capacity;
use std::collections::BTreeSet;

/// The flags of one run.
#[derive(Debug, Clone, Default)]
pub struct Options {
    pub scope: Scope,
    pub package: Option<Package>,
    /// The nodes to restart even if nothing differs.
    pub restart: BTreeSet<u64>,
    pub repair: Repair,
    /// The operator's assurance that the directory has never had a cluster, so that one may be formed.
    pub form: bool,
    /// Whether to go on although a machine has seen a newer copy of the directory.
    pub overwrite: bool,
    /// Whether a node may restart although the others cannot sign meanwhile, or leave although it is a client's last.
    pub allow_pause: bool,
    pub allow_too_few_holders: bool,
}

/// Which differences a run mends. Each scope includes the files that need no restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    #[default]
    All,
    Files,
    Settings,
    Joins,
}

/// When a run repairs threshold keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Repair {
    #[default]
    IfNeeded,
    Always,
    /// The operator has given no keystores, and for this reason the hosts' shares do not make the keys.
    Impossible(Error),
}

impl Options {
    /// Removes from `capacity` what the operator allows a change of members to lose.
    pub(crate) fn waive(&self, capacity: &mut Capacity) {
        if self.allow_too_few_holders {
            capacity.splits.clear();
        }
        if self.allow_pause {
            capacity.paths.clear();
        }
    }

    /// The package to which every machine is brought, if there is one.
    pub(crate) fn package_content(&self) -> Option<&Content> {
        self.package.as_ref()?.content.as_ref()
    }
}

impl Scope {
    pub const fn has_restarts(self) -> bool {
        matches!(self, Self::All | Self::Settings)
    }

    pub const fn has_joins(self) -> bool {
        matches!(self, Self::All | Self::Joins)
    }
}
