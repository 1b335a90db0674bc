//! The rules version: part of the state, and raised only by a command. The leader checks that every
//! member supports a version before proposing it.

use super::apply::BatchApplier;
use super::{Cluster, State, records};
use crate::command::{Change, Command, CommandBatch, Outcome, RULES_WITH_TIMELINE, Rejection};
use crate::primitives::InstanceId;
use crate::timeline::Timeline;
use std::sync::atomic::{AtomicBool, Ordering};

/// The newest rules version that is defined.
///
/// | rules | added |
/// |---|---|
/// | 1 | keys, histories, policy, tokens, audit anchors |
/// | 2 | join tokens, node records, positions, the floor after a restore |
/// | 3 | the archive cursor; records name the node that received the request |
/// | 4 | the instance |
/// | 5 | the ceiling, the gap rule, and floors beside the histories |
/// | 6 | no signature and no floor before genesis; a pause after any long silence |
/// | 7 | threshold keys |
/// | 8 | the right to back up; a threshold key replaces the whole key; keys without a source are withheld; holds; tags |
pub const RULES_VERSION: u32 = 8;

static SIMULATES_NEXT_RELEASE: AtomicBool = AtomicBool::new(false);

/// The newest rules version that this process supports. It must not apply commands to a state with
/// a higher one.
///
/// In a release build this is always [`RULES_VERSION`].
#[must_use]
pub fn supported_rules() -> u32 {
    RULES_VERSION
        + u32::from(cfg!(debug_assertions) && SIMULATES_NEXT_RELEASE.load(Ordering::Relaxed))
}

/// For tests of upgrades: makes a debug build support one more rules version, which changes no
/// rule.
pub fn simulate_next_release() {
    SIMULATES_NEXT_RELEASE.store(true, Ordering::Relaxed);
}

/// The rules version of every new cluster; never raised along with [`RULES_VERSION`].
///
/// A newer binary must reach the same bytes when it replays an old log or joins a cluster of older
/// binaries. So the state may depend only on the commands, never on the binary that applies them.
pub(super) const INITIAL_RULES_VERSION: u32 = 1;

/// A batch raises the rules version beyond what this release supports. Applying it could produce
/// verdicts that differ from those of other nodes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is moving to rules version {found}, but this binary supports only up to {}; run \
     a newer binary",
    supported_rules()
)]
pub struct TooNew {
    /// The version that the batch requires.
    pub found: u32,
}

impl State {
    /// The rules version that `apply` uses.
    #[must_use]
    pub const fn rules_version(&self) -> u32 {
        self.cluster.rules_version
    }

    /// The cluster's random instance id; `None` until every member supports rules version 4.
    #[must_use]
    pub const fn instance(&self) -> Option<InstanceId> {
        self.instance
    }

    /// Checks that this binary can apply a batch. Call it before [`State::apply`].
    ///
    /// # Errors
    /// [`TooNew`]: the node must stop with the batch unapplied.
    pub fn check_rules_supported(batch: &CommandBatch) -> Result<(), TooNew> {
        let requested_versions = batch.commands.iter().filter_map(|command| {
            let Command::RaiseRules { version } = command else {
                return None;
            };
            Some(*version)
        });

        match requested_versions.max() {
            Some(found) if found > supported_rules() => Err(TooNew { found }),
            Some(_) | None => Ok(()),
        }
    }
}

impl BatchApplier<'_> {
    /// Also succeeds if the version is already current, since the proposal may be a retry.
    pub(super) fn raise_rules(&mut self, version: u32) -> Outcome {
        let current = self.state.rules_version();
        if version < current {
            return Outcome::Rejected(Rejection::RulesWentBack { current });
        }

        if version > current {
            self.replace_cluster(Cluster {
                rules_version: version,
                ..self.state.cluster.clone()
            });
            self.changes.push(Change::RulesRaised(version));
        }

        // Start the timeline if this command reaches or passes the first rules version that has
        // one.
        if (current + 1..=version).contains(&RULES_WITH_TIMELINE) {
            // A cluster that is still at the initial version must be new: an earlier release would
            // have raised the rules to its own version right after forming the cluster.
            if current == INITIAL_RULES_VERSION {
                self.state.timeline = Timeline::of_new_cluster();
            }
            self.advance_time(None);
        }

        Outcome::RulesRaised(version)
    }

    /// Sets the instance id. The first id wins, because two leaders may each propose one. Emits no
    /// [`Change`], because the id is irrelevant to the archive.
    pub(super) fn set_instance(&mut self, instance: InstanceId) -> Outcome {
        if self.state.instance.is_none() {
            self.state
                .digest
                .replace(None, records::instance_record(&instance));
            self.state.instance = Some(instance);
        }
        Outcome::Initialised
    }
}

#[cfg(test)]
mod tests;
