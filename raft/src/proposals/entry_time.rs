//! Gives each entry its time. The ceiling and the gap rule rely on it, so a quorum has to confirm
//! the leader's clock.

use crate::clock::since_boot;
use crate::consensus::Consensus;
use crate::peer::link::Links;
use crate::peer::wire::Failure;
use crate::same_network::SameNetwork;
use crate::types::TimeSettings;
use consigner_rules::Command;
use consigner_safety::proposal::{Delay, LeaderView, Preamble, Proposer};
use consigner_safety::timeline::stand_in;
use std::sync::Arc;

/// The leader's clock.
pub struct EntryClock {
    consensus: Consensus,
    links: Arc<Links>,
    network: Arc<SameNetwork>,
    settings: TimeSettings,
    proposer: Proposer,
}

impl EntryClock {
    pub fn new(
        consensus: Consensus,
        links: Arc<Links>,
        network: Arc<SameNetwork>,
        settings: TimeSettings,
    ) -> Self {
        Self {
            consensus,
            links,
            network,
            settings,
            proposer: Proposer::default(),
        }
    }

    /// Returns the timestamp of the next entry, and the commands that the entry must start with.
    /// After an error, nothing may be proposed.
    pub async fn next(&mut self) -> Result<(u64, Vec<Command>), Failure> {
        let (mut rules, timeline, has_validators) = self.consensus.applied.read(|state| {
            (
                self.settings.rules(state),
                state.timeline().clone(),
                state.validators().len() > 0,
            )
        });
        let membership = Arc::clone(&self.consensus.raft.metrics().borrow().membership_config);

        let own_report = self.links.clocks.own_report();
        let mut reports = self.links.clocks.peer_reports();
        reports.insert(self.links.me().node_id, own_report);

        if self.settings.is_stand_in
            && self.settings.pauses.is_none()
            && membership.nodes().count() == 1
        {
            rules =
                rules.map(|rules| stand_in::rules_for_entry(rules, &timeline, own_report.clock_ms));
        }

        let view = LeaderView {
            now_ms: own_report.clock_ms,
            term: self.consensus.disk_position().1,
            rules,
            timeline: &timeline,
            has_validators,
            outvoted_clock: self.network.outvoted_clock(),
            voters: membership.membership().get_joint_config(),
            reports: &reports,
        };
        let reason = match self.proposer.step(since_boot(), view) {
            Ok(Preamble { note, floor }) => {
                let note = note.map(Command::NoteTime);
                let commands = note.into_iter().chain(floor.map(Command::RaiseFloor));
                return Ok((own_report.clock_ms, commands.collect()));
            }
            Err(Delay::UnconfirmedClock) => "no quorum confirms its clock and genesis time",
            Err(Delay::AbsentVoters) => "it is waiting for the other voters after an outage",
            Err(Delay::LowTerm) => {
                self.consensus.enter_branch_term().await;
                "it must be elected again after an outage"
            }
        };
        Err(Failure::Unreachable(reason.to_owned()))
    }
}
