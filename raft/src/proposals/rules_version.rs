//! Rolling upgrades: the rules version is raised once every member knows it, and is never lowered.

use crate::peer::wire::Failure;
use crate::proposals::propose::{ProposeError, Proposer};
use crate::status::StatusReporter;
use crate::types::Leadership;
use consigner_base::backoff::Backoff;
use consigner_base::error::one_line;
use consigner_base::time::until_next_multiple;
use consigner_rules::command::RULES_WITH_TIMELINE;
use consigner_rules::primitives::InstanceId;
use consigner_rules::{Command, Outcome, supported_rules};
use consigner_status::NodeStatus;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Backoff for a leader that polls whether all members support newer rules. The first pauses are
/// short, because the members of a new cluster are admitted within moments.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_secs(1));

/// Timeout for the command that raises the rules; it is proposed again after a failure.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a proposal waits for rules that are about to be raised, as in a cluster's first seconds
/// or after an upgrade's last node: a few polling rounds.
const RULES_WAIT: Duration = Duration::from_secs(5);

/// The version assumed for a binary that reports none: the first.
const RULES_IF_UNREPORTED: u32 = 1;

/// While this node leads, raises the rules version as far as all members support, and sets the
/// instance id once the rules version allows that. Runs until it is cancelled.
pub async fn raise_rules(proposer: Proposer) {
    // Start as soon as the cluster is initialised: until it has an instance id, it cannot be
    // distinguished from another cluster with the same keys.
    let mut applied = proposer.consensus.applied.watch_index();
    if applied
        .wait_for(|_| proposer.consensus.read(|state| state.identity().is_some()))
        .await
        .is_err()
    {
        return;
    }
    drop(applied);

    let mut backoff = POLL_BACKOFF;
    loop {
        notice_upgrade(&proposer.reporter).await;
        if proposer.liveness.leadership(&proposer.consensus) == Leadership::This {
            raise_as_leader(&proposer).await;
        }

        // A member's upgrade raises no event here, so the leader must ask again.
        tokio::time::sleep(until_next_multiple(backoff.next_pause())).await;
    }
}

/// Lets this node sign without the gap rule while a member keeps the cluster from turning it on. A
/// member that signs without the rule is such a member, or has seen one that may be down by now.
async fn notice_upgrade(reporter: &StatusReporter) {
    let doubt = &reporter.rejoin.doubt;
    if !doubt.awaits_gap_rule(&reporter.local, &reporter.consensus) {
        return;
    }

    let keeps_old_rules = |status: NodeStatus| {
        let has_gap_rule = status.description.time.is_some_and(|time| time.is_in_force);
        status.rules_max < RULES_WITH_TIMELINE || (status.ready && !has_gap_rule)
    };
    let statuses = reporter.cluster_status().await;
    if statuses.into_values().flatten().any(keeps_old_rules) {
        doubt.trust_old_rules();
    }
}

async fn raise_as_leader(proposer: &Proposer) {
    let current = proposer.consensus.read(|state| state.rules_version());
    if current < supported_rules() {
        let supported_by_all = version_supported_by_all(&proposer.fetch_supported_rules().await);
        if let Some(version) = supported_by_all.filter(|version| *version > current) {
            propose_rules_version(proposer, version.min(supported_rules())).await;
        }
    }

    if proposer.consensus.read(|state| state.instance().is_none()) {
        set_instance_id(proposer).await;
    }
}

/// Sets a random instance id. A restored cluster gets a new one too; it does not inherit the
/// backup's.
async fn set_instance_id(proposer: &Proposer) {
    let mut random = [0; InstanceId::LENGTH];
    if let Err(error) = getrandom::fill(&mut random) {
        tracing::warn!(%error, "the cluster has no instance id yet: the system's random number generator failed");
        return;
    }

    let command = Command::SetInstance(InstanceId(random));
    if proposer.consensus.read(|state| state.rules_version()) < command.rules_needed() {
        return;
    }

    if let Err(error) = proposer.propose(vec![command], RAISE_TIMEOUT).await {
        tracing::info!(
            error = one_line(&error),
            "the cluster has no instance id yet"
        );
    }
}

async fn propose_rules_version(proposer: &Proposer, version: u32) {
    match proposer
        .propose(vec![Command::RaiseRules { version }], RAISE_TIMEOUT)
        .await
    {
        Ok(outcomes) if outcomes == [Outcome::RulesRaised(version)] => {}
        Ok(outcomes) => tracing::warn!(
            version,
            ?outcomes,
            "the cluster's rules version was not raised"
        ),
        Err(error) => tracing::info!(
            version,
            error = one_line(&error),
            "the cluster's rules version could not be raised yet"
        ),
    }
}

/// The newest rules version of each member; `None` for one that did not answer.
type MemberRules = BTreeMap<u64, Option<u32>>;

/// The newest rules version that every member supports. `None` if any member did not answer,
/// because that member may not have been upgraded yet.
fn version_supported_by_all(members: &MemberRules) -> Option<u32> {
    let versions: Option<Vec<u32>> = members.values().copied().collect();
    versions?.into_iter().min()
}

/// The members that do not support the version, or did not answer.
fn members_below_version(members: &MemberRules, needed: u32) -> Vec<u64> {
    members
        .iter()
        .filter(|(_, supported)| supported.unwrap_or(0) < needed)
        .map(|(id, _)| *id)
        .collect()
}

fn rules_needed_by(commands: &[Command]) -> u32 {
    commands
        .iter()
        .map(Command::rules_needed)
        .max()
        .unwrap_or(0)
}

impl Proposer {
    /// See [`crate::Cluster::members_lacking_rules`].
    pub async fn members_lacking_rules(&self, needed: u32) -> Vec<u64> {
        members_below_version(&self.fetch_supported_rules().await, needed)
    }

    /// See [`crate::Cluster::supports_rules`].
    pub async fn supports_rules(&self, needed: u32) -> bool {
        self.consensus.read(|state| state.rules_version()) >= needed
            || self.members_lacking_rules(needed).await.is_empty()
    }

    /// Asks every member, including learners, for the newest rules version that it supports.
    async fn fetch_supported_rules(&self) -> MemberRules {
        let supported_version = |status: NodeStatus| status.rules_max.max(RULES_IF_UNREPORTED);
        self.reporter
            .cluster_status()
            .await
            .into_iter()
            .map(|(id, status)| (id, status.ok().map(supported_version)))
            .collect()
    }

    /// Waits until the cluster's rules version is high enough for these commands.
    pub async fn await_rules_for(
        &self,
        commands: &[Command],
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        let needed = rules_needed_by(commands);
        let current_version = || self.consensus.read(|state| state.rules_version());

        // An uninitialised cluster cannot raise its rules version, so do not wait. The command will
        // be rejected because the cluster has no identity.
        if current_version() >= needed || self.consensus.read(|state| state.identity().is_none()) {
            return Ok(());
        }

        let mut applied = self.consensus.applied.watch_index();
        let raised = applied.wait_for(|_| current_version() >= needed);
        let wait_deadline = deadline.min(Instant::now() + RULES_WAIT);
        if tokio::time::timeout_at(wait_deadline, raised)
            .await
            .is_ok_and(|raised| raised.is_ok())
        {
            return Ok(());
        }

        let waiting_for = self.members_lacking_rules(needed).await;
        Err(ProposeError::NeedsRules {
            needed,
            current: current_version(),
            waiting_for,
        })
    }

    /// Refuses commands that a member may be unable to decode, and any raise to a rules version
    /// that this node does not support, since applying that would stop the node.
    pub fn check_rules_of(&self, commands: &[Command]) -> Result<(), Failure> {
        let current = self.consensus.read(|state| state.rules_version());
        let needed = rules_needed_by(commands);
        if needed > current {
            return Err(Failure::NeedsRules { needed, current });
        }

        for command in commands {
            if let Command::RaiseRules { version } = command
                && *version > supported_rules()
            {
                return Err(Failure::NeedsRules {
                    needed: *version,
                    current: supported_rules(),
                });
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members: &[Option<u32>]) -> MemberRules {
        (1..).zip(members.iter().copied()).collect()
    }

    #[test]
    fn rules_wait_for_the_last_member() {
        let all = cluster(&[Some(3), Some(3), Some(3)]);
        assert_eq!(
            (
                version_supported_by_all(&all),
                members_below_version(&all, 3)
            ),
            (Some(3), vec![])
        );

        let one_old = cluster(&[Some(3), Some(2), Some(3)]);
        assert_eq!(
            (
                version_supported_by_all(&one_old),
                members_below_version(&one_old, 3)
            ),
            (Some(2), vec![2])
        );

        // A member that does not answer may be the one that was not upgraded.
        let one_down = cluster(&[Some(3), Some(3), None]);
        assert_eq!(
            (
                version_supported_by_all(&one_down),
                members_below_version(&one_down, 2)
            ),
            (None, vec![3])
        );

        assert_eq!(version_supported_by_all(&MemberRules::new()), None);
    }
}
