//! What the dishonest host tells a command.
//!
//! To an import or a deletion, it names no set and no deletion. Either could only make the command
//! give up, and a command may die at any step anyway. `census` has its lies to listings and repairs.

use super::{EPOCH_MS, Group, HOSTS, KEY, LIAR, World, clock, holder_id, members};
use crate::scenario::Scenario;
use consigner_safety::slashing::{ActiveFloor, FloorCause, History};
use consigner_safety::threshold::command::{Report, is_dealt};
use consigner_safety::threshold::holder::{Holder, Record};
use consigner_safety::threshold::{HolderSet, Stop};
use consigner_safety::timeline::operator::NewKey;

/// The number of an id that no host has.
const INVENTED: usize = 2 * HOSTS;

pub const FAR_MS: u64 = 10_000 * EPOCH_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    Silence,
    Report {
        id: usize,
        marks: Marks,
        clock: Clock,
    },
}

/// Its watermarks and its floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marks {
    Hidden,
    /// The highest that the others' clocks account for.
    BarelyCredible,
    FarAhead,
    FloorFarAhead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clock {
    /// Accounts for no claim of another holder.
    AtGenesis,
    FarAhead,
    Absent,
}

impl Lie {
    /// It answers under its own id, and admits to nothing.
    pub const HIDING: Self = Self::Report {
        id: LIAR,
        marks: Marks::Hidden,
        clock: Clock::AtGenesis,
    };

    /// The lies to a command with this list. The command refuses the id of another listed holder.
    pub fn all(list: Group, about_id: bool, about_time: bool) -> Vec<Self> {
        let mut lies = vec![Self::Silence];
        if list & (1 << LIAR) == 0 {
            return lies;
        }

        let mut ids = vec![LIAR];
        if about_id {
            ids.extend(members(!list).chain([INVENTED]));
        }
        let mut marks = vec![Marks::Hidden];
        let mut clocks = vec![Clock::AtGenesis];
        if about_time {
            marks.extend([Marks::BarelyCredible, Marks::FarAhead, Marks::FloorFarAhead]);
            clocks.extend([Clock::FarAhead, Clock::Absent]);
        }

        for id in ids {
            for &marks in &marks {
                lies.extend(
                    clocks
                        .iter()
                        .map(|&clock| Self::Report { id, marks, clock }),
                );
            }
        }
        lies
    }

    pub fn report(self, true_ms: u64) -> Option<Report> {
        let Self::Report {
            id,
            marks,
            clock: claimed,
        } = self
        else {
            return None;
        };
        let holder = Holder {
            id: holder_id(id),
            clock: (claimed != Clock::Absent).then(clock),
            now_ms: if claimed == Clock::FarAhead {
                FAR_MS
            } else {
                0
            },
        };

        let floor = match marks {
            Marks::Hidden => None,
            Marks::BarelyCredible => NewKey::default().floor(clock(), true_ms),
            Marks::FarAhead | Marks::FloorFarAhead => NewKey::default().floor(clock(), FAR_MS),
        };
        let mut watermarks = History::default();
        if let Some(floor) = floor.filter(|_| marks != Marks::FloorFarAhead) {
            watermarks.merge(&floor.as_import(KEY));
        }

        let record = Record {
            accepted_as: Some(holder.id),
            floor: floor.map(|marks| ActiveFloor {
                marks,
                cause: FloorCause::NewKey,
                set_at_ms: true_ms,
            }),
            ..Record::default()
        };
        Some(Report {
            holder,
            record,
            watermarks,
        })
    }
}

impl World {
    /// Whether the liar cannot pass off a dealing to other hosts as one to the next command's list.
    pub fn skips_rightly(&self, scenario: &Scenario) -> bool {
        let Some(&list) = self.lists.get(self.commands.len()) else {
            return true;
        };

        let lies = Lie::all(list, scenario.is_dealt_under_any_id, false);
        self.commands.iter().all(|command| {
            lies.iter().all(|&lie| {
                let mut reports = self.inspect(scenario, list, lie);
                if lie != Lie::Silence {
                    forge_share(&mut reports, &command.order);
                }
                !is_dealt(&reports) || self.is_dealt_to(list)
            })
        })
    }

    fn is_dealt_to(&self, list: Group) -> bool {
        let mut commands = self.commands.iter();
        commands.any(|command| command.list == list && self.have_all_accepted(command))
    }
}

fn forge_share(reports: &mut [Option<Report>], order: &Stop) {
    let ids = reports.iter().flatten().map(|report| report.holder.id);
    let forged = Stop {
        next: HolderSet::try_from(ids.into_iter().collect::<Vec<_>>()).ok(),
        ..*order
    };

    let own = reports[LIAR].as_mut().unwrap();
    own.record.share = forged.share_of(own.holder.id);
    own.record.last_stop = Some(forged);
}
