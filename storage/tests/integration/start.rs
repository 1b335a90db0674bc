//! A table of consistent and inconsistent positions of log, snapshot and state.

use consigner_storage::{LogPosition, StartFacts, check_start};

fn at(index: u64) -> Option<LogPosition> {
    Some(LogPosition {
        term: 3,
        node: 1,
        index,
    })
}

fn other(index: u64) -> Option<LogPosition> {
    Some(LogPosition {
        term: 2,
        node: 2,
        index,
    })
}

fn facts(
    first: Option<LogPosition>,
    last: Option<LogPosition>,
    purged: Option<LogPosition>,
    snapshot: Option<LogPosition>,
    state: Option<LogPosition>,
) -> StartFacts {
    StartFacts {
        log_first: first,
        log_last: last,
        purged,
        committed: None,
        snapshot,
        state,
    }
}

#[test]
fn trap_5_what_fits_together_starts() {
    let fine = [
        ("a new node", StartFacts::default()),
        (
            "a log that was never purged",
            facts(at(0), at(9), None, None, None),
        ),
        (
            "the state somewhere in the log",
            facts(at(0), at(9), None, None, at(7)),
        ),
        (
            "the state at the end of the log",
            facts(at(0), at(9), None, None, at(9)),
        ),
        (
            "purged up to the snapshot",
            facts(at(5), at(9), at(4), at(4), at(8)),
        ),
        (
            "purged below the snapshot",
            facts(at(5), at(9), at(4), at(7), None),
        ),
        (
            "purged up to what the state covers",
            facts(at(5), at(9), at(4), None, at(4)),
        ),
        (
            "an older snapshot, a state that covers the purge",
            facts(at(5), at(9), at(4), at(2), at(6)),
        ),
        ("all purged", facts(None, at(4), at(4), at(4), at(4))),
        (
            "a snapshot was installed, its purge did not come yet",
            facts(at(0), at(9), None, at(50), None),
        ),
        (
            "the same, the state is there too",
            facts(at(0), at(9), None, at(50), at(50)),
        ),
        (
            "the same, an entry that lost stands at its index",
            facts(at(0), other(9), None, at(9), at(9)),
        ),
    ];

    for (what, facts) in fine {
        assert_eq!(check_start(&facts), Ok(()), "{what}");
    }

    let committed = StartFacts {
        committed: at(9),
        ..facts(at(0), at(9), None, None, at(3))
    };
    assert_eq!(check_start(&committed), Ok(()));
}

#[test]
fn trap_5_what_does_not_fit_is_refused_with_the_reason() {
    const BEGINS: &str = "not right after the purged entries";
    const UNCOVERED: &str = "neither snapshot nor state covers the purged entries";
    const AHEAD: &str =
        "the log lost its end: the state store has applied entries that are no longer in the log";
    let refused = [
        (
            facts(at(1), at(9), None, None, None),
            BEGINS,
            "purged none, log 9, snapshot none, state none",
        ),
        (
            facts(at(7), at(9), at(4), at(8), None),
            BEGINS,
            "purged 4, log 9, snapshot 8, state none",
        ),
        (
            facts(at(3), at(9), at(4), at(4), None),
            BEGINS,
            "purged 4, log 9, snapshot 4, state none",
        ),
        (
            facts(at(5), at(9), at(4), at(3), at(2)),
            UNCOVERED,
            "purged 4, log 9, snapshot 3, state 2",
        ),
        (
            facts(None, at(4), at(4), None, None),
            UNCOVERED,
            "purged 4, log 4, snapshot none, state none",
        ),
        (
            facts(at(0), at(9), None, None, at(10)),
            AHEAD,
            "purged none, log 9, snapshot none, state 10",
        ),
        (
            facts(None, None, None, None, at(0)),
            AHEAD,
            "purged none, log none, snapshot none, state 0",
        ),
        (
            facts(at(5), at(9), at(4), at(4), at(12)),
            AHEAD,
            "purged 4, log 9, snapshot 4, state 12",
        ),
        (
            StartFacts {
                committed: at(12),
                ..facts(at(0), at(9), None, None, at(3))
            },
            "the log lost its end: index 12 was committed but is no longer in the log",
            "purged none, log 9, snapshot none, state 3",
        ),
    ];

    for (facts, reason, ends) in refused {
        let refusal = check_start(&facts).unwrap_err().to_string();
        assert!(
            refusal.ends_with(&format!("{reason} (last indexes: {ends})")),
            "{refusal}"
        );
        if reason == BEGINS {
            assert!(
                refusal.contains(&format!(
                    "begins at index {},",
                    facts.log_first.unwrap().index
                )),
                "{refusal}"
            );
        }
    }

    for diverged in [
        facts(at(5), at(9), at(4), other(4), None),
        facts(at(0), at(9), None, at(7), other(7)),
        StartFacts {
            committed: other(4),
            ..facts(at(5), at(9), at(4), at(4), None)
        },
    ] {
        assert!(
            check_start(&diverged)
                .unwrap_err()
                .to_string()
                .contains("disagree on index"),
            "{diverged:?}"
        );
    }
}
