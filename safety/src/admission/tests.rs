//! One record was committed. Tries every way for disks to lose it, every order of starts, and any
//! silent voters.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use std::ops::AddAssign;

/// One voter. The record is agreed when a majority had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Voter {
    had: bool,
    fate: Fate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It keeps running, and may know that it holds every record.
    Runs { knows: bool },
    /// It starts with the disk that it had.
    Starts,
    /// It starts with a disk from before the record.
    StartsPutBack,
    /// It does not come back.
    Silent,
}

const KINDS: [Voter; 8] = [
    Voter {
        had: true,
        fate: Fate::Runs { knows: true },
    },
    // It was frozen, or cut off, for a while.
    Voter {
        had: true,
        fate: Fate::Runs { knows: false },
    },
    Voter {
        had: false,
        fate: Fate::Runs { knows: false },
    },
    Voter {
        had: true,
        fate: Fate::Starts,
    },
    Voter {
        had: false,
        fate: Fate::Starts,
    },
    Voter {
        had: true,
        fate: Fate::StartsPutBack,
    },
    Voter {
        had: true,
        fate: Fate::Silent,
    },
    Voter {
        had: false,
        fate: Fate::Silent,
    },
];

fn at(has_record: bool) -> Option<LogPosition> {
    Some(LogPosition {
        term: 1,
        node: 1,
        index: u64::from(has_record),
    })
}

/// A voter that is up.
#[derive(Debug, Clone, Copy)]
struct Up {
    has: bool,
    is_complete: bool,
    /// What its vote must reach, once it may vote.
    enters: Option<Option<LogPosition>>,
}

/// The outcomes of a sequence of starts.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Tally {
    courses: u64,
    /// Signing goes on with what the disks hold.
    admitted: u64,
    /// Signing goes on after every history was raised.
    raised: u64,
    /// Too few are left.
    no_quorum: u64,
    /// Of the admitted: no disk that is left has the record, and nobody can know.
    undetectable: u64,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.courses += other.courses;
        self.admitted += other.admitted;
        self.raised += other.raised;
        self.no_quorum += other.no_quorum;
        self.undetectable += other.undetectable;
    }
}

struct Course<'a> {
    voters: &'a [Voter],
    config: BTreeSet<u64>,
    up: BTreeMap<u64, Up>,
    /// What each start has heard since it began.
    heard: BTreeMap<u64, BTreeMap<u64, LogStatus>>,
}

impl Course<'_> {
    fn new(voters: &[Voter]) -> Course<'_> {
        let config = (0..voters.len() as u64).collect();
        let mut course = Course {
            voters,
            config,
            up: BTreeMap::new(),
            heard: BTreeMap::new(),
        };

        for (id, voter) in (0..).zip(voters) {
            if let Fate::Runs { knows } = voter.fate {
                course.up.insert(
                    id,
                    Up {
                        has: voter.had,
                        is_complete: knows,
                        enters: Some(None),
                    },
                );
            }
        }

        course
    }

    /// A voter boots, and all that wait ask until nothing changes any more.
    fn start(&mut self, id: u64) {
        let voter = self.voters[usize::try_from(id).unwrap()];
        self.up.insert(
            id,
            Up {
                has: voter.had && voter.fate == Fate::Starts,
                is_complete: false,
                enters: None,
            },
        );

        let waiting: Vec<u64> = self
            .up
            .iter()
            .filter(|(_, up)| up.enters.is_none())
            .map(|(id, _)| *id)
            .collect();
        for me in waiting {
            let others = || self.up.iter().filter(|(id, _)| **id != me);
            let status_of = |up: &Up| LogStatus {
                last: at(up.has),
                is_complete: up.is_complete,
                ..LogStatus::default()
            };
            let holdings = self.heard.entry(me).or_default();
            holdings.extend(others().map(|(id, up)| (*id, status_of(up))));
            let welcomed = others().map(|(id, _)| *id).collect();

            let responses = Responses {
                welcomed,
                is_refused: false,
                holdings: holdings.clone(),
            };

            if let Admission::Enter { reach } =
                judge(std::slice::from_ref(&self.config), me, &responses)
            {
                let up = self.up.get_mut(&me).unwrap();
                up.enters = Some(reach);
                up.is_complete = at(up.has) >= reach;
            }
        }
    }

    /// Whether a voter can be elected that has the record, or one that lacks it.
    fn electable(&self, has: bool) -> bool {
        let is_willing = |voter: &Up, candidate: &Up| {
            let reaches = |up: &Up| voter.enters.is_some_and(|reach| at(up.has) >= reach);
            candidate.has >= voter.has
                && voter.enters.is_some()
                && (reaches(voter) || reaches(candidate))
        };
        let may_stand = |up: &&Up| up.enters.is_some_and(|reach| at(up.has) >= reach);

        self.up
            .values()
            .filter(may_stand)
            .filter(|candidate| candidate.has == has)
            .any(|candidate| {
                let votes = self
                    .up
                    .values()
                    .filter(|voter| is_willing(voter, candidate))
                    .count();
                votes > self.voters.len() / 2
            })
    }

    fn judge(&self) -> Tally {
        let is_agreed =
            self.voters.iter().filter(|voter| voter.had).count() > self.voters.len() / 2;
        let is_left = self
            .voters
            .iter()
            .any(|voter| voter.had && voter.fate != Fate::StartsPutBack);

        let loses = is_agreed && self.electable(false);
        assert!(
            !loses || !is_left,
            "{:?}: a leader without the record; up: {:?}",
            self.voters,
            self.up
        );

        let is_admitted = self.electable(true) || self.electable(false);
        let has_quorum = self.up.len() > self.voters.len() / 2;
        Tally {
            courses: 1,
            admitted: u64::from(is_admitted),
            raised: u64::from(has_quorum && !is_admitted),
            no_quorum: u64::from(!has_quorum),
            undetectable: u64::from(loses),
        }
    }
}

/// Tries every order of starts, and checks each prefix too.
fn courses(course: &Course<'_>, left: &[u64]) -> Tally {
    if left.is_empty() {
        return course.judge();
    }

    let mut tally = Tally::default();
    for (place, next) in left.iter().enumerate() {
        let alike = |other: &u64| course.voters[*other as usize] == course.voters[*next as usize];
        if left[..place].iter().any(alike) {
            continue;
        }

        let mut after = Course {
            up: course.up.clone(),
            heard: course.heard.clone(),
            config: course.config.clone(),
            ..*course
        };
        after.start(*next);
        after.judge();

        let rest: Vec<u64> = left.iter().copied().filter(|other| other != next).collect();
        tally += courses(&after, &rest);
    }

    tally
}

/// Every mixture of voters; which id has which fate makes no difference.
fn all(size: usize, from: usize, voters: &mut Vec<Voter>) -> Tally {
    if voters.len() < size {
        let mut tally = Tally::default();
        for (kind, voter) in KINDS.iter().enumerate().skip(from) {
            voters.push(*voter);
            tally += all(size, kind, voters);
            voters.pop();
        }
        return tally;
    }

    let course = Course::new(voters);
    let starts: Vec<u64> = (0..size as u64)
        .filter(|id| !course.up.contains_key(id))
        .collect();
    let is_silent = |id: &u64| voters[*id as usize].fate == Fate::Silent;

    courses(
        &course,
        &starts
            .into_iter()
            .filter(|id| !is_silent(id))
            .collect::<Vec<_>>(),
    )
}

#[test]
fn no_order_of_starts_brings_a_leader_that_lacks_an_agreed_record() {
    let tally = |[courses, admitted, raised, no_quorum, undetectable]: [u64; 5]| Tally {
        courses,
        admitted,
        raised,
        no_quorum,
        undetectable,
    };

    assert_eq!(all(3, 0, &mut Vec::new()), tally([152, 100, 30, 22, 5]));
    assert_eq!(
        all(5, 0, &mut Vec::new()),
        tally([1_704, 1_086, 486, 132, 22])
    );
}

#[test]
fn a_restart_is_let_in_at_once_by_one_that_knows() {
    let config = [BTreeSet::from([1, 2, 3])];
    let status = |is_complete| LogStatus {
        last: at(true),
        is_complete,
        ..LogStatus::default()
    };
    let responses = |is_complete| Responses {
        welcomed: BTreeSet::from([2]),
        is_refused: false,
        holdings: BTreeMap::from([(2, status(is_complete))]),
    };

    assert_eq!(
        judge(&config, 1, &responses(true)),
        Admission::Enter { reach: at(true) }
    );
    assert_eq!(
        judge(&config, 1, &responses(false)),
        Admission::Unknown,
        "node 3 may know more"
    );

    assert_eq!(
        judge(
            &config,
            1,
            &Responses {
                is_refused: true,
                ..responses(true)
            }
        ),
        Admission::Wait
    );

    let gone = Responses {
        welcomed: BTreeSet::new(),
        ..responses(true)
    };
    assert_eq!(
        judge(&config, 1, &gone),
        Admission::Wait,
        "who is gone vouches for nobody"
    );

    let both = [BTreeSet::from([1, 2]), BTreeSet::from([1, 4, 5])];
    assert_eq!(
        judge(&both, 1, &responses(true)),
        Admission::Wait,
        "while the membership changes both sets must answer"
    );
}

#[test]
fn only_a_complete_voter_that_answers_and_names_its_log_shows_that_nothing_is_lost() {
    for (is_complete, last, answering, expected) in [
        (true, at(true), 2, true),
        (false, at(true), 2, false),
        (true, None, 2, false),
        (true, at(true), 3, false),
    ] {
        let holdings = [(
            2,
            LogStatus {
                last,
                is_complete,
                ..LogStatus::default()
            },
        )]
        .into();
        let responses = Responses {
            welcomed: [answering].into(),
            is_refused: false,
            holdings,
        };

        assert_eq!(responses.is_nothing_lost(), expected, "{responses:?}");
    }
}
