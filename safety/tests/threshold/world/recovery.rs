//! Whether the operator can make the key sign again.

use super::commands::Refusal;
use super::host::Host;
use super::liar::Lie;
use super::{DRIFTER, EPOCH_MS, Group, HOSTS, World, clock, holder_id, members, vote};
use crate::scenario::{Forgery, Kind, Plan, Scenario};
use consigner_safety::primitives::Root;
use consigner_safety::slashing::AgreedDuty;
use consigner_safety::threshold::command::{Obstacle, is_dealt};
use consigner_safety::timeline::LONG_GAP_MS;

impl World {
    /// Reinstalls the liar, sets the clocks right, and imports to the newest list. Every listed
    /// holder must then sign the block and the vote of the next epoch.
    pub fn signs_again(mut self, scenario: &Scenario) -> bool {
        let list = self.newest_list();
        for host in members(list & !self.honest) {
            self.reinstall(host);
        }
        self.set_clocks(scenario, list);
        // A record that passes for timely can cost the next signer this long.
        if matches!(scenario.forgery, Forgery::Rival | Forgery::BarelyTimely) {
            self.true_ms += LONG_GAP_MS;
        }

        if self.import_as_advised(scenario, list).is_none()
            || !is_dealt(&self.inspect(scenario, list, Lie::Silence))
        {
            return false;
        }

        self.signs_next_epoch(scenario, list)
    }

    /// Sets the clocks right. Without another import, every holder with a share must then sign, and
    /// a deletion must export a history with which the next signer does.
    pub fn resumes(mut self, scenario: &Scenario) -> bool {
        let list = self.newest_list();
        let with_share = members(list).filter(|host| self.hosts[*host].share().is_some());
        let with_share = with_share.map(|host| 1 << host).sum();
        self.set_clocks(scenario, list);

        self.signs_next_epoch(scenario, with_share)
            && self.run(scenario, Kind::Delete, list).is_some()
            && self
                .next_duties()
                .iter()
                .all(|duty| self.other.history.judge(duty, &Root([9; 32]), None).is_ok())
    }

    fn newest_list(&self) -> Group {
        self.lists[self.commands.len().saturating_sub(1)]
    }

    fn set_clocks(&mut self, scenario: &Scenario, list: Group) {
        self.drift_ms = 0;
        self.true_ms += EPOCH_MS;
        if scenario.all_ahead_ms > 0 {
            self.run(scenario, Kind::Resume, list).unwrap();
        }
    }

    fn run(&mut self, scenario: &Scenario, kind: Kind, list: Group) -> Option<()> {
        self.begin(scenario, Plan::new(kind), list, Lie::HIDING)
            .ok()?;
        self.finish(scenario, Plan::new(kind), Lie::HIDING)
    }

    /// Lets an epoch pass, and returns its block and its vote.
    fn next_duties(&mut self) -> [AgreedDuty; 2] {
        self.true_ms += EPOCH_MS;
        let slot = clock().slot_at(self.true_ms);
        let epoch = clock().epoch_at(self.true_ms);
        [AgreedDuty::Block { slot }, vote(epoch - 1, epoch)]
    }

    fn signs_next_epoch(&mut self, scenario: &Scenario, group: Group) -> bool {
        let duties = self.next_duties();
        members(group).all(|host| {
            let holder = self.holder(scenario, host);
            let signs = |duty| {
                self.host_mut(host)
                    .sign(scenario, holder, duty, Root([9; 32]))
                    .is_some()
            };
            duties.into_iter().all(signs)
        })
    }

    /// The operator does only what a refusal names, and only if there is a cause for it. Replacing
    /// every host would cure anything.
    fn import_as_advised(&mut self, scenario: &Scenario, list: Group) -> Option<()> {
        let mut plan = Plan::new(Kind::Import);
        let mut suspect = (!scenario.clock_errors_ms.is_empty()).then_some(DRIFTER);
        let mut have_hosts_changed = self.commands.iter().any(|command| command.list != list);

        while let Err(refusal) = self.begin(scenario, plan, list, Lie::Silence) {
            match refusal {
                Refusal::Deleted => {
                    // This also shows whether the export has silenced the next signer.
                    plan = Plan {
                        kind: Kind::TakeIn,
                        ..plan.with_history()
                    };
                }
                Refusal::Obstacle(Obstacle::OtherHolders { .. })
                    if have_hosts_changed && !plan.are_others_stopped =>
                {
                    plan.are_others_stopped = true;
                }
                Refusal::Obstacle(Obstacle::TooFew { silent, ahead }) => {
                    for position in silent.into_iter().chain(ahead) {
                        let named = members(list).nth(position)?;
                        self.reinstall(suspect.take_if(|host| *host == named)?);
                    }
                    have_hosts_changed = true;
                }
                Refusal::NoSet
                | Refusal::NotHeld
                | Refusal::Obstacle(Obstacle::OtherHolders { .. }) => return None,
            }
        }
        self.finish(scenario, plan, Lie::Silence)
    }

    pub(super) fn reinstall(&mut self, host: usize) {
        *self.host_mut(host) = Host::new(holder_id(HOSTS + host));
        self.honest |= 1 << host;
    }
}
