//! What imports and deletions conclude from reports.

use super::*;
use crate::threshold::command::{
    Obstacle, check_deletion, check_import, has_enough_holders, history_without_witnesses,
    is_dealt, is_timely, may_sign_elsewhere, merge_logged,
};

fn too_few(silent: &[usize], ahead: &[usize]) -> Result<HistoryImport, Obstacle> {
    Err(Obstacle::TooFew {
        silent: silent.to_vec(),
        ahead: ahead.to_vec(),
    })
}

#[test]
fn an_import_needs_every_holder_and_a_deletion_the_threshold() {
    for (holders, spare) in [(3, 1), (4, 1), (5, 1), (6, 2), (7, 2)] {
        let mut reports = dealt(holders);
        assert_eq!(check_import(&reports, &nothing(), false), Ok(nothing()));

        reports[0] = None;
        assert_eq!(check_import(&reports, &nothing(), true), too_few(&[0], &[]));

        reports[..spare].fill(None);
        assert_eq!(
            check_deletion(&reports, KEY, false),
            Ok(FLOOR.as_import(KEY))
        );

        reports[spare] = None;
        assert_eq!(
            check_deletion(&reports, KEY, true),
            too_few(&(0..=spare).collect::<Vec<_>>(), &[])
        );
    }
}

#[test]
fn replacing_more_than_the_spare_holders_needs_the_waiver() {
    for (holders, spare) in [(3, 1), (4, 1), (5, 1), (6, 2), (7, 2)] {
        let mut reports = dealt(holders);
        for position in 0..=spare {
            assert_eq!(check_import(&reports, &nothing(), false), Ok(nothing()));
            reports[usize::from(position)] = Some(new_report(holder(holders + position)));
        }

        let named_by: Vec<_> = (spare + 1..holders).map(usize::from).collect();
        let refusal = Err(Obstacle::OtherHolders { named_by });
        assert_eq!(check_import(&reports, &nothing(), false), refusal);
        assert_eq!(check_deletion(&reports, KEY, false), refusal);
        assert_eq!(check_import(&reports, &nothing(), true), Ok(nothing()));
    }
}

#[test]
fn the_waiver_does_not_cover_a_listed_holder() {
    let mut ahead = new_report(holder(3));
    ahead.watermarks.merge(&end_of(200).as_import(KEY));

    for fourth in [None, Some(ahead)] {
        let mut reports = dealt(4);
        edit(&mut reports, 0)
            .record
            .sets
            .extend(import(0, [0, 1, 3, 4]).next);
        reports[3] = fourth;

        let refusal = Err(Obstacle::OtherHolders { named_by: vec![0] });
        assert_eq!(check_deletion(&reports, KEY, true), refusal);
    }
}

#[test]
fn a_share_under_an_earlier_id_is_no_experience() {
    let mut reports = dealt(4);
    reports[0] = None;
    edit(&mut reports, 1).record.accepted_as = Some(id(9));

    assert_eq!(check_deletion(&reports, KEY, false), too_few(&[0], &[]));
}

#[test]
fn watermarks_beyond_the_floor_count_only_if_somebody_else_accounts_for_them() {
    for marks in [
        Floor {
            slot: FLOOR.slot + 1,
            ..FLOOR
        },
        Floor {
            source: FLOOR.source + 1,
            ..FLOOR
        },
        Floor {
            target: FLOOR.target + 1,
            ..FLOOR
        },
    ] {
        let claim = marks.as_import(KEY);
        let mut reports = dealt(4);
        edit(&mut reports, 2).watermarks.merge(&claim);
        assert_eq!(check_import(&reports, &claim, false), Ok(claim.clone()));
        assert_eq!(
            check_deletion(&reports, KEY, false),
            Ok(FLOOR.as_import(KEY))
        );

        let supports: [&dyn Fn(&mut Report); 3] = [
            &|report| report.holder.now_ms += EPOCH_MS,
            &|report| report.holder.clock = None,
            &|report| _ = report.watermarks.merge(&claim),
        ];
        for support in supports {
            let mut reports = reports.clone();
            support(edit(&mut reports, 2));
            assert_eq!(
                check_import(&reports, &nothing(), false),
                too_few(&[], &[2])
            );

            support(edit(&mut reports, 0));
            assert_eq!(check_import(&reports, &nothing(), false), Ok(claim.clone()));
        }
    }
}

#[test]
fn a_floor_beyond_the_other_clocks_is_exported_up_to_them() {
    let mut reports: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
    assert_eq!(check_deletion(&reports, KEY, false), Ok(nothing()));

    let fast = Holder {
        now_ms: 200 * EPOCH_MS,
        ..holder(0)
    };
    reports[0] = Some(after(fast, &import(NOW_MS, 0..4)));
    let capped = Floor {
        source: 100,
        ..FLOOR
    };
    assert_eq!(
        check_deletion(&reports, KEY, false),
        Ok(capped.as_import(KEY))
    );
}

#[test]
fn an_export_without_the_old_holders_reaches_the_present() {
    let mut reports = dealt(4);
    for report in reports.iter_mut().flatten() {
        report.holder.now_ms = 150 * EPOCH_MS;
    }
    edit(&mut reports, 0).holder.now_ms = 0;

    assert_eq!(
        check_deletion(&reports, KEY, false),
        Ok(FLOOR.as_import(KEY))
    );
    assert_eq!(
        check_deletion(&reports, KEY, true),
        Ok(end_of(150).as_import(KEY))
    );
}

#[test]
fn a_key_is_dealt_only_if_all_have_accepted_one_order_for_this_list() {
    assert!(is_dealt(&dealt(4)));
    assert!(!is_dealt(&dealt(5)[..4]));
    assert!(!is_dealt(&[]));

    for number in 0..4 {
        let mut waiting = after(holder(number), &import(NOW_MS, 0..4));
        waiting.record.share = None;
        let later = after(holder(number), &import(NOW_MS + 1, 0..4));

        for odd in [
            None,
            Some(new_report(holder(number))),
            Some(waiting),
            Some(later),
        ] {
            let mut reports = dealt(4);
            reports[usize::from(number)] = odd;
            assert!(!is_dealt(&reports), "{reports:?}");
        }
    }

    let mut forged = dealt(4);
    forged[3] = Some(after(holder(4), &import(NOW_MS, [0, 1, 2, 4])));
    forged.reverse();
    assert!(!is_dealt(&forged));
}

#[test]
fn a_deleted_key_comes_back_only_with_a_recent_history() {
    let mut reports = dealt(4);
    assert!(!may_sign_elsewhere(&reports, None));

    follow(edit(&mut reports, 3), &deletion(NOW_MS + 1), &nothing());
    assert!(may_sign_elsewhere(&reports, None));

    // The history with which the key came is recent too, if the same import is repeated.
    for (slot, target, expected) in [
        (FLOOR.slot - 1, 100, true),
        (FLOOR.slot, 100, false),
        (0, 101, false),
    ] {
        let history = Floor {
            slot,
            ..end_of(target)
        }
        .as_import(KEY);
        assert_eq!(
            may_sign_elsewhere(&reports, Some(&history)),
            expected,
            "{history:?}"
        );
    }

    edit(&mut reports, 3).record.floor = None;
    for (end, expected) in [
        (end_of(89), true),
        (
            Floor {
                slot: 0,
                ..end_of(90)
            },
            false,
        ),
        (
            Floor {
                slot: 90 * 32,
                ..end_of(1)
            },
            false,
        ),
    ] {
        assert_eq!(
            may_sign_elsewhere(&reports, Some(&end.as_import(KEY))),
            expected,
            "{end:?}"
        );
    }
}

#[test]
fn a_second_import_does_not_make_an_outdated_history_look_current() {
    let mut report = after(holder(0), &import(NOW_MS, 0..4));
    report
        .watermarks
        .judge(&vote(99, 100), &Root([1; 32]), None)
        .unwrap();
    follow(
        &mut report,
        &import(NOW_MS + 1, 0..4),
        &FLOOR.as_import(KEY),
    );
    follow(&mut report, &deletion(NOW_MS + 2), &nothing());

    let reports = [Some(report)];
    assert!(may_sign_elsewhere(
        &reports,
        Some(&end_of(99).as_import(KEY))
    ));
    assert!(!may_sign_elsewhere(&reports, Some(&FLOOR.as_import(KEY))));
}

#[test]
fn one_holder_cannot_vouch_for_a_history_in_the_future() {
    let mut reports = dealt(4);
    let until = |epoch| end_of(epoch).as_import(KEY);
    assert!(is_timely(&reports, &nothing()) && is_timely(&reports, &until(109)));

    edit(&mut reports, 0).holder.clock = None;
    assert!(!is_timely(&reports, &until(110)));
}

#[test]
fn only_holders_of_one_import_are_enough() {
    let mut reports = dealt(4);
    reports[3] = None;
    edit(&mut reports, 0).record.share = None;
    assert!(has_enough_holders(&reports));

    for other in [new_report(holder(2)), after(holder(2), &import(1, 0..4))] {
        reports[2] = Some(other);
        assert!(!has_enough_holders(&reports));
    }
}

#[test]
fn the_log_raises_an_export_by_at_most_an_hour() {
    let merge = |own: Floor, logged: Floor| {
        merge_logged(&dealt(4), &own.as_import(KEY), &logged.as_import(KEY))
    };
    for (own, logged, merged) in [(100, 99, 100), (100, 109, 109), (200, 200, 200)] {
        assert_eq!(
            merge(end_of(own), end_of(logged)),
            Some(end_of(merged).as_import(KEY))
        );
    }

    let slot = end_of(109).slot + 1;
    assert_eq!(merge(FLOOR, Floor { slot, ..FLOOR }), None);
    assert_eq!(
        merge(
            FLOOR,
            Floor {
                source: 109,
                ..FLOOR
            }
        ),
        None
    );
    assert_eq!(
        merge(
            FLOOR,
            Floor {
                target: 110,
                ..FLOOR
            }
        ),
        None
    );
    assert_eq!(merge(end_of(200), end_of(201)), None);
}

#[test]
fn the_log_adds_no_root_to_an_export() {
    let mut logged = History::default();
    for duty in [vote(99, 100), AgreedDuty::Block { slot: FLOOR.slot }] {
        logged.judge(&duty, &Root([1; 32]), None).unwrap();
    }

    for own in [nothing(), FLOOR.as_import(KEY)] {
        let merged = merge_logged(&dealt(4), &own, &logged.as_import(KEY));
        assert_eq!(merged, Some(FLOOR.as_import(KEY)));
    }
}

#[test]
fn an_export_of_new_holders_reaches_the_present() {
    let only_block = HistoryImport {
        attestation: None,
        ..end_of(1).as_import(KEY)
    };
    let only_vote = HistoryImport {
        block: None,
        ..end_of(1).as_import(KEY)
    };

    for (witnesses, expected) in [(0, Some(FLOOR)), (1, Some(FLOOR)), (2, None)] {
        let mut reports = dealt(4);
        for number in witnesses..4 {
            reports[usize::from(number)] = Some(new_report(holder(number)));
        }
        for (history, is_logged) in [
            (&nothing(), true),
            (&only_block, false),
            (&only_vote, false),
        ] {
            assert_eq!(
                history_without_witnesses(&reports, history, is_logged),
                expected.map(|floor| floor.as_import(KEY))
            );
        }
        assert_eq!(history_without_witnesses(&reports, &nothing(), false), None);
    }
}
