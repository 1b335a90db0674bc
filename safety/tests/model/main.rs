//! Explores every order of a few entries, epochs and faults. docs/internals/safety.md lists the
//! bounds and what is left out.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests"
)]

mod world;

use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Command, Group, NODES, TICK_MS, World, members};

const NEVER_TWO: &str = "never two";
const SIGNS_AGAIN: &str = "signs again";
const KEEPS_SIGNING: &str = "while a quorum is healthy, no floor rises and signing goes on";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Crash,
    /// Replaces the snapshot that was taken of all machines at the start.
    Snapshot,
    RestoreDisks,
    RestoreOneDisk,
    RevertMemory,
    /// Likewise, but the monotonic clock counts the time since the snapshot.
    RevertSuspended,
    /// The snapshots have been running beside the originals, and clients now reach those.
    RunCopies,
    LoseAppends,
    /// Makes clocks wrong by so many milliseconds.
    SetClock(i64),
    LongOutage,
    /// All volumes are lost, and the cluster is formed anew, without the key.
    Reinstall,
    ChainJustifies,
}

/// The assumptions of the model, which are the limits in docs/internals/invariants.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    RollbackIsLongerThanAGap,
    OneCopyRuns,
    RemovedNodesAreErased,
    ClocksAreRightAroundARollback,
    LostDeletionIsAnHourOld,
    StallOutlastsLostRecords,
    OperatorKnowsJustifiedEpoch,
}

/// How the releases `babbffb0` and `fe570577` differ, and one simplification that was tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OldRule {
    NoGapRule,
    /// A branch keeps its low term, and a snapshot is installed unchecked.
    UnrankedForks,
    SilenceIsProof,
    /// A node that nobody vouches for, or that hears no leader, has a floor set after a countdown.
    DueFloor,
    /// An import sets no floor if its history is at most ten epochs old.
    TenEpochs,
    /// Turning the gap rule on sets no floor.
    NoFirstFloor,
    UncheckedJustifiedEpoch,
    /// Only a live lease shows that a node holds every record.
    NoCompleteness,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Bounds {
    entries: u8,
    epochs: u8,
    faults: u8,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    voters: Group,
    faults: &'static [Fault],
    commands: &'static [Command],
    is_stalled: bool,
    /// Whether clocks were hours ahead, and have been corrected, before the first snapshot.
    had_fast_clocks: bool,
    /// Whether the gap rule was turned on only after the first snapshot.
    was_upgraded: bool,
    bounds: Bounds,
    dropped: Option<Limit>,
    old: &'static [OldRule],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Tick,
    Commit {
        leader: usize,
        group: Group,
        command: Command,
    },
    Inject(Fault, Group),
}

impl Model for Scenario {
    /// The world, and what is left of the bounds.
    type State = (World, Bounds);
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![(World::new(self), self.bounds)]
    }

    fn actions(&self, (world, left): &Self::State, actions: &mut Vec<Action>) {
        // Only an entry can sign twice, and the check for "signs again" adds its own.
        if left.entries == 0 {
            return;
        }

        for group in 1..1 << NODES {
            // As in the election driver, the highest id wins among equal logs.
            if let Some(leader) = members(group)
                .filter(|leader| world.may_lead(*leader, group))
                .last()
            {
                actions.extend(self.commands.iter().map(|&command| Action::Commit {
                    leader,
                    group,
                    command,
                }));
            }
        }

        if left.epochs > 0 {
            actions.push(Action::Tick);
        }
        if left.faults > 0 {
            for &fault in self.faults {
                actions.extend((1..=self.voters).map(|group| Action::Inject(fault, group)));
            }
        }
    }

    fn next_state(&self, state: &Self::State, action: Action) -> Option<Self::State> {
        let (mut world, mut left) = state.clone();

        match action {
            Action::Tick => {
                world.tick();
                left.epochs -= 1;
            }
            Action::Commit {
                leader,
                group,
                command,
            } => {
                left.entries -= u8::from(world.commit(self, leader, group, command).is_some());
            }
            Action::Inject(fault, group) => {
                world.inject(self, fault, group)?;
                left.faults -= 1;
            }
        }

        (world != state.0).then_some((world, left))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let never_two =
            Property::<Self>::always(NEVER_TWO, |_, (world, _)| !world.has_signed_twice);
        let signs_again = Property::<Self>::always(SIGNS_AGAIN, |scenario, (world, _)| {
            world.clone().signs_again(scenario)
        });
        let keeps_signing = Property::<Self>::always(KEEPS_SIGNING, |scenario, (world, _)| {
            world.keeps_signing(scenario)
        });

        match (self.dropped, self.old) {
            (None, []) => vec![never_two, signs_again, keeps_signing],
            (None, [OldRule::DueFloor]) => vec![keeps_signing],
            _ => vec![never_two],
        }
    }
}

impl Scenario {
    fn has(&self, rule: OldRule) -> bool {
        self.old.contains(&rule)
    }

    fn keeps(&self, limit: Limit) -> bool {
        self.dropped != Some(limit)
    }

    const fn with(self, old: &'static [OldRule]) -> Self {
        Self { old, ..self }
    }

    const fn on_one_node(self) -> Self {
        Self { voters: 1, ..self }
    }

    const fn on_four_nodes(self) -> Self {
        Self {
            voters: 0b1111,
            ..self
        }
    }

    const fn within(self, entries: u8, epochs: u8, faults: u8) -> Self {
        Self {
            bounds: Bounds {
                entries,
                epochs,
                faults,
            },
            ..self
        }
    }

    fn holds(self) {
        let checker = self
            .checker()
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_dfs()
            .join();

        if let Some((property, path)) = checker.discoveries().into_iter().next() {
            panic!("{self:?} breaks \"{property}\": {:?}", path.into_actions());
        }
        println!("{} states: {self:?}", checker.unique_state_count());
    }

    fn signs_twice(self) {
        self.breaks(NEVER_TWO);
    }

    fn breaks(self, property: &'static str) {
        let checker = self.checker().spawn_dfs().join();
        let path = checker
            .discovery(property)
            .unwrap_or_else(|| panic!("no counterexample for {self:?}"));
        println!(
            "{:?}, {:?}: {:?}",
            self.dropped,
            self.old,
            path.into_actions()
        );
    }
}

const RESTORED_DISKS: Scenario = Scenario {
    voters: 0b0111,
    faults: &[Fault::RestoreDisks],
    commands: &[Command::Sign],
    is_stalled: false,
    had_fast_clocks: false,
    was_upgraded: false,
    bounds: Bounds {
        entries: 2,
        epochs: 2,
        faults: 1,
    },
    dropped: None,
    old: &[],
};

const MACHINES: Scenario = Scenario {
    faults: &[
        Fault::Crash,
        Fault::Snapshot,
        Fault::RestoreDisks,
        Fault::RevertMemory,
        Fault::RevertSuspended,
        Fault::LoseAppends,
        Fault::RunCopies,
    ],
    ..RESTORED_DISKS
};

const CLOCKS: Scenario = Scenario {
    faults: &[
        Fault::RestoreDisks,
        Fault::SetClock(0),
        Fault::SetClock(-4_000),
        Fault::SetClock(-(TICK_MS as i64)),
        Fault::SetClock(9 * 3_600_000),
    ],
    ..RESTORED_DISKS
};

const STALLED_CHAIN: Scenario = Scenario {
    faults: &[Fault::Crash, Fault::RestoreDisks, Fault::ChainJustifies],
    commands: &[Command::Sign, Command::Resume],
    is_stalled: true,
    ..RESTORED_DISKS
};

const OPERATOR: Scenario = Scenario {
    faults: &[Fault::RestoreDisks, Fault::LongOutage],
    commands: &[
        Command::Sign,
        Command::Resume,
        Command::DeleteKey,
        Command::Replace,
    ],
    ..RESTORED_DISKS
};

const SICK_NODE: Scenario = Scenario {
    faults: &[Fault::Crash, Fault::SetClock(-7_000)],
    ..RESTORED_DISKS
};

const IMPORTS: Scenario = Scenario {
    faults: &[Fault::Reinstall, Fault::RestoreDisks],
    commands: &[
        Command::Sign,
        Command::DeleteKey,
        Command::Import,
        Command::TakeOver,
    ],
    ..RESTORED_DISKS
};

const UPGRADED: Scenario = Scenario {
    was_upgraded: true,
    ..RESTORED_DISKS
};

const OLD_EPOCH: Scenario = Scenario {
    commands: &[
        Command::Sign,
        Command::SignOther,
        Command::ResumeWithOldEpoch,
    ],
    ..RESTORED_DISKS.on_one_node().within(4, 2, 1)
};

#[test]
fn one_fault_neither_signs_twice_nor_silences_the_key() {
    for scenario in [MACHINES, CLOCKS, STALLED_CHAIN, OPERATOR, IMPORTS, UPGRADED] {
        scenario.within(2, 1, 1).holds();
    }
    SICK_NODE.within(2, 0, 2).holds();
}

#[test]
fn a_single_node_neither_signs_twice_nor_falls_silent() {
    for scenario in [MACHINES, CLOCKS, STALLED_CHAIN, IMPORTS, UPGRADED] {
        scenario.on_one_node().within(3, 2, 2).holds();
    }
    OLD_EPOCH.holds();
}

/// Threshold keys need four hosts, and those can split into halves of which neither is a quorum.
#[test]
fn four_voters_neither_sign_twice_nor_fall_silent() {
    for scenario in [MACHINES, CLOCKS] {
        scenario.on_four_nodes().within(2, 1, 1).holds();
    }
    SICK_NODE.on_four_nodes().within(2, 0, 2).holds();

    let restored = RESTORED_DISKS.on_four_nodes();
    restored.holds();
    restored.with(&[OldRule::NoGapRule]).signs_twice();
}

#[test]
#[ignore = "slow"]
fn four_voters_survive_longer_runs() {
    RESTORED_DISKS.on_four_nodes().within(4, 2, 1).holds();
    MACHINES.on_four_nodes().within(3, 2, 1).holds();
}

/// This is why nodes track whether they hold every record after their lease has ended.
#[test]
fn only_completeness_lets_a_voter_restart_for_free_while_another_is_away() {
    for (old, expected) in [(&[][..], true), (&[OldRule::NoCompleteness], false)] {
        let scenario = RESTORED_DISKS.with(old);
        let world = World::new(&scenario);
        assert_eq!(
            world.survives_a_restart_with_a_voter_away(&scenario),
            expected
        );
    }
}

/// Too slow without optimization: `.ci/scheduled model` runs it.
#[test]
#[cfg(not(debug_assertions))]
fn several_faults_neither_sign_twice_nor_silence_the_key() {
    RESTORED_DISKS.within(5, 2, 1).holds();
    Scenario {
        had_fast_clocks: true,
        ..RESTORED_DISKS
    }
    .within(4, 2, 1)
    .holds();
    for scenario in [
        MACHINES,
        CLOCKS,
        STALLED_CHAIN,
        OPERATOR,
        SICK_NODE,
        IMPORTS,
        UPGRADED,
    ] {
        scenario.within(3, 2, 2).holds();
    }
    for scenario in [MACHINES, CLOCKS, STALLED_CHAIN, IMPORTS] {
        scenario.on_one_node().within(5, 3, 3).holds();
    }
}

#[test]
#[ignore = "slow"]
fn every_limit_is_needed() {
    let signing = &[Command::Sign];
    let replacing = Scenario {
        commands: &[Command::Sign, Command::Replace],
        ..RESTORED_DISKS
    };
    let deleting = Scenario {
        commands: &[Command::Sign, Command::DeleteKey],
        ..RESTORED_DISKS
    };

    for (limit, scenario) in [
        (Limit::RollbackIsLongerThanAGap, RESTORED_DISKS),
        (Limit::OneCopyRuns, MACHINES),
        (Limit::RemovedNodesAreErased, replacing.within(4, 2, 1)),
        (Limit::ClocksAreRightAroundARollback, CLOCKS.within(2, 1, 2)),
        (Limit::LostDeletionIsAnHourOld, deleting.within(3, 2, 1)),
        (
            Limit::StallOutlastsLostRecords,
            Scenario {
                commands: signing,
                ..STALLED_CHAIN.within(3, 2, 2)
            },
        ),
        (Limit::OperatorKnowsJustifiedEpoch, OLD_EPOCH),
    ] {
        Scenario {
            dropped: Some(limit),
            ..scenario
        }
        .signs_twice();
    }
}

#[test]
#[ignore = "slow"]
fn each_old_rule_signs_twice() {
    let without_gap_rule = Scenario {
        old: &[OldRule::NoGapRule],
        ..RESTORED_DISKS
    };
    without_gap_rule.signs_twice();
    Scenario {
        faults: &[Fault::RevertMemory],
        ..without_gap_rule
    }
    .signs_twice();

    // One restored disk does no harm even without the gap rule, so these two are faults of their
    // own.
    let one_disk = Scenario {
        faults: &[Fault::RestoreOneDisk],
        old: &[OldRule::NoGapRule, OldRule::DueFloor],
        ..without_gap_rule.within(4, 2, 1)
    };
    one_disk.holds();
    one_disk.with(&[OldRule::NoGapRule]).holds();

    Scenario {
        old: &[
            OldRule::NoGapRule,
            OldRule::DueFloor,
            OldRule::UnrankedForks,
        ],
        ..one_disk
    }
    .signs_twice();

    Scenario {
        old: &[OldRule::NoGapRule, OldRule::SilenceIsProof],
        ..one_disk
    }
    .signs_twice();
}

#[test]
fn the_faults_of_0_2_0_come_back_with_its_rules() {
    let reinstalled = Scenario {
        faults: &[Fault::Reinstall],
        commands: &[Command::Sign, Command::Import],
        ..RESTORED_DISKS
    };
    reinstalled.with(&[OldRule::TenEpochs]).signs_twice();

    let upgraded = UPGRADED.within(2, 1, 1);
    upgraded.with(&[OldRule::NoFirstFloor]).signs_twice();

    OLD_EPOCH
        .with(&[OldRule::UncheckedJustifiedEpoch])
        .signs_twice();

    let sick_node = SICK_NODE.within(2, 0, 2);
    sick_node.with(&[OldRule::DueFloor]).breaks(KEEPS_SIGNING);
}
