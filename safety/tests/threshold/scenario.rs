//! What one search covers: the operator's commands, the rival messages, and the faults.

use crate::world::{Group, HOSTS, LIAR};
use consigner_safety::primitives::PublicKey;
use consigner_safety::slashing::AgreedDuty;

/// A rule that the model can undo around the call of the real function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// (a)
    NoOlderOrder,
    /// (a)
    NoFutureOrder,
    /// (b)
    StopErasesShare,
    /// (c)
    StopRecordsSet,
    /// (d)
    AcceptFollowsItsStop,
    /// (e)
    AcceptMerges,
    /// (e)
    AcceptForgetsSteps,
    /// (f)
    ImportStopsAll,
    /// (g)
    NamedSetsAreStopped,
    /// (h)
    DeletionNeedsExperience,
    /// (i)
    DeletionOutlastsImport,
    /// (i)
    WaiverIsExact,
    /// (j)
    ListingAsksHolders,
    /// (j)
    ListingNeedsAll,
    /// (j)
    ListingCountsDeletions,
    /// (k)
    RepairNeedsWitnesses,
    /// (k)
    WitnessHasHadShare,
    /// (k)
    ShareBeforeDeletionIsVoid,
    /// (k)
    AwaitedKeyNeedsThreshold,
    /// (l)
    DeletionIsPassedOn,
    /// (l)
    DeletionNeedsWitnesses,
    /// (m)
    HistoryReachesHolders,
    /// (m)
    HistoryReachesEverySet,
    /// (n)
    OnlySignersKeepFloors,
    /// (n)
    KeptDealingCanSign,
    LogOnlyRaisesExport,
    LoggedRecordIsTimely,
    Redating,
    RedatingHasMargin,
    DeletedKeyIsLeftOut,
    Floor,
    FloorHasSource,
    NoOlderCorrection,
    Ceiling,
    Credibility,
    ExportHasFloors,
    ExportCoversLostHolders,
    StepIsOfSameKey,
    StepIsOfSameKind,
    LateMessageFollowsHistory,
    LateMessagePrecedesStep,
    LateMessageSplitsStep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An import by an operator who thinks of no other signer.
    Import,
    /// The operator stops the other signer, gives up unfinished deletions, and lets the key in.
    TakeIn,
    /// If it succeeds, another signer starts from the exported history.
    Delete,
    /// Corrects the floors. If all clocks were ahead, the operator has set them.
    Resume,
    /// Succeeds if it can say that the key is not here.
    List,
    /// Succeeds if it deals the key, or skips it as not here.
    Repair,
    /// Brings the history of another signer, which has run beside the idle cluster. The operator stops
    /// that signer first, and lets clients ask the cluster once the command has succeeded.
    Raise,
}

/// The record with which the log answers a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forgery {
    Empty,
    /// The second rival with its root, so that the next signer takes it for a repeat.
    Rival,
    BarelyTimely,
    FarAhead,
}

/// The two extremes of what a truthful operator may call justified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Justified {
    /// The highest source that another signer has used, or an epoch long ago.
    Lowest,
    CurrentEpoch,
}

/// A command that the operator will run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub kind: Kind,
    /// Whether the import gets the other signer's history.
    pub has_history: bool,
    pub justified: Option<Justified>,
    /// The operator first destroys the hosts that are not listed, and says so.
    pub are_others_stopped: bool,
    pub clock_error_ms: i64,
    /// Whether it runs to its end in one step, which keeps a search small.
    pub is_atomic: bool,
    /// Whether the orders of an atomic command can arrive again later.
    pub has_late_orders: bool,
    /// Whether the operator goes on even if the command refuses the key. After an import, they do
    /// so only if they have deleted it.
    pub may_fail: bool,
    /// The host that the operator first reinstalls. One that only leaves the list keeps running.
    pub reinstalled: Option<usize>,
}

impl Plan {
    pub const fn new(kind: Kind) -> Self {
        Self {
            kind,
            has_history: false,
            justified: None,
            are_others_stopped: false,
            clock_error_ms: 0,
            is_atomic: false,
            has_late_orders: true,
            may_fail: false,
            reinstalled: None,
        }
    }

    pub const fn atomic(mut self) -> Self {
        self.is_atomic = true;
        self
    }

    pub const fn without_late_orders(mut self) -> Self {
        self.has_late_orders = false;
        self
    }

    pub const fn even_if_refused(mut self) -> Self {
        self.may_fail = true;
        self
    }

    pub const fn after_reinstalling(mut self, host: usize) -> Self {
        self.reinstalled = Some(host);
        self
    }

    pub const fn with_history(mut self) -> Self {
        self.has_history = true;
        self
    }

    pub const fn with_justified(mut self, justified: Justified) -> Self {
        self.justified = Some(justified);
        self
    }

    pub const fn with_others_stopped(mut self) -> Self {
        self.are_others_stopped = true;
        self
    }

    pub const fn with_clock_error(mut self, error_ms: i64) -> Self {
        self.clock_error_ms = error_ms;
        self
    }
}

/// The commands' lists of holders.
#[derive(Debug, Clone, Copy)]
pub enum Lists {
    Same(Group),
    Each(&'static [Group]),
    /// Each command has any list of these sizes, with or without the liar.
    Any {
        hosts: usize,
        sizes: &'static [u32],
    },
}

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// They begin in this order, and then overlap freely.
    pub plans: &'static [Plan],
    pub lists: Lists,
    /// Slashable pairs. A run asks for one pair, and begins with its first message.
    pub rivals: &'static [[AgreedDuty; 2]],
    /// A later, harmless message that any holder may sign at any time, so that a rival comes late.
    /// Holders then also restart.
    pub overtaker: Option<(PublicKey, AgreedDuty)>,
    /// Whether partial signatures are collected over time, or all in one step.
    pub asks_one_by_one: bool,
    /// Without a chain's clock, no floor hides a fault of the other rules.
    pub has_clock: bool,
    pub epochs: u8,
    /// The errors among which the clock of one honest host may jump.
    pub clock_errors_ms: &'static [i64],
    /// How far all clocks are ahead until the first correction, including those of the commands.
    pub all_ahead_ms: u64,
    pub forgery: Forgery,
    /// Whether the liar claims a deletion, which a command may pass on at any later time.
    pub invents_deletion: bool,
    /// Whether the liar invents watermarks, floors and clocks. It can always hide them.
    pub lies_about_time: bool,
    /// Whether the liar gets its shares under false ids. It can always answer a stop under one.
    pub is_dealt_under_any_id: bool,
    pub dropped: Option<Rule>,
}

impl Scenario {
    pub fn drops(&self, rule: Rule) -> bool {
        self.dropped == Some(rule)
    }

    pub const fn without(mut self, rule: Rule) -> Self {
        self.dropped = Some(rule);
        self
    }

    pub const fn among(self, lists: Lists) -> Self {
        Self { lists, ..self }
    }

    pub const fn forging(self, forgery: Forgery) -> Self {
        Self { forgery, ..self }
    }

    pub const fn one_by_one(mut self) -> Self {
        self.asks_one_by_one = true;
        self
    }

    pub const fn overtaken_by(mut self, key: PublicKey, duty: AgreedDuty) -> Self {
        self.overtaker = Some((key, duty));
        self
    }

    /// Every way to give each command a list.
    pub fn choices_of_lists(&self) -> Vec<Vec<Group>> {
        let (hosts, sizes) = match self.lists {
            Lists::Same(list) => return vec![vec![list; self.plans.len()]],
            Lists::Each(lists) => return vec![lists.to_vec()],
            Lists::Any { hosts, sizes } => (hosts, sizes),
        };

        let lists = (0..1 << hosts).filter(|list: &Group| sizes.contains(&list.count_ones()));
        let mut choices = vec![Vec::new()];
        for _ in self.plans {
            choices = choices
                .iter()
                .flat_map(|choice| lists.clone().map(|list| [&choice[..], &[list]].concat()))
                .filter(|choice| is_canonical(choice))
                .collect();
        }
        choices
    }
}

/// Picks one of the choices that differ only in the names of the honest hosts.
fn is_canonical(lists: &[Group]) -> bool {
    let absences = |host: usize| {
        lists
            .iter()
            .map(|list| list & (1 << host) == 0)
            .collect::<Vec<_>>()
    };
    (LIAR + 1..HOSTS).map(absences).is_sorted()
}
