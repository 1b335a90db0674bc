//! Six hosts, one key, the operator's commands, and the signer that has the key at other times.
//!
//! The log is the liar's: it objects to nothing, and anybody may ask any holder for anything. An
//! order that was sent can arrive at any later time, and any number of times. A command dies by
//! taking no further step.

mod census;
mod commands;
mod host;
mod liar;
mod log;
mod recovery;
mod signing;

use crate::scenario::{Kind, Scenario};
use census::Presence;
use commands::Command;
use consigner_safety::clock::SlotClock;
use consigner_safety::primitives::{Epoch, HolderId, PublicKey};
use consigner_safety::slashing::{AgreedDuty, History};
use consigner_safety::threshold::Stop;
use consigner_safety::threshold::holder::Holder;
use host::Host;
use liar::Lie;
use signing::Message;
use std::sync::Arc;

pub const HOSTS: usize = 6;

/// Hosts are alike and lists vary, so this one stands for any.
pub const LIAR: usize = 0;

/// The honest host whose clock may be wrong.
const DRIFTER: usize = 1;

pub const SLOTS_PER_EPOCH: u64 = 4;
pub const EPOCH_MS: u64 = SLOTS_PER_EPOCH * 12_000;
pub const FIRST_EPOCH: Epoch = 100;

/// A floor ends with this epoch, but with the next one by a clock that is slightly fast.
const START_MS: u64 = FIRST_EPOCH * EPOCH_MS + 26_000;

pub const KEY: PublicKey = PublicKey([1; 48]);

/// No command concerns it, but a holder keeps the recent steps of all keys together.
pub const OTHER_KEY: PublicKey = PublicKey([2; 48]);

fn clock() -> SlotClock {
    SlotClock::new(0, EPOCH_MS / SLOTS_PER_EPOCH, SLOTS_PER_EPOCH).unwrap()
}

/// A set of hosts, one bit each.
pub type Group = u8;

fn members(group: Group) -> impl Iterator<Item = usize> + Clone {
    (0..HOSTS).filter(move |host| group & (1 << host) != 0)
}

const fn holder_id(number: usize) -> HolderId {
    HolderId([number as u8; 16])
}

pub const fn vote(source_epoch: Epoch, target_epoch: Epoch) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Tick,
    SetClock(i64),
    /// The next command inspects the holders.
    Begin(Lie),
    /// The next command takes all its steps.
    Run(Lie),
    /// The next command says that the key is not here.
    FindAbsent,
    /// The next command passes on a deletion, if any, and refuses the key.
    Refuse,
    /// The order that passes on a deletion arrives.
    TellOfDeletion {
        host: usize,
    },
    /// A stop, a history or the correction of a floor arrives.
    Order {
        command: usize,
        host: usize,
    },
    /// The command judges the answers that it has.
    Conclude {
        command: usize,
        lie: Lie,
    },
    Accept {
        command: usize,
        host: usize,
    },
    Sign {
        message: usize,
        group: Group,
    },
    SignElsewhere {
        message: usize,
    },
    SignOvertaker {
        host: usize,
    },
    Restart {
        host: usize,
    },
}

/// The signer before an import, or after a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OtherSigner {
    is_running: bool,
    /// The operator keeps it until an import has finished.
    history: History,
    highest_source: Epoch,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    true_ms: u64,
    drift_ms: i64,
    all_ahead_ms: u64,
    hosts: [Arc<Host>; HOSTS],
    /// The hosts that run the real code: neither the liar nor those that are gone.
    honest: Group,
    /// One for each plan.
    lists: Arc<[Group]>,
    /// Those that have begun.
    commands: Vec<Arc<Command>>,
    presence: Presence,
    other: OtherSigner,
    /// Until a [`Kind::Raise`] has succeeded, nobody asks the holders to sign.
    awaits_history: bool,
    messages: [Message; 2],
}

impl World {
    pub fn new(scenario: &Scenario, lists: &[Group], rivals: [AgreedDuty; 2]) -> Self {
        let awaits_history = scenario.plans.iter().any(|plan| plan.kind == Kind::Raise);
        Self {
            true_ms: START_MS,
            drift_ms: 0,
            all_ahead_ms: scenario.all_ahead_ms,
            presence: Presence::NotDealt,
            hosts: std::array::from_fn(|host| Arc::new(Host::new(holder_id(host)))),
            honest: !(1 << LIAR),
            lists: lists.into(),
            commands: Vec::new(),
            other: OtherSigner {
                is_running: scenario.plans[0].kind == Kind::TakeIn || awaits_history,
                history: History::default(),
                highest_source: 0,
            },
            awaits_history,
            messages: rivals.map(Message::new),
        }
    }

    /// What a reader of a counterexample needs beside its steps.
    pub fn setting(&self) -> String {
        let lists = self
            .lists
            .iter()
            .map(|list| members(*list).collect::<Vec<_>>());
        let rivals = self.messages.each_ref().map(|message| message.duty);
        format!(
            "lists {:?}, rivals {rivals:?}",
            lists.into_iter().collect::<Vec<_>>()
        )
    }

    pub fn actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        if self.true_ms < START_MS + u64::from(scenario.epochs) * EPOCH_MS {
            actions.push(Action::Tick);
        }
        actions.extend(
            scenario
                .clock_errors_ms
                .iter()
                .copied()
                .map(Action::SetClock),
        );

        self.command_actions(scenario, actions);
        self.census_actions(scenario, actions);
        self.signing_actions(scenario, actions);
        if scenario.overtaker.is_some() {
            for host in members(self.honest) {
                actions.extend([Action::SignOvertaker { host }, Action::Restart { host }]);
            }
        }
    }

    /// Returns `None` if the step is refused. The world must then be discarded.
    pub fn step(&mut self, scenario: &Scenario, action: Action) -> Option<()> {
        let next = self.commands.len();
        match action {
            Action::Tick => self.true_ms += EPOCH_MS,
            Action::SetClock(error_ms) => self.drift_ms = error_ms,
            Action::Begin(lie) | Action::Run(lie) => {
                let plan = scenario.plans[next];
                self.begin(scenario, plan, self.lists[next], lie).ok()?;
                if plan.is_atomic {
                    self.finish(scenario, plan, lie)?;
                }
            }
            Action::FindAbsent => self.find_absent(scenario)?,
            Action::Refuse => self.refuse(scenario)?,
            Action::TellOfDeletion { host } => {
                self.tell_of_deletion(scenario, host, &Stop::EARLIER_DELETION)?
            }
            Action::Order { command, host } => {
                self.deliver_order(scenario, scenario.plans[command], command, host)?;
            }
            Action::Conclude { command, lie } => {
                self.conclude(scenario, scenario.plans[command], command, lie)?;
            }
            Action::Accept { command, host } => self.deliver_share(scenario, command, host)?,
            Action::Sign { message, group } => self.sign(scenario, message, group)?,
            Action::SignElsewhere { message } => self.sign_elsewhere(scenario, message)?,
            Action::SignOvertaker { host } => {
                let holder = self.holder(scenario, host);
                self.host_mut(host).sign_overtaker(scenario, holder)?;
            }
            Action::Restart { host } => self.host_mut(host).restart(),
        }
        Some(())
    }

    pub fn has_signed_twice(&self) -> bool {
        self.messages.iter().all(|message| message.is_signed)
    }

    pub fn has_got_through(&self) -> bool {
        let last = self.commands.get(self.lists.len() - 1);
        self.messages[0].is_signed && last.is_some_and(|command| !command.is_waiting())
    }

    fn holder(&self, scenario: &Scenario, host: usize) -> Holder {
        let error_ms = if host == DRIFTER { self.drift_ms } else { 0 };
        Holder {
            id: self.hosts[host].id,
            clock: scenario.has_clock.then(clock),
            now_ms: self.clock_ms(error_ms),
        }
    }

    const fn clock_ms(&self, error_ms: i64) -> u64 {
        (self.true_ms + self.all_ahead_ms).saturating_add_signed(error_ms)
    }

    fn host_mut(&mut self, host: usize) -> &mut Host {
        Arc::make_mut(&mut self.hosts[host])
    }

    const fn is_honest(&self, host: usize) -> bool {
        self.honest & (1 << host) != 0
    }
}
